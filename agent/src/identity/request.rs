//! Requests a client certificate: creates a CertificateSigningRequest, and polls until it is issued.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use evenkeel_member::{backoff::Backoff, client::ApiClient};
use evenkeel_shared::identity::{AGENT_SIGNER, AGENTS_GROUP, agent_user};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::IdentityError;

const CSR_PATH: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// The exact key usages that the approver requires.
const USAGES: [&str; 3] = ["digital signature", "key encipherment", "client auth"];
/// The time allowed between creating the request and receiving the certificate.
const ISSUE_TIMEOUT: Duration = Duration::from_mins(2);

/// The state of a CertificateSigningRequest.
#[derive(Debug, PartialEq, Eq)]
enum CsrState {
    Issued(String),
    Pending,
    Denied(String),
}

/// Obtains a certificate for a key. Returns one PEM text with the key and the chain.
pub(super) async fn certificate(
    caller: &ApiClient,
    cluster: &str,
    key: &KeyPair,
) -> Result<String, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, AGENTS_GROUP);
    params
        .distinguished_name
        .push(DnType::CommonName, agent_user(cluster));
    let pem = params.serialize_request(key)?.pem()?;
    let name = format!("{cluster}-{:08x}", rand::random::<u32>());
    let mut csr: Value = caller.create(CSR_PATH, &body(&name, &pem)).await?;
    let path = format!("{CSR_PATH}/{name}");
    let deadline = Instant::now() + ISSUE_TIMEOUT;
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    loop {
        match csr_state(&csr) {
            CsrState::Issued(chain) => return Ok(format!("{}{chain}", key.serialize_pem())),
            CsrState::Denied(why) => return Err(IdentityError::Denied(why)),
            CsrState::Pending => {}
        }
        let wait = backoff.wait();
        if Instant::now() + wait > deadline {
            return Err(IdentityError::NotIssued(ISSUE_TIMEOUT));
        }
        tokio::time::sleep(wait).await;
        match caller.get(&path).await {
            Ok(newer) => csr = newer,
            Err(failure) if failure.is_passing() => {}
            Err(failure) => return Err(failure.into()),
        }
    }
}

fn body(name: &str, request: &str) -> Value {
    json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": { "name": name },
        "spec": {
            "request": STANDARD.encode(request),
            "signerName": AGENT_SIGNER,
            "usages": USAGES,
        },
    })
}

fn csr_state(request: &Value) -> CsrState {
    let status = &request["status"];
    for condition in status["conditions"].as_array().into_iter().flatten() {
        if matches!(condition["type"].as_str(), Some("Denied" | "Failed")) {
            let part = |name: &str| condition[name].as_str().unwrap_or_default().to_owned();
            return CsrState::Denied(format!("{}: {}", part("reason"), part("message")));
        }
    }
    match status["certificate"].as_str() {
        None | Some("") => CsrState::Pending,
        Some(encoded) => match STANDARD
            .decode(encoded)
            .ok()
            .and_then(|pem| String::from_utf8(pem).ok())
        {
            Some(pem) => CsrState::Issued(pem),
            None => CsrState::Denied("status.certificate is not base64-encoded PEM".to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csr_state_follows_conditions_and_certificate() {
        let denied = |why: &str| CsrState::Denied(why.to_owned());
        for (status, expected) in [
            (json!(null), CsrState::Pending),
            (
                json!({"conditions": [{"type": "Approved"}]}),
                CsrState::Pending,
            ),
            (
                json!({"conditions": [{"type": "Denied", "reason": "No", "message": "not yours"}]}),
                denied("No: not yours"),
            ),
            (
                json!({"conditions": [{"type": "Approved"}, {"type": "Failed", "reason": "Signer", "message": "off"}]}),
                denied("Signer: off"),
            ),
            (
                json!({"certificate": STANDARD.encode("PEM")}),
                CsrState::Issued("PEM".to_owned()),
            ),
            (
                json!({"certificate": "%%"}),
                denied("status.certificate is not base64-encoded PEM"),
            ),
        ] {
            assert_eq!(csr_state(&json!({ "status": status })), expected);
        }
    }
}
