//! A confirmation ends one wait. It is removed once that is over, or it would allow a later move that nobody has seen.

use evenkeel_render::work;
use evenkeel_shared::confirmed;

use crate::{
    input::traffic,
    memory::TrackedBinding,
    objects::binding::{self, has},
    observe::Facts,
};

/// Removes the confirmations that a placed binding no longer needs. With `is_gated`, a confirmed move may be yet to begin.
pub(super) fn use_up(facts: Facts<'_>, binding: &mut TrackedBinding, is_gated: bool) {
    let mut entries = confirmed::entries(binding);
    if entries.is_empty() {
        return;
    }
    for task in &mut binding.spec.graceful_eviction_tasks {
        if task.suppress_deletion == Some(true)
            && facts.is_confirmed(confirmed::RELEASE, &task.from_cluster)
        {
            task.suppress_deletion = Some(false);
        }
    }
    entries.retain(|entry| {
        let Some((reason, cluster)) = entry.split_once('/') else {
            return false;
        };
        let work = facts.observed.work(cluster);
        let is_placed = has(&binding.spec.clusters, cluster);
        let is_leaving = !is_placed && work.is_some();
        match reason {
            confirmed::DATA => is_leaving || is_gated,
            confirmed::ADDRESS => is_leaving,
            // A scale-down empties a cluster that stays placed.
            confirmed::TRAFFIC => traffic::leaving(binding).any(|name| name == cluster),
            confirmed::EARLIER_DATA => {
                let delivered = work.and_then(|work| work::template_generation(work));
                is_placed && delivered != Some(facts.info.generation)
            }
            // Its task is still there, and would abandon the cluster anew.
            confirmed::ABANDONED => facts
                .observed
                .cluster(cluster)
                .is_some_and(|view| view.terminating),
            _ => false,
        }
    });
    binding::annotate(binding, confirmed::ANNOTATION, confirmed::text(entries));
}
