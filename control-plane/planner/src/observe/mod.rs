//! Observe: what is true? This pass alone decodes the status of Works, the messages of members and the planner's [`memory`].

pub(crate) mod abandoned;
pub mod capacity;
pub mod confirmation;
pub mod copy;
pub mod data;
mod decode;
pub mod desired_binding;
pub mod former;
pub mod holds;
pub mod imported;
mod inheritance;
pub mod intent;
pub mod jobs;
pub mod memory;
pub mod overflow;
pub mod policy;
pub mod reports;
pub mod single_writer;
pub mod state;
pub(crate) mod state_preservation;
pub mod tasks;

use std::collections::BTreeSet;

use evenkeel_render::{renderer::Renderer, template::TemplateInfo};
use evenkeel_shared::{binding::TargetCluster, condition, confirmed};
use jiff::Timestamp;
use serde_json::Value;

use self::state::ObservedState;
use crate::{
    input::{Snapshot, failover::FailoverRules},
    objects::binding,
};

/// A resource template at the time of a plan.
pub struct Interpreted<'a> {
    /// The template, unless it is deleted, terminating or in a skipped namespace.
    pub(crate) template: Option<(&'a Value, TemplateInfo)>,
    /// Whether the template is to be propagated, and no earlier binding has to be deleted first.
    pub(crate) is_schedulable: bool,
    pub(crate) now: Timestamp,
}

/// What every pass reads.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub snapshot: &'a Snapshot<'a>,
    pub object: &'a Value,
    pub info: &'a TemplateInfo,
    pub observed: ObservedState<'a>,
    pub holds: holds::Holds<'a>,
    pub rules: FailoverRules,
    /// The time in whole seconds, as it is stored.
    pub now: Timestamp,
}

impl<'a> Facts<'a> {
    pub fn new(
        snapshot: &'a Snapshot<'a>,
        object: &'a Value,
        info: &'a TemplateInfo,
        now: Timestamp,
    ) -> Self {
        static NONE: BTreeSet<String> = BTreeSet::new();
        let observed = ObservedState {
            works: &snapshot.works,
            fleet: snapshot.fleet,
            recently_ready: &snapshot.recently_ready,
            outdated: &NONE,
            generation: info.generation,
            now,
        };
        let mut rules = snapshot.failover.rules;
        rules.enabled |= snapshot.has_failover();
        Self {
            snapshot,
            object,
            info,
            observed,
            holds: holds::Holds::of(snapshot),
            rules,
            now: condition::whole_second(now),
        }
    }

    pub(crate) fn has_finished(&self) -> bool {
        self.snapshot.has_finished()
    }

    /// Returns the clusters of the stored binding.
    pub(crate) fn stored_clusters(&self) -> &'a [TargetCluster] {
        self.snapshot
            .binding
            .as_ref()
            .map_or(&[], |stored| &stored.spec.clusters)
    }

    /// Returns whether a user has ended a wait with `confirm`.
    pub(crate) fn is_confirmed(&self, reason: &str, cluster: &str) -> bool {
        let binding = self.snapshot.binding.as_ref();
        binding.is_some_and(|binding| confirmed::is_given(binding, reason, cluster))
    }

    pub(crate) fn renderer(&self) -> Renderer<'a> {
        Renderer::new(
            self.object,
            self.info,
            &self.snapshot.render_inputs,
            &self.snapshot.interpreter,
            &self.snapshot.overrides,
        )
    }

    /// Returns the seconds that remain of a `delay` which began at `since`.
    pub(crate) fn remaining(&self, since: Timestamp, delay: i64) -> i64 {
        delay - (self.now.as_second() - since.as_second()).max(0)
    }
}

/// Names the first object of a template whose record cannot be decoded.
pub(crate) fn unreadable_record(snapshot: &Snapshot<'_>) -> Option<String> {
    if let Some(binding) = &snapshot.binding
        && binding.unreadable.is_some()
    {
        return Some(format!("the binding {}", binding.name()));
    }
    if let Some(rollout) = &snapshot.rollout.own.stored
        && rollout.unreadable.is_some()
    {
        return Some(format!("the StagedRollout {}", rollout.name()));
    }
    let work = snapshot
        .works
        .values()
        .find(|work| work.unreadable.is_some())?;
    Some(format!("the Work {}/{}", work.namespace(), work.name()))
}

/// Interprets the template of a snapshot.
pub fn interpret<'a>(snapshot: &Snapshot<'a>, now: Timestamp) -> Interpreted<'a> {
    let template = snapshot
        .template
        .zip(snapshot.interpreted_template())
        .filter(|(_, info)| !info.terminating && !snapshot.skipped.contains(&info.namespace));
    let is_schedulable = template.as_ref().is_some_and(|(_, info)| {
        snapshot.binding.iter().all(|current| {
            current.metadata.deletion_timestamp.is_none()
                && !binding::has_former_owner(current, info)
        })
    });
    Interpreted {
        template,
        is_schedulable,
        now,
    }
}

impl Interpreted<'_> {
    /// Returns the template's interpreted fields, if it is to be propagated.
    pub fn info(&self) -> Option<&TemplateInfo> {
        self.template.as_ref().map(|(_, info)| info)
    }

    pub fn facts<'a>(&'a self, snapshot: &'a Snapshot<'a>) -> Option<Facts<'a>> {
        let (object, info) = self.template.as_ref()?;
        Some(Facts::new(snapshot, object, info, self.now))
    }
}

impl Snapshot<'_> {
    /// Returns the template with its scheduling inputs. Under a staged rollout its pods are those of the stable revision, so that
    /// an unproven revision neither moves replicas nor keeps failover from finding capacity.
    pub fn interpreted_template(&self) -> Option<TemplateInfo> {
        let mut info = TemplateInfo::interpreted(
            self.template?,
            &self.interpreter,
            self.propagates_dependencies(),
        );
        if let Some(stored) = &self.binding
            && binding::is_bound_to(stored, &info)
            && let Some(kept) =
                binding::kept_replicas(&stored.spec, &self.render_inputs.authorship, info.replicas)
        {
            info.replicas = Some(kept);
        }
        // Some kinds show only by their end that they are jobs, and the template's status follows later.
        if !info.is_job && jobs::has_ended_somewhere(self, &info) {
            info.is_job = true;
            info.is_whole_job = true;
        }
        let stable = self.rollout.own.stable_content(&info.uid);
        if let Some(Ok(stable)) = stable.map(|content| {
            evenkeel_render::renderer::with_replicas(content, &self.interpreter, info.replicas)
        }) {
            let stable = TemplateInfo::interpreted(&stable, &self.interpreter, false);
            if stable.error.is_none() {
                (info.requirements, info.pod, info.components) =
                    (stable.requirements, stable.pod, stable.components);
            }
        }
        capacity::drop_unreported_devices(&mut info, self.fleet);
        Some(info)
    }

    /// Returns whether the template is a job that has ended, or a Pod that has succeeded.
    pub fn has_finished(&self) -> bool {
        self.template
            .is_some_and(|template| self.interpreter.has_finished(template))
    }

    /// Returns whether the scheduler uses other requests or node constraints than those of the template, which no rollout has proven.
    pub(crate) fn has_unproven_requirements(&self) -> bool {
        let latest = |template| TemplateInfo::interpreted(template, &self.interpreter, false);
        self.rollout.own.stored.is_some()
            && self
                .template
                .map(latest)
                .zip(self.interpreted_template())
                .is_some_and(|(latest, used)| latest.requirements != used.requirements)
    }
}
