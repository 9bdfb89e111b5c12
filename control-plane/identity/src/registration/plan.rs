//! Decides the next action for a CertificateSigningRequest: approve, deny, sign or delete.

use std::time::Duration;

use evenkeel_shared::identity::AGENT_SIGNER;
use jiff::Timestamp;

use super::{Approval, CertificateRequest, ClusterLookup, review_request};

/// How long requests are retained, so that the requester can read the result. The times match Kubernetes' CSR cleaner.
const KEEP_ISSUED: Duration = Duration::from_hours(1);
const KEEP_DENIED: Duration = Duration::from_hours(1);
const KEEP_PENDING: Duration = Duration::from_hours(24);

/// The next action for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Approve { cluster: String, why: String },
    Deny(String),
    Sign,
    Remove(&'static str),
    Leave,
}

/// Returns the next action for a request. It is level-triggered: the result is the same until the inputs change or time passes.
pub(crate) fn next_action(
    request: &CertificateRequest,
    fleet: &dyn ClusterLookup,
    now: Timestamp,
) -> Action {
    let created = request.metadata.creation_timestamp.unwrap_or(now);
    let since = |type_: &str| {
        request
            .condition(type_)
            .map(|condition| condition.last_update_time.unwrap_or(created))
    };
    let older = |than: Timestamp, keep: Duration| {
        now.duration_since(than) > jiff::SignedDuration::try_from(keep).unwrap_or_default()
    };
    if let Some(denied) = since("Denied").or(since("Failed")) {
        return if older(denied, KEEP_DENIED) {
            Action::Remove("denied or failed over an hour ago")
        } else {
            Action::Leave
        };
    }
    if let Some(approved) = since("Approved") {
        return if request.is_issued() {
            if older(approved, KEEP_ISSUED) {
                Action::Remove("issued over an hour ago")
            } else {
                Action::Leave
            }
        } else if request.spec.signer_name == AGENT_SIGNER {
            Action::Sign
        } else if older(approved, KEEP_PENDING) {
            Action::Remove("not signed in time")
        } else {
            Action::Leave
        };
    }
    if older(created, KEEP_PENDING) {
        return Action::Remove("not approved in time");
    }
    match review_request(request, fleet) {
        Approval::Approve { cluster, why } => Action::Approve { cluster, why },
        Approval::Forbid(why) => Action::Deny(why),
        // Another user's request may be meant for a different signer, so it is left to an administrator.
        Approval::Reject(why) if is_from_agent_or_token(request) => Action::Deny(why),
        Approval::Reject(_) | Approval::Manual => Action::Leave,
    }
}

/// Returns whether the requester is an agent or a bootstrap token user, who may request only an agent's certificate.
fn is_from_agent_or_token(request: &CertificateRequest) -> bool {
    use evenkeel_shared::identity::{AGENTS_GROUP, BOOTSTRAP_GROUP};
    request
        .spec
        .groups
        .iter()
        .any(|group| group == AGENTS_GROUP || group == BOOTSTRAP_GROUP)
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::identity::{BOOTSTRAP_AGENTS_GROUP, BOOTSTRAP_GROUP};
    use serde_json::{Value, json};

    use super::*;
    use crate::registration::fixture::{OneCluster, agent_request, request, with_requester};

    #[test]
    fn each_state_has_one_next_step() {
        let bootstrap_request = |name: &str| {
            with_requester(
                agent_request(name),
                "system:bootstrap:abcdef",
                &[BOOTSTRAP_GROUP, BOOTSTRAP_AGENTS_GROUP],
                None,
            )
        };
        let other = || with_requester(request("bob", &["devs"], |_| {}), "alice", &["devs"], None);
        let with = |mut request: Value, types: &[&str], certificate: &str| {
            let conditions: Vec<_> = types
                .iter()
                .map(|type_| json!({"type": type_, "status": "True", "lastUpdateTime": "2030-01-01T12:00:00Z"}))
                .collect();
            request["status"] = json!({"conditions": conditions, "certificate": certificate});
            request
        };
        let foreign = |mut request: Value| {
            request["spec"]["signerName"] = "example.com/own".into();
            request
        };
        let (noon, one, later) = (
            "2030-01-01T12:00:00Z",
            "2030-01-01T13:00:00Z",
            "2030-01-01T13:00:01Z",
        );
        let next_day = "2030-01-02T00:00:01Z";
        for (what, request, now, expected) in [
            ("a new agent's", bootstrap_request("south"), noon, "Approve"),
            (
                "one for a name that is taken",
                bootstrap_request("north"),
                noon,
                "Deny",
            ),
            ("a user's", other(), noon, "Leave"),
            ("a user's, forgotten", other(), next_day, "Remove"),
            ("approved", with(other(), &["Approved"], ""), noon, "Sign"),
            (
                "approved, for another signer",
                foreign(with(other(), &["Approved"], "")),
                noon,
                "Leave",
            ),
            (
                "issued",
                with(bootstrap_request("south"), &["Approved"], "eA=="),
                one,
                "Leave",
            ),
            (
                "issued long ago",
                with(bootstrap_request("south"), &["Approved"], "eA=="),
                later,
                "Remove",
            ),
            (
                "denied",
                with(bootstrap_request("south"), &["Denied"], ""),
                one,
                "Leave",
            ),
            (
                "denied long ago",
                with(bootstrap_request("south"), &["Denied"], ""),
                later,
                "Remove",
            ),
            (
                "failed",
                with(other(), &["Approved", "Failed"], ""),
                one,
                "Leave",
            ),
            (
                "failed long ago",
                with(other(), &["Approved", "Failed"], ""),
                later,
                "Remove",
            ),
        ] {
            let request = CertificateRequest::read(&request).unwrap();
            let action = next_action(&request, &OneCluster, now.parse().unwrap());
            assert!(
                format!("{action:?}").starts_with(expected),
                "{what}: {action:?}"
            );
        }
    }
}
