//! Helpers for status conditions, like those in apimachinery's `meta` package.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Returns the condition of this type, if any.
pub fn find<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == type_)
}

/// Builds a condition that transitions at `now`, truncated to seconds as in the serialized form.
pub fn new(type_: &str, status: &str, reason: &str, message: &str, now: Timestamp) -> Condition {
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: Time(whole_second(now)),
        observed_generation: None,
    }
}

/// Adds or replaces the condition of the same type, and returns whether anything changed. `lastTransitionTime` is only
/// updated if the status changes.
pub fn set(conditions: &mut Vec<Condition>, mut desired: Condition) -> bool {
    let Some(current) = conditions
        .iter_mut()
        .find(|condition| condition.type_ == desired.type_)
    else {
        conditions.push(desired);
        return true;
    };
    if current.status == desired.status {
        desired.last_transition_time = current.last_transition_time.clone();
    }
    if *current == desired {
        return false;
    }
    *current = desired;
    true
}

/// Truncates a timestamp to whole seconds.
pub fn whole_second(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}
