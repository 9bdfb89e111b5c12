//! How an API server is, as whoever probes it judges: the agent in a member, the control plane for a cluster in push mode.
//!
//! - [`probe`]: what the answer of its health endpoint means
//! - [`debounce`]: when a change counts

pub mod debounce;
pub mod probe;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

pub use self::{
    debounce::{Debounce, Decision, Published, Thresholds},
    probe::Observation,
};
use crate::{condition, well_known::READY};

/// The Ready condition after an observation. While a change is held back, the published one stays and its message
/// tells of the change.
pub fn ready(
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
        None => format!("{held} healthy again"),
        Some(why) => format!("{held} unhealthy: {why}"),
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
    fn a_held_change_is_told_in_the_message() {
        let hold = Decision::Hold {
            held: Duration::from_secs(3),
            threshold: Duration::from_secs(30),
        };
        let standing = ready(&Observation::Healthy, Decision::Publish, None, at(0));
        let failing = Observation::Unreachable("connection refused".into());
        let held = ready(&failing, hold, Some(&standing), at(3));
        assert_eq!(
            (held.status.as_str(), held.reason.as_str()),
            ("True", "ClusterReady")
        );
        assert_eq!(held.message, "3 of 30s unhealthy: connection refused");
        let fallen = ready(&failing, Decision::Publish, Some(&standing), at(3));
        let back = ready(&Observation::Healthy, hold, Some(&fallen), at(9));
        assert_eq!(
            (back.status.as_str(), back.reason.as_str()),
            ("False", "ClusterNotReachable")
        );
        assert_eq!(back.message, "3 of 30s healthy again");
    }
}
