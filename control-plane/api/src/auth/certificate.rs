//! X.509 client certificate authentication.

use jiff::Timestamp;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{Authenticator, BadCredential, Clock, Credentials, UserInfo};

/// Authenticates client certificates: the common name is the user name, and the organizations are the groups.
///
/// The TLS handshake has already verified the chain. Connections and resumed sessions can outlive a certificate, so the
/// validity period is checked again on each call.
pub struct CertificateAuthenticator {
    clock: Clock,
}

/// The user and the validity period of a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user, from the subject's common name and organizations.
    pub user: UserInfo,
    /// The start of the validity period.
    pub not_before: Timestamp,
    /// The end of the validity period.
    pub not_after: Timestamp,
}

impl CertificateAuthenticator {
    /// Creates an authenticator that checks validity periods against `clock`.
    pub fn new(clock: Clock) -> Self {
        Self { clock }
    }

    /// Parses a DER certificate without checking its signature or validity period.
    pub fn identity(der: &[u8]) -> Result<Identity, BadCredential> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|error| {
            BadCredential(format!("failed to parse client certificate: {error}"))
        })?;
        let mut names = certificate.subject().iter_common_name();
        let name = names
            .next()
            .and_then(|name| name.as_str().ok())
            .filter(|name| !name.is_empty())
            .ok_or_else(|| BadCredential("client certificate has no common name".into()))?;
        let groups = certificate
            .subject()
            .iter_organization()
            .map(|group| group.as_str().map(str::to_owned))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| BadCredential("client certificate has an invalid organization".into()))?;
        let time = |time: x509_parser::time::ASN1Time| {
            Timestamp::from_second(time.timestamp())
                .map_err(|_| BadCredential("client certificate validity is out of range".into()))
        };
        let validity = certificate.validity();
        Ok(Identity {
            user: UserInfo {
                name: name.to_owned(),
                uid: String::new(),
                groups,
                extra: [(
                    "authentication.kubernetes.io/credential-id".to_owned(),
                    vec![format!("X509SHA256={}", hex::encode(Sha256::digest(der)))],
                )]
                .into(),
            },
            not_before: time(validity.not_before)?,
            not_after: time(validity.not_after)?,
        })
    }

    /// Parses a DER certificate, and fails if the current time is outside its validity period.
    pub fn valid(&self, der: &[u8]) -> Result<Identity, BadCredential> {
        let identity = Self::identity(der)?;
        let Identity {
            user,
            not_before,
            not_after,
        } = &identity;
        let now = (self.clock)();
        if now > *not_after {
            return Err(BadCredential(format!(
                "client certificate of \"{}\" expired at {not_after}",
                user.name
            )));
        }
        if now < *not_before {
            return Err(BadCredential(format!(
                "client certificate of \"{}\" is not valid before {not_before}",
                user.name
            )));
        }
        Ok(identity)
    }
}

impl Authenticator for CertificateAuthenticator {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let identity = credentials.certificate.map(|der| self.valid(der));
        Ok(identity.transpose()?.map(|identity| identity.user))
    }
}
