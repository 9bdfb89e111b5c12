//! Notices a version that falls during an upgrade. A person has rolled it back, so nothing goes on until one confirms.

use std::collections::BTreeMap;

use evenkeel_shared::upgrade::{Block, BlockType, ClusterUpgrade, UpgradeState as State, minor};

use crate::{
    blocks,
    fleet::Member,
    hosted::CONTROL_PLANE,
    join_truncated,
    plan::{Inputs, is},
};

/// The most parts of a cluster that are tracked before its start, so that the status of a large fleet fits into one object.
const MAX_PARTS_BEFORE_START: usize = 16;

/// Returns the minor version that each part of a cluster runs, without the pools that the upgrade leaves as they are.
fn running(member: &Member) -> BTreeMap<String, u64> {
    match &member.hosted {
        Some(hosted) => (hosted.parts().filter(|part| !part.has_custom_image))
            .filter_map(|part| Some((part.title(), minor(&part.running)?)))
            .collect(),
        None => minor(&member.version)
            .map(|minor| (CONTROL_PLANE.to_owned(), minor))
            .into_iter()
            .collect(),
    }
}

/// Takes a cluster that had finished its steps back to before its start, if a part is below the version again. Returns whether it did.
pub(crate) fn reopen(cluster: &mut ClusterUpgrade, member: &Member, target: u64) -> bool {
    let mut behind = running(member);
    behind.retain(|_, minor| std::mem::replace(minor, target) < target);
    if behind.is_empty() {
        return false;
    }
    let ClusterUpgrade {
        name,
        stage,
        provider,
        version,
        steps,
        first_check_time,
        ..
    } = std::mem::take(cluster);
    *cluster = ClusterUpgrade {
        name,
        stage,
        provider,
        version,
        steps,
        first_check_time,
        state: Some(State::Pending),
        reached: behind,
        ..ClusterUpgrade::default()
    };
    true
}

/// Records the versions that a cluster has reached, and returns the block if one has fallen. A confirmation ends that block, and the
/// next fall gets another ID.
pub(crate) fn track(
    cluster: &mut ClusterUpgrade,
    member: &Member,
    stored: &[Block],
    inputs: &Inputs<'_>,
) -> Option<Block> {
    let known = stored
        .iter()
        .find(|block| block.type_ == Some(BlockType::VersionFell));
    // While an owner upgrades several API servers, the agent reaches old and new ones.
    let may_flap = member.hosted.is_none() && is(cluster, &[State::Draining, State::Upgrading]);
    if may_flap || known.is_some_and(|block| blocks::is_confirmed(block, inputs.upgrade)) {
        cluster.reached.clear();
    }
    let (mut reached, mut fallen) = (BTreeMap::new(), Vec::new());
    for (part, now) in running(member) {
        let before = cluster.reached.get(&part).copied();
        fallen.extend(
            (before.filter(|before| *before > now))
                .map(|before| format!("the {part} is back at 1.{now} from 1.{before}")),
        );
        if before.is_some()
            || cluster.start_time.is_some()
            || reached.len() < MAX_PARTS_BEFORE_START
        {
            reached.insert(part, now.max(before.unwrap_or(0)));
        }
    }
    cluster.reached = reached;
    let message = format!(
        "A version has fallen: {}. A confirmation upgrades it again, and deleting the FleetUpgrade leaves it.",
        join_truncated(&fallen)
    );
    let block = blocks::block(
        BlockType::VersionFell,
        &format!("{} fell", cluster.name),
        &[&inputs.now.to_string()],
        &message,
    );
    (!fallen.is_empty()).then(|| Block {
        id: known.map_or(block.id.clone(), |known| known.id.clone()),
        ..block
    })
}
