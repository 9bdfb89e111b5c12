//! Configuration and version updates of simulated EKS clusters.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{Answer, Cluster, Context, Outcome, Update, in_use, invalid};
use crate::cloud::version::{is_known, minor};

impl Cluster {
    pub(super) fn update_config(&mut self, context: Context<'_>) -> Outcome {
        let body = context.call.json();
        if let Some(again) = self.again(None, &context.token()) {
            return Ok(again);
        }
        let kinds = ["resourcesVpcConfig", "logging", "upgradePolicy"];
        let asked = kinds
            .iter()
            .filter(|kind| !body[**kind].is_null())
            .collect::<Vec<_>>();
        let [kind] = asked[..] else {
            return Err(invalid("Only one type of update can be allowed."));
        };
        let (name, set, params) = match *kind {
            "resourcesVpcConfig" => {
                let vpc = &body["resourcesVpcConfig"];
                let mut set = Vec::new();
                let mut params = Vec::new();
                for (member, param) in [
                    ("endpointPublicAccess", "EndpointPublicAccess"),
                    ("endpointPrivateAccess", "EndpointPrivateAccess"),
                    ("publicAccessCidrs", "PublicAccessCidrs"),
                ] {
                    if !vpc[member].is_null() {
                        set.push((format!("/resourcesVpcConfig/{member}"), vpc[member].clone()));
                        params.push(json!({"type": param, "value": vpc[member].to_string()}));
                    }
                }
                let after = |member: &str| {
                    let asked = &vpc[member];
                    let now = &self.thing.document["resourcesVpcConfig"][member];
                    if asked.is_null() { now } else { asked }
                };
                if after("endpointPublicAccess") == false && after("endpointPrivateAccess") == false
                {
                    return Err(invalid(
                        "Private and public endpoint access cannot be disabled at the same time",
                    ));
                }
                ("EndpointAccessUpdate", set, params)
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
        let is_so =
            |(place, value): &(String, Value)| self.thing.document.pointer(place) == Some(value);
        if set.iter().all(is_so) {
            return Err(invalid("No changes needed for the configuration provided"));
        }
        self.free(name)?;
        Ok(self.begin(context, None, name, set, &params))
    }

    pub(super) fn update_version(&mut self, context: Context<'_>) -> Outcome {
        if let Some(again) = self.again(None, &context.token()) {
            return Ok(again);
        }
        let body = context.call.json();
        let version = body["version"].as_str().unwrap_or_default();
        let standing = self.thing.document["version"].as_str().unwrap_or_default();
        if !is_known(version) {
            return Err(invalid(&format!(
                "unsupported Kubernetes version {version}"
            )));
        }
        if minor(version) != minor(standing).map(|minor| minor + 1) {
            return Err(invalid(&format!(
                "Unsupported Kubernetes minor version update from {standing} to {version}"
            )));
        }
        self.free("VersionUpdate")?;
        let set = vec![("/version".to_owned(), Value::from(version))];
        let params = vec![json!({"type": "Version", "value": version})];
        Ok(self.begin(context, None, "VersionUpdate", set, &params))
    }

    /// Returns the original response if `token` is the idempotency token of an earlier update.
    pub(super) fn again(&self, group: Option<&str>, token: &str) -> Option<Answer> {
        let mut of = self
            .updates
            .iter()
            .filter(|update| update.group.as_deref() == group);
        let found = of.find(|update| !token.is_empty() && update.token == token)?;
        Some(Answer::json(&json!({"update": found.document})))
    }

    pub(super) fn begin(
        &mut self,
        context: Context<'_>,
        group: Option<&str>,
        kind: &str,
        set: Vec<(String, Value)>,
        params: &[Value],
    ) -> Answer {
        let document = json!({
            "id": Uuid::new_v4().to_string(), "status": "InProgress", "type": kind, "params": params,
            "createdAt": context.time(), "errors": [],
        });
        let lasts = match group {
            Some(_) => context.settings.group,
            None => context.settings.cluster,
        };
        self.updates.push(Update {
            document: document.clone(),
            group: group.map(str::to_owned),
            token: context.token(),
            ends: context.now + lasts,
            set,
            failure: context.failure(),
        });
        Answer::json(&json!({"update": document}))
    }

    /// Rejects the request unless the cluster is ACTIVE or UPDATING.
    pub(super) fn ready(&self) -> Result<(), Answer> {
        if matches!(self.thing.status(), "ACTIVE" | "UPDATING") {
            return Ok(());
        }
        let (name, status) = (self.name(), self.thing.status());
        Err(in_use(&format!(
            "Cluster {name} is not ACTIVE: it is {status}"
        )))
    }

    fn logging_after(&self, asked: &Value) -> Value {
        let types = |logging: &Value, enabled: bool| {
            let entries = logging["clusterLogging"].as_array().into_iter().flatten();
            let entries = entries.filter(|entry| entry["enabled"] == enabled);
            let types = entries
                .filter_map(|entry| entry["types"].as_array())
                .flatten();
            types.cloned().collect::<Vec<_>>()
        };
        let (switch_on, switch_off) = (types(asked, true), types(asked, false));
        let standing = &self.thing.document["logging"];
        let (mut on, mut off) = (types(standing, true), types(standing, false));
        on.retain(|kind| !switch_off.contains(kind));
        off.retain(|kind| !switch_on.contains(kind));
        on.extend(
            switch_on
                .into_iter()
                .filter(|kind| !types(standing, true).contains(kind)),
        );
        off.extend(
            switch_off
                .into_iter()
                .filter(|kind| !types(standing, false).contains(kind)),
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
