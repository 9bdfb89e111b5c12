//! Judges whether one cluster can take the requests.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::{
    Target, TargetReason as Reason, TargetState, report::ObstacleReason,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    input::Inputs,
    site::{Readiness, Site},
    zone::Output,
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

pub(crate) fn is_failure(reason: &Reason) -> bool {
    matches!(
        reason,
        Reason::NotReady | Reason::NoPods | Reason::NoAddress | Reason::IngressDown
    )
}

/// One cluster, and what is decided about it.
pub(crate) struct Candidate<'a> {
    pub cluster: &'a str,
    pub site: &'a Site,
    pub before: &'a Target,
    pub addresses: Vec<String>,
    /// The ready endpoints behind the source, or the Service that has none.
    pub pods: Result<i64, &'a str>,
    /// Whether it would still have enough of them, if only their workloads left.
    pub keeps_pods: bool,
    pub reason: Reason,
    pub is_chosen: bool,
    /// Whether a leaving cluster waits for another.
    pub is_waiting: bool,
}

impl Candidate<'_> {
    /// Returns the second since which the present reason holds.
    pub(crate) fn since(&self, now: i64) -> i64 {
        match second(self.before.since.as_ref()) {
            Some(since) if self.before.reason.as_ref() == Some(&self.reason) => since.min(now),
            _ => now,
        }
    }

    /// Returns whether the cluster has no endpoints because no pods are to run there.
    pub(crate) fn is_emptied(&self) -> bool {
        let mut backends = self.site.backends.values();
        self.site.unreported.is_none()
            && !self.site.has_other_backends
            && backends.all(|backend| backend.workloads.is_empty())
    }

    pub(crate) fn is_published(&self) -> bool {
        self.before.state == Some(TargetState::Published) && self.before.addresses == self.addresses
    }

    /// Returns whether a move has been allowed to delete the cluster's pods. It may be doing that right now.
    pub(crate) fn was_let_go(&self) -> bool {
        !self.before.is_wanted() && !self.before.may_leave.is_empty()
    }
}

pub(crate) struct Judge<'a> {
    inputs: &'a Inputs<'a>,
    output: Output<'a>,
    /// The backends that have ready endpoints in some Ready cluster. Any other is no reason to prefer one cluster.
    served: BTreeSet<&'a str>,
    /// If no cluster has a rule for the name, clients come by an alias.
    has_rule: bool,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(inputs: &'a Inputs<'a>, output: Output<'a>) -> Self {
        let served = inputs
            .sites
            .values()
            .filter(|site| site.readiness == Readiness::Ready && site.has_source)
            .flat_map(|site| &site.backends)
            .filter(|(_, backend)| backend.workloads.values().any(|ready| *ready > 0))
            .map(|(name, _)| name.as_str())
            .collect();
        let has_rule = inputs
            .sites
            .values()
            .any(|site| !site.backends.is_empty() && !site.lacks_rule);
        Self {
            inputs,
            output,
            served,
            has_rule,
        }
    }

    pub(crate) fn judge(
        &self,
        cluster: &'a str,
        site: &'a Site,
        before: &'a Target,
    ) -> Candidate<'a> {
        let staying = self.count_pods(site, &site.leaving);
        let mut leaving_workloads = site.leaving.clone();
        for service in site
            .backends
            .values()
            .filter_map(|backend| backend.template.as_ref())
        {
            leaving_workloads.remove(service);
        }
        let mut candidate = Candidate {
            cluster,
            site,
            before,
            addresses: self.output.usable(&site.addresses),
            pods: staying.or_else(|_| self.count_pods(site, &BTreeSet::new())),
            keeps_pods: self.count_pods(site, &leaving_workloads).is_ok(),
            reason: Reason::Available,
            is_chosen: false,
            is_waiting: false,
        };
        if site.unreported.is_some() {
            candidate.addresses = self.output.usable(&before.addresses);
            candidate.pods = Ok(before.weight.max(1));
        }
        candidate.reason = self.reason(&candidate);
        candidate
    }

    /// Returns the ready endpoints of a site once some templates have gone, or else a Service that lacks them.
    fn count_pods(&self, site: &'a Site, gone: &BTreeSet<String>) -> Result<i64, &'a str> {
        let mut workloads = BTreeMap::new();
        for (name, backend) in &site.backends {
            let ready = backend.ready_without(gone);
            if ready.is_empty() && self.served.contains(name.as_str()) {
                return Err(name);
            }
            workloads.extend(ready);
        }
        let pods: i64 = workloads.values().sum();
        if pods == 0 && !site.has_other_backends {
            return Err(site.backends.keys().next().map_or("", String::as_str));
        }
        Ok(pods.clamp(1, i32::MAX.into()))
    }

    fn reason(&self, candidate: &Candidate<'_>) -> Reason {
        let site = candidate.site;
        if !self.is_up(candidate) {
            return Reason::NotReady;
        }
        if !site.has_source {
            return if site.arrivals.is_empty() {
                Reason::NoPods
            } else {
                Reason::NoAddress
            };
        }
        if site.unreported.is_some() {
            // Nothing says which of its pods would stay.
            let is_leaving = candidate.before.is_wanted() && !site.leaving.is_empty();
            return if is_leaving {
                Reason::Leaving
            } else {
                Reason::NotReported
            };
        }
        if candidate.pods.is_err() && !site.backends.is_empty() {
            return Reason::NoPods;
        }
        if site.addresses.is_empty() {
            return match site
                .obstacle
                .as_ref()
                .and_then(|obstacle| obstacle.reason.as_ref())
            {
                Some(ObstacleReason::NoEndpoints | ObstacleReason::NotProgrammed) => {
                    Reason::IngressDown
                }
                _ => Reason::NoAddress,
            };
        }
        if site.lacks_rule && self.has_rule {
            return Reason::IngressDown;
        }
        if candidate.addresses.is_empty() {
            return Reason::AddressRefused;
        }
        if self.count_pods(site, &site.leaving).is_err()
            || site.leaving.contains(&self.inputs.source)
            || !site.has_proxies_without(&site.leaving)
        {
            return Reason::Leaving;
        }
        let is_in_records =
            candidate.before.is_wanted() && candidate.before.addresses == candidate.addresses;
        if site.is_warming_up && !is_in_records {
            return Reason::WarmingUp;
        }
        if self.is_recovering(candidate) {
            return Reason::Recovering;
        }
        Reason::Available
    }

    /// Returns the seconds for which a target has had a reason, if it has that one.
    fn age(&self, target: &Target, reason: &Reason) -> Option<i64> {
        if target.reason.as_ref() != Some(reason) {
            return None;
        }
        Some(self.inputs.now.as_second() - second(target.since.as_ref())?)
    }

    fn is_up(&self, candidate: &Candidate<'_>) -> bool {
        let before = candidate.before;
        let has_just_failed = before.failures.is_some()
            && self
                .age(before, &Reason::NotReady)
                .is_some_and(|age| age <= CUT_OFF_SPREAD);
        match candidate.site.readiness {
            Readiness::Ready => true,
            Readiness::Unknown => self.inputs.is_cut_off && (before.is_wanted() || has_just_failed),
            Readiness::Down => false,
        }
    }

    fn is_recovering(&self, candidate: &Candidate<'_>) -> bool {
        let before = candidate.before;
        let Some(failures) = before.failures else {
            return false;
        };
        if before.is_wanted() || candidate.site.readiness != Readiness::Ready {
            return false;
        }
        match self.age(before, &Reason::Recovering) {
            Some(age) => age < recovery_seconds(failures),
            None => before.reason.as_ref().is_some_and(is_failure),
        }
    }
}
