//! Polls the progress of EKS operations.

use evenkeel_hosted::{
    operation::Operation,
    provider::{CloudError, Progress},
};
use serde_json::Value;

use super::{EBS, Eks, decode, start::BY_STATE};

impl Eks {
    pub(super) async fn progress(
        &self,
        operation: &Operation,
        id: &str,
    ) -> Result<Progress, CloudError> {
        let (id, template) = match id.split_once(' ') {
            Some((id, template)) => (id, Some(template)),
            None => (id, None),
        };
        let progress = if id == BY_STATE {
            self.by_state(operation).await?
        } else {
            match self.update(operation.pool(), id).await? {
                Some(update) => of_update(&update),
                None => Progress::Failed(format!("update {id} was not found in EKS")),
            }
        };
        if let Some(template) = template
            && !matches!(progress, Progress::Running(_))
        {
            self.tidy(template).await;
        }
        Ok(progress)
    }

    async fn by_state(&self, operation: &Operation) -> Result<Progress, CloudError> {
        Ok(match operation {
            Operation::CreateCluster { .. } => {
                let cluster = self.cluster().await?;
                of_making("the cluster", cluster.as_ref(), |_| Vec::new())
            }
            Operation::DeleteCluster => of_deleting("the cluster", self.cluster().await?.as_ref()),
            Operation::CreatePool { name, .. } => {
                let group = self.group(name).await?;
                of_making(
                    &format!("node group {name}"),
                    group.as_ref(),
                    decode::problems,
                )
            }
            Operation::DeletePool { name } => {
                let group = self.group(name).await?;
                of_deleting(&format!("node group {name}"), group.as_ref())
            }
            Operation::UpdateCluster { changes, .. } => {
                let wanted = changes
                    .iter()
                    .any(|change| change.to == Some(Value::Bool(true)));
                of_addon(self.addon().await?.as_ref(), wanted)
            }
            Operation::Upgrade { .. } | Operation::UpdatePool { .. } => Progress::Succeeded,
        })
    }
}

/// Converts the status of an EKS update to the operation's progress.
pub(super) fn of_update(update: &Value) -> Progress {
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

fn of_making(what: &str, it: Option<&Value>, problems: impl Fn(&Value) -> Vec<String>) -> Progress {
    let Some(it) = it else {
        return Progress::Failed(format!("{what} was not found"));
    };
    match it["status"].as_str().unwrap_or_default() {
        "CREATING" | "PENDING" => Progress::Running(None),
        "FAILED" | "CREATE_FAILED" => {
            let problems = problems(it).join("; ");
            Progress::Failed(if problems.is_empty() {
                format!("{what} could not be created")
            } else {
                problems
            })
        }
        _ => Progress::Succeeded,
    }
}

fn of_deleting(what: &str, it: Option<&Value>) -> Progress {
    let Some(it) = it else {
        return Progress::Succeeded;
    };
    match it["status"].as_str().unwrap_or_default() {
        "DELETING" => Progress::Running(None),
        status => Progress::Failed(format!("failed to delete {what}: its status is {status}")),
    }
}

fn of_addon(addon: Option<&Value>, wanted: bool) -> Progress {
    let status = addon.map(|addon| addon["status"].as_str().unwrap_or_default());
    match (status, wanted) {
        (Some("ACTIVE" | "DEGRADED"), true) | (None, false) => Progress::Succeeded,
        (Some("CREATING" | "UPDATING"), true) | (Some("DELETING"), false) => {
            Progress::Running(None)
        }
        (status, _) => {
            let mut words = vec![format!(
                "add-on {EBS} is {}",
                status.unwrap_or("not installed")
            )];
            let issues = addon.and_then(|addon| addon["health"]["issues"].as_array());
            words.extend(issues.into_iter().flatten().map(|issue| {
                let text = |field: &str| issue[field].as_str().unwrap_or_default().to_owned();
                format!("{}: {}", text("code"), text("message"))
            }));
            Progress::Failed(words.join("; "))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn updates_and_states() {
        let failed = |words: &str| Progress::Failed(words.into());
        let running = Progress::Running(None);
        let none = |_: &Value| Vec::new();
        let making = |status: &str| of_making("x", Some(&json!({"status": status})), none);
        let deleting = |status: &str| of_deleting("x", Some(&json!({"status": status})));
        let addon = |status: &str, wanted| of_addon(Some(&json!({"status": status})), wanted);
        let ill = json!({"status": "CREATE_FAILED", "health": {"issues": [{"code": "C", "message": "m"}]}});
        let table = [
            (of_update(&json!({"status": "InProgress"})), running.clone()),
            (
                of_update(&json!({"status": "Successful"})),
                Progress::Succeeded,
            ),
            (
                of_update(&json!({"status": "Cancelled"})),
                failed("the update is Cancelled"),
            ),
            (
                of_update(
                    &json!({"status": "Failed", "errors": [{"errorCode": "AccessDenied", "errorMessage": "no"}]}),
                ),
                failed("AccessDenied: no"),
            ),
            (making("CREATING"), running.clone()),
            (making("ACTIVE"), Progress::Succeeded),
            (making("FAILED"), failed("x could not be created")),
            (of_making("x", None, none), failed("x was not found")),
            (deleting("DELETING"), running.clone()),
            (
                deleting("DELETE_FAILED"),
                failed("failed to delete x: its status is DELETE_FAILED"),
            ),
            (of_deleting("x", None), Progress::Succeeded),
            (addon("CREATING", true), running.clone()),
            (addon("ACTIVE", true), Progress::Succeeded),
            (
                addon("CREATE_FAILED", true),
                failed("add-on aws-ebs-csi-driver is CREATE_FAILED"),
            ),
            (
                of_addon(Some(&ill), true),
                failed("add-on aws-ebs-csi-driver is CREATE_FAILED; C: m"),
            ),
            (addon("DELETING", false), running),
            (of_addon(None, false), Progress::Succeeded),
            (
                of_addon(None, true),
                failed("add-on aws-ebs-csi-driver is not installed"),
            ),
        ];
        for (i, (got, want)) in table.into_iter().enumerate() {
            assert_eq!(got, want, "row {i}");
        }
    }
}
