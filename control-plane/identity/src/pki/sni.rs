//! A second serving certificate from any CA, such as one that browsers trust, which is chosen by the name that a client asks for.
//!
//! Agents and kubeconfigs trust only the fleet's CA, so the fleet's own certificate is served for every name that it covers.

use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::RwLock;
use rustls::{
    client::verify_server_name,
    pki_types::ServerName,
    server::{ClientHello, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
};
use x509_parser::extensions::GeneralName;

use super::{PkiError, ServingFiles, serving::ServingCertificate};

/// The certificate of `--tls-sni-cert`.
#[derive(Debug)]
pub(super) struct SniCertificate {
    files: ServingFiles,
    current: RwLock<Arc<CertifiedKey>>,
}

/// Chooses the certificate of a handshake.
#[derive(Debug)]
pub(super) struct Resolver {
    pub own: Arc<CertifiedKey>,
    pub sni: Option<Arc<SniCertificate>>,
}

fn covers(certificate: &[u8], name: &str) -> bool {
    let der = certificate.into();
    (ParsedCertificate::try_from(&der).ok())
        .zip(ServerName::try_from(name).ok())
        .is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

/// Returns whether a certificate has a DNS name that `own` does not cover.
fn has_other_name(certificate: &[u8], own: &[u8]) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
        return false;
    };
    let names = parsed.subject_alternative_name().ok().flatten();
    (names.iter().flat_map(|names| &names.value.general_names)).any(
        |name| matches!(name, GeneralName::DNSName(name) if !covers(own, &name.replace('*', "any-name"))),
    )
}

fn load(files: &ServingFiles, own: &[u8], now: Timestamp) -> Result<Arc<CertifiedKey>, PkiError> {
    let certificate = ServingCertificate::read(files)?;
    let invalid = |why| Err(PkiError::file(&files.certificate, why));
    if !has_other_name(&certificate.chain[0], own) {
        return invalid(
            "--tls-sni-cert needs a DNS name that --advertise and --tls-cert do not have, because agents trust only the fleet's CA",
        );
    }
    if certificate.not_after() < now {
        return invalid("the certificate has expired");
    }
    let key = certificate.certified_key();
    key.map_err(|error| PkiError::file(&files.key, super::describe_error(&error)))
}

impl SniCertificate {
    /// Loads the files. `own` is the fleet's own serving certificate.
    pub(super) fn open(files: &ServingFiles, own: &[u8]) -> Result<Self, PkiError> {
        // An expired certificate must not keep the control plane from starting, because agents do not need it. Each reload reports it.
        Ok(Self {
            current: RwLock::new(load(files, own, Timestamp::MIN)?),
            files: files.clone(),
        })
    }

    /// Loads the files again. After an error the earlier certificate stays in use.
    pub(super) fn reload(&self, own: &[u8], now: Timestamp) -> Result<(), PkiError> {
        *self.current.write() = load(&self.files, own, now)?;
        Ok(())
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let other = self.sni.as_ref().zip(hello.server_name());
        let other = other.filter(|(_, name)| !covers(&self.own.cert[0], name));
        let other = other.and_then(|(sni, name)| {
            Some(Arc::clone(&sni.current.read())).filter(|key| covers(&key.cert[0], name))
        });
        Some(other.unwrap_or_else(|| Arc::clone(&self.own)))
    }
}
