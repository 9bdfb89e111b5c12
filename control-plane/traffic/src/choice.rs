//! Chooses the clusters that are to be in the records.
//!
//! 1. The available clusters are chosen in their order, as far as the records can combine them.
//! 2. A cluster that has failed is chosen again only after a wait, unless no other is available.
//! 3. A leaving cluster stays until those are published, and until those that have new pods can take requests.
//! 4. A new host name is chosen only if no other cluster is available.
//! 5. If no cluster is available, the last ones stay with the addresses that they still hold.

use evenkeel_shared::traffic::{GlobalEndpointSpec, TargetReason as Reason, WeightingType};

use crate::{
    candidate::Candidate,
    site::Readiness,
    zone::{Output, is_ip},
};

/// A cluster that has been unable to take requests for this many seconds when another one is ready to leave is not its replacement.
const LASTING_LACK: i64 = 600;

/// Returns whether a leaving cluster has to stay until another one, which is not chosen, can be published.
pub(crate) fn is_awaited(
    other: &Candidate<'_>,
    leaving: &Candidate<'_>,
    has_available: bool,
    now: i64,
) -> bool {
    let site = other.site;
    if other.is_chosen || site.readiness != Readiness::Ready {
        return false;
    }
    let has_leaving_workload = site.arrivals.iter().any(|workload| {
        leaving.site.leaving.contains(workload) && !site.leaving.contains(workload)
    });
    let has_pods = match other.reason {
        // These waits end by themselves.
        Reason::Recovering | Reason::WarmingUp => return true,
        Reason::NoAddress | Reason::AddressRefused | Reason::IngressDown => {
            site.leaving.is_empty() || has_leaving_workload
        }
        Reason::NoPods | Reason::NotReported => has_leaving_workload,
        _ => false,
    };
    // Beside an available cluster no request is lost, so only a new one is worth an endless wait.
    let is_new =
        other.before.failures.is_none() && leaving.since(now) - other.since(now) < LASTING_LACK;
    has_pods && (!has_available || is_new)
}

struct Choice<'a, 'c> {
    /// In the order of preference.
    all: &'c mut [Candidate<'a>],
    output: Output<'c>,
    is_ordered: bool,
}

impl<'a> Choice<'a, '_> {
    fn is_empty(&self) -> bool {
        !self.all.iter().any(|candidate| candidate.is_chosen)
    }

    /// Chooses those of the selected clusters that fit beside the chosen ones.
    fn add(&mut self, select: impl Fn(&Candidate<'a>) -> bool) {
        for index in 0..self.all.len() {
            let candidate = &self.all[index];
            if candidate.addresses.is_empty() || !select(candidate) {
                continue;
            }
            let chosen = self.all.iter().filter(|other| other.is_chosen);
            let present: Vec<_> = chosen.flat_map(|other| &other.addresses).collect();
            if present.is_empty()
                || (!self.is_ordered && self.output.can_combine(&present, &candidate.addresses))
            {
                self.all[index].is_chosen = true;
            }
        }
    }

    fn add_if_empty(&mut self, select: impl Fn(&Candidate<'a>) -> bool) {
        if self.is_empty() {
            self.add(select);
        }
    }

    fn find_waits(&mut self, now: i64) {
        let has_available = !self.is_empty();
        let is_unconfirmed = self
            .all
            .iter()
            .any(|other| other.is_chosen && !other.is_published());
        for index in 0..self.all.len() {
            let candidate = &self.all[index];
            if candidate.reason != Reason::Leaving {
                continue;
            }
            // A Service or a Gateway may be ready to leave without the pods behind it.
            let strands_pods = !has_available && candidate.keeps_pods;
            let awaits_another = self
                .all
                .iter()
                .any(|other| is_awaited(other, candidate, has_available, now));
            self.all[index].is_waiting = is_unconfirmed || strands_pods || awaits_another;
        }
    }

    fn keep_last_targets(&mut self) {
        for candidate in self
            .all
            .iter_mut()
            .filter(|candidate| candidate.before.is_wanted())
        {
            let site = candidate.site;
            let mut addresses = self.output.usable(&candidate.before.addresses);
            // A cloud gives an address that was given up to another customer.
            if site.unreported.is_none() {
                addresses.retain(|address| site.held.contains(address));
            }
            if !addresses.is_empty() {
                candidate.addresses = addresses;
                candidate.is_chosen = true;
                candidate.reason = Reason::LastTarget;
            }
        }
    }
}

/// Chooses some of the clusters, which are in the order of their names before and after.
pub(crate) fn choose(
    all: &mut [Candidate<'_>],
    spec: &GlobalEndpointSpec,
    output: Output<'_>,
    now: i64,
) {
    let order = spec
        .weighting
        .as_ref()
        .map_or(&[][..], |weighting| &weighting.clusters);
    all.sort_by_key(|candidate| {
        let place = order.iter().position(|name| name == candidate.cluster);
        (
            place.unwrap_or(order.len()),
            !candidate.addresses.iter().any(|address| is_ip(address)),
            !candidate.before.is_wanted(),
        )
    });
    let is_ordered = spec.weighting_type() == WeightingType::Ordered;
    let mut choice = Choice {
        all,
        output,
        is_ordered,
    };

    choice.add(|candidate| match candidate.reason {
        Reason::NotReported => candidate.before.is_wanted(),
        _ => candidate.reason == Reason::Available,
    });
    choice.add_if_empty(|candidate| candidate.reason == Reason::Recovering);
    choice.find_waits(now);
    choice.add(|candidate| candidate.is_waiting && candidate.is_published());
    choice.add_if_empty(|candidate| {
        candidate.reason == Reason::Leaving && candidate.before.is_wanted()
    });
    choice.add_if_empty(|candidate| candidate.reason == Reason::Leaving && !candidate.was_let_go());
    choice.add_if_empty(|candidate| candidate.reason == Reason::WarmingUp);
    if choice.is_empty() {
        choice.keep_last_targets();
    }

    for candidate in all.iter_mut() {
        candidate.reason = match &candidate.reason {
            Reason::Available if !candidate.is_chosen && is_ordered => Reason::Standby,
            Reason::Available if !candidate.is_chosen => Reason::CannotCombine,
            Reason::Recovering | Reason::WarmingUp if candidate.is_chosen => Reason::Available,
            reason => reason.clone(),
        };
    }
    all.sort_by_key(|candidate| candidate.cluster);
}
