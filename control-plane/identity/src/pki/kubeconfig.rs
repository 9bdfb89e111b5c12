//! Generates the admin kubeconfig, with a client certificate, and the kubeconfig in cluster-info, without credentials.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::auth::{MASTERS, certificate::CertificateAuthenticator};
use jiff::Timestamp;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use serde::Deserialize;

use super::{Authority, PkiError, ca::subject};

/// The user of the administrator's certificate.
pub const ADMIN: &str = "evenkeel-admin";
/// The path of the context `fleet`, which shows the pods of all members. It is Karmada's.
pub const FLEET_PATH: &str = "/apis/search.karmada.io/v1alpha1/proxying/karmada/proxy";
const LIFETIME: Duration = Duration::from_hours(365 * 24);

/// Returns a kubeconfig with only the CAs and a server, as cluster-info publishes it.
pub(crate) fn anonymous(server: &str, bundle: &str) -> String {
    let ca = BASE64_STANDARD.encode(bundle);
    format!(
        "apiVersion: v1\nclusters:\n- cluster:\n    certificate-authority-data: {ca}\n    server: {server}\n  name: \"\"\n\
         contexts: null\ncurrent-context: \"\"\nkind: Config\npreferences: {{}}\nusers: null\n"
    )
}

/// The fields of an existing kubeconfig that decide whether it must be rewritten.
#[derive(Deserialize)]
struct Existing {
    clusters: Vec<NamedCluster>,
    users: Vec<NamedUser>,
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Cluster,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority_data: String,
}

#[derive(Deserialize)]
struct NamedUser {
    user: User,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct User {
    client_certificate_data: String,
}

/// Returns the certificate of a kubeconfig that has one user, in DER.
pub fn client_certificate(text: &str) -> Option<Vec<u8>> {
    let existing: Existing = serde_saphyr::from_str(text).ok()?;
    let [user] = existing.users.as_slice() else {
        return None;
    };
    let pem = BASE64_STANDARD
        .decode(&user.user.client_certificate_data)
        .ok()?;
    Some(pem::parse(pem).ok()?.into_contents())
}

/// Returns whether an admin kubeconfig is valid, has the server's address and CAs, and is not in the last third of its lifetime.
pub(super) fn is_up_to_date(
    text: &str,
    server: &str,
    authority: &Authority,
    now: Timestamp,
) -> bool {
    let (Ok(existing), Some(certificate)) = (
        serde_saphyr::from_str::<Existing>(text),
        client_certificate(text),
    ) else {
        return false;
    };
    let [cluster, _fleet] = existing.clusters.as_slice() else {
        return false;
    };
    cluster.cluster.server == server
        && cluster.cluster.certificate_authority_data == BASE64_STANDARD.encode(authority.bundle())
        && CertificateAuthenticator::identity(&certificate).is_ok_and(|identity| {
            // A certificate that expires with the CA cannot be extended by renewing it.
            let renewable = super::needs_renewal(identity.not_after, LIFETIME, now)
                && authority.ca.not_after() > identity.not_after;
            identity.user.name == ADMIN && !renewable
        })
}

/// Returns a new admin kubeconfig.
pub(super) fn admin(
    server: &str,
    authority: &Authority,
    now: Timestamp,
) -> Result<String, PkiError> {
    let key = KeyPair::generate().map_err(|error| PkiError::Issue(error.to_string()))?;
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(ADMIN, Some(MASTERS));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = authority.ca.issue(params, &key, LIFETIME, now)?;
    let encode = |text: String| BASE64_STANDARD.encode(text);
    Ok(format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: evenkeel\n  cluster:\n    server: {server}\n    \
         certificate-authority-data: {ca}\n- name: fleet\n  cluster:\n    server: {server}{FLEET_PATH}\n    \
         certificate-authority-data: {ca}\nusers:\n- name: {ADMIN}\n  user:\n    client-certificate-data: {certificate}\n    \
         client-key-data: {key}\ncontexts:\n- name: evenkeel\n  context:\n    cluster: evenkeel\n    user: {ADMIN}\n\
         - name: fleet\n  context:\n    cluster: fleet\n    user: {ADMIN}\ncurrent-context: evenkeel\npreferences: {{}}\n",
        ca = encode(authority.bundle()),
        certificate = encode(super::ca::certificate_pem(certificate.der())),
        key = encode(key.serialize_pem()),
    ))
}
