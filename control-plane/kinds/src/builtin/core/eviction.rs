//! Eviction: deletes a pod if its PodDisruptionBudget allows it.

use std::sync::Arc;

use evenkeel_api::{
    clock,
    kind::{
        ActionHandler, Kind, RequestContext, Storage, Subresource, SubresourceKind, success_status,
    },
    loopback::{Client, Preconditions},
    status::StatusError,
};
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::{Value, json};

use super::pod_subresources;
use crate::{
    builtin,
    builtin::pod_spec,
    json::{at, child, condition, is_true, number, text},
    with_schema,
};

/// The field manager of the PodDisruptionBudget update.
const MANAGER: &str = "kube-apiserver";
/// The maximum number of `disruptedPods` entries: evictions that the disruption controller has not yet confirmed.
const MAX_DISRUPTED: usize = 2000;

/// Returns the `pods/NAME/eviction` subresource.
pub(super) fn subresource() -> Subresource {
    let kind = Kind {
        columns: Vec::new(),
        storage: Storage::Deed(Arc::new(Evict)),
        ..builtin("policy", "v1", "Eviction", "evictions", "eviction")
    };
    Subresource {
        name: "eviction",
        kind: SubresourceKind::Action(Arc::new(with_schema(kind))),
    }
}

struct Evict;

impl ActionHandler for Evict {
    fn perform(
        &self,
        client: Client,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, StatusError>> {
        Box::pin(async move {
            let name = ctx.name.as_deref().unwrap_or_default();
            if text(&body, "/metadata/name") != name {
                let why = "name in URL does not match name in Eviction object";
                return Err(StatusError::bad_request(why));
            }
            evict(&client, &ctx, name, &body["deleteOptions"]).await?;
            Ok(success_status())
        })
    }
}

async fn evict(
    client: &Client,
    ctx: &RequestContext,
    name: &str,
    options: &Value,
) -> Result<(), StatusError> {
    let (kind, namespace) = (
        pod_subresources::pod_kind(client)?,
        ctx.namespace.as_deref(),
    );
    let is_dry = ctx.dry_run
        || options["dryRun"]
            .as_array()
            .is_some_and(|all| !all.is_empty());
    let expected = |field: &str| {
        let value = text(options, &format!("/preconditions/{field}"));
        (!value.is_empty()).then(|| value.to_owned())
    };
    let (uid, version) = (expected("uid"), expected("resourceVersion"));
    let mut is_counted = false;
    for _ in 0..pod_subresources::ATTEMPTS {
        let mut pod = client.get(&kind, namespace, name).await?;
        precondition(name, "UID", uid.as_deref(), text(&pod, "/metadata/uid"))?;
        let current_version = text(&pod, "/metadata/resourceVersion");
        precondition(name, "ResourceVersion", version.as_deref(), current_version)?;
        // The budget is decremented at most once, even if the pod update is retried.
        if !is_counted && !can_ignore_budget(&pod) {
            is_counted = decrement_budget(client, ctx, &pod, is_dry).await?;
        }
        if is_dry {
            return Ok(());
        }
        let why = json!({
            "type": "DisruptionTarget", "status": "True",
            "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting",
        });
        pod_subresources::set_condition(&mut pod, ctx.now, why);
        let marked = match client.put_as_is(&kind, namespace, pod).await {
            Err(failure) if failure.reason == "Conflict" => continue,
            marked => marked?,
        };
        let preconditions = Preconditions {
            uid: Some(text(&marked, "/metadata/uid").to_owned()),
            resource_version: None,
        };
        return client.delete(&kind, namespace, name, &preconditions).await;
    }
    Err(pod_subresources::too_many_conflicts(name))
}

fn precondition(
    name: &str,
    what: &str,
    expected: Option<&str>,
    stored: &str,
) -> Result<(), StatusError> {
    match expected {
        Some(expected) if expected != stored => {
            let since = if what == "UID" {
                "deleted and then recreated"
            } else {
                "modified"
            };
            let why = format!(
                "the {what} in the precondition ({expected}) does not match the {what} in record ({stored}). The object might have been {since}"
            );
            Err(StatusError::conflict("", "Pod", name, &why))
        }
        _ => Ok(()),
    }
}

/// Returns whether a pod can be evicted regardless of budgets: it is pending, finished or already terminating.
fn can_ignore_budget(pod: &Value) -> bool {
    ["Succeeded", "Failed", "Pending"].contains(&text(pod, "/status/phase"))
        || !at(pod, "/metadata/deletionTimestamp").is_null()
}

/// Decrements the allowed disruptions of the pod's budget. Returns whether the eviction counted against a budget.
async fn decrement_budget(
    client: &Client,
    ctx: &RequestContext,
    pod: &Value,
    is_dry: bool,
) -> Result<bool, StatusError> {
    let table = client.server().registry().table();
    let Some(kind) = table.find_kind("policy", "PodDisruptionBudget").cloned() else {
        return Ok(false);
    };
    let (client, namespace) = (client.clone().as_manager(MANAGER), ctx.namespace.as_deref());
    for _ in 0..pod_subresources::ATTEMPTS {
        let mut budgets = client.list(&kind, namespace, "").await?;
        budgets.retain(|budget| pod_spec::matches(&budget["spec"]["selector"], pod) == Some(true));
        let mut budget = match (budgets.pop(), budgets.len()) {
            (None, _) => return Ok(false),
            (Some(budget), 0) => budget,
            _ => {
                return Err(StatusError::bare_internal(
                    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
                ));
            }
        };
        if !is_true(pod, "Ready") && allows_unready_eviction(&budget) {
            return Ok(false);
        }
        check_budget(&budget)?;
        if is_dry {
            return Ok(true);
        }
        let name = text(pod, "/metadata/name");
        if let Some(status) = child(&mut budget, "status") {
            let left = number(status, "/disruptionsAllowed") - 1;
            status["disruptionsAllowed"] = left.into();
            if let Some(disrupted) = child(status, "disruptedPods") {
                disrupted[name] = clock::format_rfc3339(ctx.now).into();
            }
        }
        if number(&budget, "/status/disruptionsAllowed") == 0 {
            mark_exhausted(&mut budget, ctx);
        }
        match client.update_status(&kind, namespace, budget).await {
            Err(failure) if failure.reason == "Conflict" => {}
            stored => return stored.map(|_| true),
        }
    }
    Err(pod_subresources::too_many_conflicts(text(
        pod,
        "/metadata/name",
    )))
}

/// Returns whether a budget allows an unready pod to be evicted without counting it.
fn allows_unready_eviction(budget: &Value) -> bool {
    let (current, desired) = (
        number(budget, "/status/currentHealthy"),
        number(budget, "/status/desiredHealthy"),
    );
    text(budget, "/spec/unhealthyPodEvictionPolicy") == "AlwaysAllow"
        || (current >= desired && desired > 0)
}

/// Returns an error unless the budget allows one more disruption.
fn check_budget(budget: &Value) -> Result<(), StatusError> {
    let name = text(budget, "/metadata/name");
    let forbidden = |why: &str| StatusError::forbidden("policy", "poddisruptionbudget", name, why);
    if number(budget, "/status/observedGeneration") < number(budget, "/metadata/generation") {
        let why = format!("The disruption budget {name} is still being processed by the server.");
        return Err(refused(&why, 10));
    }
    if number(budget, "/status/disruptionsAllowed") < 0 {
        return Err(forbidden("pdb disruptions allowed is negative"));
    }
    let disrupted = at(budget, "/status/disruptedPods").as_object();
    if disrupted.is_some_and(|pods| pods.len() > MAX_DISRUPTED) {
        return Err(forbidden(
            "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
        ));
    }
    if number(budget, "/status/disruptionsAllowed") > 0 {
        return Ok(());
    }
    let (current, desired) = (
        number(budget, "/status/currentHealthy"),
        number(budget, "/status/desiredHealthy"),
    );
    let blocking = condition(budget, "DisruptionAllowed")
        .filter(|blocking| {
            text(blocking, "/status") == "False" && !text(blocking, "/message").is_empty()
        })
        .map(|blocking| (text(blocking, "/reason"), text(blocking, "/message")));
    let start = format!("The disruption budget {name}");
    let why = match blocking {
        Some(("SyncFailed", message)) => {
            format!(
                "{start} does not allow evicting pods currently because it failed sync: {message}"
            )
        }
        _ if current <= desired => {
            format!("{start} needs {desired} healthy pods and has {current} currently")
        }
        Some((reason, message)) => {
            format!("{start} does not allow evicting pods currently ({reason}): {message}")
        }
        None => format!("{start} does not allow evicting pods currently"),
    };
    Err(refused(&why, 0))
}

/// Returns the 429 error for an eviction that the client should retry.
fn refused(why: &str, seconds: u32) -> StatusError {
    let mut details = json!({"causes": [{"reason": "DisruptionBudget", "message": why}]});
    if seconds > 0 {
        details["retryAfterSeconds"] = seconds.into();
    }
    let mut failure = StatusError::new(
        StatusCode::TOO_MANY_REQUESTS,
        "TooManyRequests",
        "Cannot evict pod as it would violate the pod's disruption budget.",
    )
    .with_details(details);
    failure.retry_after = (seconds > 0).then_some(seconds);
    failure
}

/// Sets the budget's DisruptionAllowed condition to False.
fn mark_exhausted(budget: &mut Value, ctx: &RequestContext) {
    let disallowed = json!({
        "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
        "observedGeneration": number(budget, "/status/observedGeneration"),
    });
    pod_subresources::set_condition(budget, ctx.now, disallowed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_status_decides_an_eviction() {
        let budget =
            |status: Value| json!({"metadata": {"name": "b", "generation": 1}, "status": status});
        let table = [
            (
                json!({"observedGeneration": 1, "disruptionsAllowed": 1}),
                "",
            ),
            (
                json!({"observedGeneration": 0, "disruptionsAllowed": 1}),
                "The disruption budget b is still being processed by the server.",
            ),
            (
                json!({"observedGeneration": 1, "desiredHealthy": 2, "currentHealthy": 2}),
                "The disruption budget b needs 2 healthy pods and has 2 currently",
            ),
        ];
        for (status, want) in table {
            let refused = check_budget(&budget(status)).err();
            let why = refused.map(|failure| text(&failure.details, "/causes/0/message").to_owned());
            assert_eq!(why.unwrap_or_default(), want);
        }
    }

    #[test]
    fn pods_that_are_not_running_ignore_budgets() {
        for (pod, want) in [
            (json!({"status": {"phase": "Pending"}}), true),
            (json!({"status": {"phase": "Running"}}), false),
            (
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
                true,
            ),
        ] {
            assert_eq!(can_ignore_budget(&pod), want, "{pod}");
        }
    }
}
