//! Whose certificates count.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

/// Why roots cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A file of roots is not PEM.
    #[error("the extra CA is no PEM: {0}")]
    Pem(rustls::pki_types::pem::Error),
    /// A certificate is none.
    #[error("a certificate of the extra CA cannot be used: {0}")]
    Certificate(rustls::Error),
    /// There is none in it.
    #[error("the extra CA holds no certificate")]
    Empty,
    /// TLS cannot be set up.
    #[error("TLS cannot be set up: {0}")]
    Tls(rustls::Error),
}

/// Roots of trust: the system's, and those of the operator beside them. Clones share them.
#[derive(Clone)]
pub struct Trust(Arc<ClientConfig>);

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

impl Trust {
    /// The system's roots and, beside them, the certificates of a PEM file. A system certificate that cannot be read is
    /// left out.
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
