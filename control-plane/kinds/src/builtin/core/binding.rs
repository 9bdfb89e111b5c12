//! Binding: assigns a pod to a node, through `pods/NAME/binding` or the older `bindings` resource.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Deed, Kind, RequestContext, Storage, Subresource, SubresourceKind, done},
    loopback::Client,
    status::Failure,
};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::pod_subresources;
use crate::{
    builtin,
    field_errors::{Faults, Place},
    json::{at, child, items, pairs, text},
    typed,
};

/// Returns the `bindings` resource.
pub fn kind() -> Kind {
    Kind {
        columns: Vec::new(),
        storage: Storage::Deed(Arc::new(Bind)),
        ..builtin("", "v1", "Binding", "bindings", "binding")
    }
}

/// Returns the `pods/NAME/binding` subresource.
pub fn part() -> Subresource {
    Subresource {
        name: "binding",
        kind: SubresourceKind::Action(Arc::new(typed(kind()))),
    }
}

struct Bind;

impl Deed for Bind {
    fn perform(
        &self,
        client: Client,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, Failure>> {
        Box::pin(async move {
            let name = text(&body, "/metadata/name");
            if ctx.name.as_deref().is_some_and(|wanted| wanted != name) {
                let why = "name in URL does not match name in Binding object";
                return Err(Failure::bad_request(why));
            }
            check(&body)?;
            let (kind, namespace) = (pod_subresources::served(&client)?, ctx.namespace.as_deref());
            for _ in 0..pod_subresources::ATTEMPTS {
                let pod = client.get(&kind, namespace, name).await?;
                let next = bound(&ctx, &body, pod)
                    .map_err(|why| Failure::conflict("", "pods/binding", name, &why))?;
                if ctx.dry_run {
                    return Ok(done());
                }
                match client.put_as_is(&kind, namespace, next).await {
                    Err(failure) if failure.reason == "Conflict" => {}
                    stored => return stored.map(|_| done()),
                }
            }
            Err(pod_subresources::changing(name))
        })
    }
}

fn check(binding: &Value) -> Result<(), Failure> {
    let mut faults = Faults::default();
    let (kind, target) = (text(binding, "/target/kind"), Place::Root("target"));
    if !["", "Node"].contains(&kind) {
        faults.not_supported(target.field("kind"), kind, &["Node", "<empty>"]);
    }
    if text(binding, "/target/name").is_empty() {
        faults.required(target.field("name"), "");
    }
    let found = faults.found();
    let texts = found.iter().map(ToString::to_string).collect::<Vec<_>>();
    match &*texts {
        [] => Ok(()),
        // kube-apiserver reports these as internal errors, not as an invalid request.
        [one] => Err(Failure::bare_internal(one)),
        several => Err(Failure::bare_internal(format!("[{}]", several.join(", ")))),
    }
}

/// Returns the pod bound to the target node, or the reason why it cannot be bound.
fn bound(ctx: &RequestContext, binding: &Value, mut pod: Value) -> Result<Value, String> {
    let name = text(&pod, "/metadata/name").to_owned();
    for (field, what) in [("uid", "UID"), ("resourceVersion", "ResourceVersion")] {
        let wanted = text(binding, &format!("/metadata/{field}"));
        let stored = text(&pod, &format!("/metadata/{field}"));
        if !wanted.is_empty() && wanted != stored {
            return Err(format!(
                "Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {stored}"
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
