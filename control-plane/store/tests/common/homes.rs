//! Where a store can live: every engine, for the tests that all of them must pass.

use evenkeel_store::{Store, StoreOptions};

/// An engine, and what a store on it keeps between two openings.
pub enum Home {
    /// Keeps nothing.
    Memory,
    Embedded(tempfile::TempDir),
    /// A prefix in the etcd of this process, reached through a proxy.
    #[cfg(feature = "etcd")]
    Etcd {
        options: Box<evenkeel_store::engine::etcd::EtcdOptions>,
        proxy: super::etcd::Proxy,
    },
}

impl Home {
    pub fn embedded() -> Self {
        Self::Embedded(tempfile::tempdir().expect("a directory"))
    }

    /// `None` in a build without that engine.
    #[cfg(feature = "etcd")]
    #[expect(
        clippy::unnecessary_wraps,
        reason = "a build without the engine has none"
    )]
    pub fn etcd() -> Option<Self> {
        let proxy = super::etcd::Proxy::before(super::etcd::shared());
        Some(Self::Etcd {
            options: Box::new(super::etcd::options_for(proxy.address)),
            proxy,
        })
    }

    #[cfg(not(feature = "etcd"))]
    pub fn etcd() -> Option<Self> {
        None
    }

    /// One of each, empty.
    pub fn all() -> Vec<Self> {
        let kept = [Self::Memory, Self::embedded()].into_iter();
        kept.chain(Self::etcd()).collect()
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Embedded(_) => "embedded",
            #[cfg(feature = "etcd")]
            Self::Etcd { .. } => "etcd",
        }
    }

    /// Whether what is written is there when the store is opened again.
    pub fn keeps(&self) -> bool {
        !matches!(self, Self::Memory)
    }

    /// Whether a renewal is there too.
    pub fn keeps_renewals(&self) -> bool {
        matches!(self, Self::Embedded(_))
    }

    pub async fn open(&self, options: StoreOptions) -> Store {
        match self {
            Self::Memory => Store::in_memory(options),
            Self::Embedded(dir) => Store::open(dir.path(), options).await.expect("a store"),
            #[cfg(feature = "etcd")]
            Self::Etcd { options: etcd, .. } => super::etcd::open(etcd, &options).await,
        }
    }

    /// Cuts the connections of a store, where it has any, and waits until writes are taken again.
    #[cfg_attr(
        not(feature = "etcd"),
        expect(clippy::unused_async, reason = "the other engines wait for nothing")
    )]
    pub async fn cut(&self, store: &Store) {
        #[cfg(feature = "etcd")]
        if let Self::Etcd { proxy, .. } = self {
            proxy.cut();
            super::etcd::recovered(store).await;
        }
        #[cfg(not(feature = "etcd"))]
        let _ = store;
    }
}

/// A store and where it lives.
pub struct Opened {
    pub store: Store,
    pub home: Home,
}

/// An empty store on each engine, with its name.
pub async fn engines(options: StoreOptions) -> Vec<(&'static str, Opened)> {
    let mut opened = Vec::new();
    for home in Home::all() {
        let store = home.open(options.clone()).await;
        opened.push((home.name(), Opened { store, home }));
    }
    opened
}
