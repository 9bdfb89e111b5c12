//! Reads Helm's record of a release, and ours of its hooks. Both are Secrets.

use std::{collections::HashMap, io::Read as _, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_planner::objects::hooks::{KeptHooks, Phase, ReleaseId};
use evenkeel_shared::{names, well_known};
use evenkeel_store::{Key, ListQuery, Object, Resource, Revision, Scope, Store};
use flate2::read::GzDecoder;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

const HELM_PREFIX: &str = "sh.helm.release.v1.";
const OWN_PREFIX: &str = "helm-hooks-";
const OWN_KEY: &str = "hooks";
/// A Secret holds a megabyte, and no chart shrinks to that from more than this.
const MAX_RELEASE_BYTES: u64 = 64 << 20;

pub(super) fn secrets() -> Resource {
    Resource::new("", "secrets")
}

fn label<'a>(secret: &'a Object, key: &str) -> Option<&'a str> {
    let mut labels = secret.attributes.labels.iter();
    let (_, value) = labels.find(|(name, _)| &**name == key)?;
    Some(value)
}

fn data(secret: &Object, key: &str) -> Option<Vec<u8>> {
    let secret: Value = serde_json::from_slice(&secret.json).ok()?;
    STANDARD.decode(secret["data"][key].as_str()?).ok()
}

/// Returns the release that a Secret is about, if it is Helm's record or ours.
pub(super) fn release_of(secret: &Object) -> Option<ReleaseId> {
    let namespace = secret.key.namespace()?;
    let name = secret.key.name();
    if name.starts_with(HELM_PREFIX) {
        return Some(ReleaseId {
            namespace: namespace.to_owned(),
            name: label(secret, "name")?.to_owned(),
        });
    }
    if namespace == names::SYSTEM_NAMESPACE && name.starts_with(OWN_PREFIX) {
        return Some(decode(secret)?.release);
    }
    None
}

/// Helm's record of one revision.
pub(super) struct HelmRecord(pub Arc<Object>);

/// A hook as Helm's record lists it.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ListedHook {
    pub kind: String,
    pub name: String,
    manifest: String,
    events: Vec<String>,
    weight: i64,
}

impl ListedHook {
    pub(super) fn phases(&self) -> impl Iterator<Item = Phase> {
        let is_listed = |phase: &Phase| self.events.iter().any(|event| event == phase.as_str());
        Phase::ALL.into_iter().filter(is_listed)
    }

    pub(super) fn digest(&self) -> u64 {
        names::fnv1a_64(self.manifest.as_bytes())
    }

    /// Returns the namespace that the hook's manifest names.
    pub(super) fn namespace(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Metadata {
            namespace: Option<String>,
        }
        #[derive(Deserialize)]
        struct Manifest {
            metadata: Metadata,
        }
        let manifest: Manifest = serde_saphyr::from_str(&self.manifest).ok()?;
        manifest.metadata.namespace.filter(|name| !name.is_empty())
    }
}

impl HelmRecord {
    /// Returns the latest revision of a release, or `None` once that is uninstalled.
    pub(super) fn latest(store: &Store, release: &ReleaseId) -> Option<Self> {
        let prefix = format!("{HELM_PREFIX}{}.v", release.name);
        let version = |key: &Key| key.name().strip_prefix(&prefix)?.parse::<u64>().ok();
        let scope = Scope::namespace(secrets(), &release.namespace);
        let listing = store.list_handles(&scope, &ListQuery::default(), &|secret| {
            version(secret.key()).is_some()
        });
        let latest = listing
            .ok()?
            .handles
            .into_iter()
            .max_by_key(|secret| version(secret.key()))?;
        Some(Self(latest.object())).filter(|record| record.status() != "uninstalled")
    }

    pub(super) fn status(&self) -> &str {
        label(&self.0, "status").unwrap_or_default()
    }

    /// Returns the install hooks, in the order in which Helm runs them.
    pub(super) fn install_hooks(&self) -> Option<Vec<ListedHook>> {
        #[derive(Deserialize)]
        struct Release {
            #[serde(default)]
            hooks: Vec<ListedHook>,
        }
        let packed = STANDARD.decode(data(&self.0, "release")?).ok()?;
        let mut json = Vec::new();
        GzDecoder::new(&packed[..])
            .take(MAX_RELEASE_BYTES)
            .read_to_end(&mut json)
            .ok()?;
        let mut hooks = serde_json::from_slice::<Release>(&json).ok()?.hooks;
        hooks.retain(|hook| hook.phases().next().is_some());
        // The record has them in the order of their kinds, which the stable sort keeps among equals.
        hooks.sort_by(|a, b| (a.weight, &a.name).cmp(&(b.weight, &b.name)));
        Some(hooks)
    }
}

/// Returns the key of our record. It is a Secret because a hook may be one, and is outside the release's namespace because a user
/// who could write it would have its content delivered.
pub(super) fn own_key(release: &ReleaseId) -> Key {
    let name = format!(
        "{OWN_PREFIX}{}",
        names::unique_name("helm.sh", "Release", &release.namespace, &release.name)
    );
    Key::new(secrets(), Some(names::SYSTEM_NAMESPACE), &name)
}

pub(super) fn decode(secret: &Object) -> Option<KeptHooks> {
    serde_json::from_slice(&data(secret, OWN_KEY)?).ok()
}

/// Returns our record as the Secret that follows `current`.
pub(super) fn encode(kept: &KeptHooks, current: Option<&Object>) -> Value {
    let mut metadata = json!({
        "name": own_key(&kept.release).name(),
        "labels": {well_known::SYSTEM_LABEL: "true"},
    });
    if let Some(current) = current {
        metadata["resourceVersion"] = current.revision.0.to_string().into();
    }
    json!({"metadata": metadata, "data": {OWN_KEY: STANDARD.encode(json!(kept).to_string())}})
}

/// Our records, decoded once for each change.
#[derive(Default)]
pub(crate) struct KeptHooksCache(Mutex<HashMap<ReleaseId, (Revision, Arc<KeptHooks>)>>);

impl KeptHooksCache {
    pub(crate) fn get(&self, store: &Store, release: &ReleaseId) -> Option<Arc<KeptHooks>> {
        let mut decoded = self.0.lock();
        let Some(secret) = store.get(&own_key(release)) else {
            decoded.remove(release);
            return None;
        };
        if let Some((revision, kept)) = decoded.get(release)
            && *revision == secret.revision
        {
            return Some(Arc::clone(kept));
        }
        let kept = Arc::new(decode(&secret)?);
        decoded.insert(release.clone(), (secret.revision, Arc::clone(&kept)));
        Some(kept)
    }
}
