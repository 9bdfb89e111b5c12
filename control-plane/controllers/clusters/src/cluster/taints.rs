//! Evaluates ClusterTaintPolicies, which add and remove taints based on a cluster's conditions.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use evenkeel_placement::{affinity, fleet::ClusterView};
use evenkeel_shared::{
    condition,
    policy::{ClusterTaintPolicySpec, MatchCondition, MatchConditionOperator, PolicyTaint},
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Time};

/// How long a condition must keep its status before policies match it, so that a flapping condition evicts nothing.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(5);

/// The status of each condition of a cluster, by condition type.
pub type Conditions = BTreeMap<String, String>;

/// When each condition of each cluster took its current status, on this process's monotonic clock.
#[derive(Debug, Default)]
pub struct ConditionHistory {
    clusters: HashMap<String, BTreeMap<String, (String, Duration)>>,
}

impl ConditionHistory {
    /// Records a cluster's conditions. Returns the stable ones, and the time until the next one becomes stable.
    pub(crate) fn observe(
        &mut self,
        cluster: &str,
        conditions: &Conditions,
        now: Duration,
    ) -> (Conditions, Option<Duration>) {
        let known = self.clusters.entry(cluster.to_owned()).or_default();
        known.retain(|type_, _| conditions.contains_key(type_));
        let mut steady = Conditions::new();
        let mut next = None::<Duration>;
        for (type_, status) in conditions {
            let entry = known
                .entry(type_.clone())
                .or_insert_with(|| (status.clone(), now));
            if entry.0 != *status {
                *entry = (status.clone(), now);
            }
            let left = (entry.1 + STABLE_AFTER).saturating_sub(now);
            if left.is_zero() {
                steady.insert(type_.clone(), status.clone());
            } else {
                next = Some(next.map_or(left, |next| next.min(left)));
            }
        }
        (steady, next)
    }

    /// Drops the history of a deleted cluster.
    pub(crate) fn forget(&mut self, cluster: &str) {
        self.clusters.remove(cluster);
    }
}

/// The taints that policies add to or remove from one cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaintChanges {
    pub add: Vec<PolicyTaint>,
    pub remove: Vec<PolicyTaint>,
}

/// Returns the taint changes that the policies request, in policy order. An empty list of conditions never matches, and
/// neither does a condition that is absent or not yet stable.
pub fn requested_changes<'a>(
    policies: impl IntoIterator<Item = &'a ClusterTaintPolicySpec>,
    cluster: &ClusterView,
    steady: &Conditions,
) -> TaintChanges {
    let mut requested_changes = TaintChanges::default();
    for policy in policies {
        if !is_targeted(policy, cluster) {
            continue;
        }
        let holds = |conditions: &[MatchCondition]| {
            !conditions.is_empty() && conditions.iter().all(|one| condition_matches(one, steady))
        };
        if holds(&policy.add_on_conditions) {
            requested_changes.add.extend(policy.taints.iter().cloned());
        }
        if holds(&policy.remove_on_conditions) {
            requested_changes
                .remove
                .extend(policy.taints.iter().cloned());
        }
    }
    requested_changes
}

fn condition_matches(matcher: &MatchCondition, steady: &Conditions) -> bool {
    steady.get(&matcher.condition_type).is_some_and(|status| {
        let named = matcher.status_values.contains(status);
        match &matcher.operator {
            Some(MatchConditionOperator::In) => named,
            Some(MatchConditionOperator::NotIn) => !named,
            Some(MatchConditionOperator::Other(_)) | None => false,
        }
    })
}

/// Applies the changes to `taints`. A taint in `current` keeps its `timeAdded`. Removal wins if both are requested.
pub fn apply(
    taints: &mut Vec<Taint>,
    current: &[Taint],
    requested_changes: &TaintChanges,
    now: Timestamp,
) {
    for wanted in &requested_changes.add {
        let same = |taint: &&Taint| taint.key == wanted.key && taint.effect == wanted.effect;
        if taints.iter().any(|taint| same(&taint)) {
            continue;
        }
        let existing = current.iter().find(same).cloned();
        taints.push(existing.unwrap_or_else(|| Taint {
            key: wanted.key.clone(),
            value: (!wanted.value.is_empty()).then(|| wanted.value.clone()),
            effect: wanted.effect.clone(),
            time_added: Some(Time(condition::whole_second(now))),
        }));
    }
    for unwanted in &requested_changes.remove {
        taints.retain(|taint| taint.key != unwanted.key || taint.effect != unwanted.effect);
    }
}

pub(super) fn is_targeted(policy: &ClusterTaintPolicySpec, cluster: &ClusterView) -> bool {
    let target = policy.target_clusters.as_ref();
    target.is_none_or(|target| affinity::matches(target, cluster))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn conditions(given: &[(&str, &str)]) -> Conditions {
        let owned = |(type_, status): &(&str, &str)| ((*type_).to_owned(), (*status).to_owned());
        given.iter().map(owned).collect()
    }

    #[test]
    fn conditions_match_only_once_stable() {
        let s = Duration::from_secs;
        let (up, down) = (
            conditions(&[("Ready", "True")]),
            conditions(&[("Ready", "False")]),
        );
        let mut memory = ConditionHistory::default();
        let table = [
            (0, &up, false, Some(5)),
            (4, &up, false, Some(1)),
            (5, &up, true, None),
            (6, &down, false, Some(5)),
            (8, &up, false, Some(5)),
            (10, &down, false, Some(5)),
            (12, &up, false, Some(5)),
            (17, &up, true, None),
        ];
        for (at, given, steady, next) in table {
            let (found, again) = memory.observe("a", given, s(at));
            assert_eq!((!found.is_empty(), again), (steady, next.map(s)), "at {at}");
        }
    }

    #[test]
    fn policies_add_and_remove_taints() {
        let policy: ClusterTaintPolicySpec = serde_json::from_value(json!({
            "targetClusters": {"clusterNames": ["a"]},
            "addOnConditions": [
                {"conditionType": "Ready", "operator": "NotIn", "statusValues": ["True"]},
                {"conditionType": "Network", "operator": "In", "statusValues": ["Broken", "Slow"]}],
            "removeOnConditions": [{"conditionType": "Ready", "operator": "In", "statusValues": ["True"]}],
            "taints": [{"key": "trouble", "value": "yes", "effect": "NoExecute"}],
        }))
        .unwrap();
        let table = [
            (
                "all hold",
                "a",
                &[("Ready", "False"), ("Network", "Slow")][..],
                (1, 0),
            ),
            (
                "one does not",
                "a",
                &[("Ready", "False"), ("Network", "Fine")],
                (0, 0),
            ),
            ("one is absent", "a", &[("Ready", "False")], (0, 0)),
            (
                "another cluster",
                "b",
                &[("Ready", "False"), ("Network", "Slow")],
                (0, 0),
            ),
            (
                "recovered",
                "a",
                &[("Ready", "True"), ("Network", "Slow")],
                (0, 1),
            ),
        ];
        for (name, cluster, given, expected) in table {
            let view = ClusterView {
                name: cluster.into(),
                ..ClusterView::default()
            };
            let requested = requested_changes([&policy], &view, &conditions(given));
            assert_eq!(
                (requested.add.len(), requested.remove.len()),
                expected,
                "{name}"
            );
        }
        let none = ClusterTaintPolicySpec {
            taints: policy.taints.clone(),
            ..ClusterTaintPolicySpec::default()
        };
        let view = ClusterView::default();
        assert_eq!(
            requested_changes([&none], &view, &Conditions::new()),
            TaintChanges::default()
        );

        let now: Timestamp = "2026-01-02T03:04:05Z".parse().unwrap();
        let both = TaintChanges {
            add: policy.taints.clone(),
            remove: Vec::new(),
        };
        let mut taints = Vec::new();
        apply(&mut taints, &[], &both, now);
        assert_eq!(taints[0].value.as_deref(), Some("yes"));
        let current = taints.clone();
        let later = now + jiff::SignedDuration::from_secs(60);
        for mut before in [current.clone(), Vec::new()] {
            apply(&mut before, &current, &both, later);
            assert_eq!(before, current, "timeAdded is preserved");
        }
        let over = TaintChanges {
            add: policy.taints.clone(),
            remove: policy.taints.clone(),
        };
        apply(&mut taints, &current, &over, later);
        assert!(taints.is_empty());
    }
}
