//! The CA in the store. Replicas share it that way, and a backup has it. It is stored outside the API's objects, so the API never
//! serves it.

use std::path::Path;

use evenkeel_store::{CommitError, Store};
use jiff::Timestamp;

use super::{PkiError, ca_files::StoredCa};

/// The state key of the CA. Its value is the text of a [`StoredCa`].
pub const STATE_KEY: &str = "pki/authority";

/// An error in agreeing on the shared CA.
#[derive(Debug, thiserror::Error)]
pub enum SharedCaError {
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Store(#[from] CommitError),
}

/// Makes `directory` and the store have the same CA. If the store has none yet, it takes the one in `directory`, or a newly
/// generated one. If one CA is a rotation of the other, the newer one wins. Of two unrelated ones that of the directory
/// wins, unless other replicas may be using the other.
pub async fn ensure(store: &Store, directory: &Path, now: Timestamp) -> Result<(), SharedCaError> {
    let local = StoredCa::read(directory)?;
    let offered = local
        .clone()
        .map_or_else(|| StoredCa::generate(now), Ok)?
        .encode();
    let text = store
        .settle_state(STATE_KEY, offered.clone().into())
        .await?;
    let stored = StoredCa::decode(&String::from_utf8_lossy(&text), Path::new(STATE_KEY))?;
    match local {
        Some(_) if text == offered => {}
        Some(local) if local.supersedes(&stored) => {
            store.set_state(STATE_KEY, offered.into()).await?;
        }
        Some(local) if !stored.supersedes(&local) => {
            if !store.is_shared() {
                return Ok(store.set_state(STATE_KEY, offered.into()).await?);
            }
            let reason = "differs from the CA of the other control planes on this store; move pki/ away to use theirs";
            return Err(PkiError::file(&directory.join("ca.crt"), reason).into());
        }
        _ => stored.write(directory)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use evenkeel_store::StoreOptions;

    use super::*;
    use crate::pki::CertificateAuthority;

    #[tokio::test]
    async fn control_planes_on_one_store_share_one_ca() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let now = evenkeel_control_plane_common::clock::now();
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

        // The store is not shared, so it takes the CA that an administrator has put into the directory.
        let own = pin(&other);
        ensure(&store, &other, now).await.unwrap();
        let restored = dir.path().join("restored");
        ensure(&store, &restored, now).await.unwrap();
        assert_eq!([pin(&other), pin(&restored)], [own.clone(), own]);
    }
}
