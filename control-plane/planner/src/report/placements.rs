//! Keeps the last placements of a binding, each with its time and its cause.
//!
//! They are in the binding's record, so an entry is part of the write that changes the placement, and lasts as long as the binding.

use std::collections::BTreeMap;

use crate::{
    memory::{TrackedBinding, binding::Entry},
    objects::binding,
    output::{EvictionEvent, RebalanceStage, Transition},
};
use evenkeel_render::text::{self, join_truncated};
use evenkeel_shared::condition;
use jiff::Timestamp;

const MAX_ENTRIES: usize = 10;
const MAX_MESSAGE_CHARS: usize = 300;
const SCALED: &str = "Scaled";

/// Adds an entry to `next` if its clusters differ from the `current` ones. An object without pods gets none for its first placement.
pub(crate) fn record(
    next: &mut TrackedBinding,
    current: Option<&TrackedBinding>,
    evictions: &[EvictionEvent],
    now: Timestamp,
) {
    let before = current.map_or(&[][..], |current| &current.spec.clusters);
    if before == next.spec.clusters || (before.is_empty() && !binding::runs_pods(&next.spec)) {
        return;
    }
    let mut shares = BTreeMap::<&str, [Option<i32>; 2]>::new();
    for (side, targets) in [before, &next.spec.clusters].into_iter().enumerate() {
        for target in targets {
            shares.entry(&target.name).or_default()[side] = Some(target.replicas);
        }
    }
    let changes = shares
        .into_iter()
        .filter_map(|(name, shares)| match shares {
            [from, to] if from == to => None,
            [None, Some(0)] => Some(format!("{name} added")),
            [Some(0), None] => Some(format!("{name} removed")),
            [from, to] => Some(format!(
                "{name} {} → {}",
                from.unwrap_or(0),
                to.unwrap_or(0)
            )),
        });
    let change = join_truncated(changes.collect());
    let (cause, message) = cause(next, current, evictions);
    let entries = &mut next.memory.history;
    entries.push(Entry {
        time: condition::whole_second(now),
        cause: cause.to_owned(),
        change,
        message: format!("{message:.MAX_MESSAGE_CHARS$}"),
    });
    while entries.len() > MAX_ENTRIES {
        // An autoscaler's morning must not push the night's failover out.
        let scaled = entries[..MAX_ENTRIES]
            .iter()
            .position(|entry| entry.cause == SCALED);
        entries.remove(scaled.unwrap_or(0));
    }
}

fn cause<'a>(
    next: &TrackedBinding,
    current: Option<&TrackedBinding>,
    evictions: &'a [EvictionEvent],
) -> (&'a str, String) {
    let Some(before) = current.map(|current| &current.spec) else {
        return ("Placed", String::new());
    };
    let evicted = evictions.iter().find_map(|event| {
        let cause = match event.transition {
            // A change of the placement has a cause of its own.
            _ if event.reason == crate::input::failover::PLACEMENT_REASON => return None,
            Transition::Started
            | Transition::Rebalance(RebalanceStage::Started | RebalanceStage::Done) => {
                &event.reason
            }
            Transition::Cancelled | Transition::Rebalance(RebalanceStage::Cancelled) => "Cancelled",
            _ => return None,
        };
        Some((cause, format!("{}: {}", event.cluster, event.message)))
    });
    let after = &next.spec;
    evicted.unwrap_or_else(|| {
        if before.placement != after.placement {
            let policy = binding::claiming_policy(next)
                .map(|(namespace, name)| text::full_name(namespace, name));
            ("PolicyChanged", policy.unwrap_or_default())
        } else if before.replicas != after.replicas {
            (
                SCALED,
                format!("from {} to {} replicas", before.replicas, after.replicas),
            )
        } else if current.is_some_and(binding::is_reschedule_requested) {
            (
                "Rebalanced",
                "a user asked for a fresh placement".to_owned(),
            )
        } else if let Some(target) = after.clusters.iter().find(|target| {
            current.is_some_and(|current| current.memory.moves.evacuation.is_due_in(&target.name))
        }) {
            (
                "Returned",
                format!("{}: its drain for an upgrade has ended", target.name),
            )
        } else if before.replica_requirements != after.replica_requirements {
            (
                "RequestsChanged",
                "the pods need other resources or nodes".to_owned(),
            )
        } else if before.clusters.is_empty() {
            ("Placed", String::new())
        } else {
            (
                "FleetChanged",
                "the clusters, their capacity or a limit changed".to_owned(),
            )
        }
    })
}
