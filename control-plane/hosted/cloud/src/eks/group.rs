//! Builds the EKS requests that create and update node groups.

use evenkeel_hosted::{change::Change, provider::CloudError};
use serde_json::{Map, Value, json};

use super::request::{RequestContext, new_value, non_empty, non_null, split_map_changes, tags};
use crate::{
    aws::encode,
    document::{value_or, without_nulls},
    invalid_config,
    transport::ApiCall,
};

/// Builds the body for a new node group. EKS defaults the omitted fields, and the subnets default to the cluster's. Instance
/// settings go into the cluster's managed launch template, unless the config names another template.
pub(super) fn create_body(
    name: &str,
    config: &Value,
    upstream: &Value,
) -> Result<Value, CloudError> {
    let at = |field: &str| format!("nodeGroups[{name}].{field}");
    let subnets = non_empty(config, "subnets").or(non_empty(upstream, "subnets"));
    let subnets = subnets
        .ok_or_else(|| invalid_config(&at("subnets"), "is required for a new node group"))?;
    let role = non_empty(config, "nodeRole");
    let role =
        role.ok_or_else(|| invalid_config(&at("nodeRole"), "is required for a new node group"))?;
    let mut body = json!({"nodegroupName": name, "subnets": subnets, "nodeRole": role});
    // EKS takes all three sizes or none.
    let [min, max, desired] =
        ["minSize", "maxSize", "desiredSize"].map(|field| config[field].as_i64());
    if min.or(max).or(desired).is_some() {
        let min = min.unwrap_or(desired.unwrap_or(1).min(1));
        let desired = desired.unwrap_or(min);
        body["scalingConfig"] = json!({"minSize": min, "maxSize": max.unwrap_or(desired.max(1)), "desiredSize": desired});
    }
    // A custom AMI determines the Kubernetes version.
    let version = non_empty(config, "imageId").is_none().then_some("version");
    let copied = ["labels", "taints", "tags", "updateConfig"];
    for field in copied.into_iter().chain(version) {
        if let Some(value) = non_empty(config, field) {
            body[field] = value.clone();
        }
    }
    if config["nodeRepair"] == true {
        body["nodeRepairConfig"] = json!({"enabled": true});
    }
    if config["requestSpotInstances"] == true {
        body["capacityType"] = "SPOT".into();
        if let Some(types) = non_empty(config, "spotInstanceTypes") {
            body["instanceTypes"] = types.clone();
        }
    }
    if let Some(template) = non_empty(config, "launchTemplate") {
        for field in [
            "diskSize",
            "imageId",
            "ec2SshKey",
            "userData",
            "resourceTags",
        ] {
            if non_empty(config, field).is_some() {
                let why =
                    "cannot be set together with launchTemplate; set it in that launch template";
                return Err(invalid_config(&at(field), why));
            }
        }
        body["launchTemplate"] = self::template(template);
        let kind = non_empty(config, "instanceType");
        if let Some(kind) = kind.filter(|_| body["capacityType"].is_null()) {
            body["instanceTypes"] = json!([kind]);
        }
    }
    if let Some(image) = ami_type(config) {
        body["amiType"] = image.into();
    }
    Ok(body)
}

/// Returns the AMI type that a config asks for. EKS rejects one beside a custom AMI, which a user's launch template may have.
fn ami_type(config: &Value) -> Option<&str> {
    if non_empty(config, "imageId").is_some() {
        return None;
    }
    if let Some(name) = non_empty(config, "amiType") {
        return name.as_str().filter(|name| *name != "CUSTOM");
    }
    let has_template = non_empty(config, "launchTemplate").is_some();
    let flag = |field: &str| {
        config[field]
            .as_bool()
            .filter(|is_on| *is_on || !has_template)
    };
    Some(match (flag("gpu"), flag("arm")) {
        (None, None) => return None,
        (Some(true), Some(true)) => "AL2023_ARM_64_NVIDIA",
        (Some(true), _) => "AL2023_x86_64_NVIDIA",
        (_, Some(true)) => "AL2023_ARM_64_STANDARD",
        _ => "AL2023_x86_64_STANDARD",
    })
}

pub(super) fn update(
    from: RequestContext<'_>,
    name: &str,
    call: &str,
    changes: &[Change],
) -> Result<Vec<ApiCall>, CloudError> {
    let below = format!("/node-groups/{}", encode(name));
    let update = |body| {
        let rest = format!("{below}/update-config");
        Ok(vec![from.post("UpdateNodegroupConfig", &rest, body)])
    };
    let groups = from.upstream["nodeGroups"].as_array();
    let mut groups = groups.into_iter().flatten();
    let observed = groups.find(|group| group["nodegroupName"] == name);
    let observed = observed.unwrap_or(&Value::Null);
    match call {
        "scaling" => {
            let mut scaling = Map::new();
            for field in ["minSize", "maxSize", "desiredSize"] {
                if let Some(size) = new_value(changes, field) {
                    scaling.insert(field.into(), size.clone());
                }
            }
            if let Some(size) = clamped_size(&scaling, observed) {
                scaling.insert("desiredSize".into(), size.into());
            }
            update(json!({"scalingConfig": scaling}))
        }
        "labels" => {
            let (set, removed) = split_map_changes(changes);
            let mut labels = Map::new();
            if !set.is_empty() {
                labels.insert("addOrUpdateLabels".into(), set.into());
            }
            if !removed.is_empty() {
                labels.insert("removeLabels".into(), removed.into());
            }
            update(json!({"labels": labels}))
        }
        "taints" => {
            update(json!({"taints": taints(new_value(changes, "taints"), &observed["taints"])}))
        }
        "updateConfig" => {
            let mut whole = value_or(&observed["updateConfig"], json!({}));
            if let Some(members) = whole.as_object_mut() {
                members.retain(|name, _| !name.starts_with("maxUnavailable"));
                let desired = new_value(changes, "updateConfig").and_then(Value::as_object);
                members.extend(desired.cloned().unwrap_or_default());
            }
            update(json!({"updateConfig": without_nulls(whole)}))
        }
        "nodeRepair" => {
            let mut whole = value_or(&from.known["repairs"][name], json!({}));
            whole["enabled"] = json!(new_value(changes, "nodeRepair"));
            update(json!({"nodeRepairConfig": whole}))
        }
        "poolTags" => tags(&from.known["groups"][name], changes),
        "poolVersion" | "launchTemplate" => {
            if call == "launchTemplate" {
                let has_template = from.known["templates"][name].is_object();
                check_template_is_managed(has_template, observed, changes)?;
            }
            let mut body = json!({});
            let version = new_value(changes, "version");
            if let Some(version) = version.or_else(|| pinned_version(observed, from.upstream)) {
                body["version"] = version.clone();
            }
            if let Some(to) = new_value(changes, "launchTemplate") {
                body["launchTemplate"] = template(to);
            }
            let rest = format!("{below}/update-version");
            Ok(vec![from.post("UpdateNodegroupVersion", &rest, body)])
        }
        other => Err(invalid_config(other, "cannot be changed in EKS")),
    }
}

/// Returns the clamped size of a group whose current size is outside the new bounds, which EKS would reject.
fn clamped_size(bounds: &Map<String, Value>, observed: &Value) -> Option<i64> {
    if bounds.contains_key("desiredSize") {
        return None;
    }
    let size = |field: &str| bounds.get(field).or_else(|| observed.get(field))?.as_i64();
    let (current, min_size, max_size) = (size("desiredSize")?, size("minSize")?, size("maxSize")?);
    let within = current.max(min_size).min(max_size);
    (within != current).then_some(within)
}

/// Checks that instance settings can be changed, which is possible only in the cluster's managed launch template.
fn check_template_is_managed(
    has_template: bool,
    observed: &Value,
    changes: &[Change],
) -> Result<(), CloudError> {
    let is_spot = observed["requestSpotInstances"] == true;
    let why = if is_spot && new_value(changes, "instanceType").is_some() {
        "cannot be set for a Spot node group, which uses spotInstanceTypes"
    } else if has_template {
        return Ok(());
    } else if non_empty(observed, "launchTemplate").is_some() {
        "is set by a launch template that Evenkeel does not manage; change it in that template"
    } else {
        "the node group was created without a launch template, and EKS cannot add one; create a new node group"
    };
    let field = changes.first().map(|change| change.path.to_string());
    Err(invalid_config(&field.unwrap_or_default(), why))
}

/// Returns the version of a group that is behind its control plane, because EKS upgrades the group unless the request pins it.
/// Returns `None` for a custom AMI, which has no AMI type and takes no version.
fn pinned_version<'a>(observed: &'a Value, upstream: &Value) -> Option<&'a Value> {
    let version = non_empty(observed, "version").filter(|_| non_null(observed, "gpu").is_some());
    version.filter(|version| **version != upstream["kubernetesVersion"])
}

/// Builds a launch template reference. EKS accepts either the id or the name, and the version as a string.
fn template(template: &Value) -> Value {
    let mut out = Map::new();
    match (non_empty(template, "id"), non_empty(template, "name")) {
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
fn taints(desired: Option<&Value>, observed: &Value) -> Value {
    let id = |taint: &Value| (taint["key"].clone(), taint["effect"].clone());
    let list = |taints: Option<&Value>| {
        taints
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default()
    };
    let (desired, observed) = (list(desired), list(Some(observed)));
    let mut out = Map::new();
    let add = desired.iter().filter(|taint| !observed.contains(taint));
    let add = add.cloned().collect::<Vec<_>>();
    let remove = observed
        .iter()
        .filter(|taint| !desired.iter().any(|other| id(other) == id(taint)));
    let remove = remove.cloned().collect::<Vec<_>>();
    if !add.is_empty() {
        out.insert("addOrUpdateTaints".into(), add.into());
    }
    if !remove.is_empty() {
        out.insert("removeTaints".into(), remove.into());
    }
    Value::Object(out)
}
