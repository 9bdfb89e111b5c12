//! The certificate authority (CA), which signs the serving, admin and agent certificates.

use std::{fmt, path::Path, time::Duration};

use aws_lc_rs::rand::fill;
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::{
    prelude::{FromDer as _, X509Certificate},
    time::ASN1Time,
};

use super::{PkiError, ca_files::StoredCa, files};

/// How far `notBefore` is backdated, to tolerate clock skew.
const BACKDATE: Duration = Duration::from_mins(5);
/// The lifetime of a generated CA.
const LIFETIME: Duration = Duration::from_hours(10 * 365 * 24);

/// A CA certificate and its private key. The `Debug` output shows neither.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    not_before: Timestamp,
    not_after: Timestamp,
    pin: String,
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAuthority")
            .field("pin", &self.pin)
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

/// Returns a subject with a common name and an optional organization.
pub fn subject(common_name: &str, organization: Option<&str>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    if let Some(organization) = organization {
        name.push(DnType::OrganizationName, organization);
    }
    name.push(DnType::CommonName, common_name);
    name
}

/// Returns the time of issue of a certificate, given its backdated `notBefore`.
pub(crate) fn issued_at(not_before: Timestamp) -> Timestamp {
    saturating_add(not_before, BACKDATE)
}

fn asn1_time(time: Timestamp) -> Result<ASN1Time, PkiError> {
    ASN1Time::from_timestamp(time.as_second()).map_err(|error| PkiError::Issue(error.to_string()))
}

fn saturating_add(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

fn random_serial() -> Result<SerialNumber, PkiError> {
    let mut bytes = [0_u8; 16];
    fill(&mut bytes)
        .map_err(|_| PkiError::Issue("the system's random generator failed".to_owned()))?;
    // A serial number is positive and has no leading zero.
    bytes[0] = (bytes[0] & 0x7f) | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

impl CertificateAuthority {
    /// Loads the CA from `directory`, or generates one if the directory has none.
    pub(crate) fn open_or_create(directory: &Path, now: Timestamp) -> Result<Self, PkiError> {
        if StoredCa::read(directory)?.is_none() {
            StoredCa::generate(now)?.write(directory)?;
            tracing::info!(directory = %directory.display(), "CA generated");
        }
        Self::load(&directory.join("ca.crt"), &directory.join("ca.key"), now)
    }

    /// Generates a CA, and returns its certificate and key in PEM.
    pub(super) fn generate(now: Timestamp) -> Result<(String, String), PkiError> {
        let (certificate, _, key) = Self::self_signed(now)?;
        Ok((certificate, key.serialize_pem()))
    }

    /// Generates the next CA. Returns its certificate and key in PEM, and its certificate as signed by this CA in DER.
    pub(super) fn generate_successor(
        &self,
        now: Timestamp,
    ) -> Result<(String, String, Vec<u8>), PkiError> {
        let (certificate, params, key) = Self::self_signed(now)?;
        let cross = self.issue(params, &key, LIFETIME, now)?;
        Ok((certificate, key.serialize_pem(), cross.der().to_vec()))
    }

    fn self_signed(now: Timestamp) -> Result<(String, CertificateParams, KeyPair), PkiError> {
        let issue = |error: rcgen::Error| PkiError::Issue(error.to_string());
        let key = KeyPair::generate().map_err(issue)?;
        let mut params = CertificateParams::default();
        // Each CA gets a unique name, so that clients and error messages can tell two of them apart.
        let serial = random_serial()?;
        let name = format!("evenkeel-ca-{}", hex::encode(&serial.as_ref()[..4]));
        params.distinguished_name = subject(&name, None);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::CrlSign,
            KeyUsagePurpose::DigitalSignature,
        ];
        params.serial_number = Some(serial);
        params.not_before =
            asn1_time(now.checked_sub(BACKDATE).unwrap_or(Timestamp::MIN))?.to_datetime();
        params.not_after = asn1_time(saturating_add(now, LIFETIME))?.to_datetime();
        let certificate = params.self_signed(&key).map_err(issue)?;
        Ok((certificate.pem(), params, key))
    }

    /// Loads a CA from a certificate file and a key file, and checks that they match and are valid at `now`.
    pub(crate) fn load(
        certificate_path: &Path,
        key_path: &Path,
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let invalid = |reason: String| PkiError::file(certificate_path, reason);
        let text = files::read(certificate_path)?;
        let der = files::certificates(certificate_path, &text)?.remove(0);
        let key_der = files::private_key(key_path, &files::read(key_path)?)?;
        let key = KeyPair::try_from(key_der)
            .map_err(|_| PkiError::file(key_path, "not a private key of a supported type"))?;
        let (not_before, not_after, spki) = {
            let (_, certificate) = X509Certificate::from_der(&der)
                .map_err(|error| invalid(format!("not a certificate: {error}")))?;
            if !certificate.is_ca() {
                return Err(invalid("not a CA certificate".into()));
            }
            if certificate
                .key_usage()
                .ok()
                .flatten()
                .is_some_and(|usage| !usage.value.key_cert_sign())
            {
                return Err(invalid("the key usage lacks keyCertSign".into()));
            }
            let time = |time: ASN1Time| {
                Timestamp::from_second(time.timestamp())
                    .map_err(|_| invalid("validity out of range".into()))
            };
            (
                time(certificate.validity().not_before)?,
                time(certificate.validity().not_after)?,
                certificate.public_key().raw.to_vec(),
            )
        };
        if spki != key.subject_public_key_info() {
            return Err(PkiError::file(
                key_path,
                format!(
                    "not the key of the certificate in {}",
                    certificate_path.display()
                ),
            ));
        }
        if now > not_after {
            return Err(invalid(format!("expired at {not_after}")));
        }
        if now < not_before {
            return Err(invalid(format!("not valid before {not_before}")));
        }
        let certificate = CertificateDer::from(der);
        let issuer = Issuer::from_ca_cert_der(&certificate, key)
            .map_err(|error| invalid(format!("cannot be used to issue certificates: {error}")))?;
        let pin = format!("sha256:{}", hex::encode(Sha256::digest(&spki)));
        Ok(Self {
            issuer,
            certificate,
            not_before,
            not_after,
            pin,
        })
    }

    /// Issues a certificate for a public key, valid from five minutes ago until `lifetime` from now, but never outside the CA's
    /// validity. All other fields come from `params`.
    pub(crate) fn issue(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<rcgen::Certificate, PkiError> {
        let not_before = now.checked_sub(BACKDATE).unwrap_or(Timestamp::MIN);
        params.not_before = asn1_time(not_before.max(self.not_before))?.to_datetime();
        params.not_after =
            asn1_time(saturating_add(now, lifetime).min(self.not_after))?.to_datetime();
        params.serial_number = Some(random_serial()?);
        params.use_authority_key_identifier_extension = true;
        params
            .signed_by(key, &self.issuer)
            .map_err(|error| PkiError::Issue(error.to_string()))
    }

    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, PkiError> {
        rcgen::SigningKey::sign(self.issuer.key(), message)
            .map_err(|error| PkiError::Issue(error.to_string()))
    }

    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Returns the CA pin in kubeadm's form: `sha256:` and the hex digest of the SubjectPublicKeyInfo.
    pub fn pin(&self) -> &str {
        &self.pin
    }
}

pub fn certificate_pem(der: &[u8]) -> String {
    pem::encode_config(
        &pem::Pem::new("CERTIFICATE", der),
        pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
    )
}
