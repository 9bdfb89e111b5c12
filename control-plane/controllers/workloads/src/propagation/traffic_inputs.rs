//! Answers the traffic controller's questions about templates, and tells it of their changes.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_planner::{
    input::traffic::leaving, memory::TrackedWork, objects::binding, relations::Source as _,
};
use evenkeel_store::{Event, Key};

use super::Scheduler;

/// It is given a template, and an event of that template, of its binding or of one of its Works.
pub(super) type Observer = Box<dyn Fn(&Key, &Event) + Send + Sync>;

/// What the binding of a template says. It has to be read before the Works: a cluster is no longer named as leaving once its Work is
/// being deleted, and the Works then have at least the replacements for which the binding lets a cluster go.
#[derive(Default)]
pub(crate) struct Whereabouts {
    pub runs_pods: bool,
    pub placed: BTreeSet<String>,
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

    pub(crate) fn store(&self) -> &evenkeel_store::Store {
        &self.inputs.store
    }

    pub(crate) fn whereabouts(&self, template: &Key) -> Whereabouts {
        let kind = self.inputs.kind_of(template);
        let stored = kind.and_then(|kind| self.inputs.locate(&kind, template).ok()?.1);
        stored.map_or_default(|stored| Whereabouts {
            runs_pods: binding::runs_pods(&stored.spec),
            placed: binding::targets(&stored.spec)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            leaving: leaving(&stored).map(str::to_owned).collect(),
        })
    }

    /// Returns the Works of a template that are not being deleted, by cluster.
    pub(crate) fn live_works(&self, template: &Key) -> BTreeMap<String, TrackedWork> {
        let mut works = self.inputs.works_of(template).unwrap_or_default();
        works.retain(|_, work| work.metadata.deletion_timestamp.is_none());
        works
    }

    pub(crate) fn template_of_work(&self, work: &str, cluster: &str) -> Option<Key> {
        self.inputs.index.template_of_work(work, cluster)
    }

    pub(crate) fn work(&self, template: &Key, cluster: &str) -> Option<TrackedWork> {
        self.inputs.work(template, cluster)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off_without(0)
    }

    /// Returns whether the control plane would seem cut off, if so many more clusters were not Ready.
    pub(crate) fn is_cut_off_without(&self, lost: usize) -> bool {
        let (ready, all) = self.inputs.fleet.ready_counts();
        self.inputs
            .eviction_gate
            .is_unhealthy(ready.saturating_sub(lost), all)
    }
}
