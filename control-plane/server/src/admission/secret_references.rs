//! The control plane sends a referenced Secret to an address that the same object names. So the user who sets the reference or
//! changes the address must be allowed to read that Secret. So must the user who changes where an override policy puts a Secret's data.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_clusters::hosted::credentials::SecretName;
use evenkeel_control_plane_common::permission::{Authorizers, Permission};
use evenkeel_control_plane_identity::auth::redaction::hides_values;
use evenkeel_shared::hosted::{Provider, table::Use};
use serde_json::Value;

use super::json::text;

/// The fields of a push-mode Cluster that decide who receives its token.
const CONNECTION_FIELDS: [&str; 5] = [
    "syncMode",
    "apiEndpoint",
    "proxyURL",
    "proxyHeader",
    "insecureSkipTLSVerification",
];

/// Checks the references to Secrets in Clusters, HostedClusters, MetricProviders and DNSZones.
pub(crate) struct SecretReferences {
    pub authorizers: Authorizers,
}

impl SecretReferences {
    fn check_cluster(&self, user: &UserInfo, old: &Value, new: &Value) -> Result<(), String> {
        let is_redirected = new["syncMode"] == "Push"
            && CONNECTION_FIELDS
                .iter()
                .any(|field| old[field] != new[field]);
        for field in ["secretRef", "impersonatorSecretRef"] {
            let (namespace, name) = (text(&new[field]["namespace"]), text(&new[field]["name"]));
            if !name.is_empty() && (is_redirected || old[field] != new[field]) {
                let permitted =
                    Permission::read_secret(namespace, name).require(&self.authorizers, user);
                permitted.map_err(|why| format!("spec.{field} is set or redirected, and {why}"))?;
            }
        }
        Ok(())
    }

    fn check_provider(
        &self,
        user: &UserInfo,
        path: &str,
        old: &Value,
        new: &Value,
    ) -> Result<(), String> {
        let (namespace, name) = (
            text(&new["secretRef"]["namespace"]),
            text(&new["secretRef"]["name"]),
        );
        if name.is_empty() || old == new {
            return Ok(());
        }
        let permitted = Permission::read_secret(namespace, name).require(&self.authorizers, user);
        permitted.map_err(|why| format!("{path}.secretRef is set or redirected, and {why}"))
    }

    fn check_overrides(&self, user: &UserInfo, old: &Value, new: &Value) -> Result<(), String> {
        let is_hidden = |policy: &Value| hides_values(&self.authorizers, user, policy);
        if is_hidden(old) && (old["spec"] != new["spec"] || !is_hidden(new)) {
            return Err(
                "it sets the data of a Secret that you may not read, so you cannot change its spec"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn check_hosted_cluster(
        &self,
        user: &UserInfo,
        old: &Value,
        new: &Value,
    ) -> Result<(), String> {
        let Some((provider, config)) = Provider::of(new) else {
            return Ok(());
        };
        let before = &old[provider.config_field()];
        let mut addressing = provider
            .fields()
            .iter()
            .filter(|field| matches!(field.usage, Use::Access | Use::Identity));
        let is_redirected = addressing.any(|field| before[field.name] != config[field.name]);
        let Some(secret) = SecretName::of(provider, config).filter(|_| is_redirected) else {
            return Ok(());
        };
        let permitted = Permission::read_secret(&secret.namespace, &secret.name)
            .require(&self.authorizers, user);
        permitted.map_err(|why| {
            format!(
                "spec.{}.{} is set or redirected, and {why}",
                provider.config_field(),
                provider.secret_field()
            )
        })
    }
}

impl Admission for SecretReferences {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some(new) = new.filter(|_| attributes.subresource.is_empty()) else {
            return Ok(());
        };
        let objects = old.map(|old| (old, &*new));
        let (old, new) = (old.map_or(&Value::Null, |old| &old["spec"]), &new["spec"]);
        let checked = match (attributes.group.as_str(), attributes.resource.as_str()) {
            ("cluster.karmada.io", "clusters") => self.check_cluster(user, old, new),
            ("hosted.evenkeel.io", "hostedclusters") => self.check_hosted_cluster(user, old, new),
            ("rollout.evenkeel.io", "metricproviders") => {
                self.check_provider(user, "spec", old, new)
            }
            ("traffic.evenkeel.io", "dnszones") => {
                self.check_provider(user, "spec.rfc2136", &old["rfc2136"], &new["rfc2136"])
            }
            ("policy.karmada.io", "overridepolicies" | "clusteroverridepolicies") => {
                objects.map_or(Ok(()), |(old, new)| self.check_overrides(user, old, new))
            }
            _ => Ok(()),
        };
        checked.map_err(|why| {
            StatusError::forbidden(
                &attributes.group,
                &attributes.resource,
                &attributes.name,
                &why,
            )
        })
    }
}
