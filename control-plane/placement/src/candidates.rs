//! Which clusters may get a workload, and why the others may not.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use evenkeel_shared::{placement::ClusterAffinity, taint};
use k8s_openapi::api::core::v1::Toleration;

use crate::{
    affinity,
    fleet::{Apis, ClusterView},
    reservations::Others,
};

/// What is to be placed.
#[derive(Clone, Copy, Debug)]
pub struct Workload<'a> {
    /// `group/version` of the template.
    pub api_version: &'a str,
    /// Its kind.
    pub kind: &'a str,
    /// The clusters that have it now.
    pub current: &'a [String],
    /// The clusters that it is being evicted from.
    pub leaving: &'a [String],
    /// Those that it wants to be near to, or away from.
    pub others: Option<&'a Others>,
}

/// Why a cluster may not get it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// The affinity leaves it out.
    Affinity,
    /// A taint is not tolerated: key and effect as `key=value:effect`.
    Taint(String),
    /// It does not serve the kind.
    Api,
    /// The workload is being evicted from it.
    Leaving,
    /// Not all workloads are there that it wants to be together with.
    NotNear,
    /// There is a workload that it wants to be apart from.
    NotAway,
    /// It is being deleted.
    Terminating,
}

impl Rejection {
    /// In words, behind a number of clusters.
    pub fn text(&self) -> String {
        match self {
            Self::Affinity => {
                "cluster(s) did not match the placement cluster affinity constraint".into()
            }
            Self::Taint(taint) => format!("cluster(s) had untolerated taint {{{taint}}}"),
            Self::Api => "cluster(s) did not have the API resource".into(),
            Self::NotNear => {
                "cluster(s) did not have the workloads of its affinity group (workloadAffinity)"
                    .into()
            }
            Self::NotAway => {
                "cluster(s) had a workload of its anti-affinity group (workloadAffinity)".into()
            }
            Self::Leaving => "cluster(s) is in the process of eviction".into(),
            Self::Terminating => "cluster(s) is being deleted".into(),
        }
    }
}

/// A workload, and what is looked at for every cluster of a large fleet.
struct Known<'a> {
    workload: Workload<'a>,
    current: HashSet<&'a str>,
    /// Whether its kind is in a list of what is served: most clusters share one.
    served: Option<(&'a Arc<Apis>, bool)>,
}

impl<'a> Known<'a> {
    fn new(workload: Workload<'a>) -> Self {
        Self {
            workload,
            current: workload.current.iter().map(String::as_str).collect(),
            served: None,
        }
    }

    fn is_served(&mut self, cluster: &'a ClusterView) -> bool {
        match self.served {
            Some((apis, served)) if Arc::ptr_eq(apis, &cluster.apis) => served,
            _ => {
                let served = cluster.serves(self.workload.api_version, self.workload.kind);
                self.served = Some((&cluster.apis, served));
                served
            }
        }
    }
}

/// Whether one cluster may get a workload.
///
/// A cluster that has it already keeps it in spite of taints (failover is what moves it) and of an API list that is
/// not known to be whole, and wherever other workloads go; not in spite of the affinity, or of its own deletion.
pub fn admit(
    workload: Workload<'_>,
    affinity: Option<&ClusterAffinity>,
    tolerations: &[Toleration],
    cluster: &ClusterView,
) -> Result<(), Rejection> {
    judge(&mut Known::new(workload), affinity, tolerations, cluster)
}

fn judge<'a>(
    known: &mut Known<'a>,
    affinity: Option<&ClusterAffinity>,
    tolerations: &[Toleration],
    cluster: &'a ClusterView,
) -> Result<(), Rejection> {
    let workload = known.workload;
    let has_it = known.current.contains(cluster.name.as_str());
    if cluster.terminating {
        return Err(Rejection::Terminating);
    }
    if affinity.is_some_and(|affinity| !affinity::matches(affinity, cluster)) {
        return Err(Rejection::Affinity);
    }
    if workload.leaving.contains(&cluster.name) {
        return Err(Rejection::Leaving);
    }
    if !has_it && let Some(taint) = taint::first_untolerated(&cluster.taints, tolerations) {
        let value = taint.value.as_deref().unwrap_or_default();
        let equals = if value.is_empty() { "" } else { "=" };
        return Err(Rejection::Taint(format!(
            "{}{equals}{value}:{}",
            taint.key, taint.effect
        )));
    }
    if !has_it && let Some(others) = workload.others {
        let name = cluster.name.as_str();
        if others
            .near
            .as_ref()
            .is_some_and(|near| !near.contains(name))
        {
            return Err(Rejection::NotNear);
        }
        if others.away.contains(name) {
            return Err(Rejection::NotAway);
        }
    }
    let keeps = has_it && !cluster.apis_complete;
    if !keeps && !known.is_served(cluster) {
        return Err(Rejection::Api);
    }
    Ok(())
}

/// All clusters that may get it, in the order given, each with the first of the tiers whose affinity takes it; and how
/// often each reason kept one out. `rejects` is told of each of these.
pub fn candidates<'a>(
    workload: Workload<'a>,
    tiers: &[Option<&ClusterAffinity>],
    tolerations: &[Toleration],
    fleet: impl IntoIterator<Item = &'a ClusterView>,
    mut rejects: impl FnMut(&'a ClusterView, &Rejection),
) -> (Vec<(&'a ClusterView, u32)>, BTreeMap<Rejection, usize>) {
    let mut known = Known::new(workload);
    let fleet = fleet.into_iter();
    let mut fit = Vec::with_capacity(fleet.size_hint().0);
    let mut rejected = BTreeMap::new();
    for cluster in fleet {
        let tier = (0..).zip(tiers).find(|(_, affinity)| {
            affinity.is_none_or(|affinity| affinity::matches(affinity, cluster))
        });
        let (tier, affinity) = tier.map_or((0, tiers.first()), |(tier, at)| (tier, Some(at)));
        match judge(
            &mut known,
            affinity.copied().flatten(),
            tolerations,
            cluster,
        ) {
            Ok(()) => fit.push((cluster, tier)),
            Err(rejection) => {
                rejects(cluster, &rejection);
                *rejected.entry(rejection).or_insert(0) += 1;
            }
        }
    }
    (fit, rejected)
}

/// Why nothing fits, in one line: `0/3 clusters are available: 2 cluster(s) …, 1 cluster(s) ….`
pub fn explain(rejected: &BTreeMap<Rejection, usize>) -> String {
    let total = rejected.values().sum::<usize>();
    if total == 0 {
        return "0/0 clusters are available: no cluster has joined.".into();
    }
    format!("0/{total} clusters are available: {}.", reasons(rejected))
}

/// `2 cluster(s) …, 1 cluster(s) …`
pub fn reasons(rejected: &BTreeMap<Rejection, usize>) -> String {
    rejected
        .iter()
        .map(|(rejection, count)| format!("{count} {}", rejection.text()))
        .collect::<Vec<_>>()
        .join(", ")
}
