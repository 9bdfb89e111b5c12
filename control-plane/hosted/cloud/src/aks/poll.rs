//! Polls AKS operations, and derives a cluster's activity and problems from provisioning states.

use evenkeel_hosted::{
    merge,
    operation::Operation,
    provider::{Activity, Class, CloudError, OperationLookup, Progress},
};
use evenkeel_shared::hosted::Provider;
use http::StatusCode;
use serde_json::Value;

use super::{Aks, request};
use crate::{
    azure::{self, ArmResponse, Precondition},
    transport::ApiCall,
};

/// The placeholder id of an operation that is tracked through the `provisioningState` of the resource that it changes.
pub(super) const POLL_BY_STATE: &str = "provisioningState";

impl Aks {
    pub(super) async fn poll_operation(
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
            let call = ApiCall::get(
                "Microsoft.ContainerService/locations/operations/read",
                id.into(),
            );
            match self.azure.send(&call, &Precondition::None).await {
                Ok(reply) => return Ok(self.progress_from_operation(&reply)),
                // Azure expires old operations, and a role on the resource group cannot read them. The resource has a state too.
                Err(error) if matches!(error.class, Class::NotFound | Class::Forbidden(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let target = self.get_target(operation).await?;
        Ok(self.progress_from_state(operation, target.as_ref()))
    }

    /// Fetches the `properties` of the agent pool or cluster that an operation changes.
    async fn get_target(&self, operation: &Operation) -> Result<Option<Value>, CloudError> {
        let document = match operation.pool() {
            None => self.get_cluster().await?,
            Some(name) => {
                let from = request::RequestContext {
                    subscription: "",
                    cluster: &self.cluster,
                    upstream: &Value::Null,
                    raw: &Value::Null,
                };
                let action = "Microsoft.ContainerService/managedClusters/agentPools/read";
                self.get_optional(action, request::pool_path(from, name)?)
                    .await?
            }
        };
        Ok(document.map(|mut document| document["properties"].take()))
    }

    fn progress_from_operation(&self, reply: &ArmResponse) -> Progress {
        let document = &reply.document;
        match document["status"].as_str().unwrap_or_default() {
            "Succeeded" => Progress::Succeeded,
            status @ ("Failed" | "Canceled") => {
                let message = format_error(&document["error"]);
                let message = message.unwrap_or_else(|| format!("the operation is {status}"));
                Progress::Failed(self.azure.clean(&message))
            }
            _ => Progress::Running(reply.after),
        }
    }

    fn progress_from_state(&self, operation: &Operation, target: Option<&Value>) -> Progress {
        let is_deletion = is_deletion(operation);
        let Some(properties) = target else {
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
                let message = format_error(&properties["status"]["provisioningError"]);
                let message =
                    message.unwrap_or_else(|| format!("the provisioning state is {state}"));
                Progress::Failed(self.azure.clean(&message))
            }
            _ => Progress::Running(None),
        }
    }

    pub(super) async fn find_operation(
        &self,
        operation: &Operation,
    ) -> Result<OperationLookup, CloudError> {
        let target = self.get_target(operation).await?;
        let running = || OperationLookup::Running(POLL_BY_STATE.to_owned());
        Ok(match (operation, &target) {
            (Operation::DeleteCluster | Operation::DeletePool { .. }, None) => {
                OperationLookup::Done
            }
            (Operation::DeleteCluster | Operation::DeletePool { .. }, Some(target)) => {
                if state(target) == "Deleting" {
                    running()
                } else {
                    OperationLookup::Nothing
                }
            }
            (_, None) => OperationLookup::Nothing,
            (Operation::CreateCluster { .. } | Operation::CreatePool { .. }, Some(_)) => running(),
            // AKS shows the new values as soon as it accepts a request. The provisioning state tells when it has finished.
            (_, Some(_)) => {
                let seen = self.observe_cluster().await?;
                let is_applied = seen.is_some_and(|seen| {
                    merge::is_visible_upstream(Provider::Aks, operation, &seen.upstream)
                });
                if is_applied {
                    running()
                } else {
                    OperationLookup::Nothing
                }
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
pub(super) fn is_complete(operation: &Operation, reply: &ArmResponse) -> bool {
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
fn format_error(error: &Value) -> Option<String> {
    let code = error["code"].as_str().unwrap_or_default();
    match (code, azure::error_message(error)) {
        ("", message) => message,
        (code, None) => Some(code.to_owned()),
        (code, Some(message)) => Some(format!("{code}: {message}")),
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
        let message = format_error(&properties["status"]["provisioningError"]);
        let message = message.map_or_default(|message| format!(": {message}"));
        return Activity::Failed(format!("the cluster is {is}{message}"));
    }
    match properties["powerState"]["code"].as_str() {
        Some("Stopped") => Activity::stopped(),
        _ => Activity::Idle,
    }
}

fn failed_pools(properties: &Value) -> impl Iterator<Item = (&str, &Value)> {
    pools(properties).filter(|(_, pool)| matches!(state(pool), "Failed" | "Canceled"))
}

/// Returns the names of the pools whose provisioning failed or was canceled.
pub(super) fn failed(properties: &Value) -> Vec<String> {
    failed_pools(properties)
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Returns a message, with the AKS error, for each pool whose provisioning failed or was canceled.
pub(super) fn problems(properties: &Value) -> Vec<String> {
    let messages = failed_pools(properties).map(|(name, pool)| {
        let message = format_error(&pool["status"]["provisioningError"]);
        let message = message.map_or_default(|message| format!(": {message}"));
        format!("node pool {name} is {}{message}", state(pool))
    });
    messages.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn activity_follows_provisioning_states() {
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
                Activity::stopped(),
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
        let failed_pools = json!({"agentPoolProfiles": [{"name": "p", "provisioningState": "Failed", "status": {"provisioningError": {"message": "no room"}}},
            {"name": "q", "provisioningState": "Succeeded"}]});
        assert_eq!(problems(&failed_pools), ["node pool p is Failed: no room"]);
        assert_eq!(super::failed(&failed_pools), ["p"]);
    }
}
