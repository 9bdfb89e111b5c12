//! Builds the Unknown condition, the taints and the events that follow from a cluster's health.

use std::time::Duration;

use evenkeel_control_plane_common::{cache::readiness::Ready, event::EventRecord};
use evenkeel_shared::{condition, taint, well_known};
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::Taint,
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
};

use super::evaluate::UnknownCause;

/// Returns the `Ready=Unknown` condition. Its `lastTransitionTime` is `now`, because the monitor writes it only when the status
/// is not already Unknown.
pub(crate) fn unknown(
    cause: UnknownCause,
    heartbeat_age: Duration,
    last_heartbeat: Option<Timestamp>,
    now: Timestamp,
) -> Condition {
    let message = match cause {
        UnknownCause::Stopped => format!(
            "The agent stopped reporting: {}.",
            describe_heartbeat(last_heartbeat, heartbeat_age)
        ),
        UnknownCause::NeverUpdated => format!(
            "The agent never posted a status: {}.",
            describe_heartbeat(last_heartbeat, heartbeat_age)
        ),
    };
    condition::new(well_known::READY, "Unknown", cause.reason(), &message, now)
}

/// Describes a cluster's last heartbeat, or how long the control plane has waited for the first one.
fn describe_heartbeat(last_heartbeat: Option<Timestamp>, heartbeat_age: Duration) -> String {
    match last_heartbeat {
        Some(last_heartbeat) => format!(
            "last heartbeat at {}",
            condition::whole_second(last_heartbeat)
        ),
        None => format!(
            "no heartbeat since monitoring started {} ago",
            humantime::format_duration(Duration::from_secs(heartbeat_age.as_secs()))
        ),
    }
}

/// Returns the taints for a cluster with this Ready status, or `None` if they need no change. Only the `not-ready` and
/// `unreachable` taints are managed here. All others, including `unschedulable`, belong to the user.
///
/// With `may_evict`, a cluster whose status is False or Unknown also gets a `NoExecute` taint. Its `timeAdded` carries over when
/// the status moves between False and Unknown, because that is still the same outage.
pub fn taints(
    current: &[Taint],
    ready: Ready,
    may_evict: bool,
    now: Timestamp,
) -> Option<Vec<Taint>> {
    let status = (ready != Ready::Never).then(|| ready.as_str());
    let mut taints = current.to_vec();
    let mut changed = false;
    let keys = evenkeel_placement::fleet::implied_taints(status);
    let evicts = |taint: &&Taint| {
        taint.effect == well_known::NO_EXECUTE && keys.iter().any(|(key, _)| *key == taint.key)
    };
    let since = current
        .iter()
        .filter(evicts)
        .filter_map(|taint| taint.time_added.as_ref())
        .map(|added| added.0)
        .min();
    for (key, desired) in keys {
        changed |= if desired {
            taint::add(&mut taints, key, well_known::NO_SCHEDULE, now)
        } else {
            taint::remove(&mut taints, key, well_known::NO_SCHEDULE)
        };
        if !desired {
            changed |= taint::remove(&mut taints, key, well_known::NO_EXECUTE);
        } else if may_evict && ready != Ready::Never {
            let since = since.unwrap_or(now);
            changed |= taint::add(&mut taints, key, well_known::NO_EXECUTE, since);
        }
    }
    // If the clock was set back, a `timeAdded` in the future would extend every toleration by the difference.
    for taint in &mut taints {
        let is_ours = keys.iter().any(|(key, _)| *key == taint.key);
        if is_ours && taint.time_added.as_ref().is_some_and(|added| added.0 > now) {
            taint.time_added = Some(Time(condition::whole_second(now)));
            changed = true;
        }
    }
    changed.then_some(taints)
}

/// An event about a change of a cluster's Ready condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReadyEvent {
    pub cluster: String,
    pub uid: String,
    /// The reason of the condition, in CamelCase.
    pub reason: String,
    pub message: String,
    /// Whether the event's type is `Warning` rather than `Normal`.
    pub warning: bool,
}

impl ReadyEvent {
    /// Builds the event for a transition of the Ready condition.
    pub(crate) fn readiness(
        cluster: &str,
        uid: &str,
        from: Ready,
        to: &Condition,
        last_heartbeat: Option<Timestamp>,
    ) -> Self {
        let detail = to.message.trim_end_matches('.');
        let was = match from {
            Ready::Never => String::new(),
            from => format!(" (was {})", from.as_str()),
        };
        let mut message = format!("Ready changed to {}{was}: {detail}", to.status);
        if let Some(last_heartbeat) = last_heartbeat.filter(|_| to.status != "Unknown") {
            let last_heartbeat = condition::whole_second(last_heartbeat);
            message = format!("{message}; last heartbeat at {last_heartbeat}");
        }
        Self {
            cluster: cluster.to_owned(),
            uid: uid.to_owned(),
            reason: to.reason.clone(),
            message,
            warning: to.status != "True",
        }
    }

    /// Returns the Event to record. There is one per cluster and reason, so a repetition increments its count.
    pub(crate) fn record(&self) -> EventRecord<'_> {
        EventRecord {
            api_version: "cluster.karmada.io/v1alpha1",
            kind: "Cluster",
            name: &self.cluster,
            uid: &self.uid,
            component: "cluster-monitor",
            reason: &self.reason,
            message: &self.message,
            warning: self.warning,
            key: &self.reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> Timestamp {
        "2026-01-02T03:04:05.678Z".parse().unwrap()
    }

    fn present(taints: &[Taint]) -> Vec<&str> {
        taints.iter().map(|taint| taint.key.as_str()).collect()
    }

    #[test]
    fn taints_follow_the_condition() {
        const NOT_READY: &str = well_known::TAINT_NOT_READY;
        const UNREACHABLE: &str = well_known::TAINT_UNREACHABLE;
        const USERS: &str = well_known::TAINT_UNSCHEDULABLE;
        type Keys = &'static [&'static str];
        let table: &[(&str, Keys, Ready, Option<Keys>)] = &[
            ("a new cluster", &[], Ready::Never, Some(&[NOT_READY])),
            ("still new", &[NOT_READY], Ready::Never, None),
            ("turns True", &[NOT_READY], Ready::True, Some(&[])),
            ("stays True", &[], Ready::True, None),
            ("turns False", &[], Ready::False, Some(&[NOT_READY])),
            (
                "turns Unknown",
                &[NOT_READY],
                Ready::Unknown,
                Some(&[UNREACHABLE]),
            ),
            (
                "comes back False",
                &[UNREACHABLE],
                Ready::False,
                Some(&[NOT_READY]),
            ),
            ("comes back True", &[UNREACHABLE], Ready::True, Some(&[])),
            (
                "the user's taint stays",
                &[USERS, UNREACHABLE],
                Ready::True,
                Some(&[USERS]),
            ),
        ];
        for (name, current, ready, expected) in table {
            let current = current
                .iter()
                .map(|key| Taint {
                    key: (*key).to_owned(),
                    effect: well_known::NO_SCHEDULE.to_owned(),
                    ..Taint::default()
                })
                .collect::<Vec<_>>();
            let got = taints(&current, *ready, false, now());
            assert_eq!(
                got.as_deref().map(present),
                expected.map(<[&str]>::to_vec),
                "{name}"
            );
            if let Some(got) = got {
                assert_eq!(
                    taints(&got, *ready, false, now()),
                    None,
                    "{name}: not idempotent"
                );
                for taint in got.iter().filter(|taint| !current.contains(taint)) {
                    let added = taint.time_added.as_ref().map(|time| time.0.to_string());
                    assert_eq!(added.as_deref(), Some("2026-01-02T03:04:05Z"), "{name}");
                }
            }
        }
    }

    #[test]
    fn failover_adds_no_execute_and_keeps_the_start_of_the_outage() {
        type Row = (&'static str, Ready, u8, &'static [(&'static str, u8)]);
        const NOT_READY: &str = well_known::TAINT_NOT_READY;
        const UNREACHABLE: &str = well_known::TAINT_UNREACHABLE;
        let mut current = Vec::new();
        let table: [Row; 6] = [
            ("new", Ready::Never, 0, &[]),
            ("joined", Ready::True, 1, &[]),
            ("False", Ready::False, 2, &[(NOT_READY, 2)]),
            ("then Unknown", Ready::Unknown, 3, &[(UNREACHABLE, 2)]),
            ("back again", Ready::True, 4, &[]),
            ("another outage", Ready::Unknown, 5, &[(UNREACHABLE, 5)]),
        ];
        for (name, ready, minute, expected) in table {
            let now: Timestamp = format!("2026-01-02T03:0{minute}:00Z").parse().unwrap();
            current = taints(&current, ready, true, now).unwrap_or(current);
            assert_eq!(
                taints(&current, ready, true, now),
                None,
                "{name}: not idempotent"
            );
            let evicting: Vec<_> = current
                .iter()
                .filter(|taint| taint.effect == well_known::NO_EXECUTE)
                .map(|taint| {
                    let added = taint.time_added.as_ref().unwrap().0.to_string();
                    (taint.key.as_str(), added)
                })
                .collect();
            let expected: Vec<_> = expected
                .iter()
                .map(|(key, minute)| (*key, format!("2026-01-02T03:0{minute}:00Z")))
                .collect();
            assert_eq!(evicting, expected, "{name}");
        }
    }

    #[test]
    fn the_condition_names_the_last_heartbeat() {
        let last_heartbeat = "2026-01-02T03:03:24Z".parse().unwrap();
        let condition = unknown(
            UnknownCause::Stopped,
            Duration::from_millis(41_678),
            Some(last_heartbeat),
            now(),
        );
        assert_eq!(condition.status, "Unknown");
        assert_eq!(condition.reason, "ClusterStatusUnknown");
        assert_eq!(
            condition.message,
            "The agent stopped reporting: last heartbeat at 2026-01-02T03:03:24Z."
        );
        let never = unknown(
            UnknownCause::NeverUpdated,
            Duration::from_secs(61),
            None,
            now(),
        );
        assert_eq!(never.reason, "ClusterStatusNeverUpdated");
        assert!(never.message.contains("monitoring started 1m 1s ago"));
    }

    #[test]
    fn a_repeated_event_is_counted() {
        let last_heartbeat = "2026-01-02T03:03:24Z".parse().unwrap();
        let to = unknown(
            UnknownCause::Stopped,
            Duration::from_secs(41),
            Some(last_heartbeat),
            now(),
        );
        let event = ReadyEvent::readiness("m1", "u1", Ready::True, &to, Some(last_heartbeat));
        assert!(event.message.contains("2026-01-02T03:03:24Z"));
        let first = event.record().event(None, now());
        assert_eq!(first["count"], 1);
        assert_eq!(first["metadata"]["name"], event.record().event_name());
        let later = now() + jiff::SignedDuration::from_secs(60);
        let second = event.record().event(Some(&first), later);
        assert_eq!(second["count"], 2);
        assert_eq!(second["firstTimestamp"], first["firstTimestamp"]);
        assert_eq!(second["lastTimestamp"], "2026-01-02T03:05:05Z");
        let other = ReadyEvent {
            uid: "u2".into(),
            ..event.clone()
        };
        assert_ne!(other.record().event_name(), event.record().event_name());
    }
}
