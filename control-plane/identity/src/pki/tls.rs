//! The server's TLS configuration.

use std::sync::Arc;

use evenkeel_api::auth::certificate::CertificateAuthenticator;
use evenkeel_shared::identity::AGENTS_GROUP;
use rustls::{
    CertificateError, RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    server::{NoServerSessionStorage, ProducesTickets, WebPkiClientVerifier},
};
use rustls::{
    DigitallySignedStruct, DistinguishedName, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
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
        .with_client_cert_verifier(Arc::new(AcceptsEarly(verifier)))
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

/// Accepts an agent's certificate that is not valid yet, because it was issued while the clock was ahead.
#[derive(Debug)]
struct AcceptsEarly(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for AcceptsEarly {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        match self.0.verify_client_cert(leaf, chain, now) {
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) if CertificateAuthenticator::identity(leaf)
                .is_ok_and(|one| one.user.is_in(AGENTS_GROUP)) =>
            {
                self.0.verify_client_cert(leaf, chain, not_before)
            }
            verified => verified,
        }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Returns a readable message for a rustls certificate error.
pub(crate) fn describe_error(error: &rustls::Error) -> String {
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
