//! Answers the traffic controller's questions about templates, and tells it of their changes.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_planner::{input::traffic::leaving, memory::TrackedWork};
use evenkeel_store::{Event, Key};

use super::Scheduler;

/// It is given a template, and an event of that template, of its binding or of one of its Works.
pub(super) type Observer = Box<dyn Fn(&Key, &Event) + Send + Sync>;

/// A template in the members.
#[derive(Default)]
pub(crate) struct Copies {
    pub exists: bool,
    /// The Works that are not being deleted, by cluster.
    pub works: BTreeMap<String, TrackedWork>,
    pub is_being_deleted: bool,
    /// The clusters in which only traffic keeps it.
    pub leaving: BTreeSet<String>,
}

impl Scheduler {
    /// Calls an observer whenever the indexes have taken a change. Only the first one counts.
    pub(crate) fn observe(&self, observer: impl Fn(&Key, &Event) + Send + Sync + 'static) {
        self.observer.get_or_init(|| Box::new(observer));
    }

    pub(super) fn notify(&self, template: &Key, event: &Event) {
        if let Some(observer) = self.observer.get() {
            observer(template, event);
        }
    }

    /// The binding is read first, so the Works have at least the replacements for which it lets a cluster go.
    pub(crate) fn copies(&self, key: &Key) -> Copies {
        let read = || {
            let (keys, binding) = self.inputs.locate(&*self.inputs.kind_of(key)?, key).ok()?;
            let mut works = self.inputs.works(&keys).ok()?.own;
            let all = works.len();
            works.retain(|_, work| work.metadata.deletion_timestamp.is_none());
            Some(Copies {
                exists: self.inputs.store.get(key).is_some(),
                leaving: binding
                    .iter()
                    .flat_map(|binding| leaving(binding))
                    .map(str::to_owned)
                    .collect(),
                is_being_deleted: works.len() < all,
                works,
            })
        };
        read().unwrap_or_default()
    }

    pub(crate) fn workloads(&self, namespace: &str) -> Vec<Key> {
        self.inputs.relations.presence.with_copies(namespace)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        let (ready, all) = self.inputs.fleet.ready_counts();
        self.inputs.eviction_gate.is_unhealthy(ready, all)
    }

    pub(crate) fn eviction_timeout(&self) -> i64 {
        self.inputs.eviction_gate.state().0.rules.timeout
    }
}
