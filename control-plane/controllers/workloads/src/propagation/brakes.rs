//! Keeps what [`withhold`] reads besides a snapshot: the templates that users have edited, and the leftovers that members report.

use std::collections::{BTreeMap, HashMap, HashSet};

use evenkeel_explain::pending::{self, Change};
use evenkeel_planner::{
    brakes::withhold::{self, Brakes},
    input::Snapshot,
    output::{Action, Plan},
};
use evenkeel_shared::{
    binding::ResourceBinding,
    holdings::{self, Holdings},
    moves::TAINT_OUT_OF_SERVICE,
    names,
    pause::Confirmation,
};
use evenkeel_store::{Event, EventKind, ListQuery, Object, Revision, Scope};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::{AUTOSCALER_MANAGER, Scheduler, TemplateKey, decode};

pub(super) struct BrakeInputs {
    /// The store's revision when the controller started. A restore comes with a start.
    started_at: Revision,
    start_time: Timestamp,
    edited: Mutex<HashSet<TemplateKey>>,
    /// The templates whose Works have awaited a confirmation, which a user gives once.
    asked: Mutex<HashSet<TemplateKey>>,
    /// The names of the Works of each cluster's leftovers, each with the revision of its manifest.
    leftovers: Mutex<HashMap<String, HashMap<String, u64>>>,
}

impl BrakeInputs {
    pub(super) fn new(started_at: Revision) -> Self {
        Self {
            started_at,
            start_time: evenkeel_control_plane_common::clock::now(),
            edited: Mutex::default(),
            asked: Mutex::default(),
            leftovers: Mutex::default(),
        }
    }

    /// Takes an event of a template's kind that is no status update.
    pub(super) fn see(&self, event: &Event) {
        let (object, key) = (&event.object, &event.object.key);
        let cluster = key.namespace().and_then(names::cluster_of_namespace);
        if let Some(cluster) = cluster.filter(|_| key.name() == holdings::CONFIG_MAP) {
            let report =
                Holdings::of_config_map(&object.json).filter(|_| event.kind != EventKind::Deleted);
            let works: HashMap<_, _> = (report.into_iter().flat_map(|one| one.leftovers))
                .map(|leftover| (leftover.work, leftover.revision))
                .collect();
            let mut all = self.leftovers.lock();
            all.insert(cluster.to_owned(), works);
            all.retain(|_, works| !works.is_empty());
        } else if event.kind == EventKind::Deleted {
            self.edited.lock().remove(key);
        } else if !self.is_edited(key)
            && (event.previous.as_ref()).map_or(object.created > self.started_at, |before| {
                is_edit(before, object)
            })
        {
            self.edited.lock().insert(key.clone());
        }
    }

    fn is_edited(&self, key: &TemplateKey) -> bool {
        self.edited.lock().contains(key)
    }
}

/// Returns whether a change is a user's. Tools annotate and label what they find, and a FederatedHPA scales it.
fn is_edit(before: &Object, after: &Object) -> bool {
    let [mut before, mut after] =
        [before, after].map(|one| decode::<Map<String, Value>>(&one.json).unwrap_or_default());
    before.remove("metadata");
    let metadata = after.remove("metadata").unwrap_or_default();
    let (before, after) = (Value::from(before), Value::from(after));
    let mut entries = metadata["managedFields"].as_array().into_iter().flatten();
    let is_autoscaled = before["spec"]["replicas"] != after["spec"]["replicas"]
        && entries.any(|entry| entry["manager"] == AUTOSCALER_MANAGER);
    before != after && !is_autoscaled
}

impl Scheduler {
    /// Takes the writes out of a plan that may not be made yet.
    pub(super) fn withhold(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        plan: &mut Plan,
        now: Timestamp,
    ) {
        let fleet = &self.inputs.fleet;
        let is_deleted =
            (snapshot.template).is_none_or(|one| !one["metadata"]["deletionTimestamp"].is_null());
        if snapshot
            .works
            .values()
            .any(|work| Confirmation::of(work).is_some())
        {
            self.brakes.asked.lock().insert(key.clone());
        }
        let leftovers = self.clusters_with_leftover(snapshot);
        let brakes = Brakes {
            pause: &|cluster| fleet.get(cluster)?.pause(),
            is_edited: (is_deleted && self.was_deleted_lately(snapshot))
                || self.brakes.is_edited(key),
            delivered_since_backup: self.delivered_since_backup(key, &leftovers),
            leftovers: leftovers.into_keys().collect(),
        };
        withhold::apply(snapshot, plan, &brakes, now);
        if snapshot
            .binding
            .as_ref()
            .is_some_and(|binding| self.awaits_dependencies(key, binding))
        {
            plan.steps
                .retain(|step| step.action != Action::DeleteBinding);
            plan.requeue_after = Some(1);
        }
    }

    /// Returns whether the deletion of a template is a user's answer to a restore, and not one that the backup had pending.
    fn was_deleted_lately(&self, snapshot: &Snapshot<'_>) -> bool {
        (snapshot.binding.as_ref())
            .and_then(|binding| binding.metadata.deletion_timestamp.as_ref())
            .is_some_and(|since| since.0.as_second() >= self.brakes.start_time.as_second())
    }

    fn delivered_since_backup(
        &self,
        key: &TemplateKey,
        leftovers: &BTreeMap<String, u64>,
    ) -> Option<String> {
        let (cluster, revision) = leftovers.iter().max_by_key(|(_, revision)| **revision)?;
        let restore = self.inputs.store.timeline().restore?;
        let is_from_backup = self.inputs.store.get(key)?.created.0 <= restore.backup;
        let is_asked = self.brakes.asked.lock().contains(key);
        (is_from_backup && *revision > restore.backup && !is_asked).then(|| cluster.clone())
    }

    /// Returns the clusters in service that have a leftover of a template, each with its revision.
    fn clusters_with_leftover(&self, snapshot: &Snapshot<'_>) -> BTreeMap<String, u64> {
        let all = self.brakes.leftovers.lock();
        let Some(resource) = (snapshot.binding.as_ref())
            .map(|one| &one.spec.resource)
            .filter(|_| !all.is_empty())
        else {
            return BTreeMap::new();
        };
        let (kind, name, namespace) = (&resource.kind, &resource.name, &resource.namespace);
        let group = resource
            .api_version
            .rsplit_once('/')
            .map_or("", |(group, _)| group);
        let own = [
            names::work_name(kind, name, namespace),
            names::unique_name(group, kind, namespace, name),
        ];
        let is_in_service = |cluster: &str| {
            (self.inputs.fleet.get(cluster)).is_some_and(|one| {
                one.taints
                    .iter()
                    .all(|taint| taint.key != TAINT_OUT_OF_SERVICE)
            })
        };
        all.iter()
            .filter_map(|(cluster, works)| {
                let revision = own.iter().find_map(|name| works.get(name))?;
                is_in_service(cluster).then(|| (cluster.clone(), *revision))
            })
            .collect()
    }

    /// Returns whether a binding is orphaned, and one of its dependencies has yet to learn that it stays too.
    fn awaits_dependencies(&self, key: &TemplateKey, binding: &ResourceBinding) -> bool {
        if binding.metadata.deletion_timestamp.is_some()
            || !evenkeel_planner::objects::binding::is_orphaned(binding)
        {
            return false;
        }
        let is_unaware = |object: &Object| {
            decode::<ResourceBinding>(&object.json).is_ok_and(|other| {
                other.metadata.deletion_timestamp.is_none()
                    && other.spec.preserve_resources_on_deletion != Some(true)
                    && other
                        .spec
                        .required_by
                        .iter()
                        .any(|one| one.name == binding.name())
            })
        };
        let scope = Scope::namespace(self.inputs.kinds.bindings.resource(), binding.namespace());
        (self
            .inputs
            .store
            .list(&scope, &ListQuery::default(), &is_unaware))
        .is_ok_and(|found| !found.objects.is_empty())
            || self.inputs.has_unaware_dependency(key)
    }

    /// Returns what the withheld writes of all templates would change: those to the clusters that are `resumed`, and with
    /// `confirmed` those that await a confirmation.
    pub fn pending_changes(
        &self,
        resumed: &dyn Fn(&str) -> bool,
        confirmed: bool,
        now: Timestamp,
    ) -> Vec<Change> {
        let of_template = |key: &TemplateKey| {
            let subject = self.inputs.subject(&self.inputs.kind_of(key)?, key).ok()?;
            let (mut snapshot, _) = self.inputs.snapshot(&subject).ok()?;
            let is_awaited = snapshot
                .works
                .values()
                .any(|work| Confirmation::of(work).is_some());
            snapshot.recently_ready.clusters.clear();
            let mut changes = pending::of_template(&snapshot, now);
            changes.retain(|change| {
                if is_awaited {
                    confirmed
                } else {
                    resumed(&change.cluster)
                }
            });
            Some(changes)
        };
        (self.inputs.index.bound().iter())
            .filter_map(of_template)
            .flatten()
            .collect()
    }
}
