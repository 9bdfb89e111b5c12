//! The capacity that a binding reserves until its clusters report it as used.

use std::{collections::BTreeSet, hash::Hash, sync::Arc};

use evenkeel_placement::{
    capacity::ReplicaRequests,
    reservations::{
        ClusterReplicas, OtherWorkloads, REPORT_DELAY_SECONDS, ReservationTracker,
        WorkloadPlacement, WorkloadReservations,
    },
};
use evenkeel_shared::binding::ReplicaRequirements;
use jiff::Timestamp;

use crate::{
    input::{Snapshot, find_cluster},
    memory::TrackedBinding,
    objects::binding,
    observe::capacity::with_placement,
    observe::{
        Interpreted,
        copy::CopyView,
        desired_binding,
        reports::{has_failing_pod, refused_by_quota},
    },
    place::{
        Placed,
        need::Reports,
        preemption::{Nomination, needs_victims},
    },
    plan::decide,
};

/// The template for which [`place_and_reserve`] reserves.
pub struct ReservationRequest<'a, K> {
    pub key: &'a K,
    /// The time on the clock of the reservations.
    pub moment: i64,
    /// The running replicas whose capacity counts as free, by cluster.
    pub released: &'a [(Arc<str>, Option<ReplicaRequirements>, i64)],
}

/// The binding whose capacity [`place_and_reserve`] reserves.
pub enum Reserve {
    Placed,
    Current,
    /// The binding that a preemptor will have once its victims have left, beside the one that it has until then.
    Nominated(Box<TrackedBinding>),
    /// The placed binding without the replicas that will find no node.
    Fitting(Box<TrackedBinding>),
}

/// Withdraws a template's reservation, places the template beside the reservations of all others, and reserves for the binding that
/// `choose` names. Also returns the members of its affinity groups that have to be scheduled again.
pub fn place_and_reserve<'a, K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    request: &ReservationRequest<'_, K>,
    snapshot: &mut Snapshot<'a>,
    template: &Interpreted<'a>,
    choose: impl FnOnce(&Snapshot<'a>, Option<&mut Placed>, &ReservationTracker<K>) -> Reserve,
) -> (Option<Placed>, Vec<K>) {
    with_others(tracker, request, snapshot, template, |snapshot, tracker| {
        let mut placed = decide(snapshot, template);
        let choice = choose(snapshot, placed.as_mut(), tracker);
        (placed, choice)
    })
}

/// Checks a nomination against what others have reserved since a template was `placed`, and reserves for the result.
pub fn confirm_and_reserve<'a, K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    request: &ReservationRequest<'_, K>,
    snapshot: &mut Snapshot<'a>,
    template: &Interpreted<'a>,
    placed: Placed,
    nomination: &mut Option<Nomination<K>>,
) -> (Option<Placed>, Vec<K>) {
    with_others(tracker, request, snapshot, template, |snapshot, tracker| {
        snapshot.others.taken = tracker.unobserved();
        *nomination = nomination
            .take()
            .and_then(|nomination| nomination.confirm(template.facts(snapshot)?));
        (
            Some(placed),
            nomination.as_ref().map_or(Reserve::Placed, |nomination| {
                Reserve::Nominated(Box::new(nomination.binding.clone()))
            }),
        )
    })
}

/// Returns whether a template is `placed` with less than it needs, and may preempt for the rest.
pub fn lacks_capacity(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    placed: &Placed,
) -> bool {
    template
        .facts(snapshot)
        .is_some_and(|facts| needs_victims(facts, placed, Reports::Real))
}

/// Returns whether a template would have enough if the resource summaries had the replicas that were reserved last. A summary can come
/// before the status of a Work, and its pods then count twice.
pub fn is_shortage_doubtful<K: Clone + Eq + Hash + Ord>(
    tracker: &ReservationTracker<K>,
    moment: i64,
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
) -> bool {
    let taken = tracker.unobserved_since(moment - REPORT_DELAY_SECONDS);
    if taken == tracker.unobserved() {
        return false;
    }
    let mut snapshot = snapshot.clone();
    snapshot.others.taken = taken;
    decide(&snapshot, template).is_some_and(|placed| !lacks_capacity(&snapshot, template, &placed))
}

fn with_others<'a, K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    request: &ReservationRequest<'_, K>,
    snapshot: &mut Snapshot<'a>,
    template: &Interpreted<'a>,
    place: impl FnOnce(&mut Snapshot<'a>, &ReservationTracker<K>) -> (Option<Placed>, Reserve),
) -> (Option<Placed>, Vec<K>) {
    let claimed = template.info().zip(snapshot.claim.as_ref());
    let groups = claimed.and_then(|(info, claim)| binding::groups(info, &claim.spec.placement));
    let namespace = template.info().map_or("", |info| &info.namespace);
    let mut held = tracker.withdraw(request.key);
    if let Some(binding) = &snapshot.binding {
        with_placement(binding, |placement| {
            held.observe(placement.copies, request.moment);
        });
    }
    held.only_serves_pods = groups.is_some()
        && template
            .info()
            .is_some_and(|info| follows_group(&desired_binding::attached(info, None)));
    snapshot.others = tracker.others(&held, namespace, groups.as_ref());
    for (cluster, requirements, replicas) in request.released {
        let taken = Arc::make_mut(&mut snapshot.others.taken)
            .entry(Arc::clone(cluster))
            .or_default();
        taken.add(&ReplicaRequests::new(requirements.as_ref()), -replicas);
    }
    let relieved: BTreeSet<_> = request.released.iter().map(|(name, ..)| name).collect();
    for cluster in relieved {
        if let Some(view) = find_cluster(snapshot.fleet, cluster)
            && let Some(resources) = &view.resources
            && let Some(taken) = Arc::make_mut(&mut snapshot.others.taken).get_mut(cluster)
        {
            taken.yield_to_pending(resources);
        }
    }
    let (placed, mut choice) = place(snapshot, tracker);
    if let (Reserve::Nominated(nominated), Some(placed)) = (&mut choice, &placed) {
        add_shares(nominated, &placed.binding);
    }
    // The snapshot shares the reservations, which would be copied on the next write.
    snapshot.others = OtherWorkloads::default();
    let reserved = match &choice {
        Reserve::Placed => placed.as_ref().map(|placed| &placed.binding),
        Reserve::Current => snapshot.binding.as_ref(),
        Reserve::Nominated(binding) | Reserve::Fitting(binding) => Some(&**binding),
    };
    let affected = reserved.map(|binding| reserve(tracker, request, held, binding, snapshot));
    (placed, affected.unwrap_or_default())
}

/// Raises the shares of a `nominated` binding to those of the `placed` one, whose pods may not be in any report yet.
fn add_shares(nominated: &mut TrackedBinding, placed: &TrackedBinding) {
    let targets = &mut nominated.spec.clusters;
    for own in &placed.spec.clusters {
        match targets.iter_mut().find(|target| target.name == own.name) {
            Some(target) => target.replicas = target.replicas.max(own.replicas),
            None => targets.push(own.clone()),
        }
    }
    nominated.status.clone_from(&placed.status);
}

/// Updates a template's reservation to the replicas that the status of its binding shows.
pub fn observe<K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    request: &ReservationRequest<'_, K>,
    binding: &TrackedBinding,
    snapshot: &Snapshot<'_>,
) -> Vec<K> {
    let held = tracker.withdraw(request.key);
    reserve(tracker, request, held, binding, snapshot)
}

/// Sets a template's reservation to that of its stored binding.
pub fn set<K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    key: &K,
    binding: &TrackedBinding,
    moment: i64,
) {
    let mut held = tracker.withdraw(key);
    held.only_serves_pods = follows_group(binding);
    with_placement(binding, |placement| {
        tracker.put(key, held, placement, moment)
    });
}

/// Like [`set`], for a binding that was stored before the start. If it was scheduled shortly before, the resource summaries may not
/// include the replicas that its status shows.
pub fn restore<K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    key: &K,
    binding: &TrackedBinding,
    moment: i64,
    now: Timestamp,
) {
    let scheduled = binding
        .status
        .as_ref()
        .and_then(|status| status.last_scheduled_time.as_ref());
    if scheduled.is_some_and(|at| now.as_second() - at.0.as_second() < 2 * REPORT_DELAY_SECONDS) {
        let mut unseen = binding.clone();
        unseen.status = None;
        set(tracker, key, &unseen, moment);
    }
    set(tracker, key, binding, moment);
}

/// Returns whether an object follows the workloads of its affinity group. A volume does not, because its data would stay behind.
fn follows_group(binding: &TrackedBinding) -> bool {
    let resource = &binding.spec.resource;
    binding::only_serves_pods(&binding.spec)
        && !evenkeel_render::template::is_volume(&resource.api_version, &resource.kind)
}

fn reserve<K: Clone + Eq + Hash + Ord>(
    tracker: &mut ReservationTracker<K>,
    request: &ReservationRequest<'_, K>,
    held: WorkloadReservations,
    binding: &TrackedBinding,
    snapshot: &Snapshot<'_>,
) -> Vec<K> {
    with_placement(binding, |placement| {
        let copies: Vec<_> = placement
            .copies
            .iter()
            .map(|copy| to_be_created(*copy, snapshot))
            .collect();
        let placement = WorkloadPlacement {
            copies: &copies,
            ..*placement
        };
        tracker.put(request.key, held, &placement, request.moment)
    })
}

/// Returns a copy without the replicas that will not be created: those of a finished Job, those that an autoscaler in its member does
/// not want, those that a quota there refuses, and those that a StatefulSet holds back behind a pod that fails.
fn to_be_created<'a>(copy: ClusterReplicas<'a>, snapshot: &Snapshot<'_>) -> ClusterReplicas<'a> {
    if snapshot.has_finished() {
        return ClusterReplicas {
            replicas: copy.replicas.min(copy.seen),
            ..copy
        };
    }
    if copy.seen >= copy.replicas {
        return copy;
    }
    let Some(work) = snapshot.works.get(copy.cluster) else {
        return copy;
    };
    let view = CopyView::of(work, true);
    let wanted = if !view.is_applied || !view.has_count || view.assigned != copy.replicas {
        copy.replicas
    } else if has_failing_pod(work) || refused_by_quota(work).is_some() {
        view.wanted.min(copy.seen)
    } else {
        view.wanted
    };
    ClusterReplicas {
        replicas: copy.replicas.min(wanted),
        ..copy
    }
}
