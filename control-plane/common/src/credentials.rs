//! The Secrets that the control plane itself uses: for clouds, push-mode clusters, metric providers and DNS zones.

use std::{collections::BTreeSet, time::Duration};

use evenkeel_shared::{hosted::Provider, names};
use evenkeel_store::{Event, Key, Object, Resource, Store};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Notify;

/// What the keys of a cloud credential have in their names, as in `azurecredentialConfig-clientSecret`.
const CLOUD_KEY_MARK: &str = "credentialConfig-";
/// The state blob with the Secrets that have been named, as lines of `namespace/name`. They stay credentials, or
/// deleting a HostedCluster would hand its Secret to a wildcard.
const REMEMBERED: &str = "credentials";
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub fn secrets() -> Resource {
    Resource::new("", "secrets")
}

/// Returns the resources whose objects name such Secrets.
pub fn referrers() -> [Resource; 4] {
    [
        Resource::new("cluster.karmada.io", "clusters"),
        Resource::new("hosted.evenkeel.io", "hostedclusters"),
        Resource::new("rollout.evenkeel.io", "metricproviders"),
        Resource::new("traffic.evenkeel.io", "dnszones"),
    ]
}

/// Returns the Secrets that an object of the [`referrers`] names.
fn named_by(referrer: &Object) -> Vec<Key> {
    #[derive(Deserialize)]
    struct WithSpec {
        spec: Value,
    }
    let Ok(WithSpec { spec }) = serde_json::from_slice(&referrer.json) else {
        return Vec::new();
    };
    let references = [
        &spec["secretRef"],
        &spec["impersonatorSecretRef"],
        &spec["rfc2136"]["secretRef"],
    ];
    let named = references.into_iter().filter_map(|reference| {
        reference["namespace"]
            .as_str()
            .zip(reference["name"].as_str())
    });
    let of_cloud = Provider::of(&spec)
        .and_then(|(provider, config)| config[provider.secret_field()].as_str()?.split_once(':'));
    named
        .chain(of_cloud)
        .map(|(namespace, name)| Key::new(secrets(), Some(namespace), name))
        .collect()
}

/// Returns whether a Secret has the keys of a cloud credential. It is one even before a HostedCluster names it.
pub fn has_cloud_keys(secret: &Object) -> bool {
    #[derive(Deserialize)]
    struct WithData {
        data: Map<String, Value>,
    }
    serde_json::from_slice(&secret.json)
        .is_ok_and(|WithData { data }| data.keys().any(|key| key.contains(CLOUD_KEY_MARK)))
}

/// Returns the Secrets that are or were named by one of the [`referrers`].
pub fn remembered(store: &Store) -> BTreeSet<Key> {
    let text = store.state(REMEMBERED).unwrap_or_default();
    String::from_utf8_lossy(&text)
        .lines()
        .filter_map(|line| line.split_once('/'))
        .map(|(namespace, name)| Key::new(secrets(), Some(namespace), name))
        .collect()
}

/// The Secrets that are or were named by one of the [`referrers`].
#[derive(Default)]
pub struct Credentials {
    named: RwLock<BTreeSet<Key>>,
    changed: Notify,
}

impl Credentials {
    /// Takes an event of the [`referrers`], and returns the Secrets that have become credentials.
    pub fn see(&self, event: &Event) -> Vec<Key> {
        let mut new = named_by(&event.object);
        // Nothing in these namespaces is delivered, and they have a Secret for each cluster.
        new.retain(|secret| !secret.namespace().is_some_and(names::is_reserved_namespace));
        new.retain(|secret| self.named.write().insert(secret.clone()));
        if !new.is_empty() {
            self.changed.notify_one();
        }
        new
    }

    /// Returns whether the Secret of a name is a credential.
    pub fn has(&self, store: &Store, namespace: &str, name: &str) -> bool {
        let key = Key::new(secrets(), Some(namespace), name);
        self.named.read().contains(&key)
            || store
                .get(&key)
                .is_some_and(|secret| has_cloud_keys(&secret))
    }

    /// Adds what the store remembers, apart from the Secrets that are gone.
    pub fn load(&self, store: &Store) {
        let mut remembered = remembered(store);
        remembered.retain(|secret| store.get(secret).is_some());
        self.named.write().append(&mut remembered);
    }

    /// Stores the list after each change. This never returns.
    pub async fn keep_stored(&self, store: &Store) {
        loop {
            self.changed.notified().await;
            let named = self.named.read().clone();
            if named == remembered(store) {
                continue;
            }
            let lines: Vec<_> = named.iter().map(|secret| &*secret.path).collect();
            if let Err(error) = store.set_state(REMEMBERED, lines.join("\n").into()).await {
                tracing::warn!(%error, "failed to store the list of credentials; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
                self.changed.notify_one();
            }
        }
    }
}
