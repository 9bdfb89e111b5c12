//! Slows an agent's routine status writes down while the control plane is overloaded.

use std::time::Duration;

use evenkeel_member::status::report::StatusReport;
use evenkeel_shared::cluster::{Cluster, ResourceSummary};
use tokio::time::Instant;

/// The longest pause, in status periods.
const MAX_PERIODS: u32 = 6;
/// A write that takes longer has waited in the control plane's queue. Slowing down then saves it the rejections, which are not free.
const SLOW_WRITE: Duration = Duration::from_secs(2);
/// The free capacity that may be lost without a report, in percent of the allocatable amount.
const UNREPORTED_PERCENT: i128 = 2;

/// The pause between status writes. It doubles with each write that is rejected with 429 or is slow, and is halved
/// with each other one, so a fleet settles at the rate that the control plane sustains.
#[derive(Clone, Debug)]
pub struct StatusPacer {
    period: Duration,
    /// The pause in periods. It is zero while the control plane keeps up.
    periods: u32,
    paused_until: Option<Instant>,
}

impl StatusPacer {
    /// Creates the pacer of an agent that reports every `period`.
    pub fn new(period: Duration) -> Self {
        Self {
            period,
            periods: 0,
            paused_until: None,
        }
    }

    /// Returns whether a write that is not urgent should be left out.
    pub fn is_paused(&self) -> bool {
        self.paused_until
            .is_some_and(|until| Instant::now() < until)
    }

    /// Records the end of a write that began at `started`. `is_rejected` means a 429.
    pub fn record(&mut self, started: Instant, is_rejected: bool) {
        self.periods = if is_rejected || started.elapsed() > SLOW_WRITE {
            (2 * self.periods).clamp(2, MAX_PERIODS)
        } else {
            self.periods / 2
        };
        // The jitter keeps the agents that were rejected together from returning together.
        let pause = (self.period * self.periods).mul_f64(rand::random_range(0.5..=1.0));
        self.paused_until = Some(Instant::now() + pause);
    }
}

/// Returns whether a report must be written even during a pause: it changes a condition, such as Ready, or shows much less free
/// capacity. The scheduler stops reserving capacity soon after a delivery, and would otherwise assign it twice.
pub(crate) fn is_urgent(report: &StatusReport, cluster: &Cluster) -> bool {
    let free = |summary: &ResourceSummary, resource: &String| {
        let [all, used, pending] = [
            &summary.allocatable,
            &summary.allocated,
            &summary.allocating,
        ]
        .map(|list| {
            list.get(resource)
                .map_or(0, |amount| i128::from(amount.milli_value()))
        });
        all - used - pending
    };
    let stored = cluster
        .status
        .as_ref()
        .and_then(|status| status.resource_summary.as_ref());
    let has_less_capacity = stored
        .zip(report.resources.as_ref())
        .is_some_and(|(before, now)| {
            before.allocatable.iter().any(|(resource, all)| {
                100 * (free(before, resource) - free(now, resource))
                    > UNREPORTED_PERCENT * i128::from(all.milli_value())
            })
        });
    has_less_capacity
        || report
            .patch(cluster)
            .is_some_and(|patch| patch["status"].get("conditions").is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_new_condition_and_a_loss_of_capacity_are_urgent() {
        let summary = |all: &str, used: &str| json!({"allocatable": {"cpu": all}, "allocated": {"cpu": used}});
        let ready = |status: &str| json!({"type": "Ready", "status": status, "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let status =
            json!({"conditions": [ready("True")], "resourceSummary": summary("100", "50")});
        let cluster: Cluster =
            from_value(json!({"metadata": {"name": "north"}, "status": status})).unwrap();
        for (status, all, used, expected) in [
            ("True", "100", "51", false),
            ("True", "100", "10", false),
            ("True", "100", "53", true),
            ("True", "90", "50", true),
            ("False", "100", "50", true),
        ] {
            let report = StatusReport {
                ready: from_value(ready(status)).unwrap(),
                resources: from_value(summary(all, used)).unwrap(),
                ..StatusReport::default()
            };
            assert_eq!(
                is_urgent(&report, &cluster),
                expected,
                "{status} {all} {used}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_slow_down_under_overload_and_recover() {
        let period = Duration::from_secs(10);
        let mut pacer = StatusPacer::new(period);
        let mut writes_in_100_periods = async |took: u64, is_rejected: bool| {
            let mut writes = 0;
            for _ in 0..100 {
                if !pacer.is_paused() {
                    writes += 1;
                    let started = Instant::now();
                    tokio::time::sleep(Duration::from_secs(took)).await;
                    pacer.record(started, is_rejected);
                }
                tokio::time::sleep(period).await;
            }
            writes
        };
        for (took, is_rejected) in [(0, true), (3, false)] {
            assert_eq!(writes_in_100_periods(0, false).await, 100);
            assert!((16..=36).contains(&writes_in_100_periods(took, is_rejected).await));
            assert!(writes_in_100_periods(0, false).await >= 90);
        }
    }
}
