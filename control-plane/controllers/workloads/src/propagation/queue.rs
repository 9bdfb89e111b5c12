//! The work queue of templates. It drops the events that no reconcile needs, and knows which templates have only received reports.
//!
//! 1. A template is [steady](evenkeel_planner::steady) from a reconcile that finds it so until it is added for anything but a
//!    report.
//! 2. The event of a reconcile's own write is dropped if the next plan is known to be empty.
//! 3. The event of a revision that the last reconcile has read is dropped.
//! 4. While reports are frequent in the whole fleet, those of one template are joined. A new problem does not wait, nor does the
//!    last final state that the template awaits.

use std::{collections::HashMap, sync::Arc};

use evenkeel_control_plane_common::clock::Stopwatch;
use evenkeel_planner::steady::News;
use evenkeel_runtime::WorkQueue;
use evenkeel_shared::coalesce::Coalescer;
use evenkeel_store::{Event, EventKind, Revision};
use parking_lot::Mutex;

use super::inputs::index::TemplateKey;

/// The rate of status changes in the whole fleet above which those of one template are joined.
const IMMEDIATE_CHANGES_PER_SECOND: u32 = 20;
/// More templates than this, added at once, are a fan-out.
const FAN_OUT_TEMPLATES: usize = 32;

/// What an event means for a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The template or its authorship has changed. A reconcile reads both from the store.
    Template,
    /// Its binding or one of its Works has changed.
    Edit,
    /// Like an edit, but it can wait for further changes.
    Status,
    /// The status of one of its Works has changed.
    Report(News),
}

/// What the event of a reconcile's own write leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowUp {
    Nothing,
    /// The first reconcile of a new binding. In a fan-out it waits until all templates are placed.
    Delivery,
}

/// What a reconcile leaves behind.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The template's generation, if it is steady.
    pub steady: Option<i64>,
    /// The store's revision before the template was read, if it was planned.
    pub read_at: Revision,
    pub writes: HashMap<Revision, FollowUp>,
    /// The number of Works that have yet to report their final state.
    pub awaited: usize,
}

#[derive(Clone, Copy)]
struct Change {
    cause: Cause,
    /// `None` for a deletion, whose revision a relist does not know.
    revision: Option<Revision>,
}

#[derive(Default)]
struct State {
    last: Outcome,
    is_in_fan_out: bool,
    running: Option<Running>,
}

#[derive(Default)]
struct Running {
    /// The changes that have arrived since the start. Some may be the reconcile's own.
    changes: Vec<Change>,
    is_added: bool,
}

struct Shared {
    states: HashMap<TemplateKey, State>,
    coalescer: Coalescer,
    stopwatch: Stopwatch,
}

/// The templates that need a reconcile. Clones share one queue.
#[derive(Clone)]
pub(crate) struct TemplateQueue {
    keys: WorkQueue<TemplateKey>,
    shared: Arc<Mutex<Shared>>,
}

impl Default for TemplateQueue {
    fn default() -> Self {
        Self {
            keys: WorkQueue::default(),
            shared: Arc::new(Mutex::new(Shared {
                states: HashMap::new(),
                coalescer: Coalescer::new(IMMEDIATE_CHANGES_PER_SECOND),
                stopwatch: Stopwatch::start(),
            })),
        }
    }
}

impl State {
    fn unsettle(&mut self) {
        (self.last.steady, self.is_in_fan_out) = (None, false);
        if let Some(running) = &mut self.running {
            running.is_added = true;
        }
    }
}

impl Shared {
    fn unsettle(&mut self, keys: &[TemplateKey]) {
        for key in keys {
            if let Some(state) = self.states.get_mut(key) {
                state.unsettle();
            }
        }
    }

    fn add_paced(&mut self, queue: &WorkQueue<TemplateKey>, keys: Vec<TemplateKey>) {
        match self.coalescer.aligned_delay(self.stopwatch.read()) {
            None => queue.add_all(keys),
            Some(delay) => keys.into_iter().for_each(|key| queue.add_after(key, delay)),
        }
    }

    fn apply(&mut self, queue: &WorkQueue<TemplateKey>, key: &TemplateKey, change: Change) {
        let mut is_urgent = change.cause == Cause::Report(News::Problem);
        if let Some(state) = self.states.get_mut(key) {
            if let Some(running) = &mut state.running {
                return running.changes.push(change);
            }
            let last = &mut state.last;
            let own = change
                .revision
                .and_then(|revision| last.writes.remove(&revision));
            if last.writes.is_empty() {
                last.writes.shrink_to_fit();
            }
            let was_read = change.cause == Cause::Template
                && change
                    .revision
                    .is_some_and(|revision| revision <= last.read_at);
            match own {
                Some(FollowUp::Nothing) => return,
                Some(FollowUp::Delivery) if state.is_in_fan_out => {
                    return queue.add_background([key.clone()]);
                }
                _ if was_read => return,
                _ if change.cause == Cause::Report(News::Final) => {
                    is_urgent = last.awaited == 1;
                    last.awaited = last.awaited.saturating_sub(1);
                }
                _ if matches!(change.cause, Cause::Report(_)) => {}
                _ => state.unsettle(),
            }
        }
        match change.cause {
            Cause::Status | Cause::Report(_) if !is_urgent => {
                self.add_paced(queue, vec![key.clone()]);
            }
            _ => queue.add(key.clone()),
        }
    }
}

impl TemplateQueue {
    /// Returns the queue that the runtime takes keys from.
    pub(super) fn keys(&self) -> &WorkQueue<TemplateKey> {
        &self.keys
    }

    pub(super) fn add(&self, key: TemplateKey) {
        self.add_all([key]);
    }

    pub(super) fn add_all(&self, keys: impl IntoIterator<Item = TemplateKey>) {
        let keys = Vec::from_iter(keys);
        if !keys.is_empty() {
            self.shared.lock().unsettle(&keys);
            self.keys.add_all(keys);
        }
    }

    /// Adds templates that wait behind those of recent changes.
    pub(super) fn add_background(&self, keys: Vec<TemplateKey>) {
        self.shared.lock().unsettle(&keys);
        self.keys.add_background(keys);
    }

    /// Adds the templates that one change of a policy selects. If they are many, other changes pass them.
    pub(super) fn add_selected(&self, keys: Vec<TemplateKey>) {
        if keys.len() <= FAN_OUT_TEMPLATES {
            return self.add_all(keys);
        }
        let mut shared = self.shared.lock();
        for key in &keys {
            let state = shared.states.entry(key.clone()).or_default();
            state.unsettle();
            state.is_in_fan_out = true;
        }
        self.keys.add_background(keys);
    }

    /// Adds the templates that depend on a changed one. During a burst they wait for further changes if `may_wait` says so.
    pub(super) fn add_affected(&self, keys: Vec<TemplateKey>, may_wait: bool) {
        if !may_wait || keys.is_empty() {
            return self.add_all(keys);
        }
        let mut shared = self.shared.lock();
        shared.unsettle(&keys);
        shared.add_paced(&self.keys, keys);
    }

    /// Adds the templates whose latest Works may be missing from the index. Call it before looking templates up by their cluster.
    pub(super) fn add_unindexed(&self) {
        let shared = self.shared.lock();
        let states = shared.states.iter();
        let writing = states.filter(|(_, state)| {
            state.running.is_some()
                || (state.last.steady.is_some() && !state.last.writes.is_empty())
        });
        let keys = writing.map(|(key, _)| key.clone()).collect::<Vec<_>>();
        drop(shared);
        self.add_all(keys);
    }

    /// Adds a template for an event of one of its own objects, if that needs a reconcile.
    pub(super) fn changed(&self, key: &TemplateKey, event: &Event, cause: Cause) {
        let revision = (event.kind != EventKind::Deleted).then_some(event.revision);
        let change = Change { cause, revision };
        self.shared.lock().apply(&self.keys, key, change);
    }

    /// Begins a reconcile. Returns the template's generation if it has been steady since its last one.
    pub(super) fn start(&self, key: &TemplateKey) -> Option<i64> {
        let mut shared = self.shared.lock();
        let state = shared.states.entry(key.clone()).or_default();
        state.running = Some(Running::default());
        state.last.steady.take()
    }

    /// Ends a reconcile, and acts on the changes that have arrived during it.
    pub(super) fn finish(&self, key: &TemplateKey, mut outcome: Outcome) {
        let mut shared = self.shared.lock();
        let Some(state) = shared.states.get_mut(key) else {
            return;
        };
        let running = state.running.take().unwrap_or_default();
        if running.is_added {
            outcome.steady = None;
        }
        outcome.read_at = outcome.read_at.max(state.last.read_at);
        state.is_in_fan_out &= outcome.writes.values().any(|up| *up == FollowUp::Delivery);
        let is_needed =
            outcome.steady.is_some() || !outcome.writes.is_empty() || outcome.awaited > 0;
        state.last = outcome;
        for change in running.changes {
            shared.apply(&self.keys, key, change);
        }
        if !is_needed {
            shared.states.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{Key, Resource};

    use super::{Cause::*, *};

    fn key(number: usize) -> TemplateKey {
        let name = format!("web-{number}");
        Key::new(Resource::new("apps", "deployments"), Some("shop"), &name)
    }

    fn change(queue: &TemplateQueue, cause: Cause, revision: Option<u64>) {
        let revision = revision.map(Revision);
        queue
            .shared
            .lock()
            .apply(&queue.keys, &key(0), Change { cause, revision });
    }

    /// A steady reconcile that has read revision 10, and has written revision 12.
    fn steady() -> Outcome {
        Outcome {
            steady: Some(1),
            read_at: Revision(10),
            writes: [(Revision(12), FollowUp::Nothing)].into(),
            awaited: 2,
        }
    }

    #[tokio::test]
    async fn an_event_has_the_same_effect_during_and_after_a_reconcile() {
        let cases = [
            (Edit, Some(12), false, true),
            (Template, Some(10), false, true),
            (Report(News::Progress), Some(11), true, true),
            (Template, Some(11), true, false),
            (Status, Some(13), true, false),
            (Edit, Some(9), true, false),
            (Template, None, true, false),
        ];
        for (cause, revision, is_added, stays_steady) in cases {
            for is_early in [true, false] {
                let queue = TemplateQueue::default();
                assert_eq!(queue.start(&key(0)), None);
                is_early.then(|| change(&queue, cause, revision));
                queue.finish(&key(0), steady());
                (!is_early).then(|| change(&queue, cause, revision));
                let found = (!queue.keys.is_empty(), queue.start(&key(0)).is_some());
                assert_eq!(found, (is_added, stays_steady), "{cause:?} {revision:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_burst_only_a_problem_and_the_last_final_state_go_at_once() {
        use News::{Final, Problem, Progress};
        for (reports, goes_at_once) in [
            (&[Progress, Progress, Progress][..], false),
            (&[Progress, Final], false),
            (&[Final, Progress, Final], true),
            (&[Problem], true),
        ] {
            let queue = TemplateQueue::default();
            (0..1000).for_each(|_| queue.add_affected(vec![key(1)], true));
            queue.keys.take();
            queue.start(&key(0));
            queue.finish(&key(0), steady());
            for news in reports {
                change(&queue, Report(*news), Some(20));
            }
            assert_eq!(queue.keys.len(), usize::from(goes_at_once), "{reports:?}");
        }
    }

    #[tokio::test]
    async fn a_template_that_is_added_during_its_reconcile_is_not_steady() {
        let queue = TemplateQueue::default();
        queue.start(&key(0));
        queue.add(key(0));
        queue.finish(&key(0), steady());
        assert_eq!(queue.start(&key(0)), None);
    }

    #[tokio::test]
    async fn a_cluster_change_finds_a_template_before_its_works_are_indexed() {
        for (has_arrived, added) in [(false, 1), (true, 0)] {
            let queue = TemplateQueue::default();
            queue.start(&key(0));
            queue.finish(&key(0), steady());
            has_arrived.then(|| change(&queue, Status, Some(12)));
            queue.add_unindexed();
            assert_eq!(queue.keys.len(), added);
        }
    }

    #[tokio::test]
    async fn nothing_is_kept_of_a_template_without_writes() {
        let queue = TemplateQueue::default();
        queue.add_selected((0..100).map(key).collect());
        for key in queue.keys.take() {
            queue.start(&key);
            queue.finish(&key, Outcome::default());
        }
        assert!(queue.shared.lock().states.is_empty());
    }
}
