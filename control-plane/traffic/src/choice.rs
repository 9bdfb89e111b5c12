//! Chooses the clusters that are to be in the records.
//!
//! 1. The available clusters are chosen in their order, as far as the records can combine them.
//! 2. A cluster that has failed is chosen again only after a wait, unless no other is available.
//! 3. A leaving cluster stays until those are published, and until those that have new pods can take requests.
//! 4. If no cluster is available, the last ones stay.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::{Target, TargetReason as Reason, TargetState, WeightingType};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    input::{Inputs, Readiness, Site},
    zone::{Output, is_ip},
};

/// The seconds for which a cluster has to be available after its first failure. Each further one doubles them.
const FIRST_WAIT: i64 = 10;
const LONGEST_WAIT: i64 = 300;
/// The seconds within which the clusters of a control plane that is cut off fall silent. Those that were withdrawn meanwhile return.
const CUT_OFF_SPREAD: i64 = 30;

pub(crate) fn second(time: Option<&Time>) -> Option<i64> {
    time.map(|time| time.0.as_second())
}

/// Returns the seconds for which a cluster has to be available before it returns.
pub(crate) fn recovery_seconds(failures: i64) -> i64 {
    (FIRST_WAIT << (failures - 1).clamp(0, 5)).min(LONGEST_WAIT)
}

/// One cluster, and what is decided about it.
pub(crate) struct Candidate<'a> {
    pub cluster: &'a str,
    pub site: &'a Site,
    pub before: &'a Target,
    pub addresses: Vec<String>,
    /// The available pods behind the source, or the Service that has none.
    pub pods: Result<i64, &'a str>,
    /// Whether some of them are not about to leave.
    pub keeps_pods: bool,
    pub reason: Reason,
    pub is_chosen: bool,
    /// Whether a leaving cluster waits for another.
    pub is_waiting: bool,
}

impl Candidate<'_> {
    /// Returns the second since which the present reason holds.
    pub(crate) fn since(&self, now: i64) -> i64 {
        let known = second(self.before.since.as_ref());
        (known.filter(|_| self.before.reason.as_ref() == Some(&self.reason)))
            .map_or(now, |since| since.min(now))
    }

    /// Returns whether the cluster has pods, and requests cannot reach them.
    pub(crate) fn lacks_address(&self) -> bool {
        matches!(self.reason, Reason::NoAddress | Reason::AddressRefused)
            && self.site.leaving.is_empty()
    }

    /// Returns whether the cluster has no pods because none are to run there.
    pub(crate) fn is_emptied(&self) -> bool {
        self.site
            .backends
            .values()
            .all(|one| one.workloads.is_empty())
    }

    /// Returns whether the cluster has pods of a workload that leaves another one.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        let mut workloads = self.site.backends.values().flat_map(|one| &one.workloads);
        self.site.readiness == Readiness::Ready
            && workloads.any(|(name, pods)| {
                *pods > 0 && other.site.leaving.contains(name) && !self.site.leaving.contains(name)
            })
    }

    fn is_published(&self) -> bool {
        self.before.state == Some(TargetState::Published) && self.before.addresses == self.addresses
    }
}

/// Returns the pods of a site, with or without those that are about to leave. A Service without pods in any Ready cluster is no reason to
/// prefer one of them, and does not count.
fn count_pods<'a>(
    site: &'a Site,
    served: &BTreeSet<&str>,
    after_leaving: bool,
) -> Result<i64, &'a str> {
    let mut workloads = BTreeMap::new();
    for (name, backend) in &site.backends {
        let stays = |workload: &String| {
            !(after_leaving && (backend.is_leaving || site.leaving.contains(workload)))
        };
        let own: Vec<_> = (backend.workloads.iter())
            .filter(|(workload, pods)| **pods > 0 && stays(workload))
            .collect();
        if own.is_empty() && (served.contains(name.as_str()) || site.backends.len() == 1) {
            return Err(name);
        }
        workloads.extend(own);
    }
    let pods = (workloads.into_values()).fold(0, |sum: i64, pods| sum.saturating_add(*pods));
    if pods > 0 {
        Ok(pods.min(i32::MAX.into()))
    } else {
        Err("")
    }
}

/// Judges one cluster by itself.
fn judge<'a>(
    inputs: &Inputs<'_>,
    output: Output<'_>,
    served: &BTreeSet<&str>,
    (cluster, site, before): (&'a str, &'a Site, &'a Target),
) -> Candidate<'a> {
    let (now, addresses) = (inputs.now.as_second(), output.usable(&site.addresses));
    let age = |reason| {
        (second(before.since.as_ref()).filter(|_| before.reason == Some(reason)))
            .map(|since| now - since)
    };
    let was_up = before.is_wanted()
        || (before.failures.is_some()
            && age(Reason::NotReady).is_some_and(|age| age <= CUT_OFF_SPREAD));
    let is_up = site.readiness == Readiness::Ready
        || (site.readiness == Readiness::Unknown && inputs.is_cut_off && was_up);
    let (pods, staying) = (
        count_pods(site, served, false),
        count_pods(site, served, true),
    );
    let is_recovering = before
        .failures
        .is_some_and(|failures| match &before.reason {
            _ if before.is_wanted() || site.readiness != Readiness::Ready => false,
            Some(Reason::Recovering) => age(Reason::Recovering) < Some(recovery_seconds(failures)),
            reason => matches!(
                reason,
                Some(Reason::NotReady | Reason::NoPods | Reason::NoAddress)
            ),
        });
    let reason = match () {
        () if !is_up => Reason::NotReady,
        () if pods.is_err() => Reason::NoPods,
        () if site.addresses.is_empty() => Reason::NoAddress,
        () if addresses.is_empty() => Reason::AddressRefused,
        () if site.is_entry_leaving || staying.is_err() => Reason::Leaving,
        () if is_recovering => Reason::Recovering,
        () => Reason::Available,
    };
    Candidate {
        cluster,
        site,
        before,
        addresses,
        pods: staying.or(pods),
        keeps_pods: staying.is_ok(),
        reason,
        is_chosen: false,
        is_waiting: false,
    }
}

struct Choice<'a, 'o> {
    /// In the order of preference.
    all: Vec<Candidate<'a>>,
    output: Output<'o>,
    is_ordered: bool,
}

impl<'a> Choice<'a, '_> {
    fn is_empty(&self) -> bool {
        !self.all.iter().any(|one| one.is_chosen)
    }

    /// Chooses those of the selected clusters that fit beside the chosen ones.
    fn add(&mut self, select: impl Fn(&Candidate<'a>) -> bool) {
        for index in 0..self.all.len() {
            let chosen = self.all.iter().filter(|one| one.is_chosen);
            let present: Vec<_> = chosen.flat_map(|one| &one.addresses).collect();
            let one = &self.all[index];
            let fits = present.is_empty()
                || (!self.is_ordered && self.output.can_combine(&present, &one.addresses));
            self.all[index].is_chosen |= fits && select(one);
        }
    }
}

/// Returns all clusters, of which some are chosen. `is_late` says whether a leaving one has waited long enough.
pub(crate) fn choose<'a>(
    inputs: &Inputs<'_>,
    output: Output<'_>,
    clusters: impl Iterator<Item = (&'a str, &'a Site, &'a Target)>,
    is_late: impl Fn(&Candidate<'_>) -> bool,
) -> Vec<Candidate<'a>> {
    let (spec, now) = (&inputs.endpoint.spec, inputs.now.as_second());
    let served = (inputs
        .sites
        .values()
        .filter(|site| site.readiness == Readiness::Ready))
    .flat_map(|site| &site.backends)
    .filter(|(_, backend)| backend.workloads.values().any(|pods| *pods > 0))
    .map(|(name, _)| name.as_str())
    .collect();
    let mut all: Vec<_> = clusters
        .map(|one| judge(inputs, output, &served, one))
        .collect();
    let order = spec.weighting.as_ref().map_or(&[][..], |one| &one.clusters);
    all.sort_by_key(|one| {
        let place = order.iter().position(|name| name == one.cluster);
        (
            place.unwrap_or(order.len()),
            !one.addresses.iter().any(|one| is_ip(one)),
            !one.before.is_wanted(),
        )
    });
    let is_ordered = spec.weighting_type() == WeightingType::Ordered;
    let mut choice = Choice {
        all,
        output,
        is_ordered,
    };

    choice.add(|one| one.reason == Reason::Available);
    if choice.is_empty() {
        choice.add(|one| one.reason == Reason::Recovering);
    }
    let is_empty = choice.is_empty();
    let is_incomplete = choice.all.iter().any(|one| {
        (one.is_chosen && !one.is_published())
            || (one.reason == Reason::Recovering && !one.is_chosen)
            || (one.lacks_address() && (is_empty || now - one.since(now) < inputs.timeout))
    });
    // A Gateway may be ready to leave before its routes' pods have begun to.
    let is_replaced = |one: &Candidate<'_>| {
        is_empty && (one.keeps_pods || choice.all.iter().any(|other| other.replaces(one)))
    };
    let waits: Vec<_> = (choice.all.iter())
        .map(|one| one.reason == Reason::Leaving && (is_incomplete || is_replaced(one)))
        .collect();
    for (one, is_waiting) in choice.all.iter_mut().zip(waits) {
        one.is_waiting = is_waiting;
        one.reason = match &one.reason {
            Reason::Available if !one.is_chosen && is_ordered => Reason::Standby,
            Reason::Available if !one.is_chosen => Reason::CannotCombine,
            Reason::Recovering if one.is_chosen => Reason::Available,
            reason => reason.clone(),
        };
    }
    choice.add(|one| one.is_waiting && one.is_published() && !is_late(one));
    if choice.is_empty() {
        choice.add(|one| one.reason == Reason::Leaving && one.before.is_wanted());
    }
    if choice.is_empty() {
        choice.add(|one| one.reason == Reason::Leaving);
    }
    if choice.is_empty() {
        for one in choice.all.iter_mut().filter(|one| one.before.is_wanted()) {
            one.addresses = output.usable(&one.before.addresses);
            one.is_chosen = !one.addresses.is_empty();
            if one.is_chosen {
                one.reason = Reason::LastTarget;
            }
        }
    }
    choice.all.sort_by_key(|one| one.cluster);
    choice.all
}
