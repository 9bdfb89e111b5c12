//! Configuration and version updates of simulated EKS clusters.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{CloudResponse, Cluster, Context, HandlerResult, Update, in_use, invalid};
use crate::cloud::version::{is_behind, is_known, minor};

impl Cluster {
    pub(super) fn update_config(&mut self, context: Context<'_>) -> HandlerResult {
        let body = context.call.json();
        if let Some(replayed_response) = self.replayed_response(None, &context.token()) {
            return Ok(replayed_response);
        }
        let kinds = [
            "resourcesVpcConfig",
            "logging",
            "upgradePolicy",
            "accessConfig",
        ];
        let requested = kinds
            .iter()
            .filter(|kind| !body[**kind].is_null())
            .collect::<Vec<_>>();
        let [kind] = requested[..] else {
            return Err(invalid("Only one type of update can be allowed."));
        };
        let (name, set, params) = match *kind {
            "resourcesVpcConfig" => {
                let vpc = &body["resourcesVpcConfig"];
                let mut set = Vec::new();
                let mut params = Vec::new();
                for (field, param) in [
                    ("endpointPublicAccess", "EndpointPublicAccess"),
                    ("endpointPrivateAccess", "EndpointPrivateAccess"),
                    ("publicAccessCidrs", "PublicAccessCidrs"),
                ] {
                    if !vpc[field].is_null() {
                        set.push((format!("/resourcesVpcConfig/{field}"), vpc[field].clone()));
                        params.push(json!({"type": param, "value": vpc[field].to_string()}));
                    }
                }
                let after = |field: &str| {
                    let requested = &vpc[field];
                    let now = &self.resource.document["resourcesVpcConfig"][field];
                    if requested.is_null() { now } else { requested }
                };
                if after("endpointPublicAccess") == false && after("endpointPrivateAccess") == false
                {
                    return Err(invalid(
                        "Private and public endpoint access cannot be disabled at the same time",
                    ));
                }
                ("EndpointAccessUpdate", set, params)
            }
            "accessConfig" => {
                let params = vec![
                    json!({"type": "AuthenticationMode", "value": body["accessConfig"]["authenticationMode"]}),
                ];
                (
                    "AccessConfigUpdate",
                    vec![("/accessConfig".into(), body["accessConfig"].clone())],
                    params,
                )
            }
            "logging" => {
                let value = self.logging_after(&body["logging"]);
                let params =
                    vec![json!({"type": "ClusterLogging", "value": body["logging"].to_string()})];
                ("LoggingUpdate", vec![("/logging".into(), value)], params)
            }
            _ => {
                let support = body["upgradePolicy"]["supportType"].clone();
                let params = vec![json!({"type": "UpgradePolicy", "value": support.to_string()})];
                let set = vec![("/upgradePolicy/supportType".into(), support)];
                ("UpgradePolicyUpdate", set, params)
            }
        };
        let is_unchanged = |(pointer, value): &(String, Value)| {
            self.resource.document.pointer(pointer) == Some(value)
        };
        if set.iter().all(is_unchanged) {
            return Err(invalid("No changes needed for the configuration provided"));
        }
        self.check_idle(name)?;
        Ok(self.begin(context, None, name, set, &params))
    }

    pub(super) fn update_version(&mut self, context: Context<'_>) -> HandlerResult {
        if let Some(replayed_response) = self.replayed_response(None, &context.token()) {
            return Ok(replayed_response);
        }
        let body = context.call.json();
        let version = body["version"].as_str().unwrap_or_default();
        let current = self.resource.document["version"]
            .as_str()
            .unwrap_or_default();
        if !is_known(version) {
            return Err(invalid(&format!(
                "unsupported Kubernetes version {version}"
            )));
        }
        if minor(version) != minor(current).map(|minor| minor + 1) {
            return Err(invalid(&format!(
                "Unsupported Kubernetes minor version update from {current} to {version}"
            )));
        }
        if (self.groups.values()).any(|group| is_behind(&group.document["version"], version, 3)) {
            return Err(invalid(
                "a node group would be more than three minor versions behind",
            ));
        }
        let objects = |one: &Value| {
            one["insightStatus"]["status"] == "ERROR" && one["kubernetesVersion"] == version
        };
        if body["force"] != true && self.insights.iter().any(objects) {
            return Err(CloudResponse::error(
                400,
                "InvalidStateException",
                "an upgrade insight has the status ERROR",
            ));
        }
        self.check_idle("VersionUpdate")?;
        let set = vec![("/version".to_owned(), Value::from(version))];
        let params = vec![json!({"type": "Version", "value": version})];
        Ok(self.begin(context, None, "VersionUpdate", set, &params))
    }

    /// Lists the insights that pass the request's filter. EKS has no errors about the versions after the next.
    pub(super) fn list_insights(&self, context: Context<'_>) -> HandlerResult {
        let filter = &context.call.json()["filter"];
        let allows = |list: &Value, value: &Value| {
            value.is_null() || list.as_array().is_none_or(|all| all.contains(value))
        };
        let of = |version: &Value| minor(version.as_str()?);
        let next = of(&self.resource.document["version"]).map(|own| own + 1);
        let listed = self.insights.iter().filter(|one| {
            allows(&filter["categories"], &one["category"])
                && allows(&filter["statuses"], &one["insightStatus"]["status"])
                && (one["insightStatus"]["status"] != "ERROR"
                    || of(&one["kubernetesVersion"]) <= next)
        });
        context.page("insights", &listed.collect::<Vec<_>>())
    }

    /// Returns the original response if `token` is the idempotency token of an earlier update.
    pub(super) fn replayed_response(
        &self,
        group: Option<&str>,
        token: &str,
    ) -> Option<CloudResponse> {
        let mut of = self
            .updates
            .iter()
            .filter(|update| update.group.as_deref() == group);
        let found = of.find(|update| !token.is_empty() && update.token == token)?;
        Some(CloudResponse::json(&json!({"update": found.document})))
    }

    pub(super) fn begin(
        &mut self,
        context: Context<'_>,
        group: Option<&str>,
        kind: &str,
        set: Vec<(String, Value)>,
        params: &[Value],
    ) -> CloudResponse {
        let document = json!({
            "id": Uuid::new_v4().to_string(), "status": "InProgress", "type": kind, "params": params,
            "createdAt": context.time(), "errors": [],
        });
        let duration = match group {
            Some(_) => context.settings.group,
            None => context.settings.cluster,
        };
        self.updates.push(Update {
            document: document.clone(),
            group: group.map(str::to_owned),
            token: context.token(),
            ends: context.now + duration,
            set,
            failure: context.failure(),
        });
        CloudResponse::json(&json!({"update": document}))
    }

    /// Rejects the request unless the cluster is ACTIVE or UPDATING.
    pub(super) fn check_active(&self) -> Result<(), CloudResponse> {
        if matches!(self.resource.status(), "ACTIVE" | "UPDATING") {
            return Ok(());
        }
        let (name, status) = (self.name(), self.resource.status());
        Err(in_use(&format!(
            "Cluster {name} is not ACTIVE: it is {status}"
        )))
    }

    fn logging_after(&self, requested: &Value) -> Value {
        let types = |logging: &Value, enabled: bool| {
            let entries = logging["clusterLogging"].as_array().into_iter().flatten();
            let entries = entries.filter(|entry| entry["enabled"] == enabled);
            let types = entries
                .filter_map(|entry| entry["types"].as_array())
                .flatten();
            types.cloned().collect::<Vec<_>>()
        };
        let (switch_on, switch_off) = (types(requested, true), types(requested, false));
        let current = &self.resource.document["logging"];
        let (mut on, mut off) = (types(current, true), types(current, false));
        on.retain(|kind| !switch_off.contains(kind));
        off.retain(|kind| !switch_on.contains(kind));
        on.extend(
            switch_on
                .into_iter()
                .filter(|kind| !types(current, true).contains(kind)),
        );
        off.extend(
            switch_off
                .into_iter()
                .filter(|kind| !types(current, false).contains(kind)),
        );
        let mut entries = Vec::new();
        for (types, enabled) in [(on, true), (off, false)] {
            if !types.is_empty() {
                entries.push(json!({"types": types, "enabled": enabled}));
            }
        }
        json!({"clusterLogging": entries})
    }
}
