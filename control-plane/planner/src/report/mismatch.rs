//! Says why a cluster does not match a cluster affinity.

use std::fmt;

use evenkeel_placement::{affinity, fleet::ClusterView, selector};
use evenkeel_shared::placement::ClusterAffinity;

/// The first part of an affinity that a cluster does not meet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    Label {
        needs: String,
        has: String,
    },
    /// The provider, the region and the zones of the cluster.
    Fields(String),
    Excluded,
    Unnamed,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label { needs, has } => write!(f, "needs {needs}, has {has}"),
            Self::Fields(has) => write!(f, "does not match the policy's fieldSelector, with {has}"),
            Self::Excluded => f.write_str("is in the policy's exclude"),
            Self::Unnamed => f.write_str("is not in the policy's clusterNames"),
        }
    }
}

impl Mismatch {
    pub fn of(affinity: &ClusterAffinity, cluster: &ClusterView) -> Option<Self> {
        if affinity::matches(affinity, cluster) {
            return None;
        }
        let label = |needs: String, key: &str| Self::Label {
            needs,
            has: cluster.labels.get(key).map_or_else(
                || format!("no label {key}"),
                |value| format!("{key}={value}"),
            ),
        };
        let selectors = affinity.label_selector.iter();
        let pairs = selectors
            .clone()
            .flat_map(|selector| selector.match_labels.iter().flatten())
            .filter(|(key, value)| cluster.labels.get(*key) != Some(value))
            .map(|(key, value)| label(format!("{key}={value}"), key));
        let expressions = selectors
            .flat_map(|selector| selector.match_expressions.iter().flatten())
            .filter_map(|part| {
                let key = &part.key;
                let values = part.values.as_deref().unwrap_or_default();
                let needs = match part.operator.as_str() {
                    "Exists" => format!("a label {key}"),
                    "DoesNotExist" => format!("no label {key}"),
                    operator => {
                        format!("{key} {} ({})", operator.to_lowercase(), values.join(", "))
                    }
                };
                let is_met = selector::requirement(
                    &part.operator,
                    values,
                    cluster.labels.get(key).map(String::as_str),
                );
                (is_met != Some(true)).then(|| label(needs, key))
            });
        Some(if affinity.exclude.contains(&cluster.name) {
            Self::Excluded
        } else if !affinity.cluster_names.is_empty()
            && !affinity.cluster_names.contains(&cluster.name)
        {
            Self::Unnamed
        } else {
            let fields = || {
                format!(
                    "provider {:?}, region {:?} and zones {:?}",
                    cluster.provider, cluster.region, cluster.zones
                )
            };
            pairs
                .chain(expressions)
                .next()
                .unwrap_or_else(|| Self::Fields(fields()))
        })
    }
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
            assert_eq!(
                Mismatch::of(&affinity, &cluster)
                    .map(|one| one.to_string())
                    .as_deref(),
                expected
            );
        }
    }
}
