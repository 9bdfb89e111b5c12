//! Polls the progress of EKS operations.

use evenkeel_hosted::{
    operation::Operation,
    provider::{CloudError, Progress},
};
use serde_json::Value;

use super::{EBS_ADDON, Eks, decode, start::POLL_BY_STATE};

impl Eks {
    pub(super) async fn poll_operation(
        &self,
        operation: &Operation,
        id: &str,
    ) -> Result<Progress, CloudError> {
        let (id, template) = match id.split_once(' ') {
            Some((id, template)) => (id, Some(template)),
            None => (id, None),
        };
        let progress = if id == POLL_BY_STATE {
            self.poll_by_state(operation).await?
        } else {
            match self.get_update(operation.pool(), id).await? {
                Some(update) => update_progress(&update),
                None => Progress::Failed(format!("update {id} was not found in EKS")),
            }
        };
        if let Some(template) = template
            && !matches!(progress, Progress::Running(_))
        {
            self.clean_up_versions(template).await;
        }
        Ok(progress)
    }

    async fn poll_by_state(&self, operation: &Operation) -> Result<Progress, CloudError> {
        Ok(match operation {
            Operation::CreateCluster { .. } => {
                let cluster = self.get_cluster().await?;
                creation_progress("the cluster", cluster.as_ref(), decode::issues)
            }
            Operation::DeleteCluster => {
                deletion_progress("the cluster", self.get_cluster().await?.as_ref())
            }
            Operation::CreatePool { name, .. } => {
                let group = self.get_node_group(name).await?;
                creation_progress(
                    &format!("node group {name}"),
                    group.as_ref(),
                    decode::problems,
                )
            }
            Operation::DeletePool { name } => {
                let group = self.get_node_group(name).await?;
                deletion_progress(&format!("node group {name}"), group.as_ref())
            }
            Operation::UpdateCluster { changes, .. } => {
                let desired = changes
                    .iter()
                    .any(|change| change.to == Some(Value::Bool(true)));
                addon_progress(self.get_ebs_addon().await?.as_ref(), desired)
            }
            Operation::Upgrade { .. } | Operation::UpdatePool { .. } => Progress::Succeeded,
        })
    }
}

/// Converts the status of an EKS update to the operation's progress.
pub(super) fn update_progress(update: &Value) -> Progress {
    match update["status"].as_str().unwrap_or_default() {
        "InProgress" => Progress::Running(None),
        "Successful" => Progress::Succeeded,
        status => {
            let errors = update["errors"].as_array().into_iter().flatten();
            let errors = errors.map(|error| {
                let text = |field: &str| error[field].as_str().unwrap_or_default().to_owned();
                format!("{}: {}", text("errorCode"), text("errorMessage"))
            });
            let errors = errors.collect::<Vec<_>>().join("; ");
            Progress::Failed(if errors.is_empty() {
                format!("the update is {status}")
            } else {
                errors
            })
        }
    }
}

fn creation_progress(
    what: &str,
    resource: Option<&Value>,
    problems: impl Fn(&Value) -> Vec<String>,
) -> Progress {
    let Some(resource) = resource else {
        return Progress::Failed(format!("{what} was not found"));
    };
    match resource["status"].as_str().unwrap_or_default() {
        "CREATING" | "PENDING" => Progress::Running(None),
        "FAILED" | "CREATE_FAILED" => {
            let problems = problems(resource).join("; ");
            Progress::Failed(if problems.is_empty() {
                format!("{what} could not be created")
            } else {
                problems
            })
        }
        _ => Progress::Succeeded,
    }
}

fn deletion_progress(what: &str, resource: Option<&Value>) -> Progress {
    let Some(resource) = resource else {
        return Progress::Succeeded;
    };
    match resource["status"].as_str().unwrap_or_default() {
        "DELETING" => Progress::Running(None),
        status => {
            let causes = [format!("failed to delete {what}: its status is {status}")];
            Progress::Failed(
                causes
                    .into_iter()
                    .chain(decode::issues(resource))
                    .collect::<Vec<_>>()
                    .join("; "),
            )
        }
    }
}

fn addon_progress(addon: Option<&Value>, desired: bool) -> Progress {
    let status = addon.map(|addon| addon["status"].as_str().unwrap_or_default());
    match (status, desired) {
        (Some("ACTIVE" | "DEGRADED"), true) | (None, false) => Progress::Succeeded,
        (Some("CREATING" | "UPDATING"), true) | (Some("DELETING"), false) => {
            Progress::Running(None)
        }
        (status, _) => {
            let mut messages = vec![format!(
                "add-on {EBS_ADDON} is {}",
                status.unwrap_or("not installed")
            )];
            let issues = addon.and_then(|addon| addon["health"]["issues"].as_array());
            messages.extend(issues.into_iter().flatten().map(|issue| {
                let text = |field: &str| issue[field].as_str().unwrap_or_default().to_owned();
                format!("{}: {}", text("code"), text("message"))
            }));
            Progress::Failed(messages.join("; "))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn updates_and_states() {
        let failed = |messages: &str| Progress::Failed(messages.into());
        let running = Progress::Running(None);
        let none = |_: &Value| Vec::new();
        let creating =
            |status: &str| creation_progress("x", Some(&json!({"status": status})), none);
        let deleting = |status: &str| deletion_progress("x", Some(&json!({"status": status})));
        let addon =
            |status: &str, desired| addon_progress(Some(&json!({"status": status})), desired);
        let unhealthy = json!({"status": "CREATE_FAILED", "health": {"issues": [{"code": "C", "message": "m"}]}});
        let table = [
            (
                update_progress(&json!({"status": "InProgress"})),
                running.clone(),
            ),
            (
                update_progress(&json!({"status": "Successful"})),
                Progress::Succeeded,
            ),
            (
                update_progress(&json!({"status": "Cancelled"})),
                failed("the update is Cancelled"),
            ),
            (
                update_progress(
                    &json!({"status": "Failed", "errors": [{"errorCode": "AccessDenied", "errorMessage": "no"}]}),
                ),
                failed("AccessDenied: no"),
            ),
            (creating("CREATING"), running.clone()),
            (creating("ACTIVE"), Progress::Succeeded),
            (creating("FAILED"), failed("x could not be created")),
            (
                creation_progress("x", None, none),
                failed("x was not found"),
            ),
            (deleting("DELETING"), running.clone()),
            (
                deleting("DELETE_FAILED"),
                failed("failed to delete x: its status is DELETE_FAILED"),
            ),
            (deletion_progress("x", None), Progress::Succeeded),
            (addon("CREATING", true), running.clone()),
            (addon("ACTIVE", true), Progress::Succeeded),
            (
                addon("CREATE_FAILED", true),
                failed("add-on aws-ebs-csi-driver is CREATE_FAILED"),
            ),
            (
                addon_progress(Some(&unhealthy), true),
                failed("add-on aws-ebs-csi-driver is CREATE_FAILED; C: m"),
            ),
            (addon("DELETING", false), running),
            (addon_progress(None, false), Progress::Succeeded),
            (
                addon_progress(None, true),
                failed("add-on aws-ebs-csi-driver is not installed"),
            ),
        ];
        for (i, (got, want)) in table.into_iter().enumerate() {
            assert_eq!(got, want, "row {i}");
        }
    }
}
