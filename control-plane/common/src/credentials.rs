//! The Secrets that the control plane itself uses: for clouds, push-mode clusters, metric providers and DNS zones.

use std::collections::{BTreeSet, HashMap};

use evenkeel_shared::hosted::Provider;
use evenkeel_store::{Event, EventKind, Key, Object, Resource, Store};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::{Map, Value};

/// What the keys of a cloud credential have in their names, as in `azurecredentialConfig-clientSecret`.
const CLOUD_KEY_MARK: &str = "credentialConfig-";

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
pub fn named_by(referrer: &Object) -> Vec<Key> {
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

/// The objects that name each Secret.
#[derive(Default)]
pub struct Credentials(RwLock<HashMap<Key, BTreeSet<Key>>>);

impl Credentials {
    /// Takes an event of the [`referrers`], and returns the Secrets that may have become credentials or ceased to be ones.
    pub fn see(&self, event: &Event) -> Vec<Key> {
        let mut before = event.previous.as_deref().map_or_default(named_by);
        let mut after = named_by(&event.object);
        if event.kind == EventKind::Deleted {
            before.append(&mut after);
        }
        if before == after {
            return Vec::new();
        }
        let referrer = &event.object.key;
        let mut by_secret = self.0.write();
        for secret in &before {
            let referrers = by_secret.entry(secret.clone()).or_default();
            referrers.remove(referrer);
            if referrers.is_empty() {
                by_secret.remove(secret);
            }
        }
        for secret in &after {
            by_secret
                .entry(secret.clone())
                .or_default()
                .insert(referrer.clone());
        }
        [before, after].concat()
    }

    /// Returns whether the Secret of a name is a credential.
    pub fn has(&self, store: &Store, namespace: &str, name: &str) -> bool {
        let key = Key::new(secrets(), Some(namespace), name);
        self.0.read().contains_key(&key)
            || store
                .get(&key)
                .is_some_and(|secret| has_cloud_keys(&secret))
    }
}
