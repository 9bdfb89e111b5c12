//! What speaks against the upgrade of a cluster. The ID of a block changes with what it is about, so a confirmation covers nothing else.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_hosted::provider::UpgradeReadiness;
use evenkeel_shared::{
    names::fnv1a_64,
    upgrade::{Block, BlockType, DeprecationReport, FleetUpgrade, minor},
};

use crate::{hosted::Hosted, join_truncated, removed_apis::removed_in};

const MAX_MESSAGE_CHARS: usize = 300;
const MAX_ID_CHARS: usize = 160;

/// One object that a Work delivers.
pub struct Manifest {
    pub api_version: String,
    pub kind: String,
    /// Its name, with its namespace if it has one.
    pub name: String,
}

/// What has been read about one cluster. An error says why a check could not be made.
pub struct Findings {
    pub manifests: Vec<Manifest>,
    pub gauge: Result<DeprecationReport, String>,
    /// The cloud's word, for a hosted cluster.
    pub cloud: Option<Result<UpgradeReadiness, String>>,
    /// The workloads that would lose replicas without the cluster, each with why.
    pub losses: Result<Vec<(String, String)>, String>,
}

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

/// Marks the blocks that an upgrade confirms, and returns whether any other is left.
pub fn apply_confirmations(blocks: &mut [Block], upgrade: &FleetUpgrade) -> bool {
    for block in &mut *blocks {
        block.confirmed = upgrade.spec.confirmed_blocks.contains(&block.id);
    }
    blocks.iter().any(|block| !block.confirmed)
}

impl Findings {
    /// Returns the blocks of a cluster that goes from one minor version to another.
    pub fn blocks(&self, cluster: &str, (current, target): (u64, u64)) -> Vec<Block> {
        let minors = current + 1..=target;
        let unchecked = |what: &str, why: &str| {
            block(
                BlockType::CheckFailed,
                &format!("{cluster} unchecked {what}"),
                &[],
                why,
            )
        };
        let mut removed = BTreeMap::<_, BTreeSet<_>>::new();
        for Manifest {
            api_version,
            kind,
            name,
        } in &self.manifests
        {
            if let Some(minor) =
                removed_in(api_version, kind).filter(|minor| minors.contains(minor))
            {
                removed
                    .entry((api_version, kind, minor))
                    .or_default()
                    .insert(name.as_str());
            }
        }
        let of_works = removed
            .into_iter()
            .map(|((api_version, kind, minor), names)| {
                let message = format!(
                    "1.{minor} removes {api_version} {kind}, which Works use for {}.",
                    join_truncated(&names)
                );
                block(
                    BlockType::RemovedApi,
                    &format!("{cluster} works {kind}"),
                    &Vec::from_iter(names),
                    &message,
                )
            });
        let mut blocks: Vec<_> = of_works.collect();
        match &self.gauge {
            _ if minors.is_empty() => {}
            Err(why) => blocks.push(unchecked("apis", &format!("The member's deprecated APIs are unknown: {why}."))),
            Ok(report) => blocks.extend(report.apis.iter().filter(|api| minors.contains(&api.removed_in)).map(|api| {
                let message = format!("1.{} removes {} {}, which a client has requested since the member's API server started.", api.removed_in, api.api_version, api.resource);
                block(BlockType::RequestedApi, &format!("{cluster} requested {} {}", api.resource, api.api_version), &[], &message)
            })),
        }
        match &self.cloud {
            None => {}
            Some(Err(why)) => blocks.push(unchecked(
                "cloud",
                &format!("The cloud's versions and findings are unknown: {why}."),
            )),
            Some(Ok(readiness)) => {
                blocks.extend(minors.clone().find(|minor| !readiness.minors.contains(minor)).map(|minor| {
                    let message = format!("The cloud does not offer 1.{minor} to the cluster, in its region and on its channel.");
                    block(BlockType::VersionNotOffered, &format!("{cluster} not offered 1.{minor}"), &[], &message)
                }));
                let findings = (readiness.findings.iter()).filter(|one| {
                    one.warns_of
                        .is_none_or(|minor| minor > current + 1 && minor <= target)
                });
                blocks.extend(findings.map(|one| {
                    let message = format!(
                        "The cloud finds: {}: {}.",
                        one.name,
                        one.message.trim_end_matches('.')
                    );
                    block(
                        BlockType::CloudFinding,
                        &format!("{cluster} finding {}", one.name),
                        &[],
                        &message,
                    )
                }));
            }
        }
        match &self.losses {
            Err(why) => blocks.push(unchecked(
                "loss",
                &format!("The loss of the cluster cannot be simulated: {why}."),
            )),
            Ok(losses) => blocks.extend(losses.first().map(|(_, why)| {
                let workloads: Vec<_> = losses
                    .iter()
                    .map(|(workload, _)| workload.as_str())
                    .collect();
                let message = format!(
                    "Without the cluster, {} would lose replicas: {why}",
                    join_truncated(&workloads)
                );
                block(
                    BlockType::NotSurvivable,
                    &format!("{cluster} not survivable"),
                    &workloads,
                    &message,
                )
            })),
        }
        blocks
    }
}

/// Returns the blocks that a HostedCluster's own status shows before its start.
pub fn before_start(cluster: &str, hosted: &Hosted, target: u64) -> Vec<Block> {
    let custom = (hosted.pools.iter())
        .filter(|pool| pool.has_custom_image && minor(&pool.version) < Some(target));
    let custom = custom.map(|pool| {
        let message = format!(
            "Pool {} has an image of its own, so the upgrade would leave it at {}.",
            pool.name, pool.version
        );
        block(
            BlockType::CustomImage,
            &format!("{cluster} custom image {}", pool.name),
            &[],
            &message,
        )
    });
    let unhealthy = (hosted.unsynced.as_ref().filter(|_| hosted.is_unhealthy)).map(|why| {
        block(
            BlockType::CloudFinding,
            &format!("{cluster} cloud fault"),
            &[why],
            &format!("The cloud reports: {why}"),
        )
    });
    custom.chain(unhealthy).collect()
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
