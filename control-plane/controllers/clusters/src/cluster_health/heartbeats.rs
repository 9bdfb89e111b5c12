//! Detects agents' heartbeats by observing the requests that the API server serves.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_api::auth::{Attributes, Observer, UserInfo};
use evenkeel_control_plane_common::clock::Stopwatch;
use evenkeel_shared::{identity, names};
use parking_lot::Mutex;

/// The heartbeats that this replica has received since they were last taken.
///
/// A heartbeat is a write of a cluster's Lease, or a write of its status by its own agent. It is timed on this process's
/// monotonic clock. The time inside the Lease is ignored, so a clock step in a member does not make it look dead.
pub struct Heartbeats {
    stopwatch: Stopwatch,
    received: Mutex<HashMap<Arc<str>, Duration>>,
    /// The heartbeats that were taken within [`REMEMBERED`].
    taken: Mutex<HashMap<Arc<str>, Duration>>,
}

/// How long a heartbeat is remembered for [`Heartbeats::age`]. The leader's checkpoint has it before then.
const REMEMBERED: Duration = Duration::from_mins(5);

impl Heartbeats {
    pub fn new(stopwatch: Stopwatch) -> Self {
        Self {
            stopwatch,
            received: Mutex::default(),
            taken: Mutex::default(),
        }
    }

    /// Returns the latest heartbeat of each cluster since the previous call.
    pub(crate) fn take(&self) -> HashMap<Arc<str>, Duration> {
        let mut taken = self.taken.lock();
        let (received, now) = (
            std::mem::take(&mut *self.received.lock()),
            self.stopwatch.read(),
        );
        taken.retain(|_, at| now.saturating_sub(*at) < REMEMBERED);
        taken.extend(
            received
                .iter()
                .map(|(cluster, at)| (Arc::clone(cluster), *at)),
        );
        received
    }

    /// Returns the age of a cluster's last heartbeat to this replica, if that was recent.
    pub(crate) fn age(&self, cluster: &str) -> Option<Duration> {
        let received = self.received.lock().get(cluster).copied();
        let at = received.or_else(|| self.taken.lock().get(cluster).copied())?;
        Some(self.stopwatch.read().saturating_sub(at))
    }

    /// Returns whether a cluster has sent a heartbeat since the last [`take`](Self::take).
    pub(crate) fn has(&self, cluster: &str) -> bool {
        self.received.lock().contains_key(cluster)
    }

    fn record(&self, cluster: &str) {
        let now = self.stopwatch.read();
        let mut received = self.received.lock();
        match received.get_mut(cluster) {
            Some(at) => *at = now,
            None => {
                received.insert(cluster.into(), now);
            }
        }
    }
}

/// Returns the cluster for which a served request counts as a heartbeat, if any.
fn heartbeat_cluster<'a>(
    user: &UserInfo,
    attributes: &'a Attributes,
    code: u16,
) -> Option<&'a str> {
    let written = (200..300).contains(&code)
        && matches!(attributes.verb.as_str(), "create" | "update" | "patch")
        && !attributes.name.is_empty();
    if !written {
        return None;
    }
    let lease = attributes.group == "coordination.k8s.io"
        && attributes.resource == "leases"
        && attributes.subresource.is_empty()
        && attributes.namespace == names::CLUSTER_NAMESPACE;
    let status = attributes.group == "cluster.karmada.io"
        && attributes.resource == "clusters"
        && attributes.subresource == "status"
        && identity::agent_cluster(&user.name, &user.groups) == Some(attributes.name.as_str());
    (lease || status).then_some(attributes.name.as_str())
}

impl Observer for Heartbeats {
    fn served(&self, user: &Arc<UserInfo>, attributes: &Attributes, code: u16) {
        if let Some(cluster) = heartbeat_cluster(user, attributes, code) {
            self.record(cluster);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_requests_count_as_heartbeats() {
        let agent = |cluster: &str| UserInfo {
            name: identity::agent_user(cluster),
            groups: vec![identity::AGENTS_GROUP.into()],
            ..UserInfo::default()
        };
        let admin = UserInfo {
            name: "admin".into(),
            ..UserInfo::default()
        };
        let lease = Attributes {
            verb: "update".into(),
            group: "coordination.k8s.io".into(),
            resource: "leases".into(),
            namespace: "karmada-cluster".into(),
            name: "m1".into(),
            ..Attributes::default()
        };
        let status = Attributes {
            verb: "patch".into(),
            group: "cluster.karmada.io".into(),
            resource: "clusters".into(),
            subresource: "status".into(),
            name: "m1".into(),
            ..Attributes::default()
        };
        let with = |attributes: &Attributes, change: &dyn Fn(&mut Attributes)| {
            let mut attributes = attributes.clone();
            change(&mut attributes);
            attributes
        };
        let table = [
            ("lease by its agent", agent("m1"), lease.clone(), 200, true),
            (
                "lease by another client",
                admin.clone(),
                lease.clone(),
                200,
                true,
            ),
            ("lease conflict", agent("m1"), lease.clone(), 409, false),
            (
                "lease read",
                agent("m1"),
                with(&lease, &|a| a.verb = "get".into()),
                200,
                false,
            ),
            (
                "lease deleted",
                admin.clone(),
                with(&lease, &|a| a.verb = "delete".into()),
                200,
                false,
            ),
            (
                "lease elsewhere",
                agent("m1"),
                with(&lease, &|a| a.namespace = "default".into()),
                200,
                false,
            ),
            (
                "status by its agent",
                agent("m1"),
                status.clone(),
                200,
                true,
            ),
            (
                "status by another agent",
                agent("m2"),
                status.clone(),
                200,
                false,
            ),
            ("status by a person", admin, status.clone(), 200, false),
            (
                "spec by its agent",
                agent("m1"),
                with(&status, &|a| a.subresource = String::new()),
                200,
                false,
            ),
        ];
        for (name, user, attributes, code, expected) in table {
            let heard = heartbeat_cluster(&user, &attributes, code) == Some("m1");
            assert_eq!(heard, expected, "{name}");
        }
    }
}
