//! Runs the passes in their order.

use std::borrow::{Borrow, Cow};

use evenkeel_placement::decision::Decision;
use jiff::Timestamp;

use crate::{
    causes,
    deliver::{self, deleted::deliver_deleted, removal, unbound},
    input::Snapshot,
    memory::TrackedBinding,
    observe::{Facts, Interpreted, intent::Intent, interpret, jobs},
    output::{Action, Plan, Transition, step},
    pace::{self, Pace},
    place::{
        self, Placed,
        need::Reports,
        preemption::{self, Nomination, Owner, needs_victims},
    },
    report::{self, Progress, placements},
    revise::{Revision, rollout},
};

/// Returns the next writes for a template, whose policy [`crate::objects::policies::activated`] has matched into the snapshot. Applying
/// plan after plan leads to a state whose plan is empty.
///
/// `place` stands for the passes up to Place, around which the controller reserves capacity under a lock, and may decline to plan.
pub fn plan<'a, S: Borrow<Snapshot<'a>>, E>(
    mut snapshot: S,
    now: Timestamp,
    place: impl FnOnce(&mut S, &Interpreted<'a>) -> Result<Option<Placed>, E>,
) -> Result<Plan, E> {
    if let Some(object) = crate::observe::unreadable_record(snapshot.borrow()) {
        return Ok(report::holds::unreadable(snapshot.borrow(), &object, now));
    }
    if let Some(seconds) = crate::quiet::remaining_seconds(snapshot.borrow(), now) {
        return Ok(Plan {
            requeue_after: Some(seconds),
            ..Plan::default()
        });
    }
    let template = interpret(snapshot.borrow(), now);
    let placed = place(&mut snapshot, &template)?;
    Ok(render_and_aggregate(
        snapshot.borrow(),
        &template,
        placed.as_ref(),
    ))
}

/// Runs the passes up to Place. Returns `None` if the template should have no binding.
pub fn decide(snapshot: &Snapshot<'_>, template: &Interpreted<'_>) -> Option<Placed> {
    if !template.is_schedulable {
        return None;
    }
    let facts = template.facts(snapshot)?;
    let intent = Intent::of(facts)?;
    let causes = causes::find(facts, &intent);
    let mut placed = place::place(facts, intent, &causes);
    report::decision::describe(facts, &mut placed);
    Some(placed)
}

/// Adds the eviction tasks of the copies that a placement drops. No task ends, because no Work is deleted.
pub fn with_departures(snapshot: &Snapshot<'_>, template: &Interpreted<'_>, placed: &mut Placed) {
    let Some(facts) = template.facts(snapshot) else {
        return;
    };
    let revision = Revision::of(facts, placed);
    let Pace { binding, ended, .. } = pace::pace(facts, Some(&placed.goal), &revision);
    if let Cow::Owned(mut binding) = binding {
        binding
            .spec
            .graceful_eviction_tasks
            .splice(..0, ended.into_iter().map(|(task, _)| task.clone()));
        placed.binding = binding;
    }
}

/// Returns the victims of a template that is `placed` with less than it needs, if evicting them gives it all.
pub fn nominate<K: Clone>(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    placed: &Placed,
    reports: Reports<'_>,
    owner: impl Fn(&str, &str) -> Owner<K>,
) -> Option<Nomination<K>> {
    let facts = template
        .facts(snapshot)
        .filter(|facts| needs_victims(*facts, placed, reports))?;
    let revision = Revision::of(facts, placed);
    preemption::search(
        facts,
        placed,
        reports,
        &|view| revision.can_start(view),
        owner,
    )
}

/// Writes the binding if it differs from `placed`. Once it is current, renders its Works, advances its rollout and
/// aggregates their status.
fn render_and_aggregate(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    placed: Option<&Placed>,
) -> Plan {
    let mut plan = if let Some((facts, placed)) = template.facts(snapshot).zip(placed) {
        plan_placed(facts, placed)
    } else {
        let teardown = unbound::plan(snapshot, template.info(), template.now);
        report::holds::teardown(snapshot, teardown, template.now)
    };
    let clean_up = rollout::clean_up(snapshot, &plan.steps, template.now);
    plan.steps.extend(clean_up.steps);
    plan.steps.extend(deliver_deleted(
        snapshot,
        snapshot.deleted_dependency.as_ref(),
    ));
    plan.requeue_after = plan
        .requeue_after
        .into_iter()
        .chain(clean_up.requeue_after)
        .min();
    plan
}

/// Runs the passes after Place.
fn plan_placed(facts: Facts<'_>, placed: &Placed) -> Plan {
    let snapshot = facts.snapshot;
    let now = facts.observed.now;
    let released = removal::release_with_dependents(snapshot, &placed.binding);
    if !released.is_empty() && snapshot.binding.is_some() {
        return Plan::of(released);
    }
    let revision = Revision::of(facts, placed);
    let pace = pace::pace(facts, Some(&placed.goal), &revision);
    let mut plan = report::begin(facts, placed, &pace);
    let stored = snapshot.binding.as_ref();
    let Some(current) = stored.filter(|binding| binding.is_same_as(&pace.binding)) else {
        let mut binding = pace.binding.into_owned();
        // Held evictions are reported together with the status.
        plan.evictions
            .retain(|event| event.transition != Transition::Held);
        placements::record(&mut binding, stored, &plan.evictions, now);
        plan.steps.push(if stored.is_some() {
            step(
                Action::UpdateBinding(binding),
                "the template, its policy or the fleet changed",
            )
        } else {
            step(
                Action::CreateBinding(binding),
                "a policy claims the template, or a workload depends on it",
            )
        });
        return if stored.is_some() {
            plan
        } else {
            Plan::of(plan.steps)
        };
    };
    if jobs::time_to_live(facts).is_some_and(|left| left <= 0) {
        return Plan {
            expired: true,
            ..Plan::default()
        };
    }
    let rollout = rollout::advance(facts, &revision);
    plan.steps.extend(deliver::record_grant(facts, placed));
    let writes = deliver::works(facts, &revision, &pace);
    let progress = Progress::of(facts, placed, &revision, &pace, writes, rollout, &mut plan);
    report::status::update(facts, current, placed.decision(), progress, &mut plan);
    plan
}

/// Schedules an existing binding without writing anything. Returns the binding as it would be, and the decision.
pub fn dry_run<K: Clone>(
    snapshot: &Snapshot<'_>,
    now: Timestamp,
    owner: impl Fn(&str, &str) -> Owner<K>,
) -> Option<(TrackedBinding, Decision)> {
    let (object, _) = snapshot.template.zip(snapshot.binding.as_ref())?;
    let template = Interpreted {
        template: Some((object, snapshot.interpreted_template()?)),
        is_schedulable: true,
        now,
    };
    let mut placed = decide(snapshot, &template)?;
    with_departures(snapshot, &template, &mut placed);
    if let Some(nomination) = nominate(snapshot, &template, &placed, Reports::Real, owner) {
        nomination.announce(&mut placed);
    }
    Some((placed.binding, placed.goal.solution.decision))
}
