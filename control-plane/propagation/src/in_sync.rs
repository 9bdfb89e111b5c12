//! Carries the `InSync` condition of Works to their binding: blocked deletions, fights over a field, and incomplete namespaces.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBindingStatus,
    condition,
    delivery::{DELETION_BLOCKED, IN_SYNC},
    well_known,
    work::Work,
};
use jiff::Timestamp;

use crate::{events::TemplateEvent, status::join_truncated};

/// Sets or removes the condition of a binding, and returns an event if it has a new message.
pub(crate) fn update(
    status: &mut ResourceBindingStatus,
    works: &BTreeMap<String, Work>,
    now: Timestamp,
) -> Option<TemplateEvent> {
    let differences: Vec<_> = works
        .iter()
        .filter_map(|(cluster, work)| Some((cluster, work.current_condition(IN_SYNC)?)))
        .collect();
    let Some((_, first)) = differences.first() else {
        status.conditions.retain(|one| one.type_ != IN_SYNC);
        return None;
    };
    let causes = differences
        .iter()
        .map(|(cluster, one)| format!("{cluster} ({:.1024})", one.message));
    let message = format!("Not in sync in {}", join_truncated(causes.collect()));
    let is_new = condition::set(
        &mut status.conditions,
        condition::new(IN_SYNC, "False", &first.reason, &message, now),
    );
    let is_blocked = differences
        .iter()
        .any(|(_, one)| one.reason == DELETION_BLOCKED);
    if is_blocked
        && condition::find(&status.conditions, well_known::FULLY_APPLIED)
            .is_some_and(|one| one.status == "True")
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
    is_new.then(|| {
        TemplateEvent::warning(
            if is_blocked {
                DELETION_BLOCKED
            } else {
                "NotInSync"
            },
            &message,
        )
    })
}
