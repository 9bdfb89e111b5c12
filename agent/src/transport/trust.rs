//! TLS client configuration: verification against a CA, and the CA pin that is used during bootstrap.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

/// An error in a key or a certificate.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("the CA bundle contains no certificate")]
    NoCertificate,
    #[error("failed to parse certificate: {0}")]
    Malformed(String),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Returns a TLS configuration that trusts these CAs and presents the client certificate, if one is given.
pub(crate) fn client_config(
    ca_certificates: &[CertificateDer<'static>],
    identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
) -> Result<Arc<ClientConfig>, TrustError> {
    if ca_certificates.is_empty() {
        return Err(TrustError::NoCertificate);
    }
    let mut roots = RootCertStore::empty();
    for authority in ca_certificates {
        roots.add(authority.clone())?;
    }
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(Arc::new(match identity {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    }))
}

/// Returns whether the SHA-256 hash of the certificate's public key equals the pin.
pub(crate) fn matches_pin(
    certificate: &CertificateDer<'_>,
    pin: &[u8; 32],
) -> Result<bool, TrustError> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|error| TrustError::Malformed(error.to_string()))?;
    Ok(Sha256::digest(parsed.public_key().raw).as_slice() == pin)
}

/// The certificate chain that a server presented on an [`unverified`] connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PresentedChain(Arc<Mutex<Vec<CertificateDer<'static>>>>);

impl PresentedChain {
    /// Returns the last chain, with the leaf certificate first.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.0.lock().clone()
    }
}

/// Returns a TLS configuration that skips verification, to read public data and record the chain. Never send secrets over it.
pub(crate) fn unverified() -> Result<(Arc<ClientConfig>, PresentedChain), TrustError> {
    let presented = PresentedChain::default();
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(RecordingVerifier {
            presented: presented.clone(),
            provider: provider(),
        }))
        .with_no_client_auth();
    Ok((Arc::new(config), presented))
}

/// A verifier that accepts any chain and records it.
#[derive(Debug)]
struct RecordingVerifier {
    presented: PresentedChain,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *self.presented.0.lock() = std::iter::once(end_entity)
            .chain(intermediates)
            .map(|certificate| certificate.clone().into_owned())
            .collect();
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
