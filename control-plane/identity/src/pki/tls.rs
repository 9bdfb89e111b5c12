//! The server's TLS configuration.

use std::sync::Arc;

use rustls::{
    CertificateError, RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    server::{NoServerSessionStorage, ProducesTickets, WebPkiClientVerifier},
};

use super::{
    Authority, PkiError,
    serving::ServingCertificate,
    sni::{Resolver, SniCertificate},
};

/// Returns the crypto provider that the whole workspace uses.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Returns a session ticket issuer. The process keeps one for its lifetime, so that sessions resume across certificate renewals.
pub(super) fn ticketer() -> Result<Arc<dyn ProducesTickets>, PkiError> {
    Ok(rustls::crypto::aws_lc_rs::Ticketer::new()?)
}

/// Builds the TLS configuration. Client certificates are optional, and are verified against the trusted CAs when presented.
pub(super) fn server_config(
    serving: &ServingCertificate,
    sni: Option<Arc<SniCertificate>>,
    authority: &Authority,
    ticketer: Arc<dyn ProducesTickets>,
) -> Result<Arc<ServerConfig>, PkiError> {
    let mut roots = RootCertStore::empty();
    for ca in authority.trusted() {
        roots.add(ca.clone())?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| PkiError::Tls(rustls::Error::General(error.to_string())))?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(Resolver {
            own: serving.certified_key()?,
            sni,
        }));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // One TLS record holds one chunk of a response, with its HTTP/2 frame header and the record header.
    config.max_fragment_size = Some(evenkeel_api::CHUNK_SIZE + 32);
    // Session state lives in the clients' tickets, so the server keeps nothing for a closed connection.
    config.ticketer = ticketer;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 1;
    Ok(Arc::new(config))
}

/// Returns a readable message for a rustls certificate error.
pub fn describe_error(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(reason) => match reason {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "the certificate has expired".into()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "the certificate is not valid yet".into()
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                "the certificate is not signed by the configured CA".into()
            }
            other => format!("the certificate is not usable: {other:?}"),
        },
        rustls::Error::InconsistentKeys(_) => "the key does not match the certificate".into(),
        other => other.to_string(),
    }
}
