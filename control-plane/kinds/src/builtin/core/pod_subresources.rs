//! The `ephemeralcontainers` and `resize` subresources of Pod, which change fields that a plain update may not.

use std::sync::Arc;

use evenkeel_api::{
    clock,
    kind::{Kind, Subresource, SubresourceKind},
    loopback::Client,
    status::StatusError,
};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::pods::qos_class;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, changed_fields, child, copy_field, drop_field, items, list, text},
};

/// The maximum number of attempts at a write that conflicts.
pub(super) const ATTEMPTS: usize = 16;

/// The subresource that adds debug containers.
pub(crate) const EPHEMERAL: &str = "ephemeralcontainers";
/// The subresource that resizes a pod in place.
pub(crate) const RESIZE: &str = "resize";

/// Returns both subresources.
pub(super) fn subresources() -> [Subresource; 2] {
    [
        Subresource {
            name: EPHEMERAL,
            kind: SubresourceKind::Part(|_, body, stored| Ok(with_ephemeral(body, stored))),
        },
        Subresource {
            name: RESIZE,
            kind: SubresourceKind::Part(|_, body, stored| Ok(resized(body, stored))),
        },
    ]
}

/// Looks up the Pod kind in the server's registry.
pub(crate) fn pod_kind(client: &Client) -> Result<Arc<Kind>, StatusError> {
    let table = client.server().registry().table();
    let kind = table.find_kind("", "Pod").cloned();
    kind.ok_or_else(|| StatusError::internal("pods are not served"))
}

/// Returns the Conflict error for when all attempts to write a pod have conflicted.
pub(crate) fn too_many_conflicts(name: &str) -> StatusError {
    StatusError::new(
        StatusCode::CONFLICT,
        "Conflict",
        format!("too many conflicting updates to pod \"{name}\"; please try again"),
    )
}

/// Adds or replaces a status condition. `lastTransitionTime` changes only if the condition's status changes.
pub(crate) fn set_condition(object: &mut Value, now: Timestamp, mut condition: Value) {
    let Some(status) = child(object, "status") else {
        return;
    };
    crate::json::fill(status, "conditions", json!([]));
    let Some(conditions) = status["conditions"].as_array_mut() else {
        return;
    };
    condition["lastTransitionTime"] = clock::format_rfc3339(now).into();
    let existing = conditions
        .iter_mut()
        .find(|existing| existing["type"] == condition["type"]);
    match existing {
        Some(existing) => {
            if existing["status"] == condition["status"] {
                condition["lastTransitionTime"] = existing["lastTransitionTime"].clone();
            }
            *existing = condition;
        }
        None => conditions.push(condition),
    }
}

fn with_ephemeral(body: &Value, stored: &Value) -> Value {
    let mut pod = stored.clone();
    copy_field(&mut pod["spec"], &body["spec"], "ephemeralContainers");
    pod
}

/// The container lists that a resize may change.
const CONTAINERS: [&str; 2] = ["containers", "initContainers"];

fn resized(body: &Value, stored: &Value) -> Value {
    let mut pod = stored.clone();
    if !same_container_names(&body["spec"], &stored["spec"]) {
        // `check_resize` rejects the renamed or reordered containers.
        for field in CONTAINERS {
            copy_field(&mut pod["spec"], &body["spec"], field);
        }
        return pod;
    }
    copy_field(&mut pod["spec"], &body["spec"], "resources");
    for field in CONTAINERS {
        let desired = list(&body["spec"][field]);
        let containers = crate::json::each_mut(&mut pod["spec"], field);
        for (container, desired) in containers.zip(desired) {
            copy_field(container, desired, "resources");
            copy_field(container, desired, "resizePolicy");
        }
    }
    pod
}

fn same_container_names(new: &Value, old: &Value) -> bool {
    CONTAINERS.iter().all(|field| {
        let names = |spec: &Value| {
            let names = list(&spec[*field]).iter();
            names
                .map(|container| container["name"].clone())
                .collect::<Vec<_>>()
        };
        names(new) == names(old)
    })
}

/// Rejects changes to existing ephemeral containers, and their removal.
pub(crate) fn check_ephemeral(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let (field_path, added) = (
        FieldPath::Root("spec.ephemeralContainers"),
        items(new, "/spec/ephemeralContainers"),
    );
    for before in items(old, "/spec/ephemeralContainers") {
        let name = text(before, "/name");
        match added
            .iter()
            .find(|container| text(container, "/name") == name)
        {
            None => {
                let why = format!("existing ephemeral containers \"{name}\" may not be removed\n");
                errors.forbidden(field_path, &why);
            }
            Some(now) if now != before => {
                let change = changed_fields(before, now);
                let why = format!(
                    "existing ephemeral containers \"{name}\" may not be changed\n{change}"
                );
                errors.forbidden(field_path, &why);
            }
            Some(_) => {}
        }
    }
}

/// Validates a resize: only CPU and memory may change, and the QoS class must stay the same.
pub(crate) fn check_resize(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let at = FieldPath::Root("spec");
    let class = text(old, "/status/qosClass");
    if !class.is_empty() && class != qos_class(new) {
        let why = "Pod QOS Class may not change as a result of resizing";
        errors.invalid(at, class, why);
    }
    if !same_container_names(&new["spec"], &old["spec"]) {
        errors.forbidden(at, "containers may not be renamed or reordered on resize");
        return;
    }
    for field in CONTAINERS {
        let before = list(&old["spec"][field]);
        each(&new["spec"][field], at.field(field), |container, at| {
            let name = as_str(&container["name"]);
            let Some(before) = before.iter().find(|one| as_str(&one["name"]) == name) else {
                return;
            };
            check_resources(container, before, at, errors);
        });
    }
}

fn check_resources(new: &Value, old: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut others = [new.clone(), old.clone()];
    for (part, what) in [
        ("requests", "resource requests"),
        ("limits", "resource limits"),
    ] {
        let before = old["resources"][part].as_object().into_iter().flatten();
        let now = &new["resources"][part];
        if before.into_iter().any(|(name, _)| now[name].is_null()) {
            let field_path = at.field("resources");
            errors.forbidden(field_path.field(part), &format!("{what} cannot be removed"));
        }
        for container in &mut others {
            for resource in ["cpu", "memory"] {
                drop_field(&mut container["resources"][part], resource);
            }
            if container["resources"][part]
                .as_object()
                .is_none_or(serde_json::Map::is_empty)
            {
                drop_field(&mut container["resources"], part);
            }
            drop_field(container, "resizePolicy");
        }
    }
    if others[0] != others[1] {
        errors.forbidden(
            FieldPath::Root("spec"),
            "only cpu and memory resources are mutable",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(check: impl FnOnce(&mut FieldErrors)) -> Vec<String> {
        let mut errors = FieldErrors::default();
        check(&mut errors);
        let texts = errors.into_vec().into_iter().map(|error| error.to_string());
        texts
            .map(|text| text.lines().next().unwrap_or_default().to_owned())
            .collect()
    }

    fn pod(cpu: &str, more: &Value) -> Value {
        let resources = json!({"requests": {"cpu": cpu}, "limits": {"x.io/gpu": "1"}});
        let mut container = json!({"name": "c", "image": "i", "resources": resources});
        for (field, value) in more.as_object().into_iter().flatten() {
            container[field] = value.clone();
        }
        json!({"spec": {"containers": [container]}, "status": {"qosClass": "Burstable"}})
    }

    #[test]
    fn only_cpu_and_memory_are_resized() {
        let stored = pod("1", &json!({}));
        let gpu = json!({"resources": {"requests": {"cpu": "1"}, "limits": {"x.io/gpu": "2"}}});
        let none = json!({"resources": {"limits": {"cpu": "1", "x.io/gpu": "1"}}});
        let table = [
            (pod("2", &json!({})), vec![]),
            (
                pod("1", &gpu),
                vec!["spec: Forbidden: only cpu and memory resources are mutable"],
            ),
            (
                pod("1", &none),
                vec![
                    "spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed",
                ],
            ),
        ];
        for (desired, want) in table {
            let next = resized(&desired, &stored);
            assert_eq!(texts(|errors| check_resize(&next, &stored, errors)), want);
        }
    }

    #[test]
    fn ephemeral_containers_are_only_added() {
        let with =
            |image: &str| json!({"spec": {"ephemeralContainers": [{"name": "e", "image": image}]}});
        let table = [
            (json!({}), with("a"), ""),
            (with("a"), with("a"), ""),
            (
                with("a"),
                with("b"),
                "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"e\" may not be changed",
            ),
            (
                with("a"),
                json!({}),
                "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"e\" may not be removed",
            ),
        ];
        for (old, new, want) in table {
            let found = texts(|errors| check_ephemeral(&new, &old, errors));
            assert_eq!(found.join(""), want);
        }
    }
}
