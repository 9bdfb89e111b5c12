//! What follows from an agent's report about its nodes: old kubelets, and disruption budgets that allow no eviction.

use std::{collections::BTreeMap, fmt};

use evenkeel_shared::upgrade::{Block, BlockType, FleetUpgrade, minor};

use crate::{
    blocks::{block, is_confirmed, unchecked},
    fleet::Member,
    join_truncated,
};

/// The minor versions that Kubernetes allows a kubelet to be behind its API server.
const MAX_SKEW: u64 = 3;

/// The nodes of one pool, or of none, that do not run the version.
pub(crate) struct OldNodes<'a> {
    pool: &'a str,
    /// The oldest version, and some of the nodes that run it.
    minor: u64,
    names: &'a [String],
    /// Whether a step of the upgrade replaces them.
    pub is_managed: bool,
}

impl fmt::Display for OldNodes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pool {
            "" => write!(
                f,
                "nodes such as {} run 1.{}",
                join_truncated(self.names),
                self.minor
            ),
            pool => write!(
                f,
                "nodes of pool {pool}, such as {}, run 1.{}",
                join_truncated(self.names),
                self.minor
            ),
        }
    }
}

impl OldNodes<'_> {
    pub(crate) fn block(&self, cluster: &str) -> Block {
        let message =
            format!("The {self}. Upgrade or remove them, or confirm to leave them as they are.");
        block(
            BlockType::OldNodes,
            &format!("{cluster} old nodes {}", self.pool),
            &self.names.iter().map(String::as_str).collect::<Vec<_>>(),
            &message,
        )
    }
}

/// Returns the nodes below a version, without the pools that have an image of their own and so a block of their own.
fn below(member: &Member, target: u64) -> impl Iterator<Item = OldNodes<'_>> {
    let mut by_pool = BTreeMap::new();
    for group in
        (member.nodes.iter().flat_map(|report| &report.kubelets)).filter(|one| one.minor < target)
    {
        let pool = (member.hosted.iter().flat_map(|hosted| &hosted.pools))
            .find(|pool| pool.name == group.pool);
        if pool.is_none_or(|pool| !pool.has_custom_image) {
            by_pool.entry(&group.pool).or_insert(OldNodes {
                pool: &group.pool,
                minor: group.minor,
                names: &group.nodes,
                is_managed: pool.is_some(),
            });
        }
    }
    by_pool.into_values()
}

/// Returns the nodes that keep a cluster from being upgraded: those below the version that no user has excused.
pub(crate) fn old<'a>(
    cluster: &str,
    member: &'a Member,
    upgrade: &FleetUpgrade,
) -> Vec<OldNodes<'a>> {
    below(
        member,
        minor(&upgrade.spec.kubernetes_version).unwrap_or_default(),
    )
    .filter(|one| !is_confirmed(&one.block(cluster), upgrade))
    .collect()
}

/// Returns the blocks of a report. `replaces_nodes` says whether a step that is left does so.
pub(crate) fn blocks(
    cluster: &str,
    member: &Member,
    upgrade: &FleetUpgrade,
    replaces_nodes: bool,
) -> Vec<Block> {
    let Some(report) = &member.nodes else {
        return vec![unchecked(
            cluster,
            "nodes",
            "The versions of the nodes are unknown: the agent has not reported them, and may be too old.",
        )];
    };
    let target = minor(&upgrade.spec.kubernetes_version).unwrap_or_default();
    let current = minor(member.running()).unwrap_or(target);
    // An owner takes the nodes along, so only the next version counts.
    let highest = if member.hosted.is_some() {
        target
    } else {
        current + 1
    };
    let too_old = below(member, highest.saturating_sub(MAX_SKEW));
    let left_behind = too_old.filter(|one| current < target && !one.is_managed).map(|one| {
        let message = format!("The {one}, and may be at most {MAX_SKEW} minor versions behind the control plane. Upgrade them first.");
        block(BlockType::OldNodes, &format!("{cluster} node skew {}", one.pool), &[], &message)
    });
    let unknown = (replaces_nodes && !report.budget_error.is_empty()).then(|| {
        unchecked(
            cluster,
            "budgets",
            &format!(
                "The agent cannot read the PodDisruptionBudgets: {}.",
                report.budget_error
            ),
        )
    });
    let budgets = (report.budgets.iter()).filter(|one| {
        replaces_nodes && !(one.delivered && upgrade.spec.evacuate && !member.is_drained)
    });
    let budgets = budgets.map(|one| {
        let message = format!("PodDisruptionBudget {} allows no eviction, so the nodes of its pods cannot be drained.", one.name);
        block(BlockType::DisruptionBudget, &format!("{cluster} budget {}", one.name), &[], &message)
    });
    left_behind.chain(unknown).chain(budgets).collect()
}
