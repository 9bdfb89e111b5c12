//! Simulated EKS node groups.

use http::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    ACCOUNT, CloudResponse, Cluster, Context, EksResource, HandlerResult, in_use, invalid, missing,
    template,
};
use crate::cloud::{document::escaped, name::is_eks_name, version::minor};

impl Cluster {
    pub(super) fn groups(&mut self, context: Context<'_>, rest: &[&str]) -> HandlerResult {
        let method = &context.call.method;
        match rest {
            [] if method == Method::GET => {
                let names = self.groups.keys().cloned().collect::<Vec<_>>();
                context.page("nodegroups", &names)
            }
            [] if method == Method::POST => self.create_group(context),
            [name, rest @ ..] => {
                let none = || missing(&format!("No node group found for name: {name}."));
                let group = self.groups.get_mut(*name).ok_or_else(none)?;
                match rest {
                    [] if method == Method::GET => {
                        Ok(CloudResponse::json(&json!({"nodegroup": group.document})))
                    }
                    [] if method == Method::DELETE => {
                        if matches!(group.status(), "CREATING" | "UPDATING" | "DELETING") {
                            return Err(not_active());
                        }
                        group.delete(context.settings.group, context);
                        Ok(CloudResponse::json(&json!({"nodegroup": group.document})))
                    }
                    ["update-config"] if method == Method::POST => self.update_group(context, name),
                    ["update-version"] if method == Method::POST => {
                        self.update_group_version(context, name)
                    }
                    _ => Err(CloudResponse::error(
                        404,
                        "UnknownOperationException",
                        "no such operation here",
                    )),
                }
            }
            _ => Err(CloudResponse::error(
                404,
                "UnknownOperationException",
                "no such operation here",
            )),
        }
    }

    fn create_group(&mut self, context: Context<'_>) -> HandlerResult {
        let body = context.call.json();
        let name = body["nodegroupName"].as_str().unwrap_or_default();
        if name.is_empty()
            || body["subnets"].as_array().is_none_or(Vec::is_empty)
            || !body["nodeRole"].is_string()
        {
            return Err(invalid("nodegroupName, subnets and nodeRole are required"));
        }
        if !is_eks_name(name, 63) {
            return Err(invalid(
                "nodegroupName must match ^[0-9A-Za-z][A-Za-z0-9-_]* and have at most 63 characters",
            ));
        }
        let token = context.token();
        if let Some(existing) = self.groups.get(name) {
            if !token.is_empty() && existing.token == token {
                return Ok(CloudResponse::json(
                    &json!({"nodegroup": existing.document}),
                ));
            }
            return Err(in_use(&format!(
                "NodeGroup already exists with name {name} and cluster name {}",
                self.name()
            )));
        }
        self.check_active()?;
        let cluster_version = &self.resource.document["version"];
        if !body["version"].is_null() && body["version"] != *cluster_version {
            return Err(invalid(
                "a new node group must have the control plane's version",
            ));
        }
        check_image(&body["amiType"], cluster_version)?;
        let given = |value: &Value, absent: Value| {
            if value.is_null() {
                absent
            } else {
                value.clone()
            }
        };
        let scaling = &body["scalingConfig"];
        if scaling.as_object().is_some_and(|sizes| sizes.len() < 3) {
            return Err(invalid(
                "minSize, maxSize and desiredSize must be given together",
            ));
        }
        let size = |field: &str, absent: i64| given(&scaling[field], absent.into());
        let scaling = json!({"minSize": size("minSize", 1), "maxSize": size("maxSize", 2), "desiredSize": size("desiredSize", 2)});
        check_sizes(&scaling)?;
        let template = body["launchTemplate"].as_object();
        let template = template.map(|_| context.templates.named(&body["launchTemplate"]));
        let template = template.transpose()?;
        if let Some((_, data)) = template {
            template::check(&body, data)?;
        }
        let mut document = json!({
            "nodegroupName": name,
            "nodegroupArn": format!("arn:aws:eks:{}:{ACCOUNT}:nodegroup/{}/{name}/{}", context.region, self.name(), Uuid::new_v4()),
            "clusterName": self.name(),
            "version": given(&body["version"], cluster_version.clone()),
            "releaseVersion": "20260101",
            "createdAt": context.time(),
            "modifiedAt": context.time(),
            "status": "CREATING",
            "capacityType": given(&body["capacityType"], "ON_DEMAND".into()),
            "scalingConfig": scaling,
            "subnets": body["subnets"],
            "amiType": given(&body["amiType"], "AL2023_x86_64_STANDARD".into()),
            "nodeRole": body["nodeRole"],
            "labels": given(&body["labels"], json!({})),
            "resources": {"autoScalingGroups": [{"name": format!("eks-{}", Uuid::new_v4())}]},
            "health": {"issues": []},
            "updateConfig": given(&body["updateConfig"], json!({"maxUnavailable": 1})),
            "tags": given(&body["tags"], json!({})),
        });
        let mut has_type = false;
        if let Some((named, data)) = template {
            document["launchTemplate"] = named;
            has_type = template::has_type(data);
            if template::has_image(data) {
                document["amiType"] = "CUSTOM".into();
            }
        } else {
            document["diskSize"] = given(&body["diskSize"], json!(20));
        }
        if !has_type {
            document["instanceTypes"] = given(&body["instanceTypes"], json!(["t3.medium"]));
        }
        for field in ["taints", "remoteAccess", "nodeRepairConfig"] {
            if !body[field].is_null() {
                document[field] = body[field].clone();
            }
        }
        let resource = EksResource {
            document: document.clone(),
            completes_at: Some(context.now + context.settings.group),
            token,
            failure: context.failure(),
        };
        self.groups.insert(name.to_owned(), resource);
        Ok(CloudResponse::json(&json!({"nodegroup": document})))
    }

    fn update_group(&mut self, context: Context<'_>, name: &str) -> HandlerResult {
        if let Some(replayed) = self.replayed_response(Some(name), &context.token()) {
            return Ok(replayed);
        }
        let body = context.call.json();
        let group = self.groups.get(name).filter(|group| group.is_active());
        let group = group.ok_or_else(not_active)?;
        let mut set = Vec::new();
        let mut params = Vec::new();
        let mut add_param = |kind: &str, value: &Value| {
            params.push(json!({"type": kind, "value": value.to_string()}));
        };
        if let Some(sizes) = body["scalingConfig"].as_object() {
            let mut after = group.document["scalingConfig"].clone();
            for (field, size) in sizes {
                after[field] = size.clone();
                add_param(
                    &format!("{}{}", field[..1].to_uppercase(), &field[1..]),
                    size,
                );
            }
            check_sizes(&after)?;
            set.push(("/scalingConfig".to_owned(), after));
        }
        for (key, value) in body["labels"]["addOrUpdateLabels"]
            .as_object()
            .into_iter()
            .flatten()
        {
            set.push((format!("/labels/{}", escaped(key)), value.clone()));
        }
        for key in body["labels"]["removeLabels"]
            .as_array()
            .into_iter()
            .flatten()
        {
            set.push((
                format!("/labels/{}", escaped(key.as_str().unwrap_or_default())),
                Value::Null,
            ));
        }
        add_param("LabelsToAdd", &body["labels"]["addOrUpdateLabels"]);
        add_param("LabelsToRemove", &body["labels"]["removeLabels"]);
        if body["taints"].is_object() {
            let id = |taint: &Value| (taint["key"].clone(), taint["effect"].clone());
            let mut after = group.document["taints"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            let list = |field: &str| {
                body["taints"][field]
                    .as_array()
                    .cloned()
                    .unwrap_or_default()
            };
            let (add, remove) = (list("addOrUpdateTaints"), list("removeTaints"));
            after.retain(|taint| {
                !add.iter()
                    .chain(&remove)
                    .any(|other| id(other) == id(taint))
            });
            after.extend(add);
            add_param("TaintsToAdd", &body["taints"]["addOrUpdateTaints"]);
            set.push(("/taints".to_owned(), after.into()));
        }
        for field in ["updateConfig", "nodeRepairConfig"] {
            if !body[field].is_null() {
                for (name, value) in body[field].as_object().into_iter().flatten() {
                    match name.as_str() {
                        "enabled" => add_param("NodeRepairEnabled", value),
                        name => add_param(
                            &format!("{}{}", name[..1].to_uppercase(), &name[1..]),
                            value,
                        ),
                    }
                }
                set.push((format!("/{field}"), body[field].clone()));
            }
        }
        if set.is_empty() {
            return Err(invalid("there is nothing to update"));
        }
        Ok(self.begin(context, Some(name), "ConfigUpdate", set, &params))
    }

    fn update_group_version(&mut self, context: Context<'_>, name: &str) -> HandlerResult {
        if let Some(replayed) = self.replayed_response(Some(name), &context.token()) {
            return Ok(replayed);
        }
        let body = context.call.json();
        let group = self.groups.get(name).filter(|group| group.is_active());
        let group = group.ok_or_else(not_active)?;
        let mut set = Vec::new();
        let mut params = Vec::new();
        if let Some(version) = body["version"].as_str() {
            if ![&self.resource.document, &group.document]
                .iter()
                .any(|one| one["version"] == version)
            {
                return Err(invalid(
                    "the version must be that of the control plane or of the node group",
                ));
            }
            if group.document["amiType"] == "CUSTOM" {
                return Err(invalid(
                    "a node group with an image of its own takes no version",
                ));
            }
            check_image(&group.document["amiType"], &body["version"])?;
            set.push(("/version".to_owned(), body["version"].clone()));
            params.push(json!({"type": "Version", "value": version}));
        } else if group.document["amiType"] != "CUSTOM" {
            // Without a requested version, the node group is upgraded to the control plane's version.
            let cluster_version = self.resource.document["version"].clone();
            set.push(("/version".to_owned(), cluster_version));
        }
        if body["launchTemplate"].is_object() {
            let (named, data) = context.templates.named(&body["launchTemplate"])?;
            template::check(&body, data)?;
            let current = &group.document["launchTemplate"];
            if current["id"] != named["id"] {
                return Err(invalid(
                    "You must specify the launch template that the node group was created with.",
                ));
            }
            if template::has_image(data) != (group.document["amiType"] == "CUSTOM") {
                return Err(invalid(
                    "A node group keeps to images of EKS, or to images of one's own.",
                ));
            }
            for (param, field) in [
                ("LaunchTemplateName", "name"),
                ("LaunchTemplateVersion", "version"),
            ] {
                params.push(json!({"type": param, "value": named[field]}));
            }
            set.push(("/launchTemplate".to_owned(), named));
        }
        Ok(self.begin(context, Some(name), "VersionUpdate", set, &params))
    }
}

/// Rejects Amazon Linux 2 after its last version.
fn check_image(ami_type: &Value, version: &Value) -> Result<(), CloudResponse> {
    if ami_type
        .as_str()
        .is_some_and(|name| name.starts_with("AL2_"))
        && version.as_str().and_then(minor) > Some(32)
    {
        return Err(invalid("Amazon Linux 2 ends with 1.32"));
    }
    Ok(())
}

fn not_active() -> CloudResponse {
    in_use("Nodegroup cannot be updated as it is currently not in Active State")
}

fn check_sizes(scaling: &Value) -> Result<(), CloudResponse> {
    let size = |field: &str| scaling[field].as_i64().unwrap_or_default();
    let (min, max, desired) = (size("minSize"), size("maxSize"), size("desiredSize"));
    if min < 0 || max < 1 || desired < min || desired > max {
        return Err(invalid(&format!(
            "Minimum capacity {min}, maximum capacity {max} and desired capacity {desired} do not go together"
        )));
    }
    Ok(())
}
