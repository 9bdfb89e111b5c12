//! The `ephemeralcontainers` and `resize` subresources of Pod, which change fields that a plain update may not.

use std::sync::Arc;

use evenkeel_api::{
    clock,
    kind::{Kind, Subresource, SubresourceKind},
    loopback::Client,
    status::Failure,
};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::pods::qos_class;
use crate::{
    field_errors::{Faults, Place, each},
    json::{changed_fields, child, drop_field, items, keep, list, text, word},
};

/// The maximum number of attempts at a write that conflicts.
pub const ATTEMPTS: usize = 16;

/// The subresource that adds debug containers.
pub const EPHEMERAL: &str = "ephemeralcontainers";
/// The subresource that resizes a pod in place.
pub const RESIZE: &str = "resize";

/// Returns both subresources.
pub fn parts() -> [Subresource; 2] {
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
pub fn served(client: &Client) -> Result<Arc<Kind>, Failure> {
    let table = client.server().registry().table();
    let kind = table.find_kind("", "Pod").cloned();
    kind.ok_or_else(|| Failure::internal("pods are not served"))
}

/// Returns the Conflict error for when all attempts to write a pod have conflicted.
pub fn changing(name: &str) -> Failure {
    Failure::new(
        StatusCode::CONFLICT,
        "Conflict",
        format!("too many conflicting updates to pod \"{name}\"; please try again"),
    )
}

/// Adds or replaces a status condition. `lastTransitionTime` changes only if the condition's status changes.
pub fn set_condition(object: &mut Value, now: Timestamp, mut told: Value) {
    let Some(status) = child(object, "status") else {
        return;
    };
    crate::json::fill(status, "conditions", json!([]));
    let Some(conditions) = status["conditions"].as_array_mut() else {
        return;
    };
    told["lastTransitionTime"] = clock::seconds(now).into();
    let known = conditions
        .iter_mut()
        .find(|known| known["type"] == told["type"]);
    match known {
        Some(known) => {
            if known["status"] == told["status"] {
                told["lastTransitionTime"] = known["lastTransitionTime"].clone();
            }
            *known = told;
        }
        None => conditions.push(told),
    }
}

fn with_ephemeral(body: &Value, stored: &Value) -> Value {
    let mut pod = stored.clone();
    keep(&mut pod["spec"], &body["spec"], "ephemeralContainers");
    pod
}

/// The container lists that a resize may change.
const CONTAINERS: [&str; 2] = ["containers", "initContainers"];

fn resized(body: &Value, stored: &Value) -> Value {
    let mut pod = stored.clone();
    if !are_in_order(&body["spec"], &stored["spec"]) {
        // `check_resize` rejects the renamed or reordered containers.
        for field in CONTAINERS {
            keep(&mut pod["spec"], &body["spec"], field);
        }
        return pod;
    }
    keep(&mut pod["spec"], &body["spec"], "resources");
    for field in CONTAINERS {
        let wanted = list(&body["spec"][field]);
        let containers = crate::json::each(&mut pod["spec"], field);
        for (container, wanted) in containers.zip(wanted) {
            keep(container, wanted, "resources");
            keep(container, wanted, "resizePolicy");
        }
    }
    pod
}

fn are_in_order(new: &Value, old: &Value) -> bool {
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
pub fn check_ephemeral(new: &Value, old: &Value, faults: &mut Faults) {
    let (place, added) = (
        Place::Root("spec.ephemeralContainers"),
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
                faults.forbidden(place, &why);
            }
            Some(now) if now != before => {
                let change = changed_fields(before, now);
                let why = format!(
                    "existing ephemeral containers \"{name}\" may not be changed\n{change}"
                );
                faults.forbidden(place, &why);
            }
            Some(_) => {}
        }
    }
}

/// Validates a resize: only CPU and memory may change, and the QoS class must stay the same.
pub fn check_resize(new: &Value, old: &Value, faults: &mut Faults) {
    let at = Place::Root("spec");
    let class = text(old, "/status/qosClass");
    if !class.is_empty() && class != qos_class(new) {
        let why = "Pod QOS Class may not change as a result of resizing";
        faults.invalid(at, class, why);
    }
    if !are_in_order(&new["spec"], &old["spec"]) {
        faults.forbidden(at, "containers may not be renamed or reordered on resize");
        return;
    }
    for field in CONTAINERS {
        let before = list(&old["spec"][field]);
        each(&new["spec"][field], at.field(field), |container, at| {
            let name = word(&container["name"]);
            let Some(before) = before.iter().find(|one| word(&one["name"]) == name) else {
                return;
            };
            check_resources(container, before, at, faults);
        });
    }
}

fn check_resources(new: &Value, old: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut others = [new.clone(), old.clone()];
    for (part, what) in [
        ("requests", "resource requests"),
        ("limits", "resource limits"),
    ] {
        let before = old["resources"][part].as_object().into_iter().flatten();
        let now = &new["resources"][part];
        if before.into_iter().any(|(name, _)| now[name].is_null()) {
            let place = at.field("resources");
            faults.forbidden(place.field(part), &format!("{what} cannot be removed"));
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
        faults.forbidden(
            Place::Root("spec"),
            "only cpu and memory resources are mutable",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(check: impl FnOnce(&mut Faults)) -> Vec<String> {
        let mut faults = Faults::default();
        check(&mut faults);
        let texts = faults.found().into_iter().map(|error| error.to_string());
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
        for (wanted, want) in table {
            let next = resized(&wanted, &stored);
            assert_eq!(texts(|faults| check_resize(&next, &stored, faults)), want);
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
            let found = texts(|faults| check_ephemeral(&new, &old, faults));
            assert_eq!(found.join(""), want);
        }
    }
}
