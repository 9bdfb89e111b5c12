//! Predicts the shares of a GlobalEndpoint after a simulated change, with the planner itself.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::{DNSZone, GlobalEndpoint, Share, Target};
use jiff::Timestamp;

use crate::{
    input::{Backend, Inputs, Readiness, Site},
    plan::plan,
    zone::{Refusal, is_ip},
};

/// A cluster after the change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Prospect {
    pub readiness: Readiness,
    pub pods: i64,
    /// Whether the source would be there, and whether it would be new there.
    pub has_source: bool,
    pub is_source_new: bool,
}

/// Returns the clusters that get requests.
pub fn shares(targets: &[Target]) -> Vec<Share> {
    let wanted = targets.iter().filter(|one| one.is_wanted());
    wanted
        .map(|one| Share {
            cluster: one.cluster.clone(),
            share: one.share,
        })
        .collect()
}

/// Returns the shares once the change has settled. A new load balancer is assumed to get an address like those of the others.
pub fn forecast(
    endpoint: &GlobalEndpoint,
    zone: Option<&DNSZone>,
    (prospects, is_cut_off): (BTreeMap<String, Prospect>, bool),
    now: Timestamp,
) -> Vec<Share> {
    let mut endpoint = endpoint.clone();
    let targets = &mut endpoint.status.get_or_insert_default().targets;
    for target in targets.iter_mut() {
        target.failures = None;
    }
    let example = targets.iter().find_map(|one| one.addresses.first());
    let sites = prospects
        .into_iter()
        .enumerate()
        .map(|(index, (cluster, prospect))| {
            let known = targets.iter().find(|one| one.cluster == cluster);
            let addresses = match example {
                _ if !prospect.has_source => Vec::new(),
                Some(ip) if prospect.is_source_new && is_ip(ip) => vec![ip.clone()],
                Some(name) if prospect.is_source_new => vec![format!("new-{index}.{name}")],
                _ => known.map_or_default(|one| one.addresses.clone()),
            };
            let backend = Backend {
                workloads: [(String::new(), prospect.pods)].into(),
                is_leaving: false,
            };
            (
                cluster,
                Site {
                    readiness: prospect.readiness,
                    addresses,
                    backends: [(String::new(), backend)].into(),
                    ..Site::default()
                },
            )
        });
    let sites = sites.collect();
    let inputs = Inputs {
        endpoint: &endpoint,
        has_source: true,
        sites,
        templates: BTreeSet::new(),
        zone: zone.ok_or(Refusal::NoZone),
        has_former_zone: false,
        answer: None,
        is_cut_off,
        is_paused: false,
        timeout: 0,
        running_since: now,
        now,
    };
    shares(&plan(&inputs).status.targets)
}
