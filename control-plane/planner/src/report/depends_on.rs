//! Words what a template waits for because of its policy's `dependsOn`, or because it names an object.

use std::{collections::BTreeMap, fmt};

use evenkeel_render::text::listed;
use evenkeel_shared::state::WorkloadState;

use crate::{
    input::{
        DependencyState,
        depends_on::{Prerequisite, Unmet},
    },
    memory::ByCluster,
    wait::Wait,
};

impl fmt::Display for Prerequisite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            policy,
            object,
            why,
        } = self;
        write!(f, "waits for the policy {policy}, ")?;
        match why {
            Unmet::NoPolicy => write!(f, "which does not exist"),
            Unmet::Empty | Unmet::NoObject => write!(f, "which places nothing there"),
            Unmet::NotPlaced => write!(f, "which does not place {object} there"),
            Unmet::JobLost => write!(f, "of which {object} was deleted without having completed"),
            Unmet::RolledBack => write!(f, "of which {object} is rolled back"),
            Unmet::NoStatus => write!(f, "of which {object} has no status there yet"),
            Unmet::NotServing => write!(f, "of which {object} does not serve there"),
            Unmet::NotCurrent => write!(f, "of which {object} is not current there"),
            Unmet::NotHealthy => write!(f, "of which {object} is not healthy there"),
            Unmet::NotComplete => write!(f, "of which {object} is not complete"),
            Unmet::Soaking => write!(f, "of which {object} has not passed its soak there"),
            Unmet::JustEdited => write!(f, "in case that changes in the next seconds"),
        }
    }
}

/// Returns the state of a template whose content waits in some clusters. It names the most lasting cause.
pub(super) fn state(
    kind: &str,
    waits: &BTreeMap<String, Prerequisite>,
) -> Option<(WorkloadState, String)> {
    let first = waits.values().min_by_key(|prerequisite| prerequisite.why)?;
    let clusters = waits
        .iter()
        .filter(|(_, prerequisite)| *prerequisite == first);
    let clusters = listed(clusters.map(|(name, _)| name.as_str()).collect::<Vec<_>>());
    let state = if first.why.is_lasting() {
        WorkloadState::RolloutPaused
    } else {
        WorkloadState::RollingOut
    };
    Some((state, format!("In {clusters} the {kind} {first}.")))
}

/// Returns the state of a template that does not start in some cluster, because an object that it names is not applied there.
pub(super) fn awaited_state(kind: &str, kept: &ByCluster<Wait>) -> Option<(WorkloadState, String)> {
    let states = kept.iter().filter_map(|(cluster, wait)| {
        let Wait::Dependency(dependency) = wait else {
            return None;
        };
        let waits = format!("In {cluster} the {kind} {wait}.");
        Some(match dependency.state {
            DependencyState::Pending | DependencyState::Hook { has_failed: false } => (WorkloadState::Progressing, waits),
            DependencyState::Failed | DependencyState::Hook { has_failed: true } => (WorkloadState::ApplyFailed, waits),
            DependencyState::Withheld => (
                WorkloadState::NeedsApproval,
                format!("The workload starts in {cluster} once the rollout of {} has reached it, which may need an approval.", dependency.object),
            ),
        })
    });
    states.min_by_key(|(state, _)| *state)
}
