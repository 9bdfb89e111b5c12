//! Records how an object fared with the stable revision in a cluster, where its health alone would misjudge the next.
//!
//! - A Service or an Ingress is healthy only with an address. A revision is not to blame in a cluster that gave the stable one none.
//! - Nor is it to blame for another object without pods that is unhealthy for the same cause as before.
//! - A workload whose pods do not run for the same cause as before is skipped, like one in a cluster that is not Ready.
//! - A DaemonSet that matches no node is healthy. A revision that takes all its pods away proves nothing.

use evenkeel_render::work;
use evenkeel_shared::work::{Health, Work};

use super::selection::Selector;
use crate::{
    objects::binding,
    observe::{
        copy::CopyView,
        reports::{WAS_DEGRADED_ANNOTATION, degraded_cause, reported_status},
    },
};

/// On a Work: its object had no address when it last had the stable revision.
const LACKED_ADDRESS_ANNOTATION: &str = "rollout.evenkeel.io/lacked-address";
/// On a Work: why its object was unhealthy when it last had the stable revision.
const WAS_UNHEALTHY_ANNOTATION: &str = "rollout.evenkeel.io/was-unhealthy";
/// On a Work: its DaemonSet matched a node when it last had the stable revision.
const HAD_PODS_ANNOTATION: &str = "rollout.evenkeel.io/had-pods";

fn scheduled_pods(work: &Work) -> Option<i64> {
    reported_status(work)?["desiredNumberScheduled"].as_i64()
}

/// Returns why the object of a Work is unhealthy, if it is a disruption budget or its controller says so.
fn unhealthy_cause(work: &Work) -> Option<String> {
    let status =
        reported_status(work).filter(|_| CopyView::of(work, true).health == Health::Unhealthy)?;
    let lacks_pods = status["currentHealthy"].as_i64() < status["desiredHealthy"].as_i64();
    evenkeel_interpreter::rejection(status)
        .or_else(|| lacks_pods.then(|| "InsufficientPods".to_owned()))
}

fn has(work: &Work, annotation: &str) -> bool {
    work.is_applied()
        && (work.metadata.annotations.as_ref()).is_some_and(|all| all.contains_key(annotation))
}

/// Updates the annotations of a cluster's next Work for as long as the `current` one has the stable revision.
pub(crate) fn mark(next: &mut Work, current: &Work, selector: &Selector<'_>, cluster: &str) {
    let stable = selector.own().stable_content(&selector.info.uid);
    // Pods that run with any revision show that the cause has gone.
    if current.is_applied() && CopyView::of(current, true).health == Health::Healthy {
        work::annotate(next, WAS_DEGRADED_ANNOTATION, None);
    }
    if stable.is_some_and(|content| !content.is_in(current) || !current.is_applied()) {
        return;
    }
    let (kind, flag) = (selector.info.kind.as_str(), |holds: bool| {
        holds.then(|| "true".to_owned())
    });
    let lacks_address = || {
        let copy = CopyView::of(current, true);
        ["Service", "Ingress"].contains(&kind)
            && copy.is_builtin
            && copy.health == Health::Unhealthy
    };
    let runs_pods = binding::runs_pods(&selector.binding.spec);
    let mut marks = vec![
        (LACKED_ADDRESS_ANNOTATION, flag(lacks_address())),
        (
            HAD_PODS_ANNOTATION,
            flag(kind == "DaemonSet" && scheduled_pods(current) > Some(0)),
        ),
    ];
    // What begins during a rollout may come from a dependency of its revision, and one that is being rolled back may still have pods.
    let is_settled = selector.stored.is_none_or(|status| {
        !status.is_running()
            && (status.cluster(cluster)).is_none_or(|one| one.previous_revision.is_none())
    });
    if is_settled {
        marks.push((
            WAS_UNHEALTHY_ANNOTATION,
            unhealthy_cause(current).filter(|_| !runs_pods),
        ));
        marks.push((WAS_DEGRADED_ANNOTATION, degraded_cause(current).cloned()));
    }
    for (key, value) in marks {
        work::annotate(next, key, value.filter(|_| stable.is_some()));
    }
}

/// Returns whether a Work is applied, and need not be healthy to pass its stage.
pub(super) fn is_excused(work: &Work) -> bool {
    let before = work::annotation(work, WAS_UNHEALTHY_ANNOTATION).filter(|_| work.is_applied());
    has(work, LACKED_ADDRESS_ANNOTATION)
        || (before.is_some() && before == unhealthy_cause(work).as_ref())
}

/// Returns whether a DaemonSet matches no node, although it did with the stable revision.
pub(super) fn has_lost_all_pods(work: &Work) -> bool {
    has(work, HAD_PODS_ANNOTATION) && scheduled_pods(work) == Some(0)
}
