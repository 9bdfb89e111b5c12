//! Converts EKS API objects to the shape of the HostedCluster config.

use serde_json::{Map, Value, json};

use super::{EBS_ADDON, template};
use crate::document::{put, value_or, without_creator_tag};

/// Converts a cluster and its node groups to the config's shape. `ebs` is whether the EBS CSI driver is installed, and `config`
/// supplies the fields that EKS does not hold. A setting that is unset in EKS is empty; one that is unknown is omitted.
pub fn cluster(config: &Value, cluster: &Value, groups: &[Value], ebs: bool) -> Value {
    let mut out = Map::new();
    for field in [
        "amazonCredentialSecret",
        "displayName",
        "region",
        "imported",
    ] {
        put(&mut out, field, config[field].clone());
    }
    let network = &cluster["kubernetesNetworkConfig"];
    let vpc = &cluster["resourcesVpcConfig"];
    put(&mut out, "ipFamily", network["ipFamily"].clone());
    put(&mut out, "kubernetesVersion", cluster["version"].clone());
    put(
        &mut out,
        "tags",
        tags(&config["tags"], &without_creator_tag(&cluster["tags"])),
    );
    let arn = cluster.pointer("/encryptionConfig/0/provider/keyArn");
    put(&mut out, "secretsEncryption", json!(arn.is_some()));
    let arn = arn.and_then(Value::as_str).unwrap_or_default();
    put(&mut out, "kmsKey", key(&config["kmsKey"], arn));
    put(
        &mut out,
        "publicAccess",
        value_or(&vpc["endpointPublicAccess"], json!(false)),
    );
    put(
        &mut out,
        "privateAccess",
        value_or(&vpc["endpointPrivateAccess"], json!(false)),
    );
    put(
        &mut out,
        "publicAccessSources",
        value_or(&vpc["publicAccessCidrs"], json!([])),
    );
    put(&mut out, "ebsCSIDriver", json!(ebs));
    put(&mut out, "loggingTypes", logging(&cluster["logging"]));
    put(&mut out, "subnets", value_or(&vpc["subnetIds"], json!([])));
    put(
        &mut out,
        "securityGroups",
        value_or(&vpc["securityGroupIds"], json!([])),
    );
    put(
        &mut out,
        "serviceRole",
        role(&config["serviceRole"], &cluster["roleArn"]),
    );
    put(
        &mut out,
        "supportType",
        cluster["upgradePolicy"]["supportType"].clone(),
    );
    put(
        &mut out,
        "authenticationMode",
        cluster["accessConfig"]["authenticationMode"].clone(),
    );
    let groups = groups.iter().map(|actual| {
        let desired = config["nodeGroups"].as_array().into_iter().flatten();
        let mut desired =
            desired.filter(|desired| desired["nodegroupName"] == actual["nodegroupName"]);
        group_with_config_spelling(desired.next().unwrap_or(&Value::Null), actual)
    });
    put(&mut out, "nodeGroups", groups.collect());
    Value::Object(out)
}

/// Converts a node group to the config's shape, and keeps the user's spelling of equivalent values.
fn group_with_config_spelling(desired: &Value, actual: &Value) -> Value {
    let mut out = group(actual);
    out["tags"] = tags(&desired["tags"], &actual["tags"]);
    let template = &actual["launchTemplate"];
    if template.is_object() && template.get("data").is_none() {
        // EKS does not report the contents of a user's launch template. An empty string in the config requests nothing.
        for field in ["imageId", "ec2SshKey", "userData"] {
            if desired[field] == "" {
                out[field] = "".into();
            }
        }
    }
    out
}

/// Returns the tags that users can manage. Reserved `aws:` tags cannot be set or removed, so they are included only if the
/// config lists them.
fn tags(desired: &Value, actual: &Value) -> Value {
    let actual = actual.as_object().into_iter().flatten();
    let actual = actual.filter(|(key, _)| !key.starts_with("aws:") || !desired[key].is_null());
    let actual = actual.map(|(key, value)| (key.clone(), value.clone()));
    Value::Object(actual.collect())
}

/// Returns the KMS key's ARN, or the alias or id that the config uses for it. The key cannot change after creation.
fn key(desired: &Value, arn: &str) -> Value {
    let text = desired.as_str().unwrap_or_default();
    let is_id = !text.is_empty() && arn.strip_suffix(text).is_some_and(|arn| arn.ends_with('/'));
    let is_alias = !arn.is_empty() && text.contains("alias/");
    if is_id || is_alias {
        text.into()
    } else {
        arn.into()
    }
}

/// Converts a node group to the config's shape.
pub fn group(group: &Value) -> Value {
    let mut out = Map::new();
    let scaling = &group["scalingConfig"];
    let copied = [
        ("nodegroupName", &group["nodegroupName"]),
        ("version", &group["version"]),
        ("desiredSize", &scaling["desiredSize"]),
        ("minSize", &scaling["minSize"]),
        ("maxSize", &scaling["maxSize"]),
        ("subnets", &group["subnets"]),
        ("nodeRole", &group["nodeRole"]),
        ("updateConfig", &group["updateConfig"]),
        ("amiType", &group["amiType"]),
    ];
    for (field, value) in copied {
        put(&mut out, field, value.clone());
    }
    put(&mut out, "labels", value_or(&group["labels"], json!({})));
    put(&mut out, "tags", value_or(&group["tags"], json!({})));
    put(&mut out, "taints", value_or(&group["taints"], json!([])));
    let repair = value_or(&group["nodeRepairConfig"]["enabled"], json!(false));
    put(&mut out, "nodeRepair", repair);
    instance_settings(&mut out, group);
    if let Some((gpu, arm)) = group["amiType"].as_str().and_then(parse_ami_type) {
        put(&mut out, "gpu", json!(gpu));
        put(&mut out, "arm", json!(arm));
    }
    Value::Object(out)
}

/// Writes a node group's instance settings. EKS does not report those that come from a launch template. A managed template
/// arrives with its `data`, and is shown as plain fields instead of as `launchTemplate`.
fn instance_settings(out: &mut Map<String, Value>, group: &Value) {
    let own = &group["launchTemplate"];
    let managed_data = own.get("data");
    let types = value_or(&group["instanceTypes"], json!([]));
    let first = types.get(0).or_else(|| managed_data?.get("instanceType"));
    let first = first.cloned();
    let spot = group["capacityType"] == "SPOT";
    put(out, "requestSpotInstances", json!(spot));
    put(
        out,
        "spotInstanceTypes",
        if spot { types } else { json!([]) },
    );
    if !spot {
        put(out, "instanceType", first.unwrap_or_default());
    }
    if let Some(data) = managed_data {
        put(out, "launchTemplate", json!({}));
        if !data.is_null() {
            template::write_to_config(out, data);
        }
    } else if own.is_object() {
        let version = own["version"].as_str();
        let version = version.and_then(|version| version.parse::<i64>().ok());
        let mut whole = Map::new();
        put(&mut whole, "id", own["id"].clone());
        put(&mut whole, "name", own["name"].clone());
        put(
            &mut whole,
            "version",
            version.map_or(Value::Null, Value::from),
        );
        put(out, "launchTemplate", Value::Object(whole));
    } else {
        put(out, "launchTemplate", json!({}));
        put(out, "diskSize", group["diskSize"].clone());
        put(
            out,
            "ec2SshKey",
            value_or(&group["remoteAccess"]["ec2SshKey"], json!("")),
        );
        put(out, "imageId", json!(""));
        put(out, "userData", json!(""));
        put(out, "resourceTags", json!({}));
    }
}

/// Returns whether an AMI type is for GPUs and whether it is for ARM, or `None` for a custom AMI.
fn parse_ami_type(name: &str) -> Option<(bool, bool)> {
    if name == "CUSTOM" {
        return None;
    }
    let gpu = name.contains("NVIDIA") || name.contains("GPU");
    Some((gpu, name.contains("ARM_64")))
}

/// Returns the enabled log types from all `clusterLogging` entries.
fn logging(logging: &Value) -> Value {
    let entries = logging["clusterLogging"].as_array();
    let on = entries.into_iter().flatten();
    let on = on.filter(|entry| entry["enabled"] == true);
    on.filter_map(|entry| entry["types"].as_array())
        .flatten()
        .cloned()
        .collect()
}

/// Returns the role's name, or its ARN if the config uses the ARN.
fn role(desired: &Value, arn: &Value) -> Value {
    if desired == arn {
        return arn.clone();
    }
    let name = arn.as_str().and_then(|arn| arn.rsplit('/').next());
    name.map_or(Value::Null, Value::from)
}

/// Returns what keeps the EBS CSI driver add-on from working, as messages.
pub(super) fn addon_problems(config: &Value, addon: &Value) -> Vec<String> {
    let (status, mut out) = (addon["status"].as_str().unwrap_or_default(), Vec::new());
    if matches!(status, "DEGRADED" | "UPDATE_FAILED") && config["ebsCSIDriver"] == true {
        let issues = addon["health"]["issues"].as_array().into_iter().flatten();
        let issues = issues.filter_map(|issue| issue["message"].as_str());
        out.push(
            [&format!("add-on {EBS_ADDON} is {status}")[..]]
                .into_iter()
                .chain(issues)
                .collect::<Vec<_>>()
                .join(": "),
        );
    }
    let (desired, actual) = (
        config["ebsCSIDriverRoleArn"].as_str().unwrap_or_default(),
        addon["serviceAccountRoleArn"].as_str(),
    );
    let has_pod_identity = addon["podIdentityAssociations"].get(0).is_some();
    if !desired.is_empty() && !has_pod_identity && actual != Some(desired) {
        out.push(format!("add-on {EBS_ADDON} does not have the role in ebsCSIDriverRoleArn, which is only used to install it: change it in EKS"));
    }
    out
}

pub(super) fn has_failed(group: &Value) -> bool {
    matches!(
        group["status"].as_str(),
        Some("CREATE_FAILED" | "DELETE_FAILED" | "DEGRADED")
    )
}

/// Returns a node group's failed status and health issues as messages.
pub(crate) fn problems(group: &Value) -> Vec<String> {
    let name = group["nodegroupName"].as_str().unwrap_or_default();
    let mut out = Vec::new();
    let status = group["status"].as_str().unwrap_or_default();
    if has_failed(group) {
        out.push(format!("node group {name}: {status}"));
    }
    if let Some(device) = template::unused_disk(&group["amiType"], &group["launchTemplate"]["data"])
    {
        out.push(format!("node group {name}: diskSize is set on {device}, which holds no pods; change it to correct that"));
    }
    out.extend(
        issues(group)
            .iter()
            .map(|issue| format!("node group {name}: {issue}")),
    );
    out
}

/// Returns the health issues of a cluster or a node group as messages.
pub(super) fn issues(resource: &Value) -> Vec<String> {
    let describe = |issue: &Value| {
        let text = |field: &str| issue[field].as_str().unwrap_or_default();
        format!("{}: {}", text("code"), text("message"))
    };
    (resource["health"]["issues"]
        .as_array()
        .into_iter()
        .flatten())
    .map(describe)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_logging_roles_and_ami_types() {
        let logging = json!({"clusterLogging": [
            {"types": ["api"], "enabled": false}, {"types": ["audit"], "enabled": true}, {"types": ["scheduler"], "enabled": true}]});
        assert_eq!(super::logging(&logging), json!(["audit", "scheduler"]));
        assert_eq!(super::logging(&json!(null)), json!([]));
        let arn = json!("arn:aws:iam::111122223333:role/path/r");
        assert_eq!(role(&json!("r"), &arn), json!("r"));
        assert_eq!(role(&arn, &arn), arn);
        let table = [
            ("AL2_x86_64", Some((false, false))),
            ("AL2_x86_64_GPU", Some((true, false))),
            ("AL2023_ARM_64_STANDARD", Some((false, true))),
            ("AL2023_ARM_64_NVIDIA", Some((true, true))),
            ("BOTTLEROCKET_x86_64", Some((false, false))),
            ("CUSTOM", None),
        ];
        for (name, want) in table {
            assert_eq!(parse_ami_type(name), want, "{name}");
        }
    }

    #[test]
    fn groups_with_templates_and_spot() {
        let raw = json!({
            "nodegroupName": "g", "capacityType": "SPOT", "instanceTypes": ["m5.large", "m6i.large"],
            "launchTemplate": {"id": "lt-1", "name": "t", "version": "7"}, "amiType": "CUSTOM",
            "scalingConfig": {"minSize": 0, "maxSize": 3, "desiredSize": 0},
            "taints": [{"key": "k", "value": "v", "effect": "NO_SCHEDULE"}],
            "updateConfig": {"maxUnavailablePercentage": 33}, "nodeRepairConfig": {"enabled": true},
        });
        let want = json!({
            "nodegroupName": "g", "amiType": "CUSTOM", "desiredSize": 0, "minSize": 0, "maxSize": 3, "labels": {}, "tags": {},
            "taints": [{"key": "k", "value": "v", "effect": "NO_SCHEDULE"}],
            "updateConfig": {"maxUnavailablePercentage": 33}, "nodeRepair": true,
            "requestSpotInstances": true, "spotInstanceTypes": ["m5.large", "m6i.large"],
            "launchTemplate": {"id": "lt-1", "name": "t", "version": 7},
        });
        assert_eq!(group(&raw), want);
    }

    /// Reserved `aws:` tags must not be adopted into the config, where they could not be removed. The empty strings that Rancher
    /// writes next to a launch template must not count as a difference, or they would be pushed forever.
    #[test]
    fn unmanageable_values_cause_no_drift() {
        let raw = json!({"name": "c", "tags": {"aws:cloudformation:stack-name": "s", "a": "1"},
            "encryptionConfig": [{"provider": {"keyArn": "arn:aws:kms:r:1:key/k-1"}}]});
        let groups = [
            json!({"nodegroupName": "g", "launchTemplate": {"id": "lt-1", "version": "1"},
            "tags": {"aws:autoscaling:x": "y"}}),
        ];
        let table = [
            (json!({}), json!({"a": "1"}), "arn:aws:kms:r:1:key/k-1"),
            (
                json!({"tags": {"aws:cloudformation:stack-name": "old"}, "kmsKey": "k-1"}),
                json!({"aws:cloudformation:stack-name": "s", "a": "1"}),
                "k-1",
            ),
            (
                json!({"kmsKey": "alias/mine"}),
                json!({"a": "1"}),
                "alias/mine",
            ),
            (
                json!({"kmsKey": "1"}),
                json!({"a": "1"}),
                "arn:aws:kms:r:1:key/k-1",
            ),
        ];
        for (config, tags, key) in table {
            let actual = cluster(&config, &raw, &groups, false);
            assert_eq!(actual["tags"], tags, "{config}");
            assert_eq!(actual["kmsKey"], key, "{config}");
            assert_eq!(actual["nodeGroups"][0]["tags"], json!({}), "{config}");
            assert!(actual["nodeGroups"][0].get("imageId").is_none(), "{config}");
        }
        let config =
            json!({"nodeGroups": [{"nodegroupName": "g", "imageId": "", "userData": "x"}]});
        let actual = cluster(&config, &raw, &groups, false);
        assert_eq!(actual["nodeGroups"][0]["imageId"], "");
        assert!(actual["nodeGroups"][0].get("userData").is_none());
    }

    #[test]
    fn a_managed_template_is_shown_as_fields() {
        let group = |data: Value| {
            let raw = json!({"launchTemplate": {"id": "lt-1", "name": "t", "version": "7", "data": data}});
            let mut actual = super::group(&raw);
            let fields = [
                "launchTemplate",
                "diskSize",
                "instanceType",
                "imageId",
                "ec2SshKey",
                "userData",
                "resourceTags",
            ];
            let actual = actual.as_object_mut().map_or_default(std::mem::take);
            let actual = actual
                .into_iter()
                .filter(|(name, _)| fields.contains(&name.as_str()));
            Value::Object(actual.collect())
        };
        let data = json!({
            "instanceType": "m5.large", "keyName": "k", "userData": "aGk=",
            "blockDeviceMappingSet": [
                {"deviceName": "/dev/xvdb", "ebs": {"volumeSize": "9"}}, {"deviceName": "/dev/sda1", "ebs": {"volumeSize": "50"}}],
            "tagSpecificationSet": [
                {"resourceType": "volume", "tagSet": [{"key": "b", "value": "2"}]},
                {"resourceType": "instance", "tagSet": [{"key": "a", "value": "1"}]}],
        });
        let want = json!({
            "launchTemplate": {}, "diskSize": 50, "instanceType": "m5.large", "imageId": "", "ec2SshKey": "k",
            "userData": "hi", "resourceTags": {"a": "1"},
        });
        assert_eq!(group(data), want);
        let nothing = json!({
            "launchTemplate": {}, "imageId": "", "ec2SshKey": "", "userData": "/w==", "resourceTags": {},
        });
        assert_eq!(
            group(json!({"userData": "/w=="})),
            nothing,
            "binary user data stays base64-encoded"
        );
        assert_eq!(
            group(json!(null)),
            json!({"launchTemplate": {}}),
            "the fields of an unreadable template are omitted"
        );
    }

    #[test]
    fn reports_health_issues() {
        let raw = json!({"nodegroupName": "g", "status": "DEGRADED", "health": {"issues": [
            {"code": "InstanceLimitExceeded", "message": "too many", "resourceIds": ["i"]}]}});
        let want = [
            "node group g: DEGRADED",
            "node group g: InstanceLimitExceeded: too many",
        ];
        assert_eq!(problems(&raw), want);
        assert!(problems(&json!({"status": "ACTIVE", "health": {"issues": []}})).is_empty());
    }
}
