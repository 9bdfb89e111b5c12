use evenkeel_shared::{
    autoscaling::{AutoscalerStatus, FederatedHPA, report::WorkloadSample},
    condition,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    decision::{Obstacle, decide, not_scaled},
    workload::{ClusterShare, Pin, Workload},
};

/// An autoscaler that is read back from its JSON for each decision, as after a restart.
struct Autoscaler {
    object: Value,
    replicas: i32,
    is_divided: bool,
    /// The most replicas that can be placed.
    capacity: i32,
    pinned: &'static [&'static str],
    pin: Pin,
    /// The clusters that get none of the growth.
    full: &'static [&'static str],
}

/// A cluster's share, which is negative if it is leaving, and its sample unless it is not Ready.
type Share = (i64, Option<Value>);

fn cpu(pods: i64, percent: i64) -> Share {
    let sums =
        json!({"value": pods * percent, "measured": {"count": pods, "requests": pods * 100}});
    (
        pods,
        Some(json!({"pods": pods, "readyPods": pods, "metrics": [sums]})),
    )
}

fn value(pods: i64, units: i64) -> Share {
    (
        pods,
        Some(json!({"pods": pods, "readyPods": pods, "metrics": [{"value": units * 1000}]})),
    )
}

fn unreadable(pods: i64) -> Share {
    (
        pods,
        Some(json!({"pods": pods, "readyPods": pods, "metrics": [{"error": "not served"}]})),
    )
}

fn queue(scope: &str) -> Value {
    json!({"type": "External", "external": {"metric": {"name": "queue"}, "scope": scope, "target": {"averageValue": "10"}}})
}

impl Autoscaler {
    /// Creates an autoscaler for 50% of CPU without windows or policies, with some `changes` of that spec.
    fn new(replicas: i32, changes: &Value) -> Self {
        let rules = json!({"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 1000, "periodSeconds": 1}]});
        let mut spec = json!({"maxReplicas": 100, "behavior": {"scaleUp": rules, "scaleDown": rules},
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"averageUtilization": 50}}}]});
        for (field, value) in changes.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        Self {
            object: json!({"spec": spec}),
            replicas,
            is_divided: true,
            capacity: i32::MAX,
            pinned: &[],
            pin: Pin::Override,
            full: &[],
        }
    }

    fn decide(&mut self, second: i64, shares: &[Share]) -> i32 {
        let samples: Vec<Option<WorkloadSample>> = (shares.iter())
            .map(|(_, sample)| serde_json::from_value(json!(sample)).unwrap())
            .collect();
        let clusters = ["a", "b", "c"].into_iter().zip(shares).zip(&samples);
        let clusters = clusters.map(|((name, (assigned, _)), sample)| ClusterShare {
            name,
            assigned: assigned.abs(),
            is_leaving: *assigned < 0,
            is_ready: sample.is_some(),
            pin: self.pinned.contains(&name).then_some(self.pin),
            takes_growth: !self.full.contains(&name),
            sample: sample.as_ref().ok_or("is not Ready"),
        });
        let workload = Workload {
            replicas: self.replicas,
            is_divided: self.is_divided,
            has_selector: true,
            clusters: clusters.collect(),
        };
        let obstacle = |replicas| {
            (replicas > self.capacity).then(|| Obstacle {
                reason: "QuotaExceeded".into(),
                message: "The quota is full.".into(),
            })
        };
        let object: FederatedHPA = serde_json::from_value(self.object.clone()).unwrap();
        let now = Timestamp::from_second(1_800_000_000 + second).unwrap();
        let status = decide(&object, &workload, obstacle, now);
        (self.replicas, self.object["status"]) = (status.desired_replicas, json!(status));
        self.replicas
    }

    fn condition(&self, type_: &str) -> String {
        let status: AutoscalerStatus =
            serde_json::from_value(self.object["status"].clone()).unwrap();
        let found = condition::find(&status.conditions, type_).unwrap();
        format!("{} {}: {}", found.status, found.reason, found.message)
    }
}

#[test]
fn a_silent_cluster_is_named_and_lets_the_workload_grow_but_not_shrink() {
    // The other cluster comes to need 12. The silent one keeps its 4.
    for (silent, why, grown) in [
        ((4, None), "b is not Ready", 16),
        (unreadable(4), "b cannot read cpu: not served", 16),
    ] {
        let mut autoscaler = Autoscaler::new(8, &json!({}));
        assert_eq!(autoscaler.decide(0, &[cpu(4, 5), silent.clone()]), 8);
        assert_eq!(
            autoscaler.condition("ScalingLimited"),
            format!("True ClusterSilent: The workload is not scaled down while {why}.")
        );
        assert_eq!(autoscaler.decide(15, &[cpu(4, 150), silent]), grown);
        assert!(autoscaler.condition("MetricsComplete").contains(why));
        assert_eq!(autoscaler.decide(30, &[cpu(8, 10), cpu(4, 5)]), 2);
    }
}

#[test]
fn the_other_clusters_make_up_for_one_whose_replicas_are_pinned() {
    // The load needs 12 pods, and `a` runs 2 whatever its share.
    for (is_divided, before, after) in [(false, 4, 10), (true, 8, 14)] {
        let mut autoscaler = Autoscaler::new(before, &json!({}));
        (autoscaler.is_divided, autoscaler.pinned) = (is_divided, &["a"]);
        let shares = [(4, cpu(2, 100).1), cpu(4, 100)];
        assert_eq!(autoscaler.decide(0, &shares), after);
        autoscaler.pinned = &["a", "b"];
        assert_eq!(autoscaler.decide(15, &[cpu(2, 400), cpu(4, 400)]), after);
        let limited = autoscaler.condition("ScalingLimited");
        assert!(limited.starts_with("True ReplicasPinned"), "{limited}");
    }
}

#[test]
fn replicas_without_pods_or_metrics_cause_no_wrong_change() {
    let mut autoscaler = Autoscaler::new(8, &json!({}));
    assert_eq!(autoscaler.decide(0, &[cpu(4, 75), (4, cpu(0, 0).1)]), 8);
    // All growth goes to the silent cluster, and relieves nothing.
    autoscaler.full = &["a"];
    for second in 1..10 {
        let share = i64::from(autoscaler.replicas) - 4;
        assert_eq!(
            autoscaler.decide(second, &[cpu(4, 125), unreadable(share)]),
            10
        );
    }
    assert!(
        autoscaler
            .condition("ScalingLimited")
            .starts_with("True ClusterSilent")
    );
}

#[test]
fn a_cluster_weighs_no_more_than_its_share() {
    let sample = |sums: Value| (1, Some(json!({"pods": 200, "metrics": [sums]})));
    let many = json!({"count": 200, "requests": 20_000});
    for (sums, expected) in [
        (json!({"value": 1_000_000, "measured": many}), 66),
        (json!({"missing": many}), 36),
        (
            json!({"measured": many, "missing": {"count": 1, "requests": 100}}),
            36,
        ),
        (json!({"measured": {"count": 1, "requests": 1}}), 40),
    ] {
        let mut autoscaler = Autoscaler::new(10, &json!({}));
        let replicas = autoscaler.decide(0, &[cpu(9, 200), sample(sums.clone())]);
        assert!(
            (expected - 1..=expected).contains(&replicas),
            "{replicas} for {sums}"
        );
    }
}

#[test]
fn a_change_that_keeps_failing_is_reported_once() {
    let mut autoscaler = Autoscaler::new(4, &json!({}));
    let statuses = [0, 15, 30].map(|second| {
        let before: FederatedHPA = serde_json::from_value(autoscaler.object.clone()).unwrap();
        autoscaler.replicas = 4;
        assert_eq!(autoscaler.decide(second, &[cpu(4, 100)]), 8);
        let decided = serde_json::from_value(autoscaler.object["status"].take()).unwrap();
        let now = Timestamp::from_second(1_800_000_000 + second).unwrap();
        autoscaler.object["status"] = json!(not_scaled(&before, decided, "too many", now));
        autoscaler.object["status"].clone()
    });
    assert!(
        statuses
            .iter()
            .all(|status| *status == statuses[0] && status["lastDecision"].is_null()),
        "{statuses:?}"
    );
    assert!(
        autoscaler
            .condition("AbleToScale")
            .starts_with("False FailedUpdateScale")
    );
}

#[test]
fn the_window_starts_anew_when_a_silent_cluster_returns() {
    for while_silent in [[cpu(4, 5), (4, None)], [(4, None), (4, None)]] {
        let mut autoscaler = Autoscaler::new(8, &json!({"behavior": null}));
        let idle = [cpu(4, 5), cpu(4, 5)];
        autoscaler.decide(0, &idle);
        assert_eq!(autoscaler.decide(200, &while_silent), 8);
        let replicas = [1000, 1299, 1300].map(|second| autoscaler.decide(second, &idle));
        assert_eq!(replicas, [8, 8, 1]);
    }
}

#[test]
fn a_duplicated_workload_gets_the_replicas_of_one_copy() {
    for (shares, expected) in [
        (vec![cpu(4, 100), cpu(4, 50)], 6),
        (vec![cpu(4, 100), cpu(4, 100), (4, None)], 8),
        // A copy that is leaving hands its load over.
        (vec![cpu(4, 50), (-4, cpu(4, 100).1)], 12),
        // A copy without pods takes no load.
        (vec![cpu(4, 75), (4, cpu(0, 0).1)], 6),
    ] {
        let mut autoscaler = Autoscaler::new(4, &json!({}));
        autoscaler.is_divided = false;
        assert_eq!(autoscaler.decide(0, &shares), expected, "{shares:?}");
    }
}

#[test]
fn a_local_metric_is_added_up_and_a_shared_one_counts_once() {
    for (scope, shares, expected) in [
        ("Local", vec![value(2, 60), value(2, 60)], 12),
        ("Shared", vec![value(2, 60), value(2, 60)], 6),
        ("Local", vec![value(2, 10), unreadable(2)], 4),
        // One cluster's adapter is enough for a shared metric.
        ("Shared", vec![value(2, 10), unreadable(2)], 1),
        ("Shared", vec![value(2, 10), (2, None)], 4),
        ("Shared", vec![value(2, 60), (2, None)], 6),
        ("Shared", vec![unreadable(2), unreadable(2)], 4),
        (
            "Shared",
            vec![value(2, 60), value(1, 1_000_000), value(1, 60)],
            6,
        ),
        ("Shared", vec![value(2, 60), value(2, 0)], 6),
    ] {
        let mut autoscaler = Autoscaler::new(4, &json!({"metrics": [queue(scope)]}));
        assert_eq!(
            autoscaler.decide(0, &shares),
            expected,
            "{scope} {shares:?}"
        );
    }
}

#[test]
fn absurd_numbers_of_one_cluster_are_bounded() {
    let sums = |value: i64, count: i64, requests: i64| {
        let sums = json!({"value": value, "measured": {"count": count, "requests": requests}});
        (1, Some(json!({"pods": 1, "metrics": [sums]})))
    };
    for (absurd, expected, why) in [
        (sums(i64::MAX, 1, 100), 19, "more than 10 times its target"),
        (sums(0, 1, i64::MAX), 10, "requests of more than 10 times"),
        (sums(0, i64::MAX, 100), 10, "not plausible"),
        (sums(0, -1, 100), 10, "not plausible"),
        (sums(i64::MIN, 1, 100), 10, "negative"),
        ((1, Some(json!({}))), 10, "omits a metric"),
    ] {
        let mut autoscaler = Autoscaler::new(10, &json!({}));
        assert_eq!(
            autoscaler.decide(0, &[cpu(9, 50), absurd]),
            expected,
            "{why}"
        );
        let said = autoscaler.condition("MetricsComplete");
        assert!(said.contains(" b ") && said.contains(why), "{said}");
    }
}

#[test]
fn the_policies_limit_the_rate_across_restarts() {
    let rules = |type_: &str, value: i32| json!({"stabilizationWindowSeconds": 0, "policies": [{"type": type_, "value": value, "periodSeconds": 60}]});
    let behavior = json!({"scaleUp": rules("Pods", 2), "scaleDown": rules("Percent", 50)});
    let mut autoscaler = Autoscaler::new(
        4,
        &json!({"metrics": [queue("Shared")], "behavior": behavior}),
    );
    let steps = [(0, 200), (59, 200), (60, 200), (120, 0), (179, 0), (180, 0)];
    let replicas = steps.map(|(second, length)| autoscaler.decide(second, &[value(4, length)]));
    assert_eq!(replicas, [6, 6, 8, 4, 4, 2]);
    assert!(
        autoscaler
            .condition("ScalingLimited")
            .contains("ScaleDownLimit")
    );
}

#[test]
fn the_window_for_growing_waits_for_a_lasting_load() {
    let behavior = json!({"scaleUp": {"stabilizationWindowSeconds": 60}});
    let mut autoscaler = Autoscaler::new(4, &json!({"behavior": behavior}));
    let steps = [(0, 100), (30, 50), (45, 100), (104, 100), (105, 100)];
    let replicas = steps.map(|(second, percent)| autoscaler.decide(second, &[cpu(4, percent)]));
    assert_eq!(replicas, [4, 4, 4, 4, 8]);
}

#[test]
fn the_workload_grows_as_far_as_it_can_be_placed() {
    for capacity in 3..=16 {
        let mut autoscaler = Autoscaler::new(4, &json!({}));
        autoscaler.capacity = capacity;
        assert_eq!(autoscaler.decide(0, &[cpu(4, 200)]), capacity.max(4));
        let limited = autoscaler.condition("ScalingLimited");
        assert_eq!(
            limited.starts_with("True QuotaExceeded"),
            capacity < 16,
            "{limited}"
        );
    }
}

#[test]
fn the_status_rests_while_the_metrics_only_waver() {
    for (most, capacity, percent) in [(100, 100, 50), (100, 50, 200), (50, 100, 200)] {
        let mut autoscaler = Autoscaler::new(50, &json!({"behavior": null, "maxReplicas": most}));
        autoscaler.capacity = capacity;
        autoscaler.decide(0, &[cpu(50, percent)]);
        let before = autoscaler.object.clone();
        for second in (15..4000).step_by(15) {
            autoscaler.decide(second, &[cpu(50, percent - second % 2)]);
            assert_eq!(autoscaler.object, before, "at {second} s");
        }
        autoscaler.decide(4000, &[cpu(50, percent * 108 / 100)]);
        assert_ne!(autoscaler.object, before);
    }
}

#[test]
fn the_bounds_need_no_metrics_and_zero_replicas_are_left_alone() {
    for (replicas, expected) in [(0, 0), (1, 3), (4, 4), (9, 5)] {
        let mut autoscaler =
            Autoscaler::new(replicas, &json!({"minReplicas": 3, "maxReplicas": 5}));
        assert_eq!(autoscaler.decide(0, &[unreadable(1)]), expected);
    }
}

#[test]
fn the_reporting_clusters_get_their_pods_beside_a_silent_one() {
    // The load in `a` needs 4 pods, and the policy divides evenly.
    let mut autoscaler = Autoscaler::new(4, &json!({}));
    for second in 0..6 {
        let silent = i64::from(autoscaler.replicas + 1) / 2;
        let pods = i64::from(autoscaler.replicas) - silent;
        autoscaler.decide(second, &[cpu(pods, 200 / pods), unreadable(silent)]);
    }
    assert_eq!(autoscaler.replicas, 8);
}

#[test]
fn a_cluster_that_rejects_is_named_and_made_up_for() {
    let mut autoscaler = Autoscaler::new(8, &json!({}));
    (autoscaler.pinned, autoscaler.pin) = (&["b"], Pin::Rejection);
    assert_eq!(autoscaler.decide(0, &[cpu(4, 75), (4, cpu(2, 75).1)]), 11);
    let limited = autoscaler.condition("ScalingLimited");
    assert!(
        limited.starts_with("True ReplicasPinned") && limited.contains("b rejects"),
        "{limited}"
    );
    // Fewer pods may be accepted.
    autoscaler.pinned = &["a", "b"];
    assert_eq!(
        autoscaler.decide(15, &[(6, cpu(2, 25).1), (5, cpu(2, 25).1)]),
        2
    );
}

#[test]
fn the_template_rises_at_once_to_the_pods_of_the_members_autoscalers() {
    let scaled = |share: i64, pods: i64, percent: i64| {
        let mut sample = cpu(pods, percent).1.unwrap();
        sample["memberAutoscaler"] = "own".into();
        (share, Some(sample))
    };
    for (is_divided, before, shares, expected) in [
        (true, 2, [scaled(1, 9, 50), scaled(1, 5, 50)], 14),
        (true, 14, [scaled(7, 9, 5), scaled(7, 5, 5)], 14),
        (true, 6, [scaled(3, 7, 50), cpu(3, 50)], 10),
        (false, 2, [scaled(2, 9, 50), scaled(2, 5, 50)], 9),
    ] {
        let mut autoscaler = Autoscaler::new(
            before,
            &json!({"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}}),
        );
        autoscaler.is_divided = is_divided;
        assert_eq!(autoscaler.decide(0, &shares), expected, "{shares:?}");
    }
}
