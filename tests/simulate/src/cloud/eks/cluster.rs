//! Simulated EKS clusters.

use http::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    ACCOUNT, CloudResponse, Cluster, Context, Eks, EksResource, HandlerResult, in_use, invalid,
    missing,
};
use crate::cloud::{
    name::is_eks_name,
    version::{DEFAULT, is_known},
};

impl Eks {
    pub(super) fn create(&mut self, context: Context<'_>) -> HandlerResult {
        let body = context.call.json();
        let name = body["name"].as_str().unwrap_or_default();
        if !is_eks_name(name, 100) {
            return Err(invalid(
                "name must match ^[0-9A-Za-z][A-Za-z0-9-_]* and have at most 100 characters",
            ));
        }
        let key = (context.region.to_owned(), name.to_owned());
        let token = context.token();
        if let Some(existing) = self.clusters.get(&key) {
            if !token.is_empty() && existing.resource.token == token {
                return Ok(CloudResponse::json(
                    &json!({"cluster": existing.resource.document}),
                ));
            }
            return Err(in_use(&format!("Cluster already exists with name: {name}")));
        }
        let role = body["roleArn"].as_str().unwrap_or_default();
        if !role.starts_with("arn:") {
            return Err(invalid("Role Arn is not valid"));
        }
        if let Some(version) = body["version"]
            .as_str()
            .filter(|version| !is_known(version))
        {
            return Err(invalid(&format!(
                "unsupported Kubernetes version {version}"
            )));
        }
        let vpc = &body["resourcesVpcConfig"];
        if vpc["subnetIds"]
            .as_array()
            .is_none_or(|subnets| subnets.len() < 2)
        {
            return Err(invalid(
                "Subnets specified must be in at least two different AZs",
            ));
        }
        let given = |value: &Value, absent: Value| {
            if value.is_null() {
                absent
            } else {
                value.clone()
            }
        };
        let id = Uuid::new_v4().simple().to_string().to_uppercase();
        let document = json!({
            "name": name,
            "arn": format!("arn:aws:eks:{}:{ACCOUNT}:cluster/{name}", context.region),
            "createdAt": context.time(),
            "version": given(&body["version"], DEFAULT.into()),
            "roleArn": role,
            "endpoint": format!("https://{id}.gr7.{}.eks.amazonaws.com", context.region),
            "resourcesVpcConfig": {
                "subnetIds": vpc["subnetIds"],
                "securityGroupIds": given(&vpc["securityGroupIds"], json!([])),
                "vpcId": "vpc-0123456789abcdef0",
                "endpointPublicAccess": given(&vpc["endpointPublicAccess"], json!(true)),
                "endpointPrivateAccess": given(&vpc["endpointPrivateAccess"], json!(false)),
                "publicAccessCidrs": given(&vpc["publicAccessCidrs"], json!(["0.0.0.0/0"])),
            },
            "kubernetesNetworkConfig": {
                "serviceIpv4Cidr": "10.100.0.0/16",
                "ipFamily": given(&body["kubernetesNetworkConfig"]["ipFamily"], "ipv4".into()),
            },
            "logging": logging(&body["logging"]),
            "status": "CREATING",
            "certificateAuthority": {"data": "LS0tLS1CRUdJTi1SRURBQ1RFRC0tLS0tCg=="},
            "platformVersion": "eks.1",
            "tags": given(&body["tags"], json!({})),
            "encryptionConfig": given(&body["encryptionConfig"], json!([])),
            "upgradePolicy": given(&body["upgradePolicy"], json!({"supportType": "EXTENDED"})),
            "accessConfig": given(&body["accessConfig"], json!({"authenticationMode": "CONFIG_MAP"})),
            "deletionProtection": false,
            "health": {"issues": []},
        });
        let resource = EksResource {
            document: document.clone(),
            completes_at: Some(context.now + context.settings.cluster),
            token,
            failure: context.failure(),
        };
        let cluster = Cluster {
            resource,
            groups: std::collections::BTreeMap::new(),
            addons: std::collections::BTreeMap::new(),
            updates: Vec::new(),
            fargate_profiles: Vec::new(),
            insights: Vec::new(),
        };
        self.clusters.insert(key, cluster);
        Ok(CloudResponse::json(&json!({"cluster": document})))
    }
}

/// Builds the logging configuration, which lists every log type as either enabled or disabled.
fn logging(requested: &Value) -> Value {
    let entries = requested["clusterLogging"].as_array().into_iter().flatten();
    let on = entries.filter(|entry| entry["enabled"] == true);
    let on = on.filter_map(|entry| entry["types"].as_array()).flatten();
    let on = on.filter_map(Value::as_str).collect::<Vec<_>>();
    let kinds = [
        "api",
        "audit",
        "authenticator",
        "controllerManager",
        "scheduler",
    ];
    let (on, off) = kinds
        .into_iter()
        .partition::<Vec<_>, _>(|kind| on.contains(kind));
    let mut entries = Vec::new();
    for (types, enabled) in [(on, true), (off, false)] {
        if !types.is_empty() {
            entries.push(json!({"types": types, "enabled": enabled}));
        }
    }
    json!({"clusterLogging": entries})
}

impl Cluster {
    pub(super) fn handle(&mut self, context: Context<'_>, rest: &[&str]) -> HandlerResult {
        match (&context.call.method, rest) {
            (&Method::GET, []) => Ok(CloudResponse::json(
                &json!({"cluster": self.resource.document}),
            )),
            (&Method::DELETE, []) => self.delete(context),
            (&Method::POST, ["update-config"]) => self.update_config(context),
            (&Method::POST, ["updates"]) => self.update_version(context),
            (&Method::GET, ["updates"]) => self.updates(context),
            (&Method::GET, ["updates", id]) => self.update(context, id),
            (&Method::GET, ["fargate-profiles"]) => {
                context.page("fargateProfileNames", &self.fargate_profiles)
            }
            (&Method::GET, ["capabilities"]) => context.page::<String>("capabilities", &[]),
            (&Method::POST, ["insights"]) => self.list_insights(context),
            (_, ["node-groups", rest @ ..]) => self.groups(context, rest),
            (_, ["addons", rest @ ..]) => self.addons(context, rest),
            _ => Err(CloudResponse::error(
                404,
                "UnknownOperationException",
                "no such operation here",
            )),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.resource.document["name"].as_str().unwrap_or_default()
    }

    fn delete(&mut self, context: Context<'_>) -> HandlerResult {
        if self.resource.document["deletionProtection"] == true {
            return Err(CloudResponse::error(
                400,
                "InvalidRequestException",
                "the cluster has deletion protection",
            ));
        }
        if !self.fargate_profiles.is_empty() {
            return Err(in_use("the cluster has Fargate profiles"));
        }
        if !self.groups.is_empty() {
            return Err(in_use("Cluster has nodegroups attached"));
        }
        self.check_idle("delete")?;
        self.resource.delete(context.settings.cluster, context);
        Ok(CloudResponse::json(
            &json!({"cluster": self.resource.document}),
        ))
    }

    /// Rejects the request while the cluster is being created, updated or deleted.
    pub(super) fn check_idle(&self, what: &str) -> Result<(), CloudResponse> {
        let name = self.name();
        let mut running = self.updates.iter().filter(|update| update.group.is_none());
        if let Some(update) = running.find(|update| update.document["status"] == "InProgress") {
            let id = update.document["id"].as_str().unwrap_or_default();
            return Err(in_use(&format!(
                "Cannot {what} because cluster {name} currently has update {id} in progress"
            )));
        }
        // A cluster whose creation or deletion failed can still be deleted.
        if matches!(self.resource.status(), "CREATING" | "DELETING") {
            let status = self.resource.status();
            return Err(in_use(&format!(
                "Cannot {what} because cluster {name} is {status}"
            )));
        }
        Ok(())
    }

    fn updates(&self, context: Context<'_>) -> HandlerResult {
        let group = context.call.query_param("nodegroupName");
        if let Some(group) = group.filter(|group| !self.groups.contains_key(*group)) {
            return Err(missing(&format!("No node group found for name: {group}.")));
        }
        let of = self
            .updates
            .iter()
            .filter(|update| update.group.as_deref() == group);
        let ids = of.filter_map(|update| update.document["id"].as_str().map(str::to_owned));
        context.page("updateIds", &ids.collect::<Vec<_>>())
    }

    fn update(&self, context: Context<'_>, id: &str) -> HandlerResult {
        let group = context.call.query_param("nodegroupName");
        let mut of = self
            .updates
            .iter()
            .filter(|update| update.group.as_deref() == group);
        let found = of.find(|update| update.document["id"] == id);
        let none = || missing(&format!("No update found for ID: {id}"));
        found
            .map(|update| CloudResponse::json(&json!({"update": update.document})))
            .ok_or_else(none)
    }
}
