//! Carries the `InSync` condition of Works to their binding: blocked deletions, fights over a field, and incomplete namespaces.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBindingStatus,
    condition,
    delivery::{DELETION_BLOCKED, IN_SYNC},
    pause::Confirmation,
    well_known,
};
use jiff::Timestamp;

use super::problem::{self, Cause};
use crate::{
    input::{Snapshot, find_cluster},
    memory::TrackedWork,
    output::TemplateEvent,
};

/// The seconds after which a deletion counts as blocked without a report. An agent that has tried it reports the cause earlier.
const OVERDUE_SECONDS: i64 = 45;

/// Returns the seconds until the deletion of a Work is overdue, for each terminating Work of a Ready cluster.
pub(crate) fn deletion_deadlines<'a>(
    snapshot: &'a Snapshot<'_>,
    now: Timestamp,
) -> BTreeMap<&'a str, i64> {
    let deadline = |(cluster, work): (&'a String, &TrackedWork)| {
        find_cluster(snapshot.fleet, cluster).filter(|view| view.ready)?;
        let since = work.metadata.deletion_timestamp.as_ref()?.0;
        let left = OVERDUE_SECONDS - (now.as_second() - since.as_second());
        let returning = snapshot.recently_ready.remaining_seconds(cluster);
        Some((cluster.as_str(), left.max(returning.unwrap_or(0))))
    };
    snapshot.works.iter().filter_map(deadline).collect()
}

/// Sets or removes the condition of a binding, and returns an event if it has a new message. `deadlines` are those of
/// [`deletion_deadlines`], if nothing else says that a copy remains.
pub(crate) fn update(
    status: &mut ResourceBindingStatus,
    works: &BTreeMap<String, TrackedWork>,
    deadlines: &BTreeMap<&str, i64>,
    now: Timestamp,
) -> Option<TemplateEvent> {
    let why = "the agent has neither deleted the object nor reported a cause";
    let overdue = condition::new(IN_SYNC, "False", DELETION_BLOCKED, why, now);
    // Such a Work waits for its stage, which matters more.
    let differences: Vec<_> = works
        .iter()
        .filter(|(_, work)| Confirmation::of(work) != Some(Confirmation::Edited))
        .filter_map(|(cluster, work)| {
            let unreported = (deadlines.get(cluster.as_str()) == Some(&0)).then_some(&overdue);
            Some((cluster, work.current_condition(IN_SYNC).or(unreported)?))
        })
        .collect();
    let Some((_, first)) = differences.first() else {
        status
            .conditions
            .retain(|condition| condition.type_ != IN_SYNC);
        return None;
    };
    let causes = differences
        .iter()
        .map(|(cluster, condition)| (cluster.as_str(), Cause::of_difference(condition)));
    let message = problem::describe(causes)?;
    let is_new = condition::set(
        &mut status.conditions,
        condition::new(IN_SYNC, "False", &first.reason, &message, now),
    );
    let is_blocked = differences
        .iter()
        .any(|(_, condition)| condition.reason == DELETION_BLOCKED);
    if is_blocked
        && condition::find(&status.conditions, well_known::FULLY_APPLIED)
            .is_some_and(|condition| condition.status == "True")
    {
        let message = "The object is still being removed from its clusters";
        condition::set(
            &mut status.conditions,
            condition::new(
                well_known::FULLY_APPLIED,
                "False",
                well_known::REASON_NOT_FULLY_APPLIED,
                message,
                now,
            ),
        );
    }
    if !is_new {
        return None;
    }

    Some(TemplateEvent::warning(
        if is_blocked {
            DELETION_BLOCKED
        } else {
            "NotInSync"
        },
        &message,
    ))
}
