//! Finds the outcome of an EKS request whose response was lost.
//!
//! EKS does not report request tokens. A running update with the same parameters counts as this request; otherwise the current
//! state is compared with the requested one. Only a launch template version records the token that created it.

use evenkeel_hosted::{
    change::PathSegment,
    merge,
    operation::Operation,
    provider::{CloudError, OperationLookup},
};
use evenkeel_shared::hosted::Provider;
use serde_json::Value;

use super::{Eks, start::POLL_BY_STATE, template_settings::with_template};

impl Eks {
    pub(super) async fn find_operation(
        &self,
        operation: &Operation,
        token: &str,
    ) -> Result<OperationLookup, CloudError> {
        let by_state = OperationLookup::Running(POLL_BY_STATE.into());
        Ok(match operation {
            Operation::CreateCluster { .. } => match self.get_cluster().await? {
                Some(_) => by_state,
                None => OperationLookup::Nothing,
            },
            Operation::CreatePool { name, .. } => match self.get_node_group(name).await? {
                Some(group) => OperationLookup::Running(with_template(
                    POLL_BY_STATE,
                    self.managed_template_id(&group),
                )),
                None => OperationLookup::Nothing,
            },
            Operation::DeleteCluster => deletion_outcome(self.get_cluster().await?.as_ref()),
            Operation::DeletePool { name } => {
                let group = self.get_node_group(name).await?;
                match deletion_outcome(group.as_ref()) {
                    OperationLookup::Running(id) => {
                        let template = group
                            .as_ref()
                            .and_then(|group| self.managed_template_id(group));
                        OperationLookup::Running(with_template(&id, template))
                    }
                    found => found,
                }
            }
            Operation::UpdatePool { name, call, .. } if call == "launchTemplate" => {
                self.find_template_update(name, token).await?
            }
            Operation::UpdateCluster { call, changes } if call == "ebsCSIDriver" => {
                let desired = changes
                    .iter()
                    .any(|change| change.to == Some(Value::Bool(true)));
                match (self.get_ebs_status().await?.as_deref(), desired) {
                    (Some("DELETING") | None, true) | (Some("ACTIVE" | "DEGRADED"), false) => {
                        OperationLookup::Nothing
                    }
                    (None, false) => OperationLookup::Done,
                    _ => by_state,
                }
            }
            Operation::Upgrade { .. }
            | Operation::UpdateCluster { .. }
            | Operation::UpdatePool { .. } => self.find_update(operation).await?,
        })
    }

    async fn find_update(&self, operation: &Operation) -> Result<OperationLookup, CloudError> {
        let running = self.running_updates(operation.pool()).await?;
        let ours = running
            .iter()
            .find(|update| matches_operation(update, operation));
        if let Some(id) = ours.and_then(|update| update["id"].as_str()) {
            return Ok(OperationLookup::Running(id.to_owned()));
        }
        let Some(seen) = self.observe_cluster().await? else {
            return Ok(OperationLookup::Nothing);
        };
        Ok(
            if merge::is_visible_upstream(Provider::Eks, operation, &seen.upstream) {
                OperationLookup::Done
            } else {
                OperationLookup::Nothing
            },
        )
    }
}

fn deletion_outcome(resource: Option<&Value>) -> OperationLookup {
    match resource.map(|resource| resource["status"].as_str().unwrap_or_default()) {
        None => OperationLookup::Done,
        Some("DELETING") => OperationLookup::Running(POLL_BY_STATE.into()),
        Some(_) => OperationLookup::Nothing,
    }
}

/// Returns whether an EKS update matches an operation: it has the right type and contains the operation's values. An update
/// of the same type with other values belongs to another client.
fn matches_operation(update: &Value, operation: &Operation) -> bool {
    let kind = update["type"].as_str().unwrap_or_default();
    let is_of_kind = match operation {
        Operation::Upgrade { .. } => kind == "VersionUpdate",
        Operation::UpdateCluster { call, .. } => match call.as_str() {
            "endpointAccess" => {
                matches!(kind, "EndpointAccessUpdate" | "VpcConfigUpdate")
            }
            "accessConfig" => kind == "AccessConfigUpdate",
            "logging" => kind == "LoggingUpdate",
            "upgradePolicy" => kind == "UpgradePolicyUpdate",
            _ => false,
        },
        Operation::UpdatePool { call, .. } if call == "poolVersion" => kind == "VersionUpdate",
        Operation::UpdatePool { .. } => kind == "ConfigUpdate",
        _ => false,
    };
    let parameters = update["params"].as_array().into_iter().flatten();
    let values = parameters.filter_map(|parameter| parameter["value"].as_str());
    let values = values.collect::<Vec<_>>();
    is_of_kind
        && expected_values(operation)
            .iter()
            .all(|text| values.iter().any(|value| value.contains(text.as_str())))
}

/// Returns the strings that the parameters of this operation's update must contain.
fn expected_values(operation: &Operation) -> Vec<String> {
    let mut texts = Vec::new();
    if let Operation::Upgrade { version } = operation {
        texts.push(version.clone());
    }
    for change in operation.changes() {
        if let Some(PathSegment::Key(key)) = change.path.0.last() {
            texts.push(key.clone());
        }
        collect(change.to.as_ref().unwrap_or(&Value::Null), &mut texts);
    }
    texts
}

fn collect(value: &Value, texts: &mut Vec<String>) {
    match value {
        Value::Null => {}
        Value::String(text) => texts.push(text.clone()),
        Value::Array(list) => list.iter().for_each(|value| collect(value, texts)),
        Value::Object(map) => map.values().for_each(|value| collect(value, texts)),
        other => texts.push(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_hosted::change::{Change, Path};
    use serde_json::json;

    use super::*;

    #[test]
    fn matches_updates_to_operations() {
        let update = |kind: &str, value: &str| json!({"type": kind, "params": [{"type": "X", "value": value}]});
        let change = |path: Path, to: Value| Change { path, to: Some(to) };
        let field = |name: &str| Path::default().field(name);
        let in_group = |name: &str| Path::default().field("nodeGroups").key("g").field(name);
        let cluster = |call: &str, change: Change| Operation::UpdateCluster {
            call: call.into(),
            changes: vec![change],
        };
        let pool = |call: &str, change: Change| Operation::UpdatePool {
            name: "g".into(),
            call: call.into(),
            changes: vec![change],
        };
        let upgrade = Operation::Upgrade {
            version: "1.34".into(),
        };
        let logging = cluster("logging", change(field("loggingTypes"), json!(["api"])));
        let labels = pool(
            "labels",
            change(in_group("labels").key("team"), json!("red")),
        );
        let version = pool("poolVersion", change(in_group("version"), json!("1.34")));
        let sizes = pool("scaling", change(in_group("maxSize"), json!(4)));
        let table = [
            (update("VersionUpdate", "1.34"), &upgrade, true),
            (update("VersionUpdate", "1.35"), &upgrade, false),
            (
                update(
                    "LoggingUpdate",
                    r#"{"clusterLogging":[{"types":["api"],"enabled":true}]}"#,
                ),
                &logging,
                true,
            ),
            (
                update(
                    "LoggingUpdate",
                    r#"{"clusterLogging":[{"types":["audit"],"enabled":true}]}"#,
                ),
                &logging,
                false,
            ),
            (update("EndpointAccessUpdate", "api"), &logging, false),
            (update("ConfigUpdate", r#"{"team":"red"}"#), &labels, true),
            (update("ConfigUpdate", r#"{"team":"blue"}"#), &labels, false),
            (update("VersionUpdate", r#"{"team":"red"}"#), &labels, false),
            (update("VersionUpdate", "1.34"), &version, true),
            (update("ConfigUpdate", "4"), &sizes, true),
            (update("ConfigUpdate", "5"), &sizes, false),
        ];
        for (update, operation, want) in table {
            assert_eq!(
                matches_operation(&update, operation),
                want,
                "{update} {operation:?}"
            );
        }
    }

    #[test]
    fn finds_the_outcome_of_deletions() {
        let state = |status: &str| deletion_outcome(Some(&json!({"status": status})));
        assert_eq!(deletion_outcome(None), OperationLookup::Done);
        assert_eq!(
            state("DELETING"),
            OperationLookup::Running(POLL_BY_STATE.into())
        );
        assert_eq!(state("ACTIVE"), OperationLookup::Nothing);
    }
}
