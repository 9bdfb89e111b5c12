//! Builds the EKS requests for each operation.
//!
//! A request holds only the changed fields, because EKS keeps the value of every field that is omitted.

use evenkeel_hosted::{
    change::{Change, PathSegment},
    operation::Operation,
    provider::CloudError,
};
use http::Method;
use serde_json::{Map, Value, json};

use super::{EBS_ADDON, group};
use crate::{aws::encode, document::CREATOR_TAG, invalid_config, transport::ApiCall};

/// The cluster's identity and observed state, from which requests are built.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// The cluster's name.
    pub name: &'a str,
    /// The observed cluster in the shape of the config, or null if the cluster does not exist.
    pub upstream: &'a Value,
    /// Observed data outside the config: the cluster's `arn`, `ebs` (the add-on's role and origin), and three maps
    /// by node group name: `groups` (ARNs), `templates` (managed launch templates) and `repairs` (node repair configs).
    pub known: &'a Value,
    /// The idempotency token.
    pub token: &'a str,
}

/// Builds the requests for an operation, in the order to send them. A tag update is synchronous and may need several
/// requests. Every other operation needs one.
pub fn calls(from: RequestContext<'_>, operation: &Operation) -> Result<Vec<ApiCall>, CloudError> {
    match operation {
        Operation::CreateCluster { config } => create(from, config),
        Operation::Upgrade { version } => Ok(vec![from.post(
            "UpdateClusterVersion",
            "/updates",
            json!({"version": version}),
        )]),
        Operation::UpdateCluster { call, changes } => cluster(from, call, changes),
        Operation::CreatePool { name, config } => {
            let body = group::create_body(name, config, from.upstream)?;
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

impl RequestContext<'_> {
    fn path(&self, rest: &str) -> String {
        format!("/clusters/{}{rest}", encode(self.name))
    }

    /// Builds a POST to a path under the cluster, with the idempotency token.
    pub(super) fn post(&self, action: &'static str, rest: &str, mut body: Value) -> ApiCall {
        body["clientRequestToken"] = self.token.into();
        ApiCall {
            action,
            method: Method::POST,
            path: self.path(rest),
            body: Some(body),
        }
    }

    fn delete(&self, action: &'static str, rest: &str) -> ApiCall {
        ApiCall {
            action,
            method: Method::DELETE,
            path: self.path(rest),
            body: None,
        }
    }
}

fn create(from: RequestContext<'_>, config: &Value) -> Result<Vec<ApiCall>, CloudError> {
    let mut vpc = Map::new();
    let subnets = non_empty(config, "subnets");
    let subnets = subnets
        .ok_or_else(|| invalid_config("subnets", "a new cluster needs at least two subnets"))?;
    vpc.insert("subnetIds".into(), subnets.clone());
    if let Some(groups) = non_empty(config, "securityGroups") {
        vpc.insert("securityGroupIds".into(), groups.clone());
    }
    for (field, to) in [
        ("publicAccess", "endpointPublicAccess"),
        ("privateAccess", "endpointPrivateAccess"),
    ] {
        if let Some(value) = non_null(config, field) {
            vpc.insert(to.into(), value.clone());
        }
    }
    if config["publicAccess"] == false && config["privateAccess"] == false {
        return Err(invalid_config(
            "publicAccess",
            "cannot be false while privateAccess is false: the API server would be unreachable",
        ));
    }
    if let Some(sources) = non_empty(config, "publicAccessSources") {
        vpc.insert("publicAccessCidrs".into(), sources.clone());
    }
    let role = non_empty(config, "serviceRole");
    let role =
        role.ok_or_else(|| invalid_config("serviceRole", "is required for a new cluster"))?;
    let mut body = json!({"name": from.name, "roleArn": role, "resourcesVpcConfig": vpc});
    // The API's own default, CONFIG_MAP, is deprecated and rejects access entries.
    let mode = non_empty(config, "authenticationMode").cloned();
    body["accessConfig"] =
        json!({"authenticationMode": mode.unwrap_or("API_AND_CONFIG_MAP".into())});
    if let Some(version) = non_empty(config, "kubernetesVersion") {
        body["version"] = version.clone();
    }
    if let Some(family) = non_empty(config, "ipFamily") {
        body["kubernetesNetworkConfig"] = json!({"ipFamily": family});
    }
    if let Some(tags) = non_empty(config, "tags") {
        body["tags"] = tags.clone();
    }
    if let Some(types) = non_empty(config, "loggingTypes") {
        body["logging"] = json!({"clusterLogging": [{"types": types, "enabled": true}]});
    }
    if let Some(support) = non_empty(config, "supportType") {
        body["upgradePolicy"] = json!({"supportType": support});
    }
    match (
        config["secretsEncryption"] == true,
        non_empty(config, "kmsKey"),
    ) {
        (true, Some(key)) => {
            body["encryptionConfig"] =
                json!([{"resources": ["secrets"], "provider": {"keyArn": key}}]);
        }
        (true, None) => {
            return Err(invalid_config(
                "kmsKey",
                "is required when secretsEncryption is true",
            ));
        }
        (false, Some(_)) => {
            return Err(invalid_config(
                "secretsEncryption",
                "must be true when kmsKey is set",
            ));
        }
        (false, None) => {}
    }
    body["clientRequestToken"] = from.token.into();
    Ok(vec![ApiCall {
        action: "CreateCluster",
        method: Method::POST,
        path: "/clusters".into(),
        body: Some(body),
    }])
}

fn cluster(
    from: RequestContext<'_>,
    call: &str,
    changes: &[Change],
) -> Result<Vec<ApiCall>, CloudError> {
    let update = |body| {
        Ok(vec![from.post(
            "UpdateClusterConfig",
            "/update-config",
            body,
        )])
    };
    match call {
        "endpointAccess" => {
            update(json!({"resourcesVpcConfig": endpoint_access(from.upstream, changes)?}))
        }
        "accessConfig" => update(
            json!({"accessConfig": {"authenticationMode": new_value(changes, "authenticationMode")}}),
        ),
        "logging" => {
            let on = string_list(new_value(changes, "loggingTypes"));
            let mut off = string_list(Some(&from.upstream["loggingTypes"]));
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
            let support = new_value(changes, "supportType");
            update(json!({"upgradePolicy": {"supportType": support}}))
        }
        "tags" => tags(&from.known["arn"], changes),
        "ebsCSIDriver" if new_value(changes, "ebsCSIDriver") == Some(&Value::Bool(true)) => {
            Ok(vec![from.post("CreateAddon", "/addons", ebs_addon(from)?)])
        }
        "ebsCSIDriver" => {
            // The software of an add-on that someone else installed stays in the cluster.
            let query = if from.known["ebs"]["isOwn"] == true {
                ""
            } else {
                "?preserve=true"
            };
            Ok(vec![from.delete(
                "DeleteAddon",
                &format!("/addons/{EBS_ADDON}{query}"),
            )])
        }
        other => Err(invalid_config(other, "cannot be changed in EKS")),
    }
}

/// Builds one update of both endpoints and the sources. With separate updates, both endpoints could be off in between, which
/// EKS rejects, or the public one could be open to all addresses.
fn endpoint_access(upstream: &Value, changes: &[Change]) -> Result<Value, CloudError> {
    let is_on = |field: &str| *new_value(changes, field).unwrap_or(&upstream[field]) == true;
    let (public, private) = (is_on("publicAccess"), is_on("privateAccess"));
    if !public && !private {
        let why =
            "cannot be false while privateAccess is false: the API server would be unreachable";
        return Err(invalid_config("publicAccess", why));
    }
    let mut vpc = json!({"endpointPublicAccess": public, "endpointPrivateAccess": private});
    let is_opened = public && upstream["publicAccess"] != true;
    if new_value(changes, "publicAccessSources")
        .is_some_and(|new| is_opened || *new != upstream["publicAccessSources"])
    {
        vpc["publicAccessCidrs"] = sources(upstream, changes).into();
    }
    Ok(vpc)
}

fn sources(upstream: &Value, changes: &[Change]) -> Vec<String> {
    let mut blocks = string_list(new_value(changes, "publicAccessSources"));
    if blocks.is_empty() {
        blocks.push("0.0.0.0/0".into());
        blocks.extend((upstream["ipFamily"] == "ipv6").then(|| "::/0".into()));
    }
    blocks
}

/// Builds the EBS CSI driver add-on. Without a role it would run, but never provision a volume.
fn ebs_addon(from: RequestContext<'_>) -> Result<Value, CloudError> {
    let ebs = &from.known["ebs"];
    let role = non_empty(ebs, "role").ok_or_else(|| {
        invalid_config(
            "ebsCSIDriverRoleArn",
            "is required to install the EBS CSI driver",
        )
    })?;
    let mut addon = json!({"addonName": EBS_ADDON, "tags": {CREATOR_TAG: from.token}});
    if ebs["podIdentity"] == true {
        addon["podIdentityAssociations"] =
            json!([{"serviceAccount": "ebs-csi-controller-sa", "roleArn": role}]);
    } else {
        addon["serviceAccountRoleArn"] = role.clone();
    }
    Ok(addon)
}

pub(super) fn tags(arn: &Value, changes: &[Change]) -> Result<Vec<ApiCall>, CloudError> {
    let arn = arn.as_str().ok_or_else(|| {
        invalid_config(
            "tags",
            "cannot be changed because EKS reported no ARN for the resource",
        )
    })?;
    let path = format!("/tags/{}", encode(arn));
    let (set, removed) = split_map_changes(changes);
    let mut calls = Vec::new();
    if !set.is_empty() {
        calls.push(ApiCall {
            action: "TagResource",
            method: Method::POST,
            path: path.clone(),
            body: Some(json!({"tags": set})),
        });
    }
    if !removed.is_empty() {
        let query = removed.iter().filter_map(Value::as_str);
        let query = query.map(|key| format!("tagKeys={}", encode(key)));
        let query = query.collect::<Vec<_>>().join("&");
        calls.push(ApiCall {
            action: "UntagResource",
            method: Method::DELETE,
            path: format!("{path}?{query}"),
            body: None,
        });
    }
    Ok(calls)
}

/// Splits the changes to a map into the entries to set and the keys to remove.
pub(super) fn split_map_changes(changes: &[Change]) -> (Map<String, Value>, Vec<Value>) {
    let (mut set, mut removed) = (Map::new(), Vec::new());
    for change in changes {
        match (change.path.0.last(), &change.to) {
            (Some(PathSegment::Key(key)), Some(value)) => {
                set.insert(key.clone(), value.clone());
            }
            (Some(PathSegment::Key(key)), None) => removed.push(key.as_str().into()),
            // The change is to the whole map if one side does not have the map at all.
            (_, Some(Value::Object(map))) => set.extend(map.clone()),
            _ => {}
        }
    }
    (set, removed)
}

/// Returns the new value of the field whose path ends in `field`, even if it is part of an atomic group (`a+b`).
pub(super) fn new_value<'a>(changes: &'a [Change], field: &str) -> Option<&'a Value> {
    changes.iter().find_map(|change| {
        let Some(PathSegment::Field(name)) = change.path.0.last() else {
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

fn string_list(value: Option<&Value>) -> Vec<String> {
    let list = value.and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Returns the value of a field unless it is missing or null.
pub(super) fn non_null<'a>(config: &'a Value, field: &str) -> Option<&'a Value> {
    config.get(field).filter(|value| !value.is_null())
}

/// Returns the value of a field unless it is missing, null or empty.
pub(super) fn non_empty<'a>(config: &'a Value, field: &str) -> Option<&'a Value> {
    non_null(config, field).filter(|value| match value {
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        _ => true,
    })
}

#[cfg(test)]
mod tests;
