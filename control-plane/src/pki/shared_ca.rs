//! The CA that all control planes on one store share. It is stored outside the API's objects, so the API never serves it.
//! Direct access to the store exposes it, as it does every Secret.

use std::path::Path;

use evenkeel_store::{CommitError, Store};
use jiff::Timestamp;

use super::{CertificateAuthority, PkiError, files};

/// The state key of the CA. Its value is the certificate followed by the key, in PEM.
const STATE_KEY: &str = "pki/authority";

/// An error in agreeing on the shared CA.
#[derive(Debug, thiserror::Error)]
pub enum SharedCaError {
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Store(#[from] CommitError),
}

/// Writes the shared CA into `directory`. If the store has no CA yet, it takes the one in `directory`, or a newly generated
/// one. Fails if `directory` holds a CA that differs from the store's.
pub async fn ensure(store: &Store, directory: &Path, now: Timestamp) -> Result<(), SharedCaError> {
    let (certificate, key) = (directory.join("ca.crt"), directory.join("ca.key"));
    let local = match files::read_if_exists(&certificate)? {
        Some(certificate) => Some((certificate, files::read(&key)?)),
        None => None,
    };
    let (offered_certificate, offered_key) = match &local {
        Some(local) => local.clone(),
        None => CertificateAuthority::generate(now)?,
    };
    let offered = format!("{offered_certificate}{offered_key}");
    let stored = store
        .settle_state(STATE_KEY, offered.clone().into())
        .await?;
    if local.is_some() {
        if stored == offered {
            return Ok(());
        }
        let reason = "differs from the CA of the other control planes on this store; move pki/ away to use theirs";
        return Err(PkiError::file(&certificate, reason).into());
    }
    let text = std::str::from_utf8(&stored).unwrap_or_default();
    let Some(end) = text.rfind("-----BEGIN") else {
        let reason = format!("the store's {STATE_KEY} holds no certificate and key");
        return Err(PkiError::file(&certificate, reason).into());
    };
    files::create_private_directory(directory)?;
    files::write_private(&key, &text.as_bytes()[end..])?;
    files::write_private(&certificate, &text.as_bytes()[..end])?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use evenkeel_store::StoreOptions;

    use super::*;

    #[tokio::test]
    async fn control_planes_on_one_store_share_one_ca() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let now = crate::clock::now();
        let dir = tempfile::tempdir().unwrap();
        let [one, two, other] = ["one", "two", "other"].map(|name| dir.path().join(name));
        for _ in 0..2 {
            ensure(&store, &one, now).await.unwrap();
            ensure(&store, &two, now).await.unwrap();
        }
        let pin = |dir: &Path| {
            let ca = CertificateAuthority::open_or_create(dir, now).unwrap();
            ca.pin().to_owned()
        };
        assert_eq!(pin(&one), pin(&two));
        pin(&other);
        let error = ensure(&store, &other, now).await.unwrap_err().to_string();
        assert!(error.contains("move pki/ away"), "{error}");
    }
}
