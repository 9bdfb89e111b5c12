//! Health checking of a member's API server. The agent uses it in pull mode, and the control plane in push mode.
//!
//! - [`probe`] interprets the response of the health endpoint.
//! - [`debounce`] decides when a change is published.

pub mod debounce;
pub mod probe;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

pub use self::{
    debounce::{Debounce, Decision, Published, Thresholds},
    probe::Observation,
};
use crate::{condition, well_known::READY};

/// How the message of a Ready condition begins while a failure is being debounced.
const FAILING: &str = "unhealthy for";

/// Returns whether a Ready condition is true, and the last probe has succeeded too.
pub fn is_answering(ready: &Condition) -> bool {
    ready.status == "True" && !ready.message.starts_with(FAILING)
}

/// Returns the Ready condition for an observation. While a change is being debounced, the published status and reason stay,
/// and the message describes the pending change.
pub fn ready_condition(
    observation: &Observation,
    decision: Decision,
    published: Option<&Condition>,
    now: Timestamp,
) -> Condition {
    let (held, threshold) = match decision {
        Decision::Hold { held, threshold } => (held, threshold),
        Decision::Publish => {
            let status = if observation.is_healthy() {
                "True"
            } else {
                "False"
            };
            let message = observation.message();
            return condition::new(READY, status, observation.reason(), &message, now);
        }
    };
    let held = format!("{} of {}s", held.as_secs(), threshold.as_secs());
    let message = match observation.trouble() {
        None => format!("healthy again for {held}"),
        Some(why) => format!("{FAILING} {held}: {why}"),
    };
    let (status, reason) = match published {
        Some(published) => (published.status.as_str(), published.reason.as_str()),
        None => ("Unknown", observation.reason()),
    };
    condition::new(READY, status, reason, &message, now)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_pending_change_is_described_in_the_message() {
        let hold = Decision::Hold {
            held: Duration::from_secs(3),
            threshold: Duration::from_secs(30),
        };
        let current = ready_condition(&Observation::Healthy, Decision::Publish, None, at(0));
        let failing = Observation::Unreachable("connection refused".into());
        let held = ready_condition(&failing, hold, Some(&current), at(3));
        assert_eq!(
            (held.status.as_str(), held.reason.as_str()),
            ("True", "ClusterReady")
        );
        assert_eq!(held.message, "unhealthy for 3 of 30s: connection refused");
        let not_ready = ready_condition(&failing, Decision::Publish, Some(&current), at(3));
        let back = ready_condition(&Observation::Healthy, hold, Some(&not_ready), at(9));
        assert_eq!(
            (back.status.as_str(), back.reason.as_str()),
            ("False", "ClusterNotReachable")
        );
        assert_eq!(back.message, "healthy again for 3 of 30s");
    }
}
