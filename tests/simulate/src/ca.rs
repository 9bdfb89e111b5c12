//! Test CAs, either generated or loaded from PEM, and the certificates and TLS configurations that tests need.

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

/// A CA with its signing key.
pub struct TestCa {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key, as PEM.
#[derive(Clone, Debug)]
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// The validity period of a certificate, as offsets from now. Negative offsets are in the past.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    pub from: jiff::SignedDuration,
    pub until: jiff::SignedDuration,
}

impl Validity {
    /// Valid from an hour ago until a year from now.
    pub const YEAR: Self = Self {
        from: jiff::SignedDuration::from_hours(-1),
        until: jiff::SignedDuration::from_hours(365 * 24),
    };
    /// Expired an hour ago.
    pub const EXPIRED: Self = Self {
        from: jiff::SignedDuration::from_hours(-2),
        until: jiff::SignedDuration::from_hours(-1),
    };
}

impl TestCa {
    /// Generates a self-signed CA with the common name `name`.
    pub fn new(name: &str) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::CrlSign,
            KeyUsagePurpose::DigitalSignature,
        ];
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self {
            certificate,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads a CA from its PEM certificate and key.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, rcgen::Error> {
        let issuer = Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key)?)?;
        Ok(Self {
            certificate: certificate.into(),
            issuer,
        })
    }

    /// Returns the CA certificate as PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Issues a serving certificate for `localhost` and these addresses.
    pub fn server(&self, addresses: &[IpAddr]) -> Result<Identity, rcgen::Error> {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
        params
            .subject_alt_names
            .extend(addresses.iter().map(|address| SanType::IpAddress(*address)));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(params, "server", &[], Validity::YEAR, &KeyPair::generate()?)
    }

    /// Issues a client certificate for the user `name` in the first of `groups`.
    pub fn client(
        &self,
        name: &str,
        groups: &[&str],
        validity: Validity,
    ) -> Result<Identity, rcgen::Error> {
        self.client_with(name, groups, validity, &KeyPair::generate()?)
    }

    /// Issues a client certificate for an existing key, so that each of many identities costs only a signature.
    pub fn client_with(
        &self,
        name: &str,
        groups: &[&str],
        validity: Validity,
        key: &KeyPair,
    ) -> Result<Identity, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, name, groups, validity, key)
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        name: &str,
        groups: &[&str],
        validity: Validity,
        key: &KeyPair,
    ) -> Result<Identity, rcgen::Error> {
        params.distinguished_name = distinguished_name(name, groups);
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
        ];
        let now = crate::clock::now();
        let date = |offset: jiff::SignedDuration| {
            let seconds = now.as_second().saturating_add(offset.as_secs());
            time::OffsetDateTime::from_unix_timestamp(seconds)
                .unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
        };
        params.not_before = date(validity.from);
        params.not_after = date(validity.until);
        let certificate = params.signed_by(key, &self.issuer)?;
        Ok(Identity {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

impl Identity {
    /// Parses the certificate chain and the key for rustls. Fails on invalid PEM.
    pub fn parts(
        &self,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), rustls::Error> {
        let bad = |error: rustls::pki_types::pem::Error| rustls::Error::General(error.to_string());
        let chain = CertificateDer::pem_slice_iter(self.certificate.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(bad)?;
        Ok((
            chain,
            PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(bad)?,
        ))
    }
}

fn distinguished_name(name: &str, groups: &[&str]) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    // rcgen stores one value per attribute type. That suffices, because agents and administrators have one group.
    if let Some(group) = groups.first() {
        subject.push(DnType::OrganizationName, *group);
    }
    subject.push(DnType::CommonName, name);
    subject
}

/// Builds a TLS client configuration that trusts the CA `authority` (PEM), presents `identity` if given, and offers `protocols`.
pub fn client_config(
    authority: &str,
    identity: Option<&Identity>,
    protocols: &[&str],
) -> Result<rustls::ClientConfig, rustls::Error> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority.as_bytes()) {
        roots.add(certificate.map_err(|error| rustls::Error::General(error.to_string()))?)?;
    }
    let builder = rustls::ClientConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions()?
    .with_root_certificates(roots);
    let mut config = match identity {
        Some(identity) => {
            let (chain, key) = identity.parts()?;
            builder.with_client_auth_cert(chain, key)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols
        .iter()
        .map(|protocol| protocol.as_bytes().to_vec())
        .collect();
    Ok(config)
}

/// Builds a TLS server configuration without client authentication.
pub fn server_config(identity: &Identity) -> Result<rustls::ServerConfig, rustls::Error> {
    let (chain, key) = identity.parts()?;
    let mut config = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions()?
    .with_no_client_auth()
    .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// Builds a certificate signing request in the encoding of `spec.request`: base64 of PEM.
pub fn request(common_name: &str, organization: &str) -> Result<String, rcgen::Error> {
    use base64::{Engine, prelude::BASE64_STANDARD};
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(common_name, &[organization]);
    let pem = params.serialize_request(&KeyPair::generate()?)?.pem()?;
    Ok(BASE64_STANDARD.encode(pem))
}
