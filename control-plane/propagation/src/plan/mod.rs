//! Plans the next writes for one resource template. `plan_with` is the whole path from a policy to its Works, which [`plan`] and the
//! controller both run.

mod action;
mod aggregate;
mod autoscaled;
pub(crate) mod capacity;
#[doc(hidden)]
pub mod clock_step;
mod displaced;
#[doc(hidden)]
pub mod evacuation;
mod evictions;
mod group;
mod impaired;
pub mod interpret;
mod keep_or_write;
mod last_resort;
mod last_run;
mod outgoing;
pub(crate) mod paused;
#[doc(hidden)]
pub mod pending;
mod place;
#[doc(hidden)]
pub mod preemption;
pub mod rebalance;
mod refused;
mod removal;
pub(crate) mod replacement;
pub mod schedule;
pub mod scheduler;
#[doc(hidden)]
pub mod selectors;
mod snapshot;
mod staged;
#[doc(hidden)]
pub mod steady;
pub(crate) mod stuck;
#[doc(hidden)]
pub mod twins;
mod volumes;
#[doc(hidden)]
pub mod withhold;
mod works;

use std::{borrow::Borrow, convert::Infallible, sync::Arc};

use evenkeel_placement::decision::Decision;
use evenkeel_shared::binding::ResourceBinding;
use jiff::Timestamp;

pub(crate) use self::{action::step, snapshot::find_cluster};
pub use self::{
    action::{Action, Plan, PlannedAction},
    interpret::{Interpreted, interpret},
    place::{Hold, place},
    schedule::{Placed, Scheduled, adjust_for_evictions, schedule},
    snapshot::{Priority, Snapshot},
};
use self::{
    aggregate::{aggregate_status, update_binding},
    preemption::search::{Owner, Reports, nominate},
    works::plan_works,
};
use crate::{binding, claim_marks, imported, jobs, placements, quota, rollout};

/// Returns the next writes for a template, whose policy [`crate::policies::activated`] has matched into the snapshot. Applying
/// plan after plan leads to a state whose plan is empty.
pub fn plan(snapshot: &Snapshot<'_>, now: Timestamp) -> Plan {
    let Ok(plan) = plan_with(
        snapshot,
        interpret::MoveInputs::default(),
        now,
        |snapshot, template| Ok::<_, Infallible>(place(snapshot, template)),
    );
    plan
}

/// Plans like [`plan`]. `place` stands for the stage [`place()`], around which the controller reserves capacity under a lock, and
/// may decline to plan. It is internal.
#[doc(hidden)]
pub fn plan_with<'a, S: Borrow<Snapshot<'a>>, E>(
    mut snapshot: S,
    inputs: interpret::MoveInputs,
    now: Timestamp,
    place: impl FnOnce(&mut S, &Interpreted<'a>) -> Result<Option<Placed>, E>,
) -> Result<Plan, E> {
    let template = interpret::interpret_with(snapshot.borrow(), inputs, now);
    let placed = place(&mut snapshot, &template)?;
    Ok(render_and_aggregate(snapshot.borrow(), template, placed))
}

/// Writes the binding if it differs from `placed`. Once it is current, renders its Works, advances its rollout and
/// aggregates their status.
pub fn render_and_aggregate(
    snapshot: &Snapshot<'_>,
    template: Interpreted<'_>,
    placed: Option<Placed>,
) -> Plan {
    let now = template.now;
    let deleted = template.inputs.deleted_dependency.as_ref();
    let deliveries = staged::deliver_deleted(snapshot, deleted);
    let mut plan = plan_binding(snapshot, template, placed);
    let clean_up = rollout::clean_up(snapshot, &plan.steps, now);
    plan.steps.extend(clean_up.steps);
    plan.steps.extend(deliveries);
    plan.requeue_after = plan
        .requeue_after
        .into_iter()
        .chain(clean_up.requeue_after)
        .min();
    plan
}

fn plan_binding(
    snapshot: &Snapshot<'_>,
    template: Interpreted<'_>,
    placed: Option<Placed>,
) -> Plan {
    let Some(current) = &snapshot.binding else {
        return match placed {
            Some(Placed { mut binding, .. }) => {
                placements::record(&mut binding, None, &[], template.now);
                let reason = "a policy claims the template, or a workload depends on it";
                let marks = snapshot
                    .template
                    .and_then(|template| mark_template(template, &binding));
                Plan::of(
                    [step(Action::CreateBinding(binding), reason)]
                        .into_iter()
                        .chain(marks),
                )
            }
            None => removal::without_binding(snapshot, template.now),
        };
    };
    if current.metadata.deletion_timestamp.is_some() {
        return removal::terminating(snapshot, current, template.now);
    }
    let Some((object, info)) = template.template else {
        // The garbage collector marks the binding before it removes this finalizer.
        let finalizers = snapshot
            .template
            .and_then(|one| one["metadata"]["finalizers"].as_array());
        if finalizers.is_some_and(|all| all.iter().any(|name| name == "orphan")) {
            return Plan::default();
        }
        let deletion = step(Action::DeleteBinding, "the template is gone");
        return Plan::of((!imported::awaits_template(current)).then_some(deletion));
    };
    if binding::has_former_owner(current, &info) {
        return Plan::of([step(Action::DeleteBinding, "the template was recreated")]);
    }
    let Some(mut placed) = placed else {
        return removal::unneeded(current, template.now);
    };
    let released = removal::release_with_dependents(snapshot, &placed.binding);
    if !released.is_empty() {
        return Plan::of(released);
    }
    if placed.binding.metadata != current.metadata || placed.binding.spec != current.spec {
        let evictions = &placed.adjusted.events;
        placements::record(&mut placed.binding, Some(current), evictions, template.now);
        let marks = mark_template(object, &placed.binding);
        let mut plan = update_binding(placed);
        plan.steps.extend(marks);
        return plan;
    }
    if jobs::time_to_live(object, template.now).is_some_and(|left| left <= 0) {
        return Plan {
            expired: true,
            ..Plan::default()
        };
    }
    let works = template
        .works
        .filter(|_| placed.hold == Hold::Nothing && !quota::is_held(current))
        .unwrap_or_else(|| {
            let (hold, abbreviates) = (placed.hold, template.inputs.abbreviates_twins);
            plan_works(
                snapshot,
                (object, &info),
                current,
                hold,
                (abbreviates, &template.inputs),
                template.now,
            )
        });
    let rollout = rollout::plan(
        snapshot,
        (object, &info),
        current,
        &works.delivery,
        &template.inputs,
        template.now,
    );
    aggregate_status(
        snapshot,
        (object, &info),
        current,
        placed.adjusted,
        (works, rollout),
        template.now,
    )
}

/// Returns the step that gives a template the claim marks of its binding, if it lacks them.
fn mark_template(template: &serde_json::Value, binding: &ResourceBinding) -> Option<PlannedAction> {
    let patch = claim_marks::patch(template, binding)?;
    Some(step(
        Action::MarkTemplate(patch),
        "the claim on the template changed",
    ))
}

/// Schedules an existing binding without writing anything. Returns the binding as it would be, and the decision.
pub fn dry_run(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<(ResourceBinding, Decision)> {
    dry_run_with(snapshot, interpret::MoveInputs::default(), now, |_, _| {
        Owner::<()>::Protected
    })
}

/// Schedules like [`dry_run`], with all inputs. It is internal.
#[doc(hidden)]
pub fn dry_run_with<K: Clone>(
    snapshot: &Snapshot<'_>,
    inputs: interpret::MoveInputs,
    now: Timestamp,
    owner: impl Fn(&str, &str) -> Owner<K>,
) -> Option<(ResourceBinding, Decision)> {
    let (object, _) = snapshot.template.zip(snapshot.binding.as_ref())?;
    let template = Interpreted::new(
        snapshot,
        Some((object, snapshot.interpreted_template()?)),
        true,
        inputs,
        now,
    );
    let mut placed = place(snapshot, &template)?;
    if let Some(nomination) = nominate(
        snapshot,
        &template,
        &placed,
        Reports::Real(&|| Arc::clone(&snapshot.others.taken)),
        owner,
    ) {
        nomination.announce(&mut placed);
    }
    Some((placed.binding, placed.adjusted.decision))
}
