//! Builds the EKS requests that create and update node groups.

use evenkeel_hosted::{change::Change, merge, provider::CloudError};
use evenkeel_shared::hosted::eks::AUTOSCALED;
use serde_json::{Map, Value, json};

use super::request::{From, filled, given, keys, member, tags};
use crate::{
    aws::encode,
    document::{or, without_nulls},
    invalid,
    transport::Call,
};

/// Builds the body for a new node group. EKS defaults the omitted fields, and the subnets default to the cluster's. Instance
/// settings go into the cluster's managed launch template, unless the config names another template.
pub(super) fn new(name: &str, config: &Value, upstream: &Value) -> Result<Value, CloudError> {
    let at = |field: &str| format!("nodeGroups[{name}].{field}");
    let subnets = filled(config, "subnets").or(filled(upstream, "subnets"));
    let subnets =
        subnets.ok_or_else(|| invalid(&at("subnets"), "is required for a new node group"))?;
    let role = filled(config, "nodeRole");
    let role = role.ok_or_else(|| invalid(&at("nodeRole"), "is required for a new node group"))?;
    let mut body = json!({"nodegroupName": name, "subnets": subnets, "nodeRole": role});
    let mut scaling = Map::new();
    for field in ["minSize", "maxSize", "desiredSize"] {
        if let Some(size) = given(config, field) {
            scaling.insert(field.into(), size.clone());
        }
    }
    if !scaling.is_empty() {
        body["scalingConfig"] = scaling.into();
    }
    // A custom AMI determines the Kubernetes version.
    let version = filled(config, "imageId").is_none().then_some("version");
    let copied = ["labels", "taints", "tags", "updateConfig"];
    for field in copied.into_iter().chain(version) {
        if let Some(value) = filled(config, field) {
            body[field] = value.clone();
        }
    }
    if config["nodeRepair"] == true {
        body["nodeRepairConfig"] = json!({"enabled": true});
    }
    if config["requestSpotInstances"] == true {
        body["capacityType"] = "SPOT".into();
        if let Some(types) = filled(config, "spotInstanceTypes") {
            body["instanceTypes"] = types.clone();
        }
    }
    if let Some(template) = filled(config, "launchTemplate") {
        for field in [
            "diskSize",
            "imageId",
            "ec2SshKey",
            "userData",
            "resourceTags",
        ] {
            if filled(config, field).is_some() {
                let why =
                    "cannot be set together with launchTemplate; set it in that launch template";
                return Err(invalid(&at(field), why));
            }
        }
        body["launchTemplate"] = self::template(template);
        let kind = filled(config, "instanceType");
        if let Some(kind) = kind.filter(|_| body["capacityType"].is_null()) {
            body["instanceTypes"] = json!([kind]);
        }
    } else if let (None, Some(image)) = (filled(config, "imageId"), ami(config)) {
        body["amiType"] = image.into();
    }
    Ok(body)
}

/// Returns the AMI type for the config's `gpu` and `arm` fields, or `None` if neither is set.
fn ami(config: &Value) -> Option<&'static str> {
    let flag = |field: &str| given(config, field).map(|value| value == true);
    Some(match (flag("gpu"), flag("arm")) {
        (None, None) => return None,
        (Some(true), Some(true)) => "AL2023_ARM_64_NVIDIA",
        (Some(true), _) => "AL2023_x86_64_NVIDIA",
        (_, Some(true)) => "AL2023_ARM_64_STANDARD",
        _ => "AL2023_x86_64_STANDARD",
    })
}

pub(super) fn update(
    from: From<'_>,
    name: &str,
    call: &str,
    changes: &[Change],
) -> Result<Vec<Call>, CloudError> {
    let below = format!("/node-groups/{}", encode(name));
    let update = |body| {
        let rest = format!("{below}/update-config");
        Ok(vec![from.post("UpdateNodegroupConfig", &rest, body)])
    };
    let groups = from.upstream["nodeGroups"].as_array();
    let mut groups = groups.into_iter().flatten();
    let seen = groups.find(|group| group["nodegroupName"] == name);
    let seen = seen.unwrap_or(&Value::Null);
    match call {
        "scaling" => {
            let mut scaling = Map::new();
            for field in ["minSize", "maxSize", "desiredSize"] {
                if let Some(size) = member(changes, field) {
                    scaling.insert(field.into(), size.clone());
                }
            }
            if let Some(size) = moved(&scaling, seen) {
                scaling.insert("desiredSize".into(), size.into());
            }
            update(json!({"scalingConfig": scaling}))
        }
        "labels" => {
            let (set, gone) = keys(changes);
            let mut labels = Map::new();
            if !set.is_empty() {
                labels.insert("addOrUpdateLabels".into(), set.into());
            }
            if !gone.is_empty() {
                labels.insert("removeLabels".into(), gone.into());
            }
            update(json!({"labels": labels}))
        }
        "taints" => update(json!({"taints": taints(member(changes, "taints"), &seen["taints"])})),
        "updateConfig" => {
            let mut whole = or(&seen["updateConfig"], json!({}));
            if let Some(members) = whole.as_object_mut() {
                members.retain(|name, _| !name.starts_with("maxUnavailable"));
                let wanted = member(changes, "updateConfig").and_then(Value::as_object);
                members.extend(wanted.cloned().unwrap_or_default());
            }
            update(json!({"updateConfig": without_nulls(whole)}))
        }
        "nodeRepair" => {
            let mut whole = or(&from.known["repairs"][name], json!({}));
            whole["enabled"] = json!(member(changes, "nodeRepair"));
            update(json!({"nodeRepairConfig": whole}))
        }
        "poolTags" => tags(&from.known["groups"][name], changes),
        "poolVersion" | "launchTemplate" => {
            if call == "launchTemplate" {
                let has_template = from.known["templates"][name].is_object();
                can_change(has_template, seen, changes)?;
            }
            let mut body = json!({});
            let version = member(changes, "version");
            if let Some(version) = version.or_else(|| standing(seen, from.upstream)) {
                body["version"] = version.clone();
            }
            if let Some(to) = member(changes, "launchTemplate") {
                body["launchTemplate"] = template(to);
            }
            let rest = format!("{below}/update-version");
            Ok(vec![from.post("UpdateNodegroupVersion", &rest, body)])
        }
        other => Err(invalid(other, "cannot be changed in EKS")),
    }
}

/// Returns the clamped size of an autoscaled group whose current size is outside the new bounds, which EKS would reject.
fn moved(bounds: &Map<String, Value>, seen: &Value) -> Option<i64> {
    seen["tags"]
        .get(AUTOSCALED)
        .filter(|tag| merge::is_on(tag))?;
    let size = |field: &str| bounds.get(field).or_else(|| seen.get(field))?.as_i64();
    let (standing, least, most) = (size("desiredSize")?, size("minSize")?, size("maxSize")?);
    let within = standing.max(least).min(most);
    (within != standing).then_some(within)
}

/// Checks that instance settings can be changed, which is possible only in the cluster's managed launch template.
fn can_change(has_template: bool, seen: &Value, changes: &[Change]) -> Result<(), CloudError> {
    let is_spot = seen["requestSpotInstances"] == true;
    let why = if is_spot && member(changes, "instanceType").is_some() {
        "cannot be set for a Spot node group, which uses spotInstanceTypes"
    } else if has_template {
        return Ok(());
    } else if filled(seen, "launchTemplate").is_some() {
        "is set by a launch template that Evenkeel does not manage; change it in that template"
    } else {
        "the node group was created without a launch template, and EKS cannot add one; create a new node group"
    };
    let field = changes.first().map(|change| change.path.to_string());
    Err(invalid(&field.unwrap_or_default(), why))
}

/// Returns the version of a group that is behind its control plane, because EKS upgrades the group unless the request pins it.
/// Returns `None` for a custom AMI, which has no AMI type and takes no version.
fn standing<'a>(seen: &'a Value, upstream: &Value) -> Option<&'a Value> {
    let version = filled(seen, "version").filter(|_| given(seen, "gpu").is_some());
    version.filter(|version| **version != upstream["kubernetesVersion"])
}

/// Builds a launch template reference. EKS accepts either the id or the name, and the version as a string.
fn template(template: &Value) -> Value {
    let mut out = Map::new();
    match (filled(template, "id"), filled(template, "name")) {
        (Some(id), _) => out.insert("id".into(), id.clone()),
        (None, Some(name)) => out.insert("name".into(), name.clone()),
        (None, None) => None,
    };
    if let Some(version) = template["version"].as_i64() {
        out.insert("version".into(), version.to_string().into());
    }
    Value::Object(out)
}

/// Returns the taints to add and to remove so that a group has exactly the desired ones. A taint is identified by its key and
/// effect.
fn taints(wanted: Option<&Value>, seen: &Value) -> Value {
    let id = |taint: &Value| (taint["key"].clone(), taint["effect"].clone());
    let list = |taints: Option<&Value>| {
        taints
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default()
    };
    let (wanted, seen) = (list(wanted), list(Some(seen)));
    let mut out = Map::new();
    let add = wanted.iter().filter(|taint| !seen.contains(taint));
    let add = add.cloned().collect::<Vec<_>>();
    let remove = seen
        .iter()
        .filter(|taint| !wanted.iter().any(|other| id(other) == id(taint)));
    let remove = remove.cloned().collect::<Vec<_>>();
    if !add.is_empty() {
        out.insert("addOrUpdateTaints".into(), add.into());
    }
    if !remove.is_empty() {
        out.insert("removeTaints".into(), remove.into());
    }
    Value::Object(out)
}
