//! The blocks that follow from the checks of a cluster: its Works, its API server's gauge, its cloud, and the simulation of its loss.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_hosted::provider::{Finding, UpgradeReadiness};
use evenkeel_shared::upgrade::{Block, BlockType, DeprecationReport, minor};

use crate::{
    blocks::{block, unchecked},
    hosted::Hosted,
    join_truncated,
    removed_apis::removed_in,
};

/// The most causes of losses that get a block each.
const MAX_CAUSES: usize = 3;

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

impl Findings {
    /// Returns the blocks of a cluster that goes from one minor version to another.
    pub fn blocks(
        &self,
        cluster: &str,
        (current, target): (u64, u64),
        hosted: Option<&Hosted>,
    ) -> Vec<Block> {
        let minors = current.saturating_add(1)..=target;
        let unchecked = |what: &str, why: &str| unchecked(cluster, what, why);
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
                let first = self
                    .lowest_supported(current)
                    .filter(|lowest| *lowest <= target)
                    .unwrap_or(current + 1);
                let missing = (first..=target).find(|minor| !readiness.minors.contains(minor));
                blocks.extend(missing.map(|minor| not_offered(cluster, minor)));
                let findings = readiness.findings.iter().filter(|one| {
                    let own = hosted
                        .and_then(|hosted| minor(&hosted.part(&one.pool)?.running))
                        .unwrap_or(current);
                    one.minor.is_none_or(|minor| {
                        minor > own + u64::from(one.is_warning) && minor <= target
                    })
                });
                blocks.extend(findings.map(|one| of_finding(cluster, one, target)));
            }
        }
        match &self.losses {
            Err(why) => blocks.push(unchecked(
                "loss",
                &format!("The loss of the cluster cannot be simulated: {why}."),
            )),
            Ok(losses) => blocks.extend(of_losses(cluster, losses)),
        }
        blocks
    }

    /// Returns the version to which the cloud takes a cluster that is out of support, if that skips any.
    pub fn lowest_supported(&self, current: u64) -> Option<u64> {
        let readiness = self.cloud.as_ref()?.as_ref().ok()?;
        (readiness.minors.first().copied())
            .filter(|lowest| readiness.skips_unsupported && *lowest > current + 1)
    }
}

fn not_offered(cluster: &str, minor: u64) -> Block {
    let message = format!(
        "The cloud does not offer 1.{minor} to the cluster, in its region, on its channel and with its support plan."
    );
    block(
        BlockType::VersionNotOffered,
        &format!("{cluster} not offered 1.{minor}"),
        &[],
        &message,
    )
}

fn of_finding(
    cluster: &str,
    Finding {
        name,
        message,
        minor,
        ..
    }: &Finding,
    target: u64,
) -> Block {
    // A confirmation for one version on the way does not cover the next.
    let version = (minor.filter(|minor| *minor != target)).map(|minor| format!(" 1.{minor}"));
    let message = format!(
        "The cloud finds: {name}: {}.",
        message.trim_end_matches('.')
    );
    block(
        BlockType::CloudFinding,
        &format!("{cluster} finding {name}{}", version.unwrap_or_default()),
        &[],
        &message,
    )
}

/// Returns a block for each cause, with the workloads that share it.
fn of_losses(cluster: &str, losses: &[(String, String)]) -> Vec<Block> {
    const OTHERS: &str = "kubectl evenkeel survivability gives the cause of each.";
    let mut groups = Vec::<(&str, Vec<&str>)>::new();
    for (workload, why) in losses {
        let is_listed = groups.len() < MAX_CAUSES || groups.iter().any(|(known, _)| known == why);
        let why = if is_listed { why.as_str() } else { OTHERS };
        match groups.iter_mut().find(|(known, _)| *known == why) {
            Some((_, workloads)) => workloads.push(workload),
            None => groups.push((why, vec![workload])),
        }
    }
    let describe = |(why, workloads): (&str, Vec<&str>)| {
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
    };
    groups.into_iter().map(describe).collect()
}
