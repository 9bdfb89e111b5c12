//! The root CAs that are trusted for TLS connections to cloud APIs.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

/// An error in loading the root CAs.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The extra CA bundle is not valid PEM.
    #[error("the extra CA bundle is not valid PEM: {0}")]
    Pem(rustls::pki_types::pem::Error),
    /// A certificate in the bundle is invalid.
    #[error("a certificate in the extra CA bundle is invalid: {0}")]
    Certificate(rustls::Error),
    /// The bundle contains no certificate.
    #[error("the extra CA bundle contains no certificate")]
    Empty,
    /// The TLS configuration could not be built.
    #[error("failed to set up TLS: {0}")]
    Tls(rustls::Error),
}

/// The trusted root CAs: the system's, plus any that the operator supplies. Clones share them.
#[derive(Clone)]
pub struct TrustStore(Arc<ClientConfig>);

impl fmt::Debug for TrustStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

impl TrustStore {
    /// Loads the system's root CAs and the certificates in the PEM bundle `extra`. Skips system certificates that cannot be
    /// parsed.
    pub fn new(extra: Option<&[u8]>) -> Result<Self, TrustError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if let Some(pem) = extra {
            let mut any = false;
            for certificate in CertificateDer::pem_slice_iter(pem) {
                let certificate = certificate.map_err(TrustError::Pem)?;
                roots.add(certificate).map_err(TrustError::Certificate)?;
                any = true;
            }
            if !any {
                return Err(TrustError::Empty);
            }
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(TrustError::Tls)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self(Arc::new(config)))
    }

    pub(super) fn config(&self) -> ClientConfig {
        (*self.0).clone()
    }
}
