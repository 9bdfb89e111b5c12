//! Converts a Cluster to a ClusterProfile of the Cluster Inventory API.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_api::object::meta;
use evenkeel_shared::{cluster::Cluster, condition, names::cluster_proxy_path, well_known};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Map, Value, json};

use super::MANAGER;

/// The label that names the profile's cluster manager.
const MANAGER_LABEL: &str = "x-k8s.io/cluster-manager";
/// The label that identifies the same member across inventories.
const MEMBER_LABEL: &str = "multicluster.x-k8s.io/inventory-member-id";
/// The property that holds the cluster's unique ID.
const CLUSTER_ID: &str = "cluster.clusterset.k8s.io";

/// The access provider: the Cluster Inventory API's own plugin, which reads a token from the Secret with the cluster's name in
/// the client's namespace.
const PROVIDER: &str = "secretreader";
/// The access provider that leads through the control plane's proxy, and so also reaches a member behind NAT.
const PROXY_PROVIDER: &str = "evenkeel-proxy";
/// The kubeconfig extension whose content is passed to the plugin.
const PLUGIN_CONFIG: &str = "client.authentication.k8s.io/exec";

/// Returns the CA certificates in a cluster's Secret, as PEM. Any other content of `caBundle`, such as a private key, is
/// dropped.
pub(crate) fn ca_bundle(secret: &Value) -> Option<String> {
    let bundle = STANDARD.decode(secret["data"]["caBundle"].as_str()?).ok()?;
    let certificates: Vec<pem::Pem> = CertificateDer::pem_slice_iter(&bundle)
        .map_while(Result::ok)
        .map(|certificate| pem::Pem::new("CERTIFICATE", certificate.to_vec()))
        .collect();
    (!certificates.is_empty()).then(|| pem::encode_many(&certificates))
}

/// Returns the control plane's address and CAs in kubeconfig format, from the ConfigMap cluster-info.
pub(crate) fn control_plane(cluster_info: &Value) -> Option<Value> {
    let kubeconfig: Value =
        serde_saphyr::from_str(cluster_info["data"]["kubeconfig"].as_str()?).ok()?;
    kubeconfig["clusters"][0].get("cluster").cloned()
}

/// Returns a cluster's ClusterProfile, without a namespace. `ca_bundle` holds its API server's CAs as PEM, if they are known.
pub(crate) fn profile(
    cluster: &Cluster,
    ca_bundle: Option<&str>,
    control_plane: Option<&Value>,
) -> Value {
    let mut labels: Map<String, Value> = cluster
        .metadata
        .labels
        .iter()
        .flatten()
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect();
    labels.insert(MANAGER_LABEL.into(), MANAGER.into());
    if let Some(uid) = &cluster.metadata.uid {
        labels.insert(MEMBER_LABEL.into(), uid.as_str().into());
    }
    json!({
        "metadata": {"name": cluster.name(), "labels": labels},
        "spec": {"displayName": cluster.name(), "clusterManager": {"name": MANAGER}},
        "status": status(cluster, ca_bundle, control_plane),
    })
}

fn plugin_config(cluster: &Cluster) -> Value {
    json!([{"name": PLUGIN_CONFIG, "extension": {"clusterName": cluster.name()}}])
}

fn proxied_access(cluster: &Cluster, control_plane: &Value) -> Option<Value> {
    let server = control_plane["server"].as_str()?;
    Some(json!({"name": PROXY_PROVIDER, "cluster": {
        "server": format!("{server}{}", cluster_proxy_path(cluster.name())),
        "certificate-authority-data": control_plane["certificate-authority-data"],
        "extensions": plugin_config(cluster),
    }}))
}

/// Returns the API server's address and TLS settings, in kubeconfig format.
fn direct_access(cluster: &Cluster, ca_bundle: Option<&str>) -> Value {
    let spec = &cluster.spec;
    let mut kubeconfig = json!({
        "server": spec.api_endpoint,
        "extensions": plugin_config(cluster),
    });
    if let Some(ca_bundle) = ca_bundle {
        kubeconfig["certificate-authority-data"] = STANDARD.encode(ca_bundle).into();
    }
    if spec.insecure_skip_tls_verification {
        kubeconfig["insecure-skip-tls-verify"] = true.into();
    }
    if !spec.proxy_url.is_empty() {
        kubeconfig["proxy-url"] = spec.proxy_url.as_str().into();
    }
    json!({"name": PROVIDER, "cluster": kubeconfig})
}

fn status(cluster: &Cluster, ca_bundle: Option<&str>, control_plane: Option<&Value>) -> Value {
    let spec = &cluster.spec;
    let zones = if spec.zones.is_empty() {
        spec.zone.clone()
    } else {
        spec.zones.join(",")
    };
    let properties: Vec<Value> = [
        (CLUSTER_ID, spec.id.as_str()),
        ("topology.kubernetes.io/region", spec.region.as_str()),
        ("topology.kubernetes.io/zone", zones.as_str()),
        ("topology.evenkeel.io/provider", spec.provider.as_str()),
    ]
    .into_iter()
    .filter(|(_, value)| !value.is_empty())
    .map(|(name, value)| json!({"name": name, "value": value}))
    .collect();
    let version = cluster
        .status
        .as_ref()
        .map_or("", |status| status.kubernetes_version.as_str());
    let mut status = json!({
        "version": {"kubernetes": version},
        "properties": properties,
        "conditions": conditions(cluster),
    });
    let mut providers = Vec::new();
    if !spec.api_endpoint.is_empty() {
        providers.push(direct_access(cluster, ca_bundle));
    }
    providers
        .extend(control_plane.and_then(|control_plane| proxied_access(cluster, control_plane)));
    if !providers.is_empty() {
        status["accessProviders"] = providers.into();
    }
    status
}

/// Returns the `Joined` condition, and `ControlPlaneHealthy` as a copy of the cluster's Ready condition.
fn conditions(cluster: &Cluster) -> Vec<Condition> {
    let ready = cluster.condition(well_known::READY);
    let joined = cluster.metadata.creation_timestamp.as_ref().map(|created| {
        let message = "the cluster is registered";
        condition::new("Joined", "True", "Registered", message, created.0)
    });
    let healthy = ready.map(|ready| Condition {
        type_: "ControlPlaneHealthy".to_owned(),
        observed_generation: None,
        ..ready.clone()
    });
    joined.into_iter().chain(healthy).collect()
}

/// The next write for a ClusterProfile.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ProfileAction {
    Create(Value),
    Update(Value),
    UpdateStatus(Value),
    Delete,
}

/// Returns the next write that moves the current profile towards the desired one. Profiles of other managers are not touched.
pub(crate) fn next_action(desired: Option<Value>, current: Option<Value>) -> Option<ProfileAction> {
    let Some(mut current) = current else {
        return desired.map(ProfileAction::Create);
    };
    if current["spec"]["clusterManager"]["name"] != MANAGER {
        return None;
    }
    let Some(desired) = desired else {
        return (!meta::is_terminating(&current)).then_some(ProfileAction::Delete);
    };
    if current["metadata"]["labels"] != desired["metadata"]["labels"]
        || current["spec"] != desired["spec"]
    {
        meta::set(
            &mut current,
            "labels",
            desired["metadata"]["labels"].clone(),
        );
        current["spec"] = desired["spec"].clone();
        return Some(ProfileAction::Update(current));
    }
    if current.get("status") != desired.get("status") {
        current["status"] = desired["status"].clone();
        return Some(ProfileAction::UpdateStatus(current));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Cluster {
        serde_json::from_value(json!({
            "metadata": {"name": "paris-1", "uid": "u-1", "labels": {"tier": "gold"},
                "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"id": "id-1", "apiEndpoint": "https://10.0.0.1:6443", "region": "eu-west-3", "zones": ["a", "b"]},
            "status": {"kubernetesVersion": "v1.36.2", "conditions": [
                {"type": "Ready", "status": "Unknown", "reason": "ClusterStatusUnknown", "message": "silent",
                    "lastTransitionTime": "2026-01-02T00:00:00Z"}]},
        }))
        .unwrap()
    }

    #[test]
    fn a_profile_has_identity_location_and_access() {
        let profile = profile(&cluster(), Some("those"), None);
        let expected = json!({
            "metadata": {"name": "paris-1", "labels": {
                "tier": "gold", "x-k8s.io/cluster-manager": "evenkeel",
                "multicluster.x-k8s.io/inventory-member-id": "u-1"}},
            "spec": {"displayName": "paris-1", "clusterManager": {"name": "evenkeel"}},
            "status": {
                "version": {"kubernetes": "v1.36.2"},
                "properties": [
                    {"name": "cluster.clusterset.k8s.io", "value": "id-1"},
                    {"name": "topology.kubernetes.io/region", "value": "eu-west-3"},
                    {"name": "topology.kubernetes.io/zone", "value": "a,b"}],
                "conditions": [
                    {"type": "Joined", "status": "True", "reason": "Registered", "message": "the cluster is registered",
                        "lastTransitionTime": "2026-01-01T00:00:00Z"},
                    {"type": "ControlPlaneHealthy", "status": "Unknown", "reason": "ClusterStatusUnknown",
                        "message": "silent", "lastTransitionTime": "2026-01-02T00:00:00Z"}],
                "accessProviders": [{"name": "secretreader", "cluster": {
                    "server": "https://10.0.0.1:6443", "certificate-authority-data": "dGhvc2U=",
                    "extensions": [{"name": "client.authentication.k8s.io/exec", "extension": {"clusterName": "paris-1"}}]}}],
            },
        });
        assert_eq!(profile, expected);
    }

    #[test]
    fn only_certificates_are_copied_from_the_secret() {
        let block = |label: &str| pem::encode(&pem::Pem::new(label, "something"));
        let secret = |text: String| json!({"data": {"caBundle": STANDARD.encode(text)}});
        let both = secret(block("PRIVATE KEY") + &block("CERTIFICATE"));
        assert_eq!(ca_bundle(&both), Some(block("CERTIFICATE")));
        assert_eq!(ca_bundle(&secret(block("PRIVATE KEY"))), None);
        assert_eq!(ca_bundle(&json!({"data": {"token": "aHVzaA=="}})), None);
    }

    #[test]
    fn a_profile_converges_to_the_desired_state() {
        let desired = profile(&cluster(), None, None);
        let mut current = desired.clone();
        let next = |current: &Value| next_action(Some(desired.clone()), Some(current.clone()));
        assert_eq!(next(&current), None);
        assert_eq!(next_action(None, None), None);
        assert_eq!(
            next_action(Some(desired.clone()), None),
            Some(ProfileAction::Create(desired.clone()))
        );
        assert_eq!(
            next_action(None, Some(desired.clone())),
            Some(ProfileAction::Delete)
        );
        current["status"] = Value::Null;
        assert_eq!(
            next(&current),
            Some(ProfileAction::UpdateStatus(desired.clone()))
        );
        current = desired.clone();
        current["metadata"]["labels"]["tier"] = "lead".into();
        assert_eq!(next(&current), Some(ProfileAction::Update(desired.clone())));
        current["spec"]["clusterManager"]["name"] = "another".into();
        assert_eq!(next(&current), None, "another manager");
        assert_eq!(next_action(None, Some(current)), None);
    }
}
