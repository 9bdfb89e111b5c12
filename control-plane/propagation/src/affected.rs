//! Whom a change of one cluster concerns.

use evenkeel_placement::fleet::ClusterView;

/// What became of a cluster, in the eyes of those who have nothing there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It is new, or offers something that it did not: everybody may want it.
    Everybody,
    /// It is gone, or offers less: only who is there has to see to it.
    Holders,
}

/// Compares a cluster with what it was before; `None`: it was not, or is not, there.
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
    // Everything else as it was, whatever else a cluster comes to be looked at for.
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
            ("it joins", None, Some(&well), Reach::Everybody),
            ("it goes", Some(&well), None, Reach::Holders),
            ("it begins to go", Some(&well), Some(&going), Reach::Holders),
            ("it dies", Some(&well), Some(&silent), Reach::Holders),
            (
                "it comes back",
                Some(&silent),
                Some(&well),
                Reach::Everybody,
            ),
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
                "it dies and moves",
                Some(&well),
                Some(&elsewhere),
                Reach::Everybody,
            ),
        ] {
            assert_eq!(reach(before, after), expected, "{name}");
        }
    }
}
