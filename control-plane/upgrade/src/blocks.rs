//! Builds blocks, and finds those that a HostedCluster's own status shows. The ID of a block changes with what it is about, so a confirmation
//! covers nothing else.

use evenkeel_hosted::versions::{max_skew, pools_match_control_plane};
use evenkeel_shared::{
    names::fnv1a_64,
    upgrade::{Block, BlockType, FleetUpgrade, minor},
};

use crate::{
    hosted::{Hosted, Part},
    join_truncated,
};

const MAX_MESSAGE_CHARS: usize = 300;
const MAX_ID_CHARS: usize = 160;

/// Returns a block whose ID has the words of `name`, followed by a hash of `subjects` if there are any.
pub(crate) fn block(type_: BlockType, name: &str, subjects: &[&str], message: &str) -> Block {
    let words = name
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    let mut id = format!(
        "{:.MAX_ID_CHARS$}",
        words.collect::<Vec<_>>().join("-").to_lowercase()
    );
    if !subjects.is_empty() {
        id = format!(
            "{id}-{:08x}",
            fnv1a_64(subjects.join("\n").as_bytes()) & 0xffff_ffff
        );
    }
    Block {
        id,
        type_: Some(type_),
        message: format!("{message:.MAX_MESSAGE_CHARS$}"),
        confirmed: false,
    }
}

/// Returns the block of a check that could not be made.
pub(crate) fn unchecked(cluster: &str, what: &str, why: &str) -> Block {
    block(
        BlockType::CheckFailed,
        &format!("{cluster} unchecked {what}"),
        &[],
        why,
    )
}

/// Returns whether a confirmation overrides a block. Past the others, the hosted sync would not send the step.
pub fn can_be_confirmed(block: &Block) -> bool {
    !matches!(
        block.type_,
        Some(BlockType::HeldOperation | BlockType::VersionSkew)
    )
}

pub(crate) fn is_confirmed(block: &Block, upgrade: &FleetUpgrade) -> bool {
    can_be_confirmed(block) && upgrade.spec.confirmed_blocks.contains(&block.id)
}

/// Marks the blocks that an upgrade confirms, and returns whether any other is left.
pub(crate) fn apply_confirmations(blocks: &mut [Block], upgrade: &FleetUpgrade) -> bool {
    for block in &mut *blocks {
        block.confirmed = is_confirmed(block, upgrade);
    }
    blocks.iter().any(|block| !block.confirmed)
}

/// Returns the block of a fault that the cloud reports, unless a step of an upgrade is about to end it or has caused it.
pub(crate) fn of_fault(cluster: &str, hosted: &Hosted) -> Option<Block> {
    let why =
        (hosted.unsynced.as_ref()).filter(|_| hosted.is_unhealthy && hosted.edit.is_none())?;
    Some(block(
        BlockType::CloudFinding,
        &format!("{cluster} cloud fault"),
        &[why],
        &format!("The cloud reports: {why}"),
    ))
}

/// Returns the blocks that the status of a HostedCluster shows.
pub(crate) fn of_hosted(
    cluster: &str,
    hosted: &Hosted,
    target: u64,
    has_steps: bool,
) -> Vec<Block> {
    let (provider, current) = (hosted.provider, minor(&hosted.control_plane.requested));
    let of_pool = |Part {
                       name,
                       running,
                       has_custom_image,
                       ..
                   }: &Part| {
        let (own, skew) = (
            minor(running).filter(|own| *own < target)?,
            max_skew(provider),
        );
        let (type_, id, message) = if *has_custom_image
            && own + skew < target
            && current < Some(target)
        {
            (
                BlockType::VersionSkew,
                format!("skew {name}"),
                format!(
                    "Pool {name} has an image of its own at {running}, and may be at most {skew} minor versions behind. Give it a newer image first."
                ),
            )
        } else if *has_custom_image {
            (
                BlockType::CustomImage,
                format!("custom image {name}"),
                format!(
                    "Pool {name} has an image of its own, so the upgrade would leave it at {running}."
                ),
            )
        } else {
            let beyond = current
                .filter(|current| *current > target && pools_match_control_plane(provider))?;
            (
                BlockType::VersionNotOffered,
                format!("pool {name} 1.{beyond}"),
                format!(
                    "{} gives pool {name} only the version of its control plane. A confirmation takes it to 1.{beyond}.",
                    provider.name()
                ),
            )
        };
        Some(block(type_, &format!("{cluster} {id}"), &[], &message))
    };
    let message = format!(
        "Its HostedCluster awaits the confirmation of a change of {}. Settle that first: kubectl describe hostedcluster {cluster} says what it would do.",
        join_truncated(&hosted.held)
    );
    let held = (has_steps && !hosted.held.is_empty()).then(|| {
        block(
            BlockType::HeldOperation,
            &format!("{cluster} held"),
            &[],
            &message,
        )
    });
    (hosted.pools.iter().filter_map(of_pool))
        .chain(held)
        .chain(of_fault(cluster, hosted))
        .collect()
}

/// Returns the blocks that stop every further operation in a cluster: a restore, and a failed operation.
pub(crate) fn of_operations(cluster: &str, hosted: &Hosted, upgrade: &FleetUpgrade) -> Vec<Block> {
    let created = upgrade
        .metadata
        .creation_timestamp
        .as_ref()
        .map(|time| time.0);
    let restored = hosted.restore_time.filter(|at| Some(*at) > created).map(|at| {
        let message = "The upgrade comes from a restored backup, and may have been paused or deleted since.";
        block(BlockType::Restored, &format!("restored {}", at.strftime("%Y-%m-%d %H%M")), &[], message)
    });
    let failed = hosted
        .failure(upgrade.metadata.uid.as_deref().unwrap_or_default())
        .map(|failure| {
            let message = format!(
                "The cloud failed to {}: {}",
                failure.operation.title(),
                failure.message
            );
            block(
                BlockType::OperationFailed,
                &format!("{cluster} retry"),
                &[&failure.token],
                &message,
            )
        });
    restored.into_iter().chain(failed).collect()
}
