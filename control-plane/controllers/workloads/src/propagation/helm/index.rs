//! What the bindings say about Helm's releases: which clusters get their objects, and which hooks have just been written.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{authorship, object::encode};
use evenkeel_planner::{
    memory::TrackedBinding,
    objects::{
        add_on,
        binding::{claiming_policy, targets},
        hooks::{EVENTS_ANNOTATION, ReleaseId},
    },
};
use evenkeel_runtime::WorkQueue;
use evenkeel_shared::{binding::ObjectReference, placement::Placement};
use evenkeel_store::{Key, Object, Revision, Store};
use memchr::memmem;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::propagation::Inputs;

/// How long a hook is remembered that no release has taken, such as one that Argo CD has written.
const SIGHTING_TTL: Duration = Duration::from_hours(1);

/// One object of a release.
#[derive(PartialEq)]
pub(super) struct Member {
    pub resource: ObjectReference,
    pub clusters: BTreeSet<String>,
    /// Its placement, if that gives it to every cluster that it selects.
    pub everywhere: Option<Placement>,
}

/// A hook as it was when it had a binding. Helm may delete it before its release is reconciled.
#[derive(Clone)]
pub(super) struct Sighting {
    pub template: Value,
    pub created: Revision,
    pub author: Option<String>,
    pub clusters: BTreeSet<String>,
    seen_at: Instant,
}

#[derive(Default)]
struct State {
    release_of: HashMap<Key, ReleaseId>,
    members: HashMap<ReleaseId, BTreeMap<Key, Arc<Member>>>,
    sightings: HashMap<Key, Sighting>,
    /// The releases that Helm is installing or upgrading.
    pending: BTreeSet<ReleaseId>,
}

#[derive(Default)]
pub(crate) struct Releases {
    state: Mutex<State>,
    pub(super) queue: WorkQueue<ReleaseId>,
}

/// Returns who has created an object, in the words of its journal.
pub(super) fn author_of(store: &Store, object: &Object) -> Option<String> {
    let metadata: Value = encode::metadata(&object.json)?;
    let journal = authorship::journal_of(store, &json!({"metadata": metadata}));
    Some(journal.into_iter().next()?.message)
}

impl Releases {
    /// Takes in the binding of a template, or its deletion.
    pub(crate) fn see_binding(&self, inputs: &Inputs, key: &Key, binding: Option<&TrackedBinding>) {
        // Both kinds of marks have this text, and most templates are not Helm's.
        let stored = inputs
            .store
            .get(key)
            .filter(|object| memmem::find(&object.json, b"helm.sh/").is_some());
        let Some((stored, binding)) = stored.zip(binding) else {
            return self.set_member(key, None);
        };
        let marks = json!({"metadata": encode::metadata::<Value>(&encode::without_managed_fields(&stored.json))});
        let clusters = targets(&binding.spec)
            .into_iter()
            .map(str::to_owned)
            .collect();
        if marks["metadata"]["annotations"][EVENTS_ANNOTATION].is_string() {
            return self.see_hook(&inputs.store, &stored, clusters);
        }
        // Anyone can write the marks, and must not hold up the hooks of another team with them.
        let has_cluster_policy =
            claiming_policy(binding).is_some_and(|(namespace, _)| namespace.is_empty());
        let release = ReleaseId::of(&marks)
            .filter(|release| has_cluster_policy || key.namespace() == Some(&release.namespace));
        let member = Member {
            resource: binding.spec.resource.clone(),
            clusters,
            everywhere: binding
                .spec
                .placement
                .clone()
                .filter(add_on::duplicates_everywhere),
        };
        self.set_member(key, release.map(|release| (release, member)));
    }

    fn set_member(&self, key: &Key, member: Option<(ReleaseId, Member)>) {
        let mut state = self.state.lock();
        if let Some(former) = state.release_of.remove(key) {
            if let Some(members) = state.members.get_mut(&former) {
                members.remove(key);
                if members.is_empty() {
                    state.members.remove(&former);
                }
            }
            self.queue.add(former);
        }
        if let Some((release, member)) = member {
            state.release_of.insert(key.clone(), release.clone());
            let members = state.members.entry(release.clone()).or_default();
            members.insert(key.clone(), Arc::new(member));
            self.queue.add(release);
        }
    }

    fn see_hook(&self, store: &Store, stored: &Object, clusters: BTreeSet<String>) {
        let decoded = serde_json::from_slice(&encode::without_managed_fields(&stored.json));
        let Ok(Value::Object(mut template)) = decoded else {
            return;
        };
        template.remove("status");
        let mut template = Value::Object(template);
        template["metadata"]["resourceVersion"].take();
        let sighting = Sighting {
            template,
            created: stored.created,
            author: author_of(store, stored),
            clusters,
            seen_at: Instant::now(),
        };
        let mut state = self.state.lock();
        state
            .sightings
            .retain(|_, earlier| earlier.seen_at.elapsed() < SIGHTING_TTL);
        state.sightings.insert(stored.key.clone(), sighting);
        self.queue.add_all(state.pending.iter().cloned());
    }

    pub(super) fn set_pending(&self, release: &ReleaseId, is_pending: bool) {
        let mut state = self.state.lock();
        if is_pending {
            state.pending.insert(release.clone());
        } else {
            state.pending.remove(release);
        }
    }

    /// Returns the hooks that have been created after a revision.
    pub(super) fn sightings_since(&self, revision: Revision) -> Vec<(Key, Sighting)> {
        let state = self.state.lock();
        let later = state
            .sightings
            .iter()
            .filter(|(_, sighting)| sighting.created > revision);
        later
            .map(|(key, sighting)| (key.clone(), sighting.clone()))
            .collect()
    }

    pub(super) fn forget_sightings(&self, taken: &[(Key, Revision)]) {
        let mut state = self.state.lock();
        state
            .sightings
            .retain(|key, sighting| !taken.contains(&(key.clone(), sighting.created)));
    }

    pub(super) fn members(&self, release: &ReleaseId) -> BTreeMap<Key, Arc<Member>> {
        self.state
            .lock()
            .members
            .get(release)
            .cloned()
            .unwrap_or_default()
    }
}
