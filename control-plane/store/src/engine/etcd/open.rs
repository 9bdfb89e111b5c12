//! Opens a store in etcd.

use std::sync::Arc;

use super::{EtcdEngine, EtcdOptions, TlsRenewal, load};
use crate::{
    Keyring, OpenError, Store, StoreOptions,
    encryption::{ACTIVE_KEY, ALL_SEALED, cipher::Cipher, engine::EncryptingEngine},
    engine::{Blob, EngineError},
    store::Protection,
};

impl Store {
    /// Opens the store under a key prefix in etcd, and returns the means to renew its certificates too. It takes writes once it
    /// [has a key](Self::settle_key). Must be called in a tokio runtime.
    pub async fn open_etcd(
        etcd: &EtcdOptions,
        options: StoreOptions,
        keyring: Keyring,
    ) -> Result<(Self, TlsRenewal), OpenError> {
        let opened = open(etcd, &options, keyring).await;
        opened.map_err(|error| OpenError::Etcd {
            endpoints: etcd.endpoints.join(","),
            reason: error.to_string(),
        })
    }
}

async fn open(
    etcd: &EtcdOptions,
    options: &StoreOptions,
    keyring: Keyring,
) -> Result<(Store, TlsRenewal), EngineError> {
    let engine = EtcdEngine::open(etcd, options).await?;
    let renewal = engine.tls_renewal();
    let cipher = Arc::new(Cipher::new(
        keyring.clone(),
        Arc::clone(&options.attributes),
    ));
    // These are read before the objects, because another replica may finish the conversion in between.
    for (name, value) in load::blobs(&engine.client, &engine.layout, None).await? {
        if name == Blob::State(ALL_SEALED.into()) {
            cipher.require_sealed();
        }
        if name == Blob::State(ACTIVE_KEY.into()) {
            let found = keyring.find(&value);
            found.map_err(|missing| {
                EngineError::failed(format!("the store cannot be read: {missing}"))
            })?;
        }
    }
    let engine = EncryptingEngine {
        inner: Box::new(engine),
        cipher: Arc::clone(&cipher),
    };
    let protection = Protection {
        keyring,
        cipher: Some(cipher),
        ..Protection::default()
    };
    let store = Store::load(Box::new(engine), options, protection).await?;
    Ok((store, renewal))
}
