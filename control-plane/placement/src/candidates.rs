//! The filter stage of scheduling: finds the clusters that are eligible for a workload, and why the others are not.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use evenkeel_shared::{placement::ClusterAffinity, taint};
use k8s_openapi::api::core::v1::Toleration;

use crate::{
    affinity,
    fleet::{Apis, ClusterView},
    reservations::OtherWorkloads,
};

/// The workload to schedule, reduced to the fields that the filters read.
#[derive(Clone, Copy, Debug)]
pub struct Workload<'a> {
    /// The `apiVersion` of the resource template.
    pub api_version: &'a str,
    /// The kind of the resource template.
    pub kind: &'a str,
    /// The clusters that the workload is currently scheduled to.
    pub current: &'a [String],
    /// The clusters that the workload is being evicted from.
    pub leaving: &'a [String],
    /// The clusters of other workloads in its affinity and anti-affinity groups.
    pub others: Option<&'a OtherWorkloads>,
}

/// The reason why a cluster is not eligible for a workload.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// The cluster does not match the cluster affinity.
    Affinity,
    /// The cluster has an untolerated taint, given as `key=value:effect`.
    Taint(String),
    /// The cluster does not serve the workload's kind.
    Api,
    /// The workload is being evicted from the cluster.
    Leaving,
    /// The cluster does not run all other workloads of the workload's affinity group.
    NotNear,
    /// The cluster runs another workload of the workload's anti-affinity group.
    NotAway,
    /// The cluster is being deleted.
    Terminating,
}

impl Rejection {
    /// Returns the message for this reason. It starts with `cluster(s)`, so that a count can precede it.
    pub fn text(&self) -> String {
        match self {
            Self::Affinity => {
                "cluster(s) did not match the placement cluster affinity constraint".into()
            }
            Self::Taint(taint) => format!("cluster(s) had untolerated taint {{{taint}}}"),
            Self::Api => "cluster(s) did not have the API resource".into(),
            Self::NotNear => {
                "cluster(s) did not run every workload of the same affinity group (workloadAffinity)"
                    .into()
            }
            Self::NotAway => {
                "cluster(s) already had a workload of the same anti-affinity group (workloadAffinity)".into()
            }
            Self::Leaving => "cluster(s) is in the process of eviction".into(),
            Self::Terminating => "cluster(s) is being deleted".into(),
        }
    }
}

/// A workload together with the lookups that are reused for every cluster of the fleet.
struct FilterState<'a> {
    workload: Workload<'a>,
    current: HashSet<&'a str>,
    /// The last API list checked, and whether it contains the workload's kind. Most clusters share one list.
    served: Option<(&'a Arc<Apis>, bool)>,
}

impl<'a> FilterState<'a> {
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

/// Checks whether one cluster is eligible for a workload.
///
/// A cluster that already has the workload stays eligible despite taints (failover handles those), a kind that it does not
/// serve, and workload affinity. It is still rejected if it does not match the cluster affinity or is being deleted.
pub fn admit(
    workload: Workload<'_>,
    affinity: Option<&ClusterAffinity>,
    tolerations: &[Toleration],
    cluster: &ClusterView,
) -> Result<(), Rejection> {
    filter_cluster(
        &mut FilterState::new(workload),
        affinity,
        tolerations,
        cluster,
    )
}

fn filter_cluster<'a>(
    state: &mut FilterState<'a>,
    affinity: Option<&ClusterAffinity>,
    tolerations: &[Toleration],
    cluster: &'a ClusterView,
) -> Result<(), Rejection> {
    let workload = state.workload;
    let is_current = state.current.contains(cluster.name.as_str());
    if cluster.terminating {
        return Err(Rejection::Terminating);
    }
    if affinity.is_some_and(|affinity| !affinity::matches(affinity, cluster)) {
        return Err(Rejection::Affinity);
    }
    if workload.leaving.contains(&cluster.name) {
        return Err(Rejection::Leaving);
    }
    if !is_current && let Some(taint) = taint::first_untolerated(&cluster.taints, tolerations) {
        let value = taint.value.as_deref().unwrap_or_default();
        let equals = if value.is_empty() { "" } else { "=" };
        return Err(Rejection::Taint(format!(
            "{}{equals}{value}:{}",
            taint.key, taint.effect
        )));
    }
    if !is_current && let Some(others) = workload.others {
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
    if !is_current && !state.is_served(cluster) {
        return Err(Rejection::Api);
    }
    Ok(())
}

/// Returns the eligible clusters in input order, each with the index of the first tier whose affinity matches it, and the
/// number of clusters rejected for each reason. Calls `rejects` for every rejected cluster.
pub(crate) fn candidates<'a>(
    workload: Workload<'a>,
    tiers: &[Option<&ClusterAffinity>],
    tolerations: &[Toleration],
    fleet: impl IntoIterator<Item = &'a ClusterView>,
    mut rejects: impl FnMut(&'a ClusterView, &Rejection),
) -> (Vec<(&'a ClusterView, u32)>, BTreeMap<Rejection, usize>) {
    let mut state = FilterState::new(workload);
    let fleet = fleet.into_iter();
    let mut eligible = Vec::with_capacity(fleet.size_hint().0);
    let mut rejected = BTreeMap::new();
    for cluster in fleet {
        let tier = (0..).zip(tiers).find(|(_, affinity)| {
            affinity.is_none_or(|affinity| affinity::matches(affinity, cluster))
        });
        let (tier, affinity) = tier.map_or((0, tiers.first()), |(tier, at)| (tier, Some(at)));
        match filter_cluster(
            &mut state,
            affinity.copied().flatten(),
            tolerations,
            cluster,
        ) {
            Ok(()) => eligible.push((cluster, tier)),
            Err(rejection) => {
                rejects(cluster, &rejection);
                *rejected.entry(rejection).or_insert(0) += 1;
            }
        }
    }
    (eligible, rejected)
}

/// Formats the message for a workload that fits no cluster: `0/3 clusters are available: 2 cluster(s) …, 1 cluster(s) ….`
pub(crate) fn no_fit_message(rejected: &BTreeMap<Rejection, usize>) -> String {
    let total = rejected.values().sum::<usize>();
    if total == 0 {
        return "0/0 clusters are available: no cluster has joined.".into();
    }
    format!(
        "0/{total} clusters are available: {}.",
        format_rejections(rejected)
    )
}

/// Formats rejection counts as `2 cluster(s) …, 1 cluster(s) …`.
pub(crate) fn format_rejections(rejected: &BTreeMap<Rejection, usize>) -> String {
    rejected
        .iter()
        .map(|(rejection, count)| format!("{count} {}", rejection.text()))
        .collect::<Vec<_>>()
        .join(", ")
}
