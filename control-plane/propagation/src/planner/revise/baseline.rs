//! Records how an object fared with the stable revision in a cluster, where its health alone would misjudge the next.
//!
//! - A Service or an Ingress is healthy only with an address. A revision is not to blame in a cluster that gave the stable one none.
//! - A DaemonSet that matches no node is healthy. A revision that takes all its pods away proves nothing.

use evenkeel_shared::work::{Health, Work};

use super::selection::Selector;
use crate::planner::observe::{copy::CopyView, reports::reported_status};

/// On a Work: its object had no address when it last had the stable revision.
const LACKED_ADDRESS_ANNOTATION: &str = "rollout.evenkeel.io/lacked-address";
/// On a Work: its DaemonSet matched a node when it last had the stable revision.
const HAD_PODS_ANNOTATION: &str = "rollout.evenkeel.io/had-pods";

fn scheduled_pods(work: &Work) -> Option<i64> {
    reported_status(work)?["desiredNumberScheduled"].as_i64()
}

fn has(work: &Work, annotation: &str) -> bool {
    work.is_applied()
        && (work.metadata.annotations.as_ref()).is_some_and(|all| all.contains_key(annotation))
}

/// Updates the annotations of a cluster's next Work for as long as the `current` one has the stable revision.
pub(crate) fn mark(next: &mut Work, current: &Work, selector: &Selector<'_>) {
    let (annotation, holds) = match selector.info.kind.as_str() {
        "Service" | "Ingress" => {
            let copy = CopyView::of(current, true);
            (
                LACKED_ADDRESS_ANNOTATION,
                copy.is_builtin && copy.health == Health::Unhealthy,
            )
        }
        "DaemonSet" => (HAD_PODS_ANNOTATION, scheduled_pods(current) > Some(0)),
        _ => return,
    };
    let stable = selector.own().stable_content(&selector.info.uid);
    if stable.is_some_and(|content| !content.is_in(current) || !current.is_applied()) {
        return;
    }
    let annotations = next.metadata.annotations.get_or_insert_default();
    if stable.is_some() && holds {
        annotations.insert(annotation.to_owned(), "true".to_owned());
    } else {
        annotations.remove(annotation);
    }
}

/// Returns whether a Work is applied, and needs no address to pass its stage.
pub(super) fn is_excused(work: &Work) -> bool {
    has(work, LACKED_ADDRESS_ANNOTATION)
}

/// Returns whether a DaemonSet matches no node, although it did with the stable revision.
pub(super) fn has_lost_all_pods(work: &Work) -> bool {
    has(work, HAD_PODS_ANNOTATION) && scheduled_pods(work) == Some(0)
}
