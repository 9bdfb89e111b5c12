//! Signs approved requests for client certificates.

use std::time::Duration;

use evenkeel_shared::identity::AGENT_SIGNER;
use evenkeel_shared::identity::agent_cluster;
use jiff::Timestamp;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, KeyUsagePurpose,
};

use super::csr::{CertificateRequest, Subject};
use crate::pki::{CertificateAuthority, subject};

/// The lifetimes of client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetimes {
    /// The lifetime for a request without `expirationSeconds`.
    pub default: Duration,
    /// The cap on the lifetime that a request may ask for.
    pub max: Duration,
}

/// The minimum lifetime, which is the same as in Kubernetes.
const MIN_LIFETIME: Duration = Duration::from_mins(10);

impl Lifetimes {
    /// The upper limit of any lifetime: 120 days.
    pub(crate) const MAX: Duration = Duration::from_hours(120 * 24);

    /// An agent renews after at most 72% of the lifetime, so it outlasts an outage of 33 days whenever that begins.
    const OF_AGENTS: Self = Self {
        default: Self::MAX,
        max: Self::MAX,
    };
}

impl Default for Lifetimes {
    /// These are the lifetimes for people.
    fn default() -> Self {
        Self {
            default: Duration::from_hours(7 * 24),
            max: Duration::from_hours(30 * 24),
        }
    }
}

impl Lifetimes {
    pub(super) fn of(self, request: &CertificateRequest) -> Duration {
        let requested_lifetime = request
            .spec
            .expiration_seconds
            .and_then(|seconds| u64::try_from(seconds).ok())
            .map_or(self.default, Duration::from_secs);
        requested_lifetime.max(MIN_LIFETIME).min(self.max)
    }
}

/// Signs an approved request. An error becomes the message of its `Failed` condition.
pub(crate) fn sign(
    ca: &CertificateAuthority,
    request: &CertificateRequest,
    lifetimes: Lifetimes,
    now: Timestamp,
) -> Result<String, String> {
    let requested = request.subject()?;
    check(request, &requested)?;
    let parsed = CertificateSigningRequestParams::from_der(&requested.der.clone().into())
        .map_err(|error| error.to_string())?;
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(
        &requested.common_name,
        requested.organizations.first().map(String::as_str),
    );
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.key_usages = request
        .spec
        .usages
        .iter()
        .filter_map(|usage| match usage.as_str() {
            "digital signature" => Some(KeyUsagePurpose::DigitalSignature),
            "key encipherment" => Some(KeyUsagePurpose::KeyEncipherment),
            _ => None,
        })
        .collect();
    let certificate = ca
        .issue(
            params,
            &parsed.public_key,
            if requested.is_registrar() {
                MIN_LIFETIME
            } else if agent_cluster(&requested.common_name, &requested.organizations).is_some() {
                Lifetimes::OF_AGENTS.of(request)
            } else {
                lifetimes.of(request)
            },
            now,
        )
        .map_err(|error| error.to_string())?;
    Ok(crate::pki::certificate_pem(certificate.der()))
}

/// Checks that a request asks for a client identity and nothing more.
fn check(request: &CertificateRequest, requested: &Subject) -> Result<(), String> {
    if request.spec.signer_name != AGENT_SIGNER {
        return Err(format!("signerName must be {AGENT_SIGNER}"));
    }
    for usage in &request.spec.usages {
        if !matches!(
            usage.as_str(),
            "client auth" | "digital signature" | "key encipherment"
        ) {
            return Err(format!("the usage \"{usage}\" is not allowed"));
        }
    }
    if !request
        .spec
        .usages
        .iter()
        .any(|usage| usage == "client auth")
    {
        return Err("the usage \"client auth\" is missing".into());
    }
    if let Some(extension) = requested.forbidden_extension {
        return Err(format!("a client certificate must not contain {extension}"));
    }
    if requested.organizations.len() > 1 || requested.has_other_attributes {
        return Err(
            "the subject may hold a common name and one organization, and nothing else".into(),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use evenkeel_api::auth::certificate::CertificateAuthenticator;
    use serde_json::{Value, json};

    use super::*;
    use crate::registration::fixture::{agent_request, request};

    fn now() -> Timestamp {
        "2030-01-01T00:00:00Z".parse().unwrap()
    }

    fn signed(request: &Value) -> Result<(String, Duration), String> {
        let directory = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::open_or_create(directory.path(), now()).unwrap();
        let request = CertificateRequest::read(request).unwrap();
        let pem = sign(&ca, &request, Lifetimes::default(), now())?;
        let identity =
            CertificateAuthenticator::identity(pem::parse(pem).unwrap().contents()).unwrap();
        let lifetime = identity.not_after.duration_since(now()).unsigned_abs();
        Ok((identity.user.name, lifetime))
    }

    #[test]
    fn lifetimes_are_honoured_within_bounds() {
        for (requested_lifetime, hours) in [
            (Value::Null, 120 * 24),
            (json!(3600), 1),
            (json!(31_536_000), 120 * 24),
            (json!(-1), 120 * 24),
        ] {
            let mut request = agent_request("south");
            request["spec"]["expirationSeconds"] = requested_lifetime.clone();
            let (name, lifetime) = signed(&request).unwrap();
            assert_eq!(name, "system:karmada:agent:south");
            assert_eq!(
                lifetime,
                Duration::from_hours(hours),
                "{requested_lifetime}"
            );
        }
        let mut request = agent_request("south");
        request["spec"]["expirationSeconds"] = json!(1);
        assert_eq!(signed(&request).unwrap().1, MIN_LIFETIME);
    }

    #[test]
    fn only_client_identities_are_signed() {
        let spec = |field: &str, value: Value| {
            let mut request = agent_request("south");
            request["spec"][field] = value;
            request
        };
        for (request, expected) in [
            (
                spec("signerName", "kubernetes.io/kubelet-serving".into()),
                "signerName must be",
            ),
            (
                spec("usages", json!(["client auth", "server auth"])),
                "\"server auth\" is not allowed",
            ),
            (
                spec("usages", json!(["digital signature"])),
                "\"client auth\" is missing",
            ),
            (request("alice", &["a", "b"], |_| {}), "one organization"),
            (spec("request", "noise".into()), "not base64"),
        ] {
            let why = signed(&request).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
