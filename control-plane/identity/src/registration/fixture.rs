//! Builds CertificateSigningRequests for tests.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_shared::identity::AGENTS_GROUP;
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};

use super::{ClusterLookup, csr::Subject};

/// A fleet with one cluster (`north`, ID `id-north`), one claimed name (`claimed`) and one removed cluster (`removed`).
pub(crate) struct OneCluster;

impl ClusterLookup for OneCluster {
    fn has_cluster(&self, name: &str) -> bool {
        name == "north"
    }

    fn cluster_with_id(&self, id: &str) -> Option<String> {
        (id == "id-north").then(|| "north".into())
    }

    fn other_claim(&self, cluster: &str, _: &Subject) -> Option<String> {
        (cluster == "claimed").then(|| "claimed-x7k2p".into())
    }

    fn was_removed_since(&self, cluster: &str, _: &str) -> bool {
        cluster == "removed"
    }

    fn is_terminating(&self, _: &str) -> bool {
        false
    }

    fn has_own_claim(&self, _: &str, _: &Subject) -> bool {
        false
    }

    fn check_token_use(&self, _: &str, _: &str, _: &Subject) -> Result<(), String> {
        Ok(())
    }
}

/// Returns a request with this subject and no requester. `change` may alter the certificate parameters.
pub(crate) fn request(
    common_name: &str,
    organizations: &[&str],
    change: impl FnOnce(&mut CertificateParams),
) -> Value {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    for (n, organization) in organizations.iter().enumerate() {
        // rcgen keeps one attribute of each type, so a second organization is added by its OID.
        let kind = if n == 0 {
            DnType::OrganizationName
        } else {
            DnType::CustomDnType(vec![2, 5, 4, 10])
        };
        params.distinguished_name.push(kind, *organization);
    }
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    change(&mut params);
    let pem = params
        .serialize_request(&KeyPair::generate().unwrap())
        .unwrap()
        .pem()
        .unwrap();
    json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "x", "creationTimestamp": "2030-01-01T00:00:00Z"},
        "spec": {
            "request": BASE64_STANDARD.encode(pem), "signerName": "kubernetes.io/kube-apiserver-client",
            "usages": ["digital signature", "client auth"],
        },
    })
}

/// Returns the request that this cluster's agent makes.
pub(crate) fn agent_request(cluster: &str) -> Value {
    request(
        &format!("system:karmada:agent:{cluster}"),
        &[AGENTS_GROUP],
        |_| {},
    )
}

/// Sets the requester of a request, as the API server does.
pub(crate) fn with_requester(
    mut request: Value,
    user: &str,
    groups: &[&str],
    bound: Option<&str>,
) -> Value {
    request["spec"]["username"] = user.into();
    request["spec"]["groups"] = groups.into();
    if let Some(bound) = bound {
        request["spec"]["extra"] = json!({super::approver::BOUND_CLUSTER: [bound]});
    }
    request
}
