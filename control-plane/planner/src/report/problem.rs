//! Words what is wrong in the clusters of a template: each cause once, with the clusters that share it, in at most two sentences.

use std::{cmp::Reverse, collections::BTreeMap};

use evenkeel_render::text::listed;
use evenkeel_shared::delivery::DELETION_BLOCKED;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::conditions::{OUTDATED, SUSPENDED};

const MAX_WORDS_CHARS: usize = 1024;

/// What keeps one cluster from running a template as it is written. A `&str` has the words of the member or of its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause<'a> {
    /// The control plane cannot render or write the Work.
    Unsent(&'a str),
    Rejected(&'a str),
    ImagePull {
        image: Option<&'a str>,
        reason: &'a str,
    },
    Crashing {
        container: Option<&'a str>,
    },
    Unready(&'a str),
    NoNode(&'a str),
    PodsRejected(&'a str),
    PodsFail(&'a str),
    ControllerFails(&'a str),
    Failed,
    DeletionBlocked(&'a str),
    FieldContested(&'a str),
    NamespaceIncomplete(&'a str),
    Paused,
    BudgetExhausted,
    /// Its own `Ready` condition is False.
    SaysUnready(&'a str),
    Quota,
    Suspended,
    NotReached,
    EarlierRevision,
    /// A Service keeps the selector for the pods of these workloads.
    EarlierSelector(&'a str),
    /// The object is to go or to shrink, and this says what it waits for.
    Waits(&'a str),
    NotReady,
    Unhealthy,
    Unapplied,
}

/// Returns a message of an agent without the kind and the name of its object.
fn after_subject(message: &str) -> &str {
    let is_subject = |start: &str| {
        start.starts_with(|first: char| first.is_ascii_uppercase()) && start.split(' ').count() == 2
    };
    message
        .split_once(": ")
        .filter(|(start, _)| is_subject(start))
        .map_or(message, |(_, rest)| rest)
}

impl<'a> Cause<'a> {
    /// Decodes the `Degraded` condition of a Work. Its message is `KIND NAME: [pod NAME: ]REASON: TEXT[ (container NAME, image IMAGE)]`.
    pub(crate) fn of_pods(
        Condition {
            reason, message, ..
        }: &'a Condition,
    ) -> Self {
        let said = after_subject(message);
        let of_pod = said
            .strip_prefix("pod ")
            .and_then(|rest| rest.split_once(": "));
        let said = of_pod.map_or(said, |(_, rest)| rest);
        let named = said
            .strip_suffix(')')
            .and_then(|rest| rest.rsplit_once(" (container "))
            .and_then(|(_, names)| names.split_once(", image "));
        let (container, image) = named.unzip();
        match reason.as_str() {
            "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => {
                Self::ImagePull { image, reason }
            }
            "CrashLoopBackOff" => Self::Crashing { container },
            "NotReady" => Self::Unready(said),
            "Unschedulable" => {
                let said = said.strip_prefix("Unschedulable: ").unwrap_or(said);
                Self::NoNode(said.split(" preemption: ").next().unwrap_or(said))
            }
            // Each attempt names another pod.
            "FailedCreate" => Self::PodsRejected(
                said.split_once("\" is forbidden: ")
                    .map_or(said, |(_, why)| why),
            ),
            _ => Self::PodsFail(said),
        }
    }

    /// Decodes the message of a Work's condition `Applied=False`.
    pub(crate) fn of_apply(message: &'a str) -> Self {
        let only_failure = message.strip_prefix("Failed to apply all manifests (0/1): ");
        Self::Rejected(only_failure.map_or(message, after_subject))
    }

    /// Decodes the `InSync` condition of a Work.
    pub(crate) fn of_difference(
        Condition {
            reason, message, ..
        }: &'a Condition,
    ) -> Self {
        match reason.as_str() {
            DELETION_BLOCKED => Self::DeletionBlocked(message),
            "NamespaceIncomplete" => Self::NamespaceIncomplete(message),
            _ => Self::FieldContested(message),
        }
    }

    /// Returns the cause as a clause, and the words that explain it.
    fn parts(self) -> (String, &'a str) {
        let (clause, words) = match self {
            Self::Unsent(why) => ("the manifest is not sent", why),
            Self::Rejected(why) => ("the manifest is not applied", why),
            Self::ImagePull {
                image: Some(image),
                reason,
            } => return (format!("the image {image} cannot be pulled"), reason),
            Self::ImagePull {
                image: None,
                reason,
            } => ("an image cannot be pulled", reason),
            Self::Crashing {
                container: Some(name),
            } => {
                return (
                    format!("the container {name} keeps crashing"),
                    "CrashLoopBackOff",
                );
            }
            Self::Crashing { container: None } => {
                ("a container keeps crashing", "CrashLoopBackOff")
            }
            Self::Unready(why) => ("pods are not Ready", why),
            Self::NoNode(why) => ("pods are Unschedulable", why),
            Self::PodsRejected(why) => ("pods cannot be created", why),
            Self::PodsFail(why) => ("pods do not run", why),
            Self::ControllerFails(why) => ("its controller reports a failure", why),
            Self::Failed => ("it has failed", ""),
            Self::DeletionBlocked(why) => ("its deletion is blocked", why),
            Self::FieldContested(why) => ("it keeps drifting", why),
            Self::NamespaceIncomplete(why) => ("its namespace is incomplete", why),
            Self::Paused => ("the Deployment is paused", ""),
            Self::BudgetExhausted => (
                "it has fewer healthy pods than the budget requires, and allows no eviction",
                "",
            ),
            Self::SaysUnready(why) => ("it is not Ready", why),
            Self::Quota => ("a quota blocks the latest change", ""),
            Self::Suspended => (SUSPENDED, ""),
            Self::NotReached => ("a staged rollout has not delivered it yet", ""),
            Self::EarlierRevision => ("a staged rollout keeps an earlier revision", ""),
            Self::EarlierSelector(workloads) => {
                return (
                    format!("it keeps an earlier selector for the pods of {workloads}"),
                    "",
                );
            }
            Self::Waits(what) => return (format!("it {what}"), ""),
            Self::NotReady => (
                "its state is not known, because the cluster is not Ready",
                "",
            ),
            Self::Unhealthy => ("it is not healthy yet", ""),
            Self::Unapplied => (OUTDATED, ""),
        };
        (clause.to_owned(), words.trim_end_matches(['.', ',']))
    }

    /// Returns the cause in one cluster, to follow a comma.
    pub(crate) fn clause(self) -> String {
        match self.parts() {
            (clause, "") => clause,
            (clause, words) => format!("{clause}: {words:.MAX_WORDS_CHARS$}"),
        }
    }

    /// Returns what the clusters with one cause have in common. Their numbers may differ, as in `0/4 nodes` and `0/6 nodes`.
    fn identity(self) -> (String, String) {
        match (self, self.parts()) {
            (Self::ImagePull { .. }, (clause, _)) => (clause, String::new()),
            (_, (clause, words)) => (
                clause,
                words.replace(|character: char| character.is_ascii_digit(), ""),
            ),
        }
    }
}

/// Returns the sentences for some clusters, or `None` without any. What only takes time comes last, and otherwise the commonest cause first.
pub(crate) fn describe<'a>(
    causes: impl IntoIterator<Item = (&'a str, Cause<'a>)>,
) -> Option<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (cluster, cause) in causes {
        groups
            .entry(cause.identity())
            .or_default()
            .push((cluster, cause));
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| {
        (
            matches!(group[0].1, Cause::Unhealthy | Cause::Unapplied),
            Reverse(group.len()),
            group[0].0,
        )
    });
    let sentence = |group: &[(&str, Cause<'_>)]| {
        let (first, cause) = group[0];
        let clusters = listed(group.iter().map(|(cluster, _)| *cluster));
        if group.iter().all(|(_, other)| *other == cause) {
            return format!("In {clusters}, {}.", cause.clause());
        }
        let (clause, words) = cause.parts();
        format!("In {clusters}, {clause}, as {first} reports: {words:.MAX_WORDS_CHARS$}.")
    };
    Some(match &groups[..] {
        [] => return None,
        [only] => sentence(only),
        [first, second] => format!("{} {}", sentence(first), sentence(second)),
        [first, others @ ..] => {
            let clusters = others.iter().flatten().map(|(cluster, _)| *cluster);
            format!(
                "{} Other causes affect {}.",
                sentence(first),
                listed(clusters)
            )
        }
    })
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::condition;
    use jiff::Timestamp;

    use super::*;

    fn reported(reason: &str, message: &str) -> Condition {
        condition::new(
            "Degraded",
            "True",
            reason,
            &format!("Deployment shop/cart: {message}"),
            Timestamp::UNIX_EPOCH,
        )
    }

    #[test]
    fn every_cause_has_its_sentence() {
        use Cause::*;
        for (cause, expected) in [
            (
                Unsent("an override fails."),
                "the manifest is not sent: an override fails",
            ),
            (Rejected("denied"), "the manifest is not applied: denied"),
            (
                ImagePull {
                    image: Some("cart:x"),
                    reason: "ErrImagePull",
                },
                "the image cart:x cannot be pulled: ErrImagePull",
            ),
            (
                ImagePull {
                    image: None,
                    reason: "ErrImagePull",
                },
                "an image cannot be pulled: ErrImagePull",
            ),
            (
                Crashing {
                    container: Some("app"),
                },
                "the container app keeps crashing: CrashLoopBackOff",
            ),
            (
                Crashing { container: None },
                "a container keeps crashing: CrashLoopBackOff",
            ),
            (
                Unready("a readiness gate is closed"),
                "pods are not Ready: a readiness gate is closed",
            ),
            (
                NoNode("0/4 nodes are available"),
                "pods are Unschedulable: 0/4 nodes are available",
            ),
            (
                PodsRejected("exceeded quota"),
                "pods cannot be created: exceeded quota",
            ),
            (PodsFail("no Secret"), "pods do not run: no Secret"),
            (
                ControllerFails("no route"),
                "its controller reports a failure: no route",
            ),
            (Failed, "it has failed"),
            (DeletionBlocked("denied"), "its deletion is blocked: denied"),
            (
                FieldContested("keda sets it"),
                "it keeps drifting: keda sets it",
            ),
            (
                NamespaceIncomplete("denied"),
                "its namespace is incomplete: denied",
            ),
            (Paused, "the Deployment is paused"),
            (
                BudgetExhausted,
                "it has fewer healthy pods than the budget requires, and allows no eviction",
            ),
            (SaysUnready("no hay"), "it is not Ready: no hay"),
            (Quota, "a quota blocks the latest change"),
            (
                Suspended,
                "dispatching is suspended, so the latest change is not applied",
            ),
            (NotReached, "a staged rollout has not delivered it yet"),
            (
                EarlierRevision,
                "a staged rollout keeps an earlier revision",
            ),
            (
                EarlierSelector("Deployment web"),
                "it keeps an earlier selector for the pods of Deployment web",
            ),
            (
                Waits("waits for its pods to end"),
                "it waits for its pods to end",
            ),
            (
                NotReady,
                "its state is not known, because the cluster is not Ready",
            ),
            (Unhealthy, "it is not healthy yet"),
            (Unapplied, "the agent has not applied the latest change yet"),
        ] {
            assert_eq!(
                describe([("a", cause), ("b", cause)]),
                Some(format!("In a and b, {expected}."))
            );
        }
    }

    #[test]
    fn no_cause_names_a_pod() {
        for (reason, message, expected) in [
            (
                "ImagePullBackOff",
                "pod cart-1: ImagePullBackOff: Back-off (container app, image cart:x)",
                Cause::ImagePull {
                    image: Some("cart:x"),
                    reason: "ImagePullBackOff",
                },
            ),
            (
                "ImagePullBackOff",
                "pod cart-1: ImagePullBackOff: Back-off",
                Cause::ImagePull {
                    image: None,
                    reason: "ImagePullBackOff",
                },
            ),
            (
                "CrashLoopBackOff",
                "pod cart-1: CrashLoopBackOff: back-off pod=cart-1 (container app, image cart:x)",
                Cause::Crashing {
                    container: Some("app"),
                },
            ),
            (
                "NotReady",
                "pod cart-1: a readiness gate is closed",
                Cause::Unready("a readiness gate is closed"),
            ),
            (
                "Unschedulable",
                "pod cart-1: Unschedulable: 0/4 nodes fit. preemption: none",
                Cause::NoNode("0/4 nodes fit."),
            ),
            (
                "FailedCreate",
                "FailedCreate: pods \"cart-1\" is forbidden: exceeded quota: q",
                Cause::PodsRejected("exceeded quota: q"),
            ),
            (
                "Odd",
                "pod cart-1: Odd: so it is",
                Cause::PodsFail("Odd: so it is"),
            ),
        ] {
            assert_eq!(Cause::of_pods(&reported(reason, message)), expected);
        }
        let rejected = "Failed to apply all manifests (0/1): Service shop/cart: denied: no";
        assert_eq!(Cause::of_apply(rejected), Cause::Rejected("denied: no"));
    }

    #[test]
    fn any_number_of_clusters_and_causes_takes_two_sentences() {
        let names: Vec<_> = (0..1000).map(|number| format!("c{number}")).collect();
        let all = names.iter().map(|name| (name.as_str(), Cause::Paused));
        let others = [("x", Cause::Unapplied), ("y", Cause::Quota)];
        assert_eq!(
            describe(all.chain(others)).as_deref(),
            Some(
                "In c0, c1, c2, c3, c4 and 995 more, the Deployment is paused. Other causes affect y and x."
            )
        );
        let nodes = [
            ("a", Cause::Unapplied),
            ("b", Cause::NoNode("0/4 nodes fit")),
            ("c", Cause::NoNode("0/16 nodes fit")),
        ];
        assert_eq!(
            describe(nodes).as_deref(),
            Some(
                "In b and c, pods are Unschedulable, as b reports: 0/4 nodes fit. In a, the agent has not applied the latest change yet."
            )
        );
    }
}
