//! One authority for all control planes on one store. It is kept beside the objects, where the API does not show it; whoever
//! reads the store itself reads every Secret anyway.

use std::path::Path;

use evenkeel_store::{CommitError, Store};
use jiff::Timestamp;

use super::{Authority, PkiError, files};

/// The name under which the store keeps it: the certificate, and behind it the key, in PEM.
const NAME: &str = "pki/authority";

/// Why there is no common authority.
#[derive(Debug, thiserror::Error)]
pub enum CommonError {
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Store(#[from] CommitError),
}

/// Puts the authority that all have in common into `directory`: the one that the store knows, or else the one that is there,
/// or a new one, which the store knows from then on.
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
        let reason = "not the authority of the other control planes on this store; move pki/ away to take theirs";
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
