//! Binding: assigns a pod to a node, through `pods/NAME/binding` or the older `bindings` resource.

use std::sync::Arc;

use evenkeel_api::{
    kind::{
        ActionHandler, Kind, RequestContext, Storage, Subresource, SubresourceKind, success_status,
    },
    loopback::Client,
    status::StatusError,
};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::pod_subresources;
use crate::{
    builtin,
    field_errors::{FieldErrors, FieldPath},
    json::{at, child, items, pairs, text},
    with_schema,
};

/// Returns the `bindings` resource.
pub(super) fn kind() -> Kind {
    Kind {
        columns: Vec::new(),
        storage: Storage::Deed(Arc::new(Bind)),
        ..builtin("", "v1", "Binding", "bindings", "binding")
    }
}

/// Returns the `pods/NAME/binding` subresource.
pub(super) fn subresource() -> Subresource {
    Subresource {
        name: "binding",
        kind: SubresourceKind::Action(Arc::new(with_schema(kind()))),
    }
}

struct Bind;

impl ActionHandler for Bind {
    fn perform(
        &self,
        client: Client,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, StatusError>> {
        Box::pin(async move {
            let name = text(&body, "/metadata/name");
            if ctx.name.as_deref().is_some_and(|expected| expected != name) {
                let why = "name in URL does not match name in Binding object";
                return Err(StatusError::bad_request(why));
            }
            check(&body)?;
            let (kind, namespace) = (
                pod_subresources::pod_kind(&client)?,
                ctx.namespace.as_deref(),
            );
            for _ in 0..pod_subresources::ATTEMPTS {
                let pod = client.get(&kind, namespace, name).await?;
                let next = bind_pod(&ctx, &body, pod)
                    .map_err(|why| StatusError::conflict("", "pods/binding", name, &why))?;
                if ctx.dry_run {
                    return Ok(success_status());
                }
                match client.put_as_is(&kind, namespace, next).await {
                    Err(failure) if failure.reason == "Conflict" => {}
                    stored => return stored.map(|_| success_status()),
                }
            }
            Err(pod_subresources::too_many_conflicts(name))
        })
    }
}

fn check(binding: &Value) -> Result<(), StatusError> {
    let mut errors = FieldErrors::default();
    let (kind, target) = (text(binding, "/target/kind"), FieldPath::Root("target"));
    if !["", "Node"].contains(&kind) {
        errors.not_supported(target.field("kind"), kind, &["Node", "<empty>"]);
    }
    if text(binding, "/target/name").is_empty() {
        errors.required(target.field("name"), "");
    }
    let found = errors.into_vec();
    let texts = found.iter().map(ToString::to_string).collect::<Vec<_>>();
    match &*texts {
        [] => Ok(()),
        // kube-apiserver reports these as internal errors, not as an invalid request.
        [one] => Err(StatusError::bare_internal(one)),
        several => Err(StatusError::bare_internal(format!(
            "[{}]",
            several.join(", ")
        ))),
    }
}

/// Returns the pod bound to the target node, or the reason why it cannot be bound.
fn bind_pod(ctx: &RequestContext, binding: &Value, mut pod: Value) -> Result<Value, String> {
    let name = text(&pod, "/metadata/name").to_owned();
    for (field, what) in [("uid", "UID"), ("resourceVersion", "ResourceVersion")] {
        let expected = text(binding, &format!("/metadata/{field}"));
        let stored = text(&pod, &format!("/metadata/{field}"));
        if !expected.is_empty() && expected != stored {
            return Err(format!(
                "Precondition failed: {what} in precondition: {expected}, {what} in object meta: {stored}"
            ));
        }
    }
    if !at(&pod, "/metadata/deletionTimestamp").is_null() {
        return Err(format!(
            "pod {name} is being deleted, cannot be assigned to a host"
        ));
    }
    let node = text(&pod, "/spec/nodeName");
    if !node.is_empty() {
        return Err(format!("pod {name} is already assigned to node \"{node}\""));
    }
    if !items(&pod, "/spec/schedulingGates").is_empty() {
        return Err(format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    pod["spec"]["nodeName"] = text(binding, "/target/name").into();
    for field in ["annotations", "labels"] {
        for (key, value) in pairs(binding, &format!("/metadata/{field}")) {
            if let Some(kept) = child(&mut pod["metadata"], field) {
                kept[key] = value.into();
            }
        }
    }
    pod_subresources::set_condition(
        &mut pod,
        ctx.now,
        json!({"type": "PodScheduled", "status": "True"}),
    );
    Ok(pod)
}
