//! An in-memory index of what GlobalEndpoints read: their templates, and the pod labels in their namespaces.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_interpreter::Interpreter;
use evenkeel_planner::relations::index::edges::Edges;
use evenkeel_planner::revise::selectors::selects;
use evenkeel_shared::work::Work;
use evenkeel_store::{Event, EventKind, Key};
use parking_lot::Mutex;
use serde_json::Value;

use crate::propagation::Scheduler;

/// Returns the labels of the pods that a Work keeps running.
pub(super) fn pod_labels<'a>(
    template: &Key,
    work: &'a Work,
) -> impl Iterator<Item = &'a Value> + use<'a> {
    let manifest = work
        .spec
        .workload
        .manifests
        .first()
        .filter(|_| template.resource.group() != "batch");
    (manifest.into_iter().flat_map(Interpreter::pod_templates))
        .map(|pod| &pod["metadata"]["labels"])
}

#[derive(Default)]
struct Namespace {
    /// The pod labels of each workload, by the namespace of its Work.
    labels: BTreeMap<Key, BTreeMap<String, Vec<Value>>>,
    /// The selectors of each GlobalEndpoint's Services.
    selectors: HashMap<Key, Vec<Value>>,
}

impl Namespace {
    fn set(&mut self, template: &Key, place: &str, labels: Vec<Value>) {
        let known = self.labels.entry(template.clone()).or_default();
        if labels.is_empty() {
            known.remove(place);
        } else {
            known.insert(place.to_owned(), labels);
        }
        if known.is_empty() {
            self.labels.remove(template);
        }
    }
}

fn selects_any(selectors: &[Value], labels: &[Value]) -> bool {
    (selectors.iter()).any(|selector| labels.iter().any(|one| selects(selector, one)))
}

#[derive(Default)]
pub(super) struct Watchlist {
    pub templates: Edges,
    /// Only the namespaces that have a GlobalEndpoint.
    namespaces: Mutex<HashMap<String, Namespace>>,
}

impl Watchlist {
    /// Returns the workloads that a GlobalEndpoint's selectors select in some cluster, and watches for further ones.
    pub(super) fn select(
        &self,
        scheduler: &Scheduler,
        endpoint: &Key,
        selectors: Vec<Value>,
    ) -> Vec<Key> {
        let (name, mut all) = (
            endpoint.namespace().unwrap_or_default(),
            self.namespaces.lock(),
        );
        let namespace = all.entry(name.to_owned()).or_insert_with(|| {
            let mut namespace = Namespace::default();
            for key in scheduler.workloads(name) {
                for work in scheduler.copies(&key).works.values() {
                    namespace.set(
                        &key,
                        work.namespace(),
                        pod_labels(&key, work).cloned().collect(),
                    );
                }
            }
            namespace
        });
        let selected = (namespace.labels.iter())
            .filter(|(_, labels)| {
                labels
                    .values()
                    .any(|labels| selects_any(&selectors, labels))
            })
            .map(|(key, _)| key.clone())
            .collect();
        namespace.selectors.insert(endpoint.clone(), selectors);
        selected
    }

    pub(super) fn forget(&self, endpoint: &Key) {
        self.templates.set(endpoint, &BTreeSet::new());
        let (name, mut all) = (
            endpoint.namespace().unwrap_or_default(),
            self.namespaces.lock(),
        );
        if all
            .get_mut(name)
            .is_some_and(|one| one.selectors.remove(endpoint).is_some() && one.selectors.is_empty())
        {
            all.remove(name);
        }
    }

    /// Takes the creation, the edit or the deletion of a Work. Returns the GlobalEndpoints that select its pods.
    pub(crate) fn see_work(&self, template: &Key, event: &Event) -> Vec<Key> {
        let mut all = self.namespaces.lock();
        let Some(namespace) = template.namespace().and_then(|name| all.get_mut(name)) else {
            return Vec::new();
        };
        let work = (event.kind != EventKind::Deleted)
            .then(|| serde_json::from_slice::<Work>(&event.object.json).ok());
        let labels: Vec<_> = (work.iter().flatten())
            .flat_map(|work| pod_labels(template, work))
            .cloned()
            .collect();
        let concerned = (namespace.selectors.iter())
            .filter(|(_, selectors)| selects_any(selectors, &labels))
            .map(|(key, _)| key.clone())
            .collect();
        namespace.set(
            template,
            event.object.key.namespace().unwrap_or_default(),
            labels,
        );
        concerned
    }
}
