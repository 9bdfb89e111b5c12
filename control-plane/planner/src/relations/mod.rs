//! What follows for one template from the others. Before the passes run, this asks a [`Source`] for facts, and adds its conclusions to
//! the snapshot.
//!
//! | Question | Module |
//! |---|---|
//! | What does an object name, and whose pods does it select? | [`references`], [`attachment`] |
//! | Which policy claims it, and with which priority? | [`claim`], [`priority`] |
//! | Which workloads need it in their clusters? | [`dependents`], [`followers`] |
//! | For whom does it stay in a cluster that it is leaving? | [`leaving`], [`order`] |
//! | Where does it stay although it is deleted? | [`kept`] |
//! | What has to be in a cluster before it starts there? | [`awaited`], [`order`] |
//! | Which rollouts include it, and what do its revisions include? | [`rollouts`], [`additions`] |
//! | Which pod labels does a Service's selector wait for? | [`services`] |
//! | Where are the orphan and the data of an earlier template of its name? | [`homes`] |
//! | Would it mount the claims of an earlier namespace? | [`earlier_claims`] |
//! | Do its replacements have a load balancer? | [`addresses`] |
//! | What does it run without? | [`lacking`] |
//! | Which hooks of its Helm release has a cluster yet to run? | [`hooks`] |
//! | Will nothing ever write its status? | [`silence`] |
//! | Who has changed its count? | [`scalers`] |

mod additions;
mod addresses;
pub mod attachment;
mod awaited;
pub mod claim;
pub mod dependents;
mod earlier_claims;
pub mod followers;
mod homes;
mod hooks;
pub mod index;
mod kept;
mod lacking;
mod leaving;
pub mod order;
pub mod priority;
pub mod references;
mod rollouts;
mod scalers;
pub mod services;
mod silence;
pub mod source;
mod subject;

use std::collections::BTreeSet;

use evenkeel_shared::key::Key;

use self::{claim::Claimed, followers::Follower, index::Edge};
pub use self::{
    source::{ReadError, Source},
    subject::{Subject, Watched},
};
use crate::{
    input::{Snapshot, rollouts::strategy_name},
    objects::add_on,
};

/// Adds to a snapshot which policy has its template, and where other templates need that or keep it. Every plan, simulation and
/// explanation begins with this.
pub fn resolve(
    subject: Subject<'_>,
    snapshot: &mut Snapshot<'_>,
    claimed: &mut Claimed,
) -> Result<Watched, ReadError> {
    let mut watched = Watched::default();

    let mut dependents = dependents::find(subject, snapshot)?;
    claimed.hand_over(subject, snapshot, &mut dependents.required_by);
    snapshot.claim.clone_from(&claimed.claim);
    snapshot
        .undecodable_policy
        .clone_from(&claimed.undecodable_policy);
    let is_add_on = match (&snapshot.claim, &snapshot.binding) {
        (Some(claim), _) => claim.is_add_on(),
        (None, Some(binding)) => add_on::is_add_on(binding),
        (None, None) => false,
    };
    if is_add_on {
        snapshot.restrictions.allow_add_on();
    }
    if let Some(mut follower) = Follower::follow(subject, snapshot, &mut dependents.required_by) {
        follower.leave_after_workloads();
        snapshot.needed_in = follower.needed_in;
    }
    if !subject.source.is_simulated() {
        snapshot.rollout.dependents = rollouts::of_dependents(subject, snapshot, &dependents)?;
    }
    snapshot.required_by = dependents.required_by;
    snapshot.inherited = dependents.inherited;
    snapshot.dependents_deleted_in = dependents.deleted_in;
    snapshot.frozen_in = dependents::frozen_in(subject, snapshot)?;
    watched.awaited = dependents.former;

    snapshot.kept_in = kept::clusters(subject, snapshot, &mut watched);
    snapshot.kept_for_clusters = kept::needed_elsewhere(subject, snapshot, &watched);
    snapshot.has_orphaned_user = kept::has_orphaned_user(subject, snapshot, &watched.awaited);
    snapshot.has_unaware_dependency = kept::has_unaware_dependency(subject, snapshot);
    order::removal::follow_dependents(subject, snapshot, &mut watched);

    snapshot.neighbours = rollouts::neighbours(subject, &snapshot.rollout.own)?;
    watched.holding = rollouts::holding_neighbours(subject, snapshot);
    snapshot.deleted_dependency = rollouts::deleted_dependency(subject, snapshot)?;
    snapshot.counting_budget = attachment::counting_budget(subject, snapshot);
    snapshot.pod_labels = services::pod_labels(subject, snapshot, &mut watched);
    snapshot.homes = homes::find(subject, snapshot);
    if !subject.source.is_simulated() {
        snapshot.rollout.withheld_in = additions::withheld_in(subject, snapshot, &mut watched)?;
        snapshot.awaited_dependencies = awaited::dependencies(subject, snapshot, &mut watched)?;
        snapshot.awaited_addresses = addresses::awaited(subject, snapshot, &mut watched);
        snapshot.earlier_claims = earlier_claims::find(subject, snapshot)?;
        snapshot.lacking = lacking::find(subject, snapshot, &mut watched)?;
        hooks::add_waits(subject, snapshot);
        snapshot.has_unwritten_status = silence::is_final(subject, snapshot, &mut watched);
        snapshot.orphans_in = leaving::beside_orphans(subject, snapshot);
        snapshot.is_autoscaled = scalers::has_set_count(subject, snapshot);
    }
    Ok(watched)
}

/// Records in the index what a template names, if it propagates that or has a rollout. Returns what it has begun or ceased to name.
pub fn index_references(subject: Subject<'_>, snapshot: &mut Snapshot<'_>) -> BTreeSet<Key> {
    let is_staged = snapshot.binding.as_ref().and_then(strategy_name).is_some();
    let propagates = snapshot.propagates_dependencies();
    let mut named = references::References::default();
    if is_staged || propagates {
        // While a script fails, the last references stay. Otherwise the members would lose all that the workload uses.
        let Ok(found) = references::after_overrides(subject.source, snapshot) else {
            return BTreeSet::new();
        };
        named = found;
    }
    if propagates {
        snapshot.ignored_dependencies = named.ignored;
    }
    let index = subject.source.index();
    index.edges(Edge::Names).set(subject.key, &named.keys)
}

/// Adds the objects of a template's next revision. It follows [`index_references`], so that no change of one of them is missed.
pub fn resolve_revision(
    subject: Subject<'_>,
    snapshot: &mut Snapshot<'_>,
) -> Result<(), ReadError> {
    snapshot.rollout.dependencies = rollouts::dependencies(subject, snapshot)?;
    Ok(())
}

/// Adds what the `dependsOn` of a template's policy waits for. Only a plan that is carried out needs that.
pub fn resolve_order(subject: Subject<'_>, snapshot: &mut Snapshot<'_>, watched: &mut Watched) {
    snapshot.order.prerequisites = order::prerequisites::find(subject, snapshot, watched);
}
