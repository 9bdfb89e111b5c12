//! Taint-based eviction: finds the target clusters with a `NoExecute` taint that the binding does not tolerate.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    moves::{DRAIN_FORCE, TAINT_OUT_OF_SERVICE},
    policy::PurgeMode,
    taint,
    taint::Eviction,
    well_known,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Taint, Toleration};

use super::{FailoverRules, TAINT_PRODUCER, TAINT_REASON, observed::ObservedState};

/// An eviction from one cluster that should start now.
#[derive(Clone, Debug, PartialEq)]
pub struct DueEviction {
    pub cluster: String,
    /// The task's `reason`, in CamelCase.
    pub reason: &'static str,
    /// The cause in words, for the task and for Events.
    pub message: String,
    pub producer: &'static str,
    pub purge: PurgeMode,
    /// The grace period in seconds, if the policy sets one.
    pub grace: Option<i32>,
    /// The preserved state, as labels for the replacement.
    pub state: BTreeMap<String, String>,
    /// Whether to evict even if no other cluster joins the placement or gains replicas.
    pub is_forced: bool,
}

/// The evictions that are due now, and the seconds until the next one may be.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DueEvictions {
    pub now: Vec<DueEviction>,
    pub requeue_after: Option<i64>,
}

impl DueEvictions {
    pub(crate) fn requeue_within(&mut self, seconds: i64) {
        self.requeue_after = Some(
            self.requeue_after
                .map_or(seconds, |requeue_after| requeue_after.min(seconds)),
        );
    }
}

/// Returns the tolerations that the placement has itself.
pub(crate) fn given_tolerations(spec: &ResourceBindingSpec) -> &[Toleration] {
    spec.placement
        .as_ref()
        .map_or(&[], |placement| &placement.cluster_tolerations)
}

/// Returns whether an administrator has declared that nothing runs in a cluster.
pub(crate) fn is_out_of_service(view: &ClusterView) -> bool {
    view.taints
        .iter()
        .any(|taint| taint.key == TAINT_OUT_OF_SERVICE)
}

/// Returns whether workloads leave a cluster even without a replacement.
pub(crate) fn is_force_drained(view: &ClusterView) -> bool {
    (view.taints.iter()).any(|taint| {
        taint.key == well_known::TAINT_DRAIN && taint.value.as_deref() == Some(DRAIN_FORCE)
    })
}

/// Returns whether a taint is an administrator's order, which evicts without `--failover`.
fn is_order(taint: &Taint) -> bool {
    [well_known::TAINT_DRAIN, TAINT_OUT_OF_SERVICE].contains(&taint.key.as_str())
}

/// Returns the placement's tolerations, followed by the default tolerations of the not-ready and unreachable taints.
pub fn tolerations(spec: &ResourceBindingSpec, rules: FailoverRules) -> Vec<Toleration> {
    let mut all = given_tolerations(spec).to_vec();
    for key in [well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE] {
        all.push(Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(well_known::NO_EXECUTE.to_owned()),
            toleration_seconds: Some(rules.toleration),
            ..Toleration::default()
        });
    }
    all
}

/// Returns whether a cluster is being drained or is out of service, and the binding does not tolerate that any longer.
pub fn is_drained(view: &ClusterView, spec: &ResourceBindingSpec, now: Timestamp) -> bool {
    let (tolerations, mut drains) = (
        given_tolerations(spec),
        view.taints.iter().filter(|taint| is_order(taint)),
    );
    drains.any(|drain| {
        taint::eviction(std::slice::from_ref(drain), tolerations, now) == Eviction::Now
    })
}

/// Returns the fleet without the clusters from which a new Work would be evicted at once, although the scheduler's own filter
/// admits them, because their taints are tolerated for a time.
pub fn schedulable_fleet<'a>(
    spec: &ResourceBindingSpec,
    fleet: &'a [Arc<ClusterView>],
    rules: FailoverRules,
    now: Timestamp,
) -> Cow<'a, [Arc<ClusterView>]> {
    let evicts = |view: &ClusterView| {
        let mut taints = view.taints.iter();
        taints.any(|taint| {
            taint.effect == well_known::NO_EXECUTE && (rules.enabled || is_order(taint))
        })
    };
    if !fleet.iter().any(|view| evicts(view)) {
        return Cow::Borrowed(fleet);
    }
    let tolerations = tolerations(spec, rules);
    let targets: BTreeSet<&str> = spec.clusters.iter().map(|one| one.name.as_str()).collect();
    let stays = |view: &&Arc<ClusterView>| {
        !evicts(view)
            || targets.contains(view.name.as_str())
            || taint::first_untolerated(&view.taints, given_tolerations(spec)).is_some()
            || taint::eviction(&view.taints, &tolerations, now) != Eviction::Now
    };
    fleet.iter().filter(stays).cloned().collect()
}

/// Returns the purge mode of the policy's cluster failover. The default is `Gracefully`.
///
/// `Directly` does not apply to those of Kubernetes' kinds that have no pods, because they leave after the pods that use them.
pub fn purge_mode(spec: &ResourceBindingSpec) -> PurgeMode {
    let failover = spec.failover.as_ref();
    let cluster = failover.and_then(|failover| failover.cluster.as_ref());
    cluster
        .and_then(|cluster| cluster.purge_mode.clone())
        .filter(|mode| *mode != PurgeMode::Directly || !crate::binding::only_serves_pods(spec))
        .unwrap_or(PurgeMode::Gracefully)
}

/// Returns the evictions that the taints of a binding's target clusters require.
pub fn due_evictions(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> DueEvictions {
    due_evictions_since(spec, observed, rules, None)
}

/// Like [`due_evictions`]. For a cluster that is not Ready, tolerations start anew at `hold_ended`.
pub(crate) fn due_evictions_since(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    hold_ended: Option<Timestamp>,
) -> DueEvictions {
    let mut evictions = DueEvictions::default();
    let mut tolerated = None;
    for target in &spec.clusters {
        let Some(view) = observed.cluster(&target.name) else {
            continue;
        };
        let evicts = |taint: &&Taint| taint.effect == well_known::NO_EXECUTE;
        if view.terminating || !view.taints.iter().any(|taint| evicts(&taint)) {
            continue;
        }
        // A ClusterTaintPolicy removes its taint only a while after the cluster has returned.
        let untrusted_for = (observed.recently_ready.clusters.get(&target.name))
            .filter(|_| view.ready && !view.taints.iter().any(is_order));
        if let Some(seconds) = untrusted_for {
            evictions.requeue_within(*seconds);
            continue;
        }
        let tolerations = tolerated.get_or_insert_with(|| tolerations(spec, rules));
        let mut taints = Cow::Borrowed(&view.taints);
        if let Some(since) = hold_ended.filter(|_| !view.ready) {
            for added in taints
                .to_mut()
                .iter_mut()
                .filter_map(|taint| taint.time_added.as_mut())
            {
                added.0 = added.0.max(since);
            }
        }
        match taint::eviction(&taints, tolerations, observed.now) {
            Eviction::Never => {}
            Eviction::After(seconds) => evictions.requeue_within(seconds),
            Eviction::Now => {
                let taints = view.taints.iter().filter(evicts);
                let named: Vec<String> = taints.clone().map(format_taint).collect();
                // Any other taint is a request to drain the cluster, whereas a cluster that is not Ready may still run its pods.
                let given = given_tolerations(spec);
                let is_forced = taints
                    .filter(|taint| {
                        ![well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE]
                            .contains(&taint.key.as_str())
                    })
                    .any(|taint| {
                        let one = std::slice::from_ref(taint);
                        taint::eviction(one, given, observed.now) == Eviction::Now
                    });
                evictions.now.push(DueEviction {
                    cluster: target.name.clone(),
                    reason: TAINT_REASON,
                    message: format!("untolerated taint(s) {}", named.join(", ")),
                    producer: TAINT_PRODUCER,
                    purge: purge_mode(spec),
                    grace: None,
                    state: BTreeMap::new(),
                    is_forced,
                });
            }
        }
    }
    evictions
}

pub(crate) fn format_taint(taint: &Taint) -> String {
    let value = taint.value.as_deref().unwrap_or_default();
    let equals = if value.is_empty() { "" } else { "=" };
    format!("{}{equals}{value}:{}", taint.key, taint.effect)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::failover::observed::RecentlyReady;

    #[test]
    fn untolerated_taints_evict() {
        let now: jiff::Timestamp = "2026-01-02T03:10:00Z".parse().unwrap();
        let taint = |key: &str, ago: i64| Taint {
            key: key.into(),
            effect: well_known::NO_EXECUTE.into(),
            value: None,
            time_added: Some(Time(now - jiff::SignedDuration::from_secs(ago))),
        };
        let unreachable = well_known::TAINT_UNREACHABLE;
        let for_ = |seconds: i64| json!([{"key": unreachable, "operator": "Exists", "tolerationSeconds": seconds}]);
        let always = json!([{"key": unreachable, "operator": "Exists"}]);
        let table = [
            ("no taint", vec![], json!([]), (0, None), false),
            (
                "not Ready for a while",
                vec![taint(unreachable, 100)],
                json!([]),
                (0, Some(200)),
                false,
            ),
            (
                "not Ready for long",
                vec![taint(unreachable, 300)],
                json!([]),
                (1, None),
                false,
            ),
            (
                "for long, and tolerated for longer",
                vec![taint(unreachable, 300)],
                for_(600),
                (0, Some(300)),
                false,
            ),
            (
                "for a while, and not tolerated",
                vec![taint(unreachable, 1)],
                for_(0),
                (1, None),
                false,
            ),
            (
                "tolerated forever",
                vec![taint(unreachable, 9000)],
                always.clone(),
                (0, None),
                false,
            ),
            (
                "a drain taint",
                vec![taint("drain", 0)],
                json!([]),
                (1, None),
                true,
            ),
            (
                "both",
                vec![taint(unreachable, 0), taint("drain", 0)],
                always,
                (1, None),
                true,
            ),
            (
                "not Ready for long, and a tolerated drain taint",
                vec![taint(unreachable, 300), taint("drain", 0)],
                json!([{"key": "drain", "operator": "Exists"}]),
                (1, None),
                false,
            ),
        ];
        for (name, taints, tolerations, (count, requeue_after), is_forced) in table {
            let fleet = [Arc::new(ClusterView {
                name: "a".into(),
                taints,
                ..ClusterView::default()
            })];
            let spec: ResourceBindingSpec = serde_json::from_value(json!({
                "clusters": [{"name": "a", "replicas": 2}, {"name": "gone", "replicas": 2}],
                "placement": {"clusterTolerations": tolerations},
            }))
            .unwrap();
            let works = BTreeMap::new();
            let returned = RecentlyReady::default();
            let behind = BTreeSet::new();
            let observed = ObservedState {
                works: &works,
                fleet: &fleet,
                recently_ready: &returned,
                outdated: &behind,
                generation: 1,
                now,
            };
            let evictions = due_evictions(&spec, observed, FailoverRules::default());
            assert_eq!(
                (evictions.now.len(), evictions.requeue_after),
                (count, requeue_after),
                "{name}"
            );
            assert!(
                evictions.now.iter().all(|due| due.is_forced == is_forced),
                "{name}"
            );
        }
    }
}
