//! Plans the next status of an upgrade.

use std::collections::BTreeMap;

use evenkeel_placement::selector::Requirements;
use evenkeel_shared::{
    condition,
    upgrade::{
        BlockType, ClusterUpgrade, FleetUpgrade, FleetUpgradeStatus, UpgradePhase,
        UpgradeState as State, minor,
    },
};
use evenkeel_stages::{
    sequence,
    strategy::{Stage, Strategy},
};
use jiff::Timestamp;

use crate::{
    fleet::{CheckRequest, Fleet, Member, selection},
    wait::Wait,
};

/// The most blocks and steps that the status lists for one cluster.
const MAX_LISTED: (usize, usize) = (6, 16);
/// The most workloads that the status names. Above half of that, the clusters that passed last are watched without theirs.
pub(crate) const MAX_WORKLOADS: usize = 10_000;

/// A cluster that another upgrade holds.
#[derive(Clone, Debug)]
pub struct Hold {
    pub upgrade: String,
    pub is_disrupted: bool,
}

pub struct Inputs<'a> {
    pub upgrade: &'a FleetUpgrade,
    /// The strategy, if it exists.
    pub strategy: Option<&'a Strategy>,
    pub fleet: &'a dyn Fleet,
    pub holds: &'a BTreeMap<String, Hold>,
    pub now: Timestamp,
}

pub struct Plan {
    pub status: FleetUpgradeStatus,
    /// The checks to make, by cluster.
    pub checks: BTreeMap<String, CheckRequest>,
}

/// An upgrade in one reconcile.
pub(crate) struct Planner<'a> {
    pub inputs: Inputs<'a>,
    pub target: u64,
    pub selector: Requirements,
    pub members: BTreeMap<String, Member>,
    pub status: FleetUpgradeStatus,
    pub checks: BTreeMap<String, CheckRequest>,
    pub waits: BTreeMap<String, Wait>,
}

pub(crate) fn is(cluster: &ClusterUpgrade, states: &[State]) -> bool {
    cluster
        .state
        .as_ref()
        .is_some_and(|state| states.contains(state))
}

pub(crate) const WAITING: [State; 2] = [State::Pending, State::Blocked];
pub(crate) const DISRUPTED: [State; 4] = [
    State::Draining,
    State::Upgrading,
    State::Verifying,
    State::Failed,
];

/// Returns the clusters that an upgrade holds: those that have started and have not passed.
pub fn holds(upgrade: &FleetUpgrade) -> impl Iterator<Item = (String, Hold)> {
    let clusters = upgrade.status.iter().flat_map(|status| &status.clusters);
    clusters
        .filter(|one| is(one, &DISRUPTED) || is(one, &[State::Soaking]))
        .map(|one| {
            (
                one.name.clone(),
                Hold {
                    upgrade: upgrade.name().to_owned(),
                    is_disrupted: is(one, &DISRUPTED),
                },
            )
        })
}

pub fn has_succeeded(upgrade: &FleetUpgrade) -> bool {
    (upgrade.status.as_ref()).is_some_and(|status| status.phase == Some(UpgradePhase::Succeeded))
}

/// Returns whether a cluster has nothing left to do in its upgrade.
pub(crate) fn is_done(cluster: &ClusterUpgrade) -> bool {
    is(
        cluster,
        &[State::Upgraded, State::Unchanged, State::Skipped],
    )
}

pub fn plan(mut inputs: Inputs<'_>) -> Plan {
    inputs.now = condition::whole_second(inputs.now);
    let Inputs {
        upgrade,
        strategy,
        fleet,
        now,
        ..
    } = inputs;
    let (selected, mut status) = (
        selection(upgrade),
        upgrade.status.clone().unwrap_or_default(),
    );
    status.observed_generation = upgrade.metadata.generation.unwrap_or_default();
    let mut members = BTreeMap::new();
    for (name, is_hosted) in (selected.hosted.iter().map(|name| (name, true)))
        .chain(selected.others.iter().map(|name| (name, false)))
    {
        if status.clusters.iter().all(|known| known.name != *name) {
            status.clusters.push(ClusterUpgrade {
                name: name.clone(),
                state: Some(State::Pending),
                ..ClusterUpgrade::default()
            });
        }
        // The author's rights were checked only for the HostedClusters that existed at the creation.
        let member = fleet.member(name).map(|member| Member {
            hosted: member.hosted.filter(|_| is_hosted),
            ..member
        });
        let is_deleting = |member: &Member| {
            member
                .hosted
                .as_ref()
                .is_some_and(|hosted| hosted.is_deleting)
        };
        members.extend(
            member
                .filter(|member| !is_deleting(member))
                .map(|member| (name.clone(), member)),
        );
    }
    let mut planner = Planner {
        target: minor(&upgrade.spec.kubernetes_version).unwrap_or_default(),
        selector: Requirements::of_selector(
            &upgrade.spec.cluster_selector.clone().unwrap_or_default(),
        ),
        inputs,
        members,
        status,
        checks: BTreeMap::new(),
        waits: BTreeMap::new(),
    };
    for index in 0..planner.status.clusters.len() {
        let mut cluster = planner.status.clusters[index].clone();
        planner.advance(&mut cluster);
        planner.status.clusters[index] = cluster;
    }
    let position = |cluster: &ClusterUpgrade| {
        strategy?
            .stages
            .iter()
            .position(|stage| stage.name == cluster.stage)
    };
    (planner.status.clusters)
        .sort_by_cached_key(|cluster| (position(cluster), cluster.name.clone()));
    let wait = strategy
        .filter(|_| !planner.is_paused())
        .and_then(|strategy| sequence::advance(&mut planner, strategy, now));
    planner.time_waits();
    planner.summarize(wait);
    planner.finish()
}

impl<'a> Planner<'a> {
    pub(crate) fn is_paused(&self) -> bool {
        self.inputs.upgrade.spec.paused || self.in_state(&[State::Failed]).next().is_some()
    }

    pub(crate) fn in_state<'s>(
        &'s self,
        states: &'s [State],
    ) -> impl Iterator<Item = &'s ClusterUpgrade> + Clone {
        self.status
            .clusters
            .iter()
            .filter(|cluster| is(cluster, states))
    }

    pub(crate) fn stage_of(&self, cluster: &ClusterUpgrade) -> Option<&'a Stage> {
        self.inputs
            .strategy?
            .stages
            .iter()
            .find(|stage| stage.name == cluster.stage)
    }

    pub(crate) fn recorded_workloads(&self) -> usize {
        self.status
            .clusters
            .iter()
            .map(|one| one.workloads.len())
            .sum()
    }

    /// Keeps the status within the size of an object.
    fn finish(mut self) -> Plan {
        let mut recorded = self.recorded_workloads();
        let has_ended = self.status.phase == Some(UpgradePhase::Succeeded);
        for cluster in self.status.clusters.iter_mut().rev() {
            if is_done(cluster) && (has_ended || recorded > MAX_WORKLOADS / 2) {
                recorded -= std::mem::take(&mut cluster.workloads).len();
            }
            // The hosted sync looks for a confirmed finding.
            cluster.blocks.sort_by_key(|block| {
                (
                    block.confirmed,
                    block.confirmed && block.type_ != Some(BlockType::CloudFinding),
                )
            });
            cluster.blocks.truncate(MAX_LISTED.0);
            if let Some(more) = cluster
                .steps
                .len()
                .checked_sub(MAX_LISTED.1)
                .filter(|more| *more > 1)
            {
                cluster.steps.truncate(MAX_LISTED.1);
                cluster.steps.push(format!("{more} more steps"));
            }
        }
        Plan {
            status: self.status,
            checks: self.checks,
        }
    }
}
