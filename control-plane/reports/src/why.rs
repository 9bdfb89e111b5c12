//! Gives the numbers and the labels behind a placement.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::{affinity, fleet::ClusterView, selector};
use evenkeel_shared::{
    binding::ResourceBinding,
    explanation::{ClusterGroup, ExplanationStatus},
    placement::{ClusterAffinity, ReplicaSchedulingType},
};

/// The most groups into which one is split. A label may have another value in every cluster.
const MAX_SPLIT: usize = 20;

/// Adds to each chosen cluster what has decided its share, and says of each cluster outside the affinity what it lacks.
pub(super) fn add_details(
    status: &mut ExplanationStatus,
    binding: &ResourceBinding,
    view: impl Fn(&str) -> Option<Arc<ClusterView>>,
) {
    for one in status.clusters.iter_mut().filter(|one| one.replicas > 0) {
        let basis = view(&one.name).and_then(|view| basis(binding, &view, one.room));
        let basis = basis.map(|basis| format!(", {basis}")).unwrap_or_default();
        one.reason = format!(
            "{} ({} of {} replicas{basis})",
            one.reason, one.replicas, binding.spec.replicas
        );
    }
    let Some(affinity) = deciding_affinity(binding, status.scheduled == Some(true)) else {
        return;
    };
    let split = |group: ClusterGroup| {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for name in &group.names {
            let why = view(name).and_then(|view| mismatch(affinity, &view));
            parts.entry(why).or_default().push(name.clone());
        }
        if parts.len() > MAX_SPLIT || usize::try_from(group.count) != Ok(group.names.len()) {
            return vec![group];
        }
        let part = |(why, names): (Option<String>, Vec<String>)| ClusterGroup {
            reason: why.unwrap_or_else(|| group.reason.clone()),
            count: i64::try_from(names.len()).unwrap_or(i64::MAX),
            names,
        };
        parts.into_iter().map(part).collect()
    };
    status.others = (std::mem::take(&mut status.others)
        .into_iter()
        .flat_map(split))
    .collect();
}

fn basis(binding: &ResourceBinding, cluster: &ClusterView, room: Option<i64>) -> Option<String> {
    let strategy = binding
        .spec
        .placement
        .as_ref()?
        .replica_scheduling
        .as_ref()?;
    if strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated) {
        return None;
    }
    let rules = (strategy
        .weight_preference
        .iter()
        .filter(|one| one.dynamic_weight.is_none()))
    .flat_map(|one| &one.static_weight_list);
    let weight = (rules.filter(|rule| affinity::matches(&rule.target_cluster, cluster)))
        .map(|rule| rule.weight)
        .max();
    (weight.map(|weight| format!("weight {weight}")))
        .or(room.map(|room| format!("capacity for {room}")))
}

/// Returns the affinity that was tried last, unless it overflows into further clusters.
fn deciding_affinity(binding: &ResourceBinding, is_scheduled: bool) -> Option<&ClusterAffinity> {
    let placement = binding.spec.placement.as_ref()?;
    let observed = binding
        .status
        .as_ref()
        .map(|status| &status.scheduler_observed_affinity_name);
    let term = (placement.cluster_affinities.iter())
        .rfind(|term| !is_scheduled || Some(&term.affinity_name) == observed);
    let term = term.filter(|term| term.overflow_affinities.is_empty());
    (term.map(|term| &term.affinity)).or(placement.cluster_affinity.as_ref())
}

/// Returns the first part of an affinity that a cluster does not meet.
fn mismatch(affinity: &ClusterAffinity, cluster: &ClusterView) -> Option<String> {
    if affinity::matches(affinity, cluster) {
        return None;
    }
    let has = |key: &str| {
        (cluster.labels.get(key)).map_or_else(
            || format!("no label {key}"),
            |value| format!("{key}={value}"),
        )
    };
    let labels = affinity.label_selector.iter();
    let pairs = (labels
        .clone()
        .flat_map(|one| one.match_labels.iter().flatten()))
    .filter(|(key, value)| cluster.labels.get(*key) != Some(value))
    .map(|(key, value)| format!("needs {key}={value}, has {}", has(key)));
    let expressions =
        (labels.flat_map(|one| one.match_expressions.iter().flatten())).filter_map(|part| {
            let (key, values) = (&part.key, part.values.as_deref().unwrap_or_default());
            let needed = match part.operator.as_str() {
                "Exists" => format!("a label {key}"),
                "DoesNotExist" => format!("no label {key}"),
                operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(", ")),
            };
            let is_met = selector::requirement(
                &part.operator,
                values,
                cluster.labels.get(key).map(String::as_str),
            );
            (is_met != Some(true)).then(|| format!("needs {needed}, has {}", has(key)))
        });
    Some(if affinity.exclude.contains(&cluster.name) {
        "is in the policy's exclude".to_owned()
    } else if !affinity.cluster_names.is_empty() && !affinity.cluster_names.contains(&cluster.name)
    {
        "is not in the policy's clusterNames".to_owned()
    } else {
        pairs.chain(expressions).next().unwrap_or_else(|| {
            format!("does not match the policy's fieldSelector, with provider {:?}, region {:?} and zones {:?}", cluster.provider, cluster.region, cluster.zones)
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_mismatch_says_what_is_needed_and_what_the_cluster_has() {
        let cluster = ClusterView {
            name: "a".into(),
            region: "eu".into(),
            labels: [("env".into(), "production".into())].into(),
            ..ClusterView::default()
        };
        let expression = |key, operator, values: &[&str]| json!({"labelSelector": {"matchExpressions": [{"key": key, "operator": operator, "values": values}]}});
        for (affinity, expected) in [
            (json!({}), None),
            (
                json!({"labelSelector": {"matchLabels": {"env": "prod"}}}),
                Some("needs env=prod, has env=production"),
            ),
            (
                expression("tier", "In", &["x", "y"]),
                Some("needs tier in (x, y), has no label tier"),
            ),
            (
                expression("env", "DoesNotExist", &[]),
                Some("needs no label env, has env=production"),
            ),
            (
                json!({"exclude": ["a"]}),
                Some("is in the policy's exclude"),
            ),
            (
                json!({"clusterNames": ["b"]}),
                Some("is not in the policy's clusterNames"),
            ),
            (
                json!({"fieldSelector": {"matchExpressions": [{"key": "region", "operator": "In", "values": ["us"]}]}}),
                Some(
                    r#"does not match the policy's fieldSelector, with provider "", region "eu" and zones []"#,
                ),
            ),
        ] {
            let affinity = serde_json::from_value(affinity).unwrap();
            assert_eq!(mismatch(&affinity, &cluster).as_deref(), expected);
        }
    }
}
