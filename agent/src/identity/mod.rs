//! The agent's identity: its private key, its client certificate and the control plane's CA.
//!
//! The agent obtains it with a bootstrap token ([`bootstrap`]), persists it ([`IdentityStore`]), and rotates the certificate
//! ([`renew`]) and the CA ([`ca_bundle`]). After the cluster was removed from the fleet, the agent needs a new token ([`rejoin`]).

mod bootstrap;
mod ca_bundle;
mod discover;
mod rejoin;
mod renew;
mod request;
mod store;

use std::{fmt, sync::Arc};

pub(crate) use bootstrap::{Bootstrapper, load_or_bootstrap};
use evenkeel_member::client::RequestError;
use evenkeel_shared::identity::agent_user;
use jiff::Timestamp;
pub(crate) use rejoin::Rejoiner;
pub(crate) use renew::rotate_certificate;
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
pub(crate) use store::IdentityStore;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::transport::{self, Credentials, TrustError};

/// An error in loading, obtaining or storing the agent's identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "the agent has no client certificate and no bootstrap token: set --token or --token-file"
    )]
    NoToken,
    #[error(
        "the client certificate expired at {0} and there is no bootstrap token to request a new one: set --token or \
         --token-file"
    )]
    Expired(Timestamp),
    #[error("--token-file {0}: {1}")]
    TokenFile(std::path::PathBuf, String),
    #[error("--ca-file {0}: {1}")]
    CaFile(std::path::PathBuf, String),
    #[error("cannot verify the control plane without its CA: set --ca-pin or --ca-file")]
    NoTrust,
    #[error("the control plane presented no CA with the pinned key: check --ca-pin and --server")]
    PinMismatch,
    #[error(
        "the client certificate belongs to {found}, not to cluster {wanted}: check --cluster-name and --identity-dir"
    )]
    WrongCluster { found: String, wanted: String },
    #[error("invalid key or certificate: {0}")]
    Malformed(String),
    #[error("failed to read or write the key and certificate in {place}: {cause}")]
    Store { place: String, cause: String },
    #[error("the CertificateSigningRequest was denied or failed: {0}")]
    Denied(String),
    #[error("the control plane did not issue the certificate within {}", humantime::format_duration(*.0))]
    NotIssued(std::time::Duration),
    #[error(
        "failed to request a client certificate: {}{}", .0,
        if .0.code() == Some(401) { "; the bootstrap token or current certificate is expired or invalid" } else { "" }
    )]
    Control(#[from] RequestError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("failed to generate a private key or certificate request: {0}")]
    Key(#[from] rcgen::Error),
}

impl IdentityError {
    /// Returns whether the error is in the configuration, so that a retry cannot succeed.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::NoToken
                | Self::Expired(_)
                | Self::NoTrust
                | Self::TokenFile(..)
                | Self::CaFile(..)
                | Self::WrongCluster { .. }
        )
    }
}

/// The agent's key and certificate, and the control plane's CA. `Debug` never prints the key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The control plane's CA, in PEM.
    pub ca_pem: String,
    /// The private key followed by the certificate chain, in PEM.
    pub client: String,
    /// The start of the certificate's validity.
    pub not_before: Timestamp,
    /// The certificate's expiry.
    pub not_after: Timestamp,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

impl Identity {
    /// Parses the PEM texts, and checks that the certificate was issued to this cluster's agent.
    pub(crate) fn new(
        ca_pem: String,
        client: String,
        cluster: &str,
    ) -> Result<Self, IdentityError> {
        let malformed = |what: &str| IdentityError::Malformed(what.to_owned());
        let chain = certificates(&client)?;
        let first = chain.first().ok_or_else(|| malformed("no certificate"))?;
        PrivateKeyDer::from_pem_slice(client.as_bytes())
            .map_err(|_| malformed("no private key"))?;
        if certificates(&ca_pem)?.is_empty() {
            return Err(malformed("no certificate authority"));
        }
        let (_, parsed) = X509Certificate::from_der(first)
            .map_err(|_| malformed("the certificate is not valid X.509"))?;
        let user = parsed
            .subject()
            .iter_common_name()
            .next()
            .and_then(|name| name.as_str().ok())
            .unwrap_or_default();
        if user != agent_user(cluster) {
            return Err(IdentityError::WrongCluster {
                found: user.to_owned(),
                wanted: cluster.to_owned(),
            });
        }
        let timestamp = |seconds| {
            Timestamp::from_second(seconds)
                .map_err(|_| malformed("the certificate's validity period is out of range"))
        };
        let not_before = timestamp(parsed.validity().not_before.timestamp())?;
        let not_after = timestamp(parsed.validity().not_after.timestamp())?;
        Ok(Self {
            ca_pem,
            client,
            not_before,
            not_after,
        })
    }

    /// Returns the TLS credentials for a connection to the control plane.
    pub(crate) fn credentials(&self) -> Result<Credentials, IdentityError> {
        let key = PrivateKeyDer::from_pem_slice(self.client.as_bytes())
            .map_err(|_| IdentityError::Malformed("no private key".to_owned()))?;
        Ok(Credentials {
            tls: self.tls(Some((certificates(&self.client)?, key)))?,
            bearer: None,
        })
    }

    fn tls(
        &self,
        client: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    ) -> Result<Arc<ClientConfig>, IdentityError> {
        Ok(transport::client_config(
            &certificates(&self.ca_pem)?,
            client,
        )?)
    }
}

/// Parses the certificates in a PEM text, in order.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| IdentityError::Malformed(error.to_string()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a self-signed identity for `cluster` that is valid from `from` to `to`, in Unix seconds.
    pub(crate) fn identity(cluster: &str, from: i64, to: i64) -> Result<Identity, IdentityError> {
        let mut params = rcgen::CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, agent_user(cluster));
        let date = |seconds: i64| {
            rcgen::date_time_ymd(1970, 1, 1)
                + std::time::Duration::from_secs(seconds.unsigned_abs())
        };
        params.not_before = date(from);
        params.not_after = date(to);
        let key = rcgen::KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        Identity::new(
            certificate.pem(),
            format!("{}{}", key.serialize_pem(), certificate.pem()),
            cluster,
        )
    }

    #[test]
    fn the_certificate_of_another_cluster_is_rejected() {
        let own = identity("m1", 1_000, 4_000).unwrap();
        assert_eq!(own.not_before.as_second(), 1_000);
        assert_eq!(own.not_after.as_second(), 4_000);
        assert!(own.credentials().is_ok());
        let error = Identity::new(own.ca_pem.clone(), own.client.clone(), "m2").unwrap_err();
        assert!(
            matches!(&error, IdentityError::WrongCluster { found, .. } if found.ends_with(":m1")),
            "{error}"
        );
        assert!(!format!("{own:?}").contains("PRIVATE"));
    }

    #[test]
    fn errors_name_the_missing_part() {
        let own = identity("m1", 1, 2).unwrap();
        let only_certificate = own.ca_pem.clone();
        for (ca_pem, client, what) in [
            (own.ca_pem.as_str(), "", "no certificate"),
            (&own.ca_pem, &only_certificate, "no private key"),
            ("", &own.client, "no certificate authority"),
        ] {
            let error = Identity::new(ca_pem.to_owned(), client.to_owned(), "m1").unwrap_err();
            assert!(error.to_string().contains(what), "{error}");
        }
    }
}
