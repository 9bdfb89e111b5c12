//! A Service or an Ingress is healthy only with an address. A revision is not to blame in a cluster that gave the stable one none.

use evenkeel_shared::work::{Health, Work};

use super::selection::Selector;
use crate::failover::copy::CopyView;

/// On a Work: its object had no address when it last had the stable revision.
const ANNOTATION: &str = "rollout.evenkeel.io/lacked-address";

/// Updates the annotation of a cluster's next Work for as long as the `current` one has the stable revision.
pub(crate) fn mark(next: &mut Work, current: &Work, selector: &Selector<'_>) {
    let stable = selector.own().stable_content(&selector.info.uid);
    if !["Service", "Ingress"].contains(&selector.info.kind.as_str())
        || stable.is_some_and(|content| !content.is_in(current) || !current.is_applied())
    {
        return;
    }
    let (copy, annotations) = (
        CopyView::of(current, true),
        next.metadata.annotations.get_or_insert_default(),
    );
    if stable.is_some() && copy.is_builtin && copy.health == Health::Unhealthy {
        annotations.insert(ANNOTATION.to_owned(), "true".to_owned());
    } else {
        annotations.remove(ANNOTATION);
    }
}

/// Returns whether a Work is applied, and needs no address to pass its stage.
pub(super) fn is_excused(work: &Work) -> bool {
    work.is_applied()
        && (work.metadata.annotations.as_ref()).is_some_and(|all| all.contains_key(ANNOTATION))
}
