//! Keeps what the store cannot tell after a restore: the templates that users have edited, and the leftovers that members report.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use evenkeel_explain::pending::{self, Change};
use evenkeel_planner::relations::Source as _;
use evenkeel_planner::{input::Snapshot, input::restore::RestoreInputs};
use evenkeel_shared::{
    holdings::{self, Holdings},
    names,
    pause::Confirmation,
};
use evenkeel_store::{Event, EventKind, Object, Revision};
use jiff::Timestamp;
use parking_lot::Mutex;

use super::{Scheduler, TemplateKey, decode};

pub(super) struct RestoreWatch {
    /// The store's revision when the controller started. A restore comes with a start.
    started_at: Revision,
    start_time: Timestamp,
    edited: Mutex<HashSet<TemplateKey>>,
    /// The templates whose Works have awaited a confirmation, which a user gives once.
    asked: Mutex<HashSet<TemplateKey>>,
    /// The names of the Works of each cluster's leftovers, each with the revision of its manifest.
    leftovers: Mutex<HashMap<String, HashMap<String, u64>>>,
}

impl RestoreWatch {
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
        let object = &event.object;
        let key = &event.object.key;
        let cluster = key.namespace().and_then(names::cluster_of_namespace);
        if let Some(cluster) = cluster.filter(|_| key.name() == holdings::CONFIG_MAP) {
            let report =
                Holdings::of_config_map(&object.json).filter(|_| event.kind != EventKind::Deleted);
            let works: HashMap<_, _> = report
                .into_iter()
                .flat_map(|holdings| holdings.leftovers)
                .map(|leftover| (leftover.work, leftover.revision))
                .collect();
            let mut all = self.leftovers.lock();
            all.insert(cluster.to_owned(), works);
            all.retain(|_, works| !works.is_empty());
        } else if event.kind == EventKind::Deleted {
            self.edited.lock().remove(key);
        } else if !self.is_edited(key)
            && event
                .previous
                .as_ref()
                .map_or(object.created > self.started_at, |before| {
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

fn is_edit(before: &Object, after: &Object) -> bool {
    let fields = |template: &Object| decode(&template.json).unwrap_or_default();
    evenkeel_planner::observe::confirmation::is_edit(fields(before), fields(after))
}

impl Scheduler {
    /// Reads what is known about a template beyond the store.
    pub(super) fn restore_inputs(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> RestoreInputs {
        let watch = &self.restores;
        if snapshot
            .works
            .values()
            .any(|work| Confirmation::of(work).is_some())
        {
            watch.asked.lock().insert(key.clone());
        }
        let leftovers = self.clusters_with_leftover(snapshot);
        RestoreInputs {
            started_at: Some(watch.start_time),
            is_edited: watch.is_edited(key),
            delivered_since_backup: self
                .delivered_since_backup(key, &leftovers)
                .unwrap_or_default(),
            leftovers: leftovers.into_keys().collect(),
        }
    }

    fn delivered_since_backup(
        &self,
        key: &TemplateKey,
        leftovers: &BTreeMap<String, u64>,
    ) -> Option<BTreeSet<String>> {
        if leftovers.is_empty() || self.restores.asked.lock().contains(key) {
            return None;
        }
        let backup = self.inputs.store.timeline().restore?.backup;
        if self.inputs.store.get(key)?.created.0 > backup {
            return None;
        }
        let newer = leftovers.iter().filter(|(_, revision)| **revision > backup);
        Some(newer.map(|(cluster, _)| cluster.clone()).collect())
    }

    /// Returns the clusters that report a leftover of a template, each with the revision of its manifest.
    fn clusters_with_leftover(&self, snapshot: &Snapshot<'_>) -> BTreeMap<String, u64> {
        let all = self.restores.leftovers.lock();
        let Some(binding) = &snapshot.binding else {
            return BTreeMap::new();
        };
        if all.is_empty() {
            return BTreeMap::new();
        }
        let resource = &binding.spec.resource;
        let group = evenkeel_render::template::group_of(&resource.api_version);
        let own = [
            names::work_name(&resource.kind, &resource.name, &resource.namespace),
            names::unique_name(group, &resource.kind, &resource.namespace, &resource.name),
        ];
        let mut found = BTreeMap::new();
        for (cluster, works) in all.iter() {
            if let Some(revision) = own.iter().find_map(|name| works.get(name)) {
                found.insert(cluster.clone(), *revision);
            }
        }
        found
    }

    /// Returns what the held changes of all templates would do: those to the clusters that are `resumed`, and with
    /// `confirmed` those that await a confirmation.
    pub fn pending_changes(
        &self,
        resumed: &BTreeSet<String>,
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
            snapshot.assumes_no_holds = true;
            // What a workload names is among the changes, and arrives first.
            snapshot.awaited_dependencies.clear();
            let mut changes = pending::of_template(&snapshot, now);
            changes.retain(|change| {
                if is_awaited {
                    confirmed
                } else {
                    resumed.contains(&change.cluster)
                }
            });
            Some(changes)
        };
        let templates = if confirmed {
            self.inputs.index.bound()
        } else {
            self.templates_for(resumed)
        };
        templates.iter().filter_map(of_template).flatten().collect()
    }

    /// Returns the templates that are in some clusters, or may get there.
    fn templates_for(&self, clusters: &BTreeSet<String>) -> Vec<TemplateKey> {
        if clusters.is_empty() {
            return Vec::new();
        }
        let names = clusters.iter().map(String::as_str).collect();
        let views: Vec<_> = clusters
            .iter()
            .filter_map(|name| self.inputs.cluster(name))
            .collect();
        let mut templates = self.inputs.index.templates_in_any(&names);
        templates.extend(self.inputs.open_to(&views));
        Vec::from_iter(templates)
    }
}
