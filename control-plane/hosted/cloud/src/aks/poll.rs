//! Polls AKS operations, and derives a cluster's activity and problems from provisioning states.

use evenkeel_hosted::{
    merge,
    operation::Operation,
    provider::{Activity, CloudError, Found, Progress},
};
use evenkeel_shared::hosted::Provider;
use http::StatusCode;
use serde_json::Value;

use super::{Aks, request};
use crate::{
    azure::{self, Condition, Reply},
    transport::Call,
};

/// The placeholder id of an operation that is tracked through the `provisioningState` of the resource that it changes.
pub(super) const STATE: &str = "provisioningState";

impl Aks {
    pub(super) async fn progress(
        &self,
        operation: &Operation,
        id: &str,
    ) -> Result<Progress, CloudError> {
        // Only request the id as a path if it lies within this subscription.
        let ours = format!("/subscriptions/{}/", self.azure.subscription());
        let is_ours = id
            .get(..ours.len())
            .is_some_and(|head| head.eq_ignore_ascii_case(&ours));
        if is_ours {
            let call = Call::get(
                "Microsoft.ContainerService/locations/operations/read",
                id.into(),
            );
            match self.azure.send(&call, &Condition::None).await {
                Ok(reply) => return Ok(self.of_operation(&reply)),
                // Azure expires old operations, so fall back to the state of the resource.
                Err(error) if error.class == evenkeel_hosted::provider::Class::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        let thing = self.thing(operation).await?;
        Ok(self.of_state(operation, thing.as_ref()))
    }

    /// Fetches the `properties` of the agent pool or cluster that an operation changes.
    async fn thing(&self, operation: &Operation) -> Result<Option<Value>, CloudError> {
        let document = match operation.pool() {
            None => self.raw().await?,
            Some(name) => {
                let from = request::From {
                    subscription: "",
                    cluster: &self.cluster,
                    upstream: &Value::Null,
                    raw: &Value::Null,
                };
                let action = "Microsoft.ContainerService/managedClusters/agentPools/read";
                self.look(action, request::of_pool(from, name)?).await?
            }
        };
        Ok(document.map(|mut document| document["properties"].take()))
    }

    fn of_operation(&self, reply: &Reply) -> Progress {
        let document = &reply.document;
        match document["status"].as_str().unwrap_or_default() {
            "Succeeded" => Progress::Succeeded,
            status @ ("Failed" | "Canceled") => {
                let words = said(&document["error"]);
                let words = words.unwrap_or_else(|| format!("the operation is {status}"));
                Progress::Failed(self.azure.clean(&words))
            }
            _ => Progress::Running(reply.after),
        }
    }

    fn of_state(&self, operation: &Operation, thing: Option<&Value>) -> Progress {
        let is_deletion = is_deletion(operation);
        let Some(properties) = thing else {
            return if is_deletion {
                Progress::Succeeded
            } else {
                Progress::Failed("the cluster or node pool was not found".into())
            };
        };
        match state(properties) {
            "Succeeded" if is_deletion => Progress::Failed(
                "the cluster or node pool still exists after the delete request".into(),
            ),
            "Succeeded" => Progress::Succeeded,
            state @ ("Failed" | "Canceled") => {
                let words = said(&properties["status"]["provisioningError"]);
                let words = words.unwrap_or_else(|| format!("the provisioning state is {state}"));
                Progress::Failed(self.azure.clean(&words))
            }
            _ => Progress::Running(None),
        }
    }

    pub(super) async fn found(&self, operation: &Operation) -> Result<Found, CloudError> {
        let thing = self.thing(operation).await?;
        let running = || Found::Running(STATE.to_owned());
        Ok(match (operation, &thing) {
            (Operation::DeleteCluster | Operation::DeletePool { .. }, None) => Found::Done,
            (Operation::DeleteCluster | Operation::DeletePool { .. }, Some(thing)) => {
                if state(thing) == "Deleting" {
                    running()
                } else {
                    Found::Nothing
                }
            }
            (_, None) => Found::Nothing,
            (Operation::CreateCluster { .. } | Operation::CreatePool { .. }, Some(_)) => running(),
            // AKS shows the new values as soon as it accepts a request. The provisioning state tells when it has finished.
            (_, Some(_)) => {
                let seen = self.seen().await?;
                let is_so = seen
                    .is_some_and(|seen| merge::is_shown(Provider::Aks, operation, &seen.upstream));
                if is_so { running() } else { Found::Nothing }
            }
        })
    }
}

fn is_deletion(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::DeleteCluster | Operation::DeletePool { .. }
    )
}

/// Returns whether a response without an async operation URL means that the operation is already complete.
pub(super) fn is_over(operation: &Operation, reply: &Reply) -> bool {
    let is_gone = is_deletion(operation) && reply.status == StatusCode::NO_CONTENT;
    is_gone || (!is_deletion(operation) && state(&reply.document["properties"]) == "Succeeded")
}

/// Returns the provisioning state of a cluster or pool. A missing state counts as `Succeeded`.
fn state(properties: &Value) -> &str {
    properties["provisioningState"]
        .as_str()
        .unwrap_or("Succeeded")
}

/// Formats an Azure error as `code: message`. Returns `None` if it has neither.
fn said(error: &Value) -> Option<String> {
    let code = error["code"].as_str().unwrap_or_default();
    match (code, azure::words(error)) {
        ("", words) => words,
        (code, None) => Some(code.to_owned()),
        (code, Some(words)) => Some(format!("{code}: {words}")),
    }
}

fn pools(properties: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let pools = properties["agentPoolProfiles"]
        .as_array()
        .into_iter()
        .flatten();
    pools.map(|pool| (pool["name"].as_str().unwrap_or_default(), pool))
}

/// Derives the cluster's activity from its provisioning states. A cluster whose last operation failed still receives updates,
/// because the next PUT is what repairs it.
pub(super) fn activity(properties: &Value) -> Activity {
    let is = state(properties);
    if !matches!(is, "Succeeded" | "Failed" | "Canceled") {
        return Activity::Busy(format!("the cluster is {is}"));
    }
    let is_busy = |pool: &Value| !matches!(state(pool), "Succeeded" | "Failed" | "Canceled");
    if let Some((name, pool)) = pools(properties).find(|(_, pool)| is_busy(pool)) {
        return Activity::Busy(format!("node pool {name} is {}", state(pool)));
    }
    if is != "Succeeded" {
        let words = said(&properties["status"]["provisioningError"]);
        let words = words.map(|words| format!(": {words}")).unwrap_or_default();
        return Activity::Failed(format!("the cluster is {is}{words}"));
    }
    match properties["powerState"]["code"].as_str() {
        Some("Stopped") => Activity::Failed("the cluster is stopped".into()),
        _ => Activity::Idle,
    }
}

fn ill(properties: &Value) -> impl Iterator<Item = (&str, &Value)> {
    pools(properties).filter(|(_, pool)| matches!(state(pool), "Failed" | "Canceled"))
}

/// Returns the names of the pools whose provisioning failed or was canceled.
pub(super) fn failed(properties: &Value) -> Vec<String> {
    ill(properties).map(|(name, _)| name.to_owned()).collect()
}

/// Returns a message, with the AKS error, for each pool whose provisioning failed or was canceled.
pub(super) fn problems(properties: &Value) -> Vec<String> {
    let told = ill(properties).map(|(name, pool)| {
        let words = said(&pool["status"]["provisioningError"]);
        let words = words.map(|words| format!(": {words}")).unwrap_or_default();
        format!("node pool {name} is {}{words}", state(pool))
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn states() {
        let busy = |text: &str| Activity::Busy(text.into());
        let failed = |text: &str| Activity::Failed(text.into());
        let table = [
            (json!({"provisioningState": "Succeeded"}), Activity::Idle),
            (
                json!({"provisioningState": "Upgrading"}),
                busy("the cluster is Upgrading"),
            ),
            (
                json!({"provisioningState": "Failed"}),
                failed("the cluster is Failed"),
            ),
            (
                json!({"provisioningState": "Failed", "status": {"provisioningError": {"code": "C", "message": "m"}}}),
                failed("the cluster is Failed: C: m"),
            ),
            (
                json!({"provisioningState": "Succeeded", "powerState": {"code": "Stopped"}}),
                failed("the cluster is stopped"),
            ),
            (
                json!({"provisioningState": "Failed", "agentPoolProfiles": [{"name": "p", "provisioningState": "Scaling"}]}),
                busy("node pool p is Scaling"),
            ),
            (
                json!({"provisioningState": "Succeeded", "agentPoolProfiles": [{"name": "p", "provisioningState": "Failed"}]}),
                Activity::Idle,
            ),
        ];
        for (properties, want) in table {
            assert_eq!(activity(&properties), want, "{properties}");
        }
        let ill = json!({"agentPoolProfiles": [{"name": "p", "provisioningState": "Failed", "status": {"provisioningError": {"message": "no room"}}},
            {"name": "q", "provisioningState": "Succeeded"}]});
        assert_eq!(problems(&ill), ["node pool p is Failed: no room"]);
        assert_eq!(super::failed(&ill), ["p"]);
    }
}
