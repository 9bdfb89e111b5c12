//! The serving certificate, which is either issued from the CA or loaded from `--tls-cert`.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, SanType};
use rustls::{
    RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    server::ParsedCertificate,
    sign::CertifiedKey,
};

use super::{Authority, CertificateAuthority, PkiError, ca::subject, files, tls};

/// The lifetime of an issued serving certificate. It is kept only in memory, so every start issues a new one.
pub(super) const LIFETIME: Duration = Duration::from_hours(90 * 24);

/// Names under which the control plane is reached inside a Kubernetes cluster.
const SERVICE_NAMES: [&str; 4] = [
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];

/// The files of a serving certificate that the operator supplies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingFiles {
    /// The certificate in PEM, followed by its intermediates.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// A certificate chain with its key.
pub(super) struct ServingCertificate {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

/// Returns the subject alternative names: the fixed ones, the bind address, the host name and the advertised names.
pub(super) fn names(
    bind: IpAddr,
    host: Option<&str>,
    advertise: &[String],
) -> Result<Vec<SanType>, PkiError> {
    let mut names = Vec::new();
    let mut add = |name: SanType| {
        if !names.contains(&name) {
            names.push(name);
        }
    };
    let dns = |name: &str| -> Result<SanType, String> {
        // A certificate can hold names that no client would ever match, so the name is validated as a DNS name first.
        rustls::pki_types::DnsName::try_from(name.strip_prefix("*.").unwrap_or(name))
            .map_err(|_| "neither an IP address nor a DNS name".to_owned())?;
        name.try_into()
            .map(SanType::DnsName)
            .map_err(|error: rcgen::Error| error.to_string())
    };
    for name in ["localhost"].into_iter().chain(SERVICE_NAMES) {
        add(dns(name).map_err(PkiError::Issue)?);
    }
    add(SanType::IpAddress(Ipv4Addr::LOCALHOST.into()));
    add(SanType::IpAddress(Ipv6Addr::LOCALHOST.into()));
    if !bind.is_unspecified() {
        add(SanType::IpAddress(bind));
    }
    // A host name that is not a valid DNS name is skipped, because no client can connect to it.
    if let Some(Ok(name)) = host.map(dns) {
        add(name);
    }
    for name in advertise {
        add(match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => dns(name).map_err(|reason| PkiError::Advertise {
                name: name.clone(),
                reason,
            })?,
        });
    }
    Ok(names)
}

impl ServingCertificate {
    pub(super) fn issue(
        authority: &Authority,
        names: &[SanType],
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let key = KeyPair::generate().map_err(|error| PkiError::Issue(error.to_string()))?;
        let mut params = CertificateParams::default();
        params.distinguished_name = subject("evenkeel-control-plane", None);
        params.subject_alt_names = names.to_vec();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let certificate = authority.ca.issue(params, &key, LIFETIME, now)?;
        // OpenSSL would stop at the self-signed CA, and never try the cross certificates.
        let issuers = match authority.cross.as_slice() {
            [] => std::slice::from_ref(authority.ca.certificate()),
            cross => cross,
        };
        Ok(Self {
            chain: [&[certificate.into()], issuers].concat(),
            key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        })
    }

    /// Reads a certificate and its key.
    pub(super) fn read(paths: &ServingFiles) -> Result<Self, PkiError> {
        let path = &paths.certificate;
        let chain: Vec<_> = files::certificates(path, &files::read(path)?)?
            .into_iter()
            .map(CertificateDer::from)
            .collect();
        let key = files::private_key(&paths.key, &files::read(&paths.key)?)?;
        let key = PrivateKeyDer::try_from(key)
            .map_err(|_| PkiError::file(&paths.key, "not a private key of a supported type"))?;
        Ok(Self { chain, key })
    }

    /// Loads the operator's certificate and key, and checks that clients which trust the CA will accept them.
    pub(super) fn load(
        paths: &ServingFiles,
        ca: &CertificateAuthority,
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let (path, certificate) = (&paths.certificate, Self::read(paths)?);
        let chain = &certificate.chain;
        let invalid =
            |error: rustls::Error| PkiError::file(path, super::tls::describe_error(&error));
        let leaf = ParsedCertificate::try_from(&chain[0]).map_err(invalid)?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.certificate().clone()).map_err(invalid)?;
        let seconds = u64::try_from(now.as_second()).unwrap_or(0);
        verify_server_cert_signed_by_trust_anchor(
            &leaf,
            &roots,
            &chain[1..],
            UnixTime::since_unix_epoch(Duration::from_secs(seconds)),
            tls::provider().signature_verification_algorithms.all,
        )
        .map_err(invalid)?;
        (certificate.certified_key())
            .map_err(|error| PkiError::file(&paths.key, tls::describe_error(&error)))?;
        Ok(certificate)
    }

    /// Returns the chain with its key, unless the two do not match.
    pub(crate) fn certified_key(&self) -> Result<Arc<CertifiedKey>, rustls::Error> {
        CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), &tls::provider())
            .map(Arc::new)
    }

    /// Returns the expiry time of the leaf certificate.
    pub(super) fn not_after(&self) -> Timestamp {
        super::not_after(&self.chain[0]).unwrap_or(Timestamp::MIN)
    }
}

/// Returns the lower-case host name of this machine, or `None` if `/proc` does not provide it.
pub fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim();
    (!name.is_empty()).then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cover_all_ways_to_reach_the_server_once() {
        let names = |bind: &str, host, advertise: &[&str]| {
            names(
                bind.parse().unwrap(),
                host,
                &advertise.iter().map(|&a| a.to_owned()).collect::<Vec<_>>(),
            )
        };
        let fixed = names("0.0.0.0", None, &[]).unwrap();
        assert_eq!(fixed.len(), 7);
        let all = names(
            "10.0.0.7",
            Some("box"),
            &[
                "fleet.example.com",
                "10.0.0.7",
                "*.example.com",
                "2001:db8::1",
            ],
        )
        .unwrap();
        assert_eq!(all.len(), 7 + 5);
        assert_eq!(names("::", Some("under_score!"), &[]).unwrap().len(), 7);
        for invalid in ["", "a b", "host:6443", "https://x", "-x", "*"] {
            let error = names("::", None, &[invalid]).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("advertised address \"{invalid}\"")),
                "{error}"
            );
        }
    }
}
