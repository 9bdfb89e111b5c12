//! Builds the EKS requests for each operation.
//!
//! A request holds only the changed fields, because EKS keeps the value of every field that is omitted.

use evenkeel_hosted::{
    change::{Change, Step},
    operation::Operation,
    provider::CloudError,
};
use http::Method;
use serde_json::{Map, Value, json};

use super::{EBS, group};
use crate::{aws::encode, invalid, transport::Call};

/// The cluster's identity and observed state, from which requests are built.
#[derive(Clone, Copy, Debug)]
pub struct From<'a> {
    /// The cluster's name.
    pub name: &'a str,
    /// The observed cluster in the shape of the config, or null if the cluster does not exist.
    pub upstream: &'a Value,
    /// Observed data outside the config: the cluster's `arn`, and three maps by node group name: `groups` (ARNs), `templates`
    /// (managed launch templates) and `repairs` (node repair configs).
    pub known: &'a Value,
    /// The idempotency token.
    pub token: &'a str,
}

/// Builds the requests for an operation, in the order to send them. A tag update is synchronous and may need several
/// requests. Every other operation needs one.
pub fn calls(from: From<'_>, operation: &Operation) -> Result<Vec<Call>, CloudError> {
    match operation {
        Operation::CreateCluster { config } => create(from, config),
        Operation::Upgrade { version } => Ok(vec![from.post(
            "UpdateClusterVersion",
            "/updates",
            json!({"version": version}),
        )]),
        Operation::UpdateCluster { call, changes } => cluster(from, call, changes),
        Operation::CreatePool { name, config } => {
            let body = group::new(name, config, from.upstream)?;
            Ok(vec![from.post("CreateNodegroup", "/node-groups", body)])
        }
        Operation::UpdatePool {
            name,
            call,
            changes,
        } => group::update(from, name, call, changes),
        Operation::DeletePool { name } => {
            Ok(vec![from.delete(
                "DeleteNodegroup",
                &format!("/node-groups/{}", encode(name)),
            )])
        }
        Operation::DeleteCluster => Ok(vec![from.delete("DeleteCluster", "")]),
    }
}

impl From<'_> {
    fn path(&self, rest: &str) -> String {
        format!("/clusters/{}{rest}", encode(self.name))
    }

    /// Builds a POST to a path under the cluster, with the idempotency token.
    pub(super) fn post(&self, action: &'static str, rest: &str, mut body: Value) -> Call {
        body["clientRequestToken"] = self.token.into();
        Call {
            action,
            method: Method::POST,
            path: self.path(rest),
            body: Some(body),
        }
    }

    fn delete(&self, action: &'static str, rest: &str) -> Call {
        Call {
            action,
            method: Method::DELETE,
            path: self.path(rest),
            body: None,
        }
    }
}

fn create(from: From<'_>, config: &Value) -> Result<Vec<Call>, CloudError> {
    let mut vpc = Map::new();
    let subnets = filled(config, "subnets");
    let subnets =
        subnets.ok_or_else(|| invalid("subnets", "a new cluster needs at least two subnets"))?;
    vpc.insert("subnetIds".into(), subnets.clone());
    if let Some(groups) = filled(config, "securityGroups") {
        vpc.insert("securityGroupIds".into(), groups.clone());
    }
    for (field, to) in [
        ("publicAccess", "endpointPublicAccess"),
        ("privateAccess", "endpointPrivateAccess"),
    ] {
        if let Some(value) = given(config, field) {
            vpc.insert(to.into(), value.clone());
        }
    }
    if config["publicAccess"] == false && config["privateAccess"] == false {
        return Err(invalid(
            "publicAccess",
            "cannot be false while privateAccess is false: the API server would be unreachable",
        ));
    }
    if let Some(sources) = filled(config, "publicAccessSources") {
        vpc.insert("publicAccessCidrs".into(), sources.clone());
    }
    let role = filled(config, "serviceRole");
    let role = role.ok_or_else(|| invalid("serviceRole", "is required for a new cluster"))?;
    let mut body = json!({"name": from.name, "roleArn": role, "resourcesVpcConfig": vpc});
    if let Some(version) = filled(config, "kubernetesVersion") {
        body["version"] = version.clone();
    }
    if let Some(family) = filled(config, "ipFamily") {
        body["kubernetesNetworkConfig"] = json!({"ipFamily": family});
    }
    if let Some(tags) = filled(config, "tags") {
        body["tags"] = tags.clone();
    }
    if let Some(types) = filled(config, "loggingTypes") {
        body["logging"] = json!({"clusterLogging": [{"types": types, "enabled": true}]});
    }
    if let Some(support) = filled(config, "supportType") {
        body["upgradePolicy"] = json!({"supportType": support});
    }
    match (
        config["secretsEncryption"] == true,
        filled(config, "kmsKey"),
    ) {
        (true, Some(key)) => {
            body["encryptionConfig"] =
                json!([{"resources": ["secrets"], "provider": {"keyArn": key}}]);
        }
        (true, None) => {
            return Err(invalid(
                "kmsKey",
                "is required when secretsEncryption is true",
            ));
        }
        (false, Some(_)) => {
            return Err(invalid(
                "secretsEncryption",
                "must be true when kmsKey is set",
            ));
        }
        (false, None) => {}
    }
    body["clientRequestToken"] = from.token.into();
    Ok(vec![Call {
        action: "CreateCluster",
        method: Method::POST,
        path: "/clusters".into(),
        body: Some(body),
    }])
}

fn cluster(from: From<'_>, call: &str, changes: &[Change]) -> Result<Vec<Call>, CloudError> {
    let update = |body| {
        Ok(vec![from.post(
            "UpdateClusterConfig",
            "/update-config",
            body,
        )])
    };
    match call {
        "endpointAccess" => {
            // Send both fields together. Separate updates could disable both for a moment, which EKS rejects.
            let to = |field: &str| {
                let changed = member(changes, field);
                let value = changed.unwrap_or(&from.upstream[field]);
                json!(value == true)
            };
            let (public, private) = (to("publicAccess"), to("privateAccess"));
            if public == false && private == false {
                let why = "cannot be false while privateAccess is false: the API server would be unreachable";
                return Err(invalid("publicAccess", why));
            }
            update(json!({"resourcesVpcConfig":
                {"endpointPublicAccess": public, "endpointPrivateAccess": private}}))
        }
        "publicAccessSources" => {
            let mut blocks = texts(member(changes, "publicAccessSources"));
            if blocks.is_empty() {
                blocks.push("0.0.0.0/0".into());
                if from.upstream["ipFamily"] == "ipv6" {
                    blocks.push("::/0".into());
                }
            }
            update(json!({"resourcesVpcConfig": {"publicAccessCidrs": blocks}}))
        }
        "logging" => {
            let on = texts(member(changes, "loggingTypes"));
            let mut off = texts(Some(&from.upstream["loggingTypes"]));
            off.retain(|kind| !on.contains(kind));
            let mut entries = Vec::new();
            if !on.is_empty() {
                entries.push(json!({"types": on, "enabled": true}));
            }
            if !off.is_empty() {
                entries.push(json!({"types": off, "enabled": false}));
            }
            update(json!({"logging": {"clusterLogging": entries}}))
        }
        "upgradePolicy" => {
            let support = member(changes, "supportType");
            update(json!({"upgradePolicy": {"supportType": support}}))
        }
        "tags" => tags(&from.known["arn"], changes),
        "ebsCSIDriver" if member(changes, "ebsCSIDriver") == Some(&Value::Bool(true)) => {
            let body = json!({"addonName": EBS});
            Ok(vec![from.post("CreateAddon", "/addons", body)])
        }
        "ebsCSIDriver" => Ok(vec![from.delete("DeleteAddon", &format!("/addons/{EBS}"))]),
        other => Err(invalid(other, "cannot be changed in EKS")),
    }
}

pub(super) fn tags(arn: &Value, changes: &[Change]) -> Result<Vec<Call>, CloudError> {
    let arn = arn.as_str().ok_or_else(|| {
        invalid(
            "tags",
            "cannot be changed because EKS reported no ARN for the resource",
        )
    })?;
    let path = format!("/tags/{}", encode(arn));
    let (set, gone) = keys(changes);
    let mut calls = Vec::new();
    if !set.is_empty() {
        calls.push(Call {
            action: "TagResource",
            method: Method::POST,
            path: path.clone(),
            body: Some(json!({"tags": set})),
        });
    }
    if !gone.is_empty() {
        let query = gone.iter().filter_map(Value::as_str);
        let query = query.map(|key| format!("tagKeys={}", encode(key)));
        let query = query.collect::<Vec<_>>().join("&");
        calls.push(Call {
            action: "UntagResource",
            method: Method::DELETE,
            path: format!("{path}?{query}"),
            body: None,
        });
    }
    Ok(calls)
}

/// Splits the changes to a map into the entries to set and the keys to remove.
pub(super) fn keys(changes: &[Change]) -> (Map<String, Value>, Vec<Value>) {
    let (mut set, mut gone) = (Map::new(), Vec::new());
    for change in changes {
        match (change.path.0.last(), &change.to) {
            (Some(Step::Key(key)), Some(value)) => {
                set.insert(key.clone(), value.clone());
            }
            (Some(Step::Key(key)), None) => gone.push(key.as_str().into()),
            // The change is to the whole map if one side does not have the map at all.
            (_, Some(Value::Object(map))) => set.extend(map.clone()),
            _ => {}
        }
    }
    (set, gone)
}

/// Returns the new value of the field whose path ends in `field`, even if it is part of an atomic group (`a+b`).
pub(super) fn member<'a>(changes: &'a [Change], field: &str) -> Option<&'a Value> {
    changes.iter().find_map(|change| {
        let Some(Step::Field(name)) = change.path.0.last() else {
            return None;
        };
        if name == field {
            return change.to.as_ref();
        }
        let mut names = name.split('+');
        names.find(|name| *name == field)?;
        change
            .to
            .as_ref()?
            .get(field)
            .filter(|value| !value.is_null())
    })
}

fn texts(value: Option<&Value>) -> Vec<String> {
    let list = value.and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Returns the value of a field unless it is missing or null.
pub(super) fn given<'a>(config: &'a Value, field: &str) -> Option<&'a Value> {
    config.get(field).filter(|value| !value.is_null())
}

/// Returns the value of a field unless it is missing, null or empty.
pub(super) fn filled<'a>(config: &'a Value, field: &str) -> Option<&'a Value> {
    given(config, field).filter(|value| match value {
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        _ => true,
    })
}

#[cfg(test)]
mod tests;
