//! Determines which resource templates have to be reconciled after a cluster changes.

use evenkeel_placement::fleet::ClusterView;

/// The templates that a change of one cluster affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AffectedTemplates {
    /// The cluster is new or may have become eligible, so any template may now be scheduled to it.
    All,
    /// The cluster was deleted or became less eligible, which affects only the templates that have a Work in it.
    PlacedInCluster,
}

/// Compares two states of a cluster. `None` means that the cluster does not exist in that state.
pub fn affected_templates(
    before: Option<&ClusterView>,
    after: Option<&ClusterView>,
) -> AffectedTemplates {
    let (Some(before), Some(after)) = (before, after) else {
        return if after.is_some() {
            AffectedTemplates::All
        } else {
            AffectedTemplates::PlacedInCluster
        };
    };
    let is_no_more_eligible = before.ready >= after.ready
        && before.terminating <= after.terminating
        && before.pause.is_some() <= after.pause.is_some()
        && before.taints.iter().all(|taint| {
            let mut taints = after.taints.iter();
            taints.any(|other| {
                (&taint.key, &taint.effect, &taint.value)
                    == (&other.key, &other.effect, &other.value)
            })
        });
    // Compare all other fields at once, so that a field that is added later is covered too.
    let rest = ClusterView {
        ready: before.ready,
        terminating: before.terminating,
        pause: before.pause.clone(),
        taints: before.taints.clone(),
        ..after.clone()
    };
    if is_no_more_eligible && rest.is_alike(before) {
        AffectedTemplates::PlacedInCluster
    } else {
        AffectedTemplates::All
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Taint;

    use super::*;

    #[test]
    fn only_a_more_eligible_cluster_affects_all_templates() {
        let cluster = |ready: bool, taints: &[&str], region: &str| ClusterView {
            name: "a".into(),
            region: region.into(),
            ready,
            taints: taints
                .iter()
                .map(|key| Taint {
                    key: (*key).into(),
                    effect: "NoSchedule".into(),
                    ..Taint::default()
                })
                .collect(),
            ..ClusterView::default()
        };
        let healthy = cluster(true, &[], "eu");
        let unreachable = cluster(false, &["unreachable"], "eu");
        let cordoned = cluster(true, &["cordon"], "eu");
        let elsewhere = cluster(false, &["unreachable"], "us");
        let deleting = ClusterView {
            terminating: true,
            ..healthy.clone()
        };
        for (name, before, after, expected) in [
            ("joined", None, Some(&healthy), AffectedTemplates::All),
            (
                "deleted",
                Some(&healthy),
                None,
                AffectedTemplates::PlacedInCluster,
            ),
            (
                "terminating",
                Some(&healthy),
                Some(&deleting),
                AffectedTemplates::PlacedInCluster,
            ),
            (
                "unreachable",
                Some(&healthy),
                Some(&unreachable),
                AffectedTemplates::PlacedInCluster,
            ),
            (
                "Ready again",
                Some(&unreachable),
                Some(&healthy),
                AffectedTemplates::All,
            ),
            (
                "it is cordoned",
                Some(&healthy),
                Some(&cordoned),
                AffectedTemplates::PlacedInCluster,
            ),
            (
                "another taint",
                Some(&unreachable),
                Some(&cordoned),
                AffectedTemplates::All,
            ),
            (
                "unreachable, and in another region",
                Some(&healthy),
                Some(&elsewhere),
                AffectedTemplates::All,
            ),
        ] {
            assert_eq!(affected_templates(before, after), expected, "{name}");
        }
    }
}
