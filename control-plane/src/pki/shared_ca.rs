//! The CA that all control planes on one store share. It is stored outside the API's objects, so the API never serves it.
//! Direct access to the store exposes it, as it does every Secret.

use std::path::Path;

use evenkeel_store::{CommitError, Store};
use jiff::Timestamp;

use super::{Authority, PkiError, files};

/// The state key of the CA. Its value is the certificate followed by the key, in PEM.
const NAME: &str = "pki/authority";

/// An error in agreeing on the shared CA.
#[derive(Debug, thiserror::Error)]
pub enum CommonError {
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Store(#[from] CommitError),
}

/// Writes the shared CA into `directory`. If the store has no CA yet, it takes the one in `directory`, or a newly generated
/// one. Fails if `directory` holds a CA that differs from the store's.
pub async fn settle(store: &Store, directory: &Path, now: Timestamp) -> Result<(), CommonError> {
    let (certificate, key) = (directory.join("ca.crt"), directory.join("ca.key"));
    let own = match files::read_if_there(&certificate)? {
        Some(certificate) => Some((certificate, files::read(&key)?)),
        None => None,
    };
    let (offered_certificate, offered_key) = match &own {
        Some(own) => own.clone(),
        None => Authority::generate(now)?,
    };
    let offered = format!("{offered_certificate}{offered_key}");
    let settled = store.settle_state(NAME, offered.clone().into()).await?;
    if own.is_some() {
        if settled == offered {
            return Ok(());
        }
        let reason = "differs from the CA of the other control planes on this store; move pki/ away to use theirs";
        return Err(PkiError::file(&certificate, reason).into());
    }
    let text = std::str::from_utf8(&settled).unwrap_or_default();
    let Some(end) = text.rfind("-----BEGIN") else {
        let reason = format!("the store's {NAME} holds no certificate and key");
        return Err(PkiError::file(&certificate, reason).into());
    };
    files::private_directory(directory)?;
    files::write_private(&key, &text.as_bytes()[end..])?;
    files::write_private(&certificate, &text.as_bytes()[..end])?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use evenkeel_store::StoreOptions;

    use super::*;

    #[tokio::test]
    async fn all_on_one_store_have_one_authority() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let now = crate::clock::now();
        let dir = tempfile::tempdir().unwrap();
        let [one, two, other] = ["one", "two", "other"].map(|name| dir.path().join(name));
        for _ in 0..2 {
            settle(&store, &one, now).await.unwrap();
            settle(&store, &two, now).await.unwrap();
        }
        let pin = |dir: &Path| {
            let authority = Authority::open_or_create(dir, now).unwrap();
            authority.pin().to_owned()
        };
        assert_eq!(pin(&one), pin(&two));
        pin(&other);
        let error = settle(&store, &other, now).await.unwrap_err().to_string();
        assert!(error.contains("move pki/ away"), "{error}");
    }
}
