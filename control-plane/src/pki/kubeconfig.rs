//! Generates the admin kubeconfig, with a client certificate, and the kubeconfig in cluster-info, without credentials.

use std::{path::Path, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::auth::{MASTERS, certificate::CertificateAuthenticator};
use jiff::Timestamp;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use serde::Deserialize;

use super::{CertificateAuthority, PkiError, ca::subject, files};

/// The user of the administrator's certificate.
pub const ADMIN: &str = "evenkeel-admin";
const LIFETIME: Duration = Duration::from_hours(365 * 24);

/// Returns a kubeconfig with only a CA and a server, as cluster-info publishes it.
pub fn anonymous(server: &str, authority: &CertificateAuthority) -> String {
    let ca = BASE64_STANDARD.encode(authority.certificate_pem());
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

/// Writes the admin kubeconfig if it is missing or invalid, if its certificate is in the last third of its lifetime, or if the
/// server's address or the CA has changed. Returns whether it wrote the file.
pub(super) fn ensure_admin(
    path: &Path,
    server: &str,
    ca: &CertificateAuthority,
    now: Timestamp,
) -> Result<bool, PkiError> {
    if let Some(text) = files::read_if_exists(path)?
        && is_up_to_date(&text, server, ca, now)
    {
        return Ok(false);
    }
    files::write_private(path, admin(server, ca, now)?.as_bytes())?;
    Ok(true)
}

fn is_up_to_date(text: &str, server: &str, ca: &CertificateAuthority, now: Timestamp) -> bool {
    let Ok(existing) = serde_saphyr::from_str::<Existing>(text) else {
        return false;
    };
    let ([cluster], [user]) = (existing.clusters.as_slice(), existing.users.as_slice()) else {
        return false;
    };
    let certificate = BASE64_STANDARD
        .decode(&user.user.client_certificate_data)
        .ok()
        .and_then(|pem| pem::parse(pem).ok())
        .and_then(|pem| CertificateAuthenticator::identity(pem.contents()).ok());
    cluster.cluster.server == server
        && cluster.cluster.certificate_authority_data
            == BASE64_STANDARD.encode(ca.certificate_pem())
        && certificate.is_some_and(|identity| {
            // A certificate that expires with the CA cannot be extended by renewing it.
            let renewable = super::needs_renewal(identity.not_after, LIFETIME, now)
                && ca.not_after() > identity.not_after;
            identity.user.name == ADMIN && !renewable
        })
}

fn admin(
    server: &str,
    authority: &CertificateAuthority,
    now: Timestamp,
) -> Result<String, PkiError> {
    let key = KeyPair::generate().map_err(|error| PkiError::Issue(error.to_string()))?;
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(ADMIN, Some(MASTERS));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = authority.issue(params, &key, LIFETIME, now)?;
    let encode = |text: String| BASE64_STANDARD.encode(text);
    Ok(format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: evenkeel\n  cluster:\n    server: {server}\n    \
         certificate-authority-data: {ca}\nusers:\n- name: {ADMIN}\n  user:\n    client-certificate-data: {certificate}\n    \
         client-key-data: {key}\ncontexts:\n- name: evenkeel\n  context:\n    cluster: evenkeel\n    user: {ADMIN}\n\
         current-context: evenkeel\npreferences: {{}}\n",
        ca = encode(authority.certificate_pem()),
        certificate = encode(super::ca::certificate_pem(certificate.der())),
        key = encode(key.serialize_pem()),
    ))
}
