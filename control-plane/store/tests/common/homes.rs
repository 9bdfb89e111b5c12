//! Test backends for every storage engine, for the tests that all engines must pass.

use evenkeel_store::{Store, StoreOptions};

/// A storage engine, with the location where its data persists when the store is reopened.
pub enum Backend {
    /// The in-memory engine, which persists nothing.
    Memory,
    Embedded(tempfile::TempDir),
    /// A prefix in the shared test etcd, reached through a proxy.
    #[cfg(feature = "etcd")]
    Etcd {
        options: Box<evenkeel_store::engine::etcd::EtcdOptions>,
        proxy: super::etcd::Proxy,
    },
}

impl Backend {
    pub fn embedded() -> Self {
        Self::Embedded(tempfile::tempdir().expect("a directory"))
    }

    /// Returns an etcd backend, or `None` in a build without the `etcd` feature.
    #[cfg(feature = "etcd")]
    #[expect(
        clippy::unnecessary_wraps,
        reason = "a build without the etcd feature returns `None`"
    )]
    pub fn etcd() -> Option<Self> {
        let proxy = super::etcd::Proxy::start(super::etcd::shared());
        Some(Self::Etcd {
            options: Box::new(super::etcd::options_for(proxy.address)),
            proxy,
        })
    }

    #[cfg(not(feature = "etcd"))]
    pub fn etcd() -> Option<Self> {
        None
    }

    /// Returns one empty backend per engine.
    pub fn all() -> Vec<Self> {
        let local = [Self::Memory, Self::embedded()].into_iter();
        local.chain(Self::etcd()).collect()
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Embedded(_) => "embedded",
            #[cfg(feature = "etcd")]
            Self::Etcd { .. } => "etcd",
        }
    }

    /// Returns whether durable writes survive reopening the store.
    pub fn is_persistent(&self) -> bool {
        !matches!(self, Self::Memory)
    }

    /// Returns whether volatile writes survive reopening the store.
    pub fn persists_renewals(&self) -> bool {
        matches!(self, Self::Embedded(_))
    }

    pub async fn open(&self, options: StoreOptions) -> Store {
        match self {
            Self::Memory => Store::in_memory(options),
            Self::Embedded(dir) => Store::open(dir.path(), options, super::keyring())
                .await
                .expect("a store"),
            #[cfg(feature = "etcd")]
            Self::Etcd { options: etcd, .. } => super::etcd::open(etcd, &options).await,
        }
    }

    /// Drops the store's connections, if it has any, and waits until it accepts writes again.
    #[cfg_attr(
        not(feature = "etcd"),
        expect(clippy::unused_async, reason = "the other engines wait for nothing")
    )]
    pub async fn drop_connections(&self, store: &Store) {
        #[cfg(feature = "etcd")]
        if let Self::Etcd { proxy, .. } = self {
            proxy.drop_connections();
            super::etcd::wait_until_writable(store).await;
        }
        #[cfg(not(feature = "etcd"))]
        let _ = store;
    }
}

/// An open store and its backend.
pub struct TestStore {
    pub store: Store,
    pub backend: Backend,
}

/// Opens an empty store on each engine, and returns it with the engine's name.
pub async fn engines(options: StoreOptions) -> Vec<(&'static str, TestStore)> {
    let mut opened = Vec::new();
    for backend in Backend::all() {
        let store = backend.open(options.clone()).await;
        opened.push((backend.name(), TestStore { store, backend }));
    }
    opened
}
