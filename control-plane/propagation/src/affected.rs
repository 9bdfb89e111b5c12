//! Determines which resource templates have to be reconciled after a cluster changes.

use evenkeel_placement::fleet::ClusterView;

/// The templates that a change of one cluster affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The cluster is new or may have become eligible, so any template may now be scheduled to it.
    Everybody,
    /// The cluster was deleted or became less eligible, which affects only the templates that have a Work in it.
    Holders,
}

/// Compares two states of a cluster. `None` means that the cluster does not exist in that state.
pub fn reach(before: Option<&ClusterView>, after: Option<&ClusterView>) -> Reach {
    let (Some(before), Some(after)) = (before, after) else {
        return if after.is_some() {
            Reach::Everybody
        } else {
            Reach::Holders
        };
    };
    let has_less = before.ready >= after.ready
        && before.terminating <= after.terminating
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
        taints: before.taints.clone(),
        ..after.clone()
    };
    if has_less && rest.is_alike(before) {
        Reach::Holders
    } else {
        Reach::Everybody
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Taint;

    use super::*;

    #[test]
    fn who_has_nothing_there_hears_only_of_what_is_offered() {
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
        let well = cluster(true, &[], "eu");
        let silent = cluster(false, &["unreachable"], "eu");
        let cordoned = cluster(true, &["cordon"], "eu");
        let elsewhere = cluster(false, &["unreachable"], "us");
        let going = ClusterView {
            terminating: true,
            ..well.clone()
        };
        for (name, before, after, expected) in [
            ("joined", None, Some(&well), Reach::Everybody),
            ("deleted", Some(&well), None, Reach::Holders),
            ("terminating", Some(&well), Some(&going), Reach::Holders),
            ("unreachable", Some(&well), Some(&silent), Reach::Holders),
            ("Ready again", Some(&silent), Some(&well), Reach::Everybody),
            (
                "it is cordoned",
                Some(&well),
                Some(&cordoned),
                Reach::Holders,
            ),
            (
                "another taint",
                Some(&silent),
                Some(&cordoned),
                Reach::Everybody,
            ),
            (
                "unreachable, and in another region",
                Some(&well),
                Some(&elsewhere),
                Reach::Everybody,
            ),
        ] {
            assert_eq!(reach(before, after), expected, "{name}");
        }
    }
}
