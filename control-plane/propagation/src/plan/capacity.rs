//! Asks the capacity estimate about the clusters of one workload, and says what they lack.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_interpreter::{Interpreter, builtin::resources::pod_resources};
use evenkeel_placement::{
    capacity::estimate::{Bounds, Estimator, PodTraits},
    decision::{self, Decision, choice::divides_by_capacity, reason},
    fleet::ClusterView,
    selector,
};
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec, TargetCluster},
    capacity::{HOSTNAME_LABEL, QuotaReport},
    placement::ReplicaSchedulingType,
    quantity::Quantity,
};
use serde::Deserialize as _;
use serde_json::Value;

use super::{Snapshot, find_cluster, impaired, refused, scheduler::Scheduler, stuck};
use crate::{binding, namespaces::is_placed_in, quota, status};

/// The most causes that a message lists.
const MAX_CAUSES: usize = 4;
/// How often the scheduler is asked again after it has chosen clusters that are too small.
const MAX_EXCLUSION_ROUNDS: usize = 8;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the topology keys in whose domains a pod tolerates no other pod of its template.
fn exclusive_keys(pod: &Value, namespace: &str) -> Vec<String> {
    let spec = &pod["spec"];
    let terms =
        &spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let repels_itself = |term: &&Value| {
        let labels = BTreeMap::deserialize(&pod["metadata"]["labels"]).unwrap_or_default();
        let is_local = match (
            term["namespaceSelector"].as_object(),
            term["namespaces"].as_array(),
        ) {
            (None, None) => true,
            (selector, _) => {
                selector.is_some_and(serde_json::Map::is_empty)
                    || items(&term["namespaces"]).any(|name| name == namespace)
            }
        };
        is_local
            && term["mismatchLabelKeys"].is_null()
            && Option::deserialize(&term["labelSelector"])
                .ok()
                .flatten()
                .is_some_and(|wanted| selector::matches(&wanted, &labels))
    };
    let mut ports = items(&spec["containers"]).flat_map(|container| items(&container["ports"]));
    let has_host_port =
        ports.any(|port| spec["hostNetwork"] == true || port["hostPort"].as_i64() > Some(0));
    let keys = items(terms)
        .filter(repels_itself)
        .filter_map(|term| term["topologyKey"].as_str());
    let mut keys: Vec<_> = keys
        .chain(has_host_port.then_some(HOSTNAME_LABEL))
        .map(str::to_owned)
        .collect();
    keys.sort();
    keys.dedup();
    keys
}

/// Reads the inputs of the estimate that the binding does not have, apart from the discounts.
pub(crate) fn bounds(snapshot: &Snapshot<'_>) -> Bounds {
    let mut bounds = Bounds {
        kept: refused::kept_pods(snapshot),
        ..Bounds::default()
    };
    if let Some((template, pod)) = snapshot
        .template
        .and_then(|template| Some((template, Interpreter::pod_template(template)?)))
    {
        let spec = &pod["spec"];
        bounds.pod = PodTraits {
            limits: pod_resources(spec).limits,
            priority_class: spec["priorityClassName"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            has_deadline: !spec["activeDeadlineSeconds"].is_null(),
            exclusive_keys: exclusive_keys(
                pod,
                template["metadata"]["namespace"]
                    .as_str()
                    .unwrap_or_default(),
            ),
        };
    }
    for quota in &snapshot.quotas.quotas {
        for assignment in &quota.spec.static_assignments {
            let (mut free, reports) = (
                assignment.hard.clone(),
                quota
                    .status
                    .iter()
                    .flat_map(|status| &status.aggregated_status),
            );
            for report in reports.filter(|report| report.cluster_name == assignment.cluster_name) {
                quota::subtract(&mut free, &report.used);
            }
            free.retain(|name, _| assignment.hard.contains_key(name));
            (bounds
                .assignments
                .entry(assignment.cluster_name.clone())
                .or_default())
            .push(QuotaReport {
                namespace: quota.namespace().to_owned(),
                name: quota.name().to_owned(),
                free,
                scopes: Vec::new(),
            });
        }
    }
    bounds
}

/// Returns whether the scheduler gives a cluster only the replicas that fit.
pub(super) fn is_by_capacity(spec: &ResourceBindingSpec) -> bool {
    let placement = spec
        .placement
        .as_ref()
        .filter(|_| spec.replicas > 0 && spec.components.len() <= 1);
    placement.is_some_and(|placement| {
        let is_duplicated = (placement.replica_scheduling.as_ref()).is_some_and(|strategy| {
            strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated)
        });
        divides_by_capacity(placement)
            || !placement.topology_spread_constraints.is_empty()
            || (placement.inherit_topology_spread_constraints && !is_duplicated)
    })
}

/// Returns whether a workload is of no use unless all its pods run.
pub(super) fn is_indivisible(spec: &ResourceBindingSpec) -> bool {
    spec.resource.kind == "Job" || !spec.components.is_empty()
}

/// Returns the replicas that each cluster has last reported.
pub(crate) fn seen_replicas(binding: &ResourceBinding) -> BTreeMap<&str, i64> {
    binding
        .status
        .iter()
        .flat_map(status::reported_replicas)
        .collect()
}

/// Describes what limits a workload in some clusters, each cause with the clusters that it applies to.
pub(crate) fn shortages<'a>(
    snapshot: &Snapshot<'_>,
    binding: &ResourceBinding,
    clusters: impl Iterator<Item = &'a ClusterView>,
) -> Vec<(String, Vec<String>)> {
    let bounds = Bounds {
        discounts: stuck::discounts(binding),
        ..bounds(snapshot)
    };
    let (mut estimator, seen) = (
        Estimator::new(&binding.spec, &bounds, Some(&snapshot.others)),
        seen_replicas(binding),
    );
    let mut causes = BTreeMap::<String, (Option<Quantity>, Vec<String>)>::new();
    for cluster in clusters {
        let shortage = estimator.shortage(
            cluster,
            seen.get(cluster.name.as_str()).copied().unwrap_or(0),
        );
        let (largest, names) = causes.entry(shortage.cause).or_default();
        *largest = shortage.largest.max(*largest);
        names.push(cluster.name.clone());
    }
    let describe = |(cause, (largest, names)): (String, (Option<Quantity>, _))| match largest {
        Some(largest) => (format!("{cause} {largest}"), names),
        None => (cause, names),
    };
    causes.into_iter().map(describe).collect()
}

/// Describes [`shortages`] in sentences. Each starts with a space.
pub(crate) fn describe_shortages<'a>(
    snapshot: &Snapshot<'_>,
    binding: &ResourceBinding,
    clusters: impl Iterator<Item = &'a ClusterView>,
) -> String {
    let mut causes = shortages(snapshot, binding, clusters);
    causes.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
    let sentence = |(cause, names)| format!(" In {}: {cause}.", status::join_truncated(names));
    causes.into_iter().take(MAX_CAUSES).map(sentence).collect()
}

impl Scheduler<'_> {
    /// Returns the clusters that a binding may get further replicas in, as far as their capacity goes.
    pub(super) fn open_clusters<'b>(
        &'b self,
        spec: &'b ResourceBindingSpec,
    ) -> impl Iterator<Item = &'b ClusterView> {
        (self.snapshot.fleet.iter().map(AsRef::as_ref)).filter(move |view: &&ClusterView| {
            (spec.placement.as_ref()).is_some_and(|placement| is_placed_in(placement, view))
                && !view.terminating
                && !impaired::is_closed(spec, view)
                && self.snapshot.restrictions.forbidding(view, spec).is_none()
        })
    }

    /// Returns those of some `targets` that get more than a binding has there and than fits, each with the replicas that do.
    pub(super) fn overflowing(
        &self,
        binding: &ResourceBinding,
        targets: &[TargetCluster],
    ) -> BTreeMap<String, i32> {
        let (spec, bounds, seen) = (&binding.spec, self.bounds(binding), seen_replicas(binding));
        let mut estimator = Estimator::new(spec, &bounds, Some(&self.snapshot.others));
        let overflow = |target: &TargetCluster| {
            let cluster = find_cluster(self.snapshot.fleet, &target.name)?;
            let own = spec.clusters.iter().find(|own| own.name == target.name);
            if !spec.components.is_empty() {
                return (own.is_none() && !estimator.holds_components(cluster))
                    .then(|| (target.name.clone(), 0));
            }
            let own = own.map_or(0, |own| i64::from(own.replicas));
            let seen = seen.get(target.name.as_str()).copied().unwrap_or(0);
            let fitting = own.saturating_add(estimator.additional(cluster, (own, seen), true));
            let fitting = i32::try_from(fitting)
                .ok()
                .filter(|fitting| *fitting < target.replicas)?;
            Some((target.name.clone(), fitting))
        };
        targets.iter().filter_map(overflow).collect()
    }

    /// Returns the open clusters that have no capacity for a replica beyond those of a decision, each with the replicas that fit.
    pub(super) fn full_clusters(
        &self,
        binding: &ResourceBinding,
        decision: &Decision,
    ) -> BTreeMap<String, i32> {
        let larger = |view: &ClusterView| TargetCluster {
            name: view.name.clone(),
            replicas: binding::share(&decision.clusters, &view.name).saturating_add(1),
            ..TargetCluster::default()
        };
        let targets: Vec<_> = self.open_clusters(&binding.spec).map(larger).collect();
        self.overflowing(binding, &targets)
    }

    /// Schedules so that no cluster gets more than fits, even if the policy does not look at capacity. Also returns whether that
    /// has left out a cluster or a replica.
    pub(super) fn fitting(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
    ) -> (Decision, bool) {
        let (spec, whole) = (&binding.spec, self.fitting_with(binding, fleet, false));
        let is_nowhere = spec.clusters.is_empty() && whole.0.clusters.is_empty();
        let may_run_in_part = (binding::is_divided(spec) || is_nowhere) && !is_indivisible(spec);
        if whole.0.scheduled || !may_run_in_part {
            return whole;
        }
        let larger = |best: (Decision, bool), fleet: &[Arc<ClusterView>]| {
            let other = self.fitting_with(binding, fleet, true);
            if binding::total(&other.0.clusters) > binding::total(&best.0.clusters) {
                other
            } else {
                best
            }
        };
        let best = larger(whole, fleet);
        let has_terms = (spec.placement.iter()).any(|one| one.cluster_affinities.len() > 1);
        if best.0.scheduled || !has_terms || !binding::is_divided(spec) {
            return best;
        }
        // Static weights stay in their affinity term for as long as one replica fits there.
        let mut others = fleet.to_vec();
        others.retain(|view| binding::share(&best.0.clusters, &view.name) == 0);
        larger(best, &others)
    }

    /// Leaves out each further cluster that cannot hold its share, or with `takes_part` each that holds no replica. A duplicated
    /// copy then has pending pods, so it waits until the pods of others have their nodes.
    fn fitting_with(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
        takes_part: bool,
    ) -> (Decision, bool) {
        let (spec, mut fleet) = (&binding.spec, fleet.to_vec());
        let is_new = |name: &str| spec.clusters.iter().all(|own| own.name != name);
        let mut round = 0;
        let (mut decision, overflowing) = loop {
            let decision = self.avoiding_failures(binding, &fleet);
            let overflowing = self.overflowing(binding, &decision.clusters);
            let is_excluded = |name: &str| {
                let is_contested = || {
                    !binding::is_divided(spec)
                        && !self.inputs.assumes_pods_have_nodes
                        && (self.snapshot.others.taken.get(name))
                            .is_some_and(|taken| taken.pods() > 0)
                };
                is_new(name)
                    && (overflowing.get(name))
                        .is_some_and(|fitting| !takes_part || *fitting == 0 || is_contested())
            };
            if round == MAX_EXCLUSION_ROUNDS || !overflowing.keys().any(|name| is_excluded(name)) {
                break (decision, overflowing);
            }
            fleet.retain(|view| !is_excluded(&view.name));
            round += 1;
        };
        // A duplicated copy cannot have fewer replicas than the others, so it grows like any other.
        let is_capped = overflowing.keys().any(|name| {
            binding::is_divided(spec)
                || (is_new(name) && (!takes_part || round == MAX_EXCLUSION_ROUNDS))
        });
        if is_capped && is_indivisible(spec) {
            decision.clusters = decision::remaining_clusters(spec, &fleet);
        } else if is_capped {
            decision
                .clusters
                .retain_mut(|target| match overflowing.get(&target.name) {
                    Some(fitting) if binding::is_divided(spec) => {
                        target.replicas = *fitting;
                        *fitting > 0
                    }
                    Some(_) => !is_new(&target.name),
                    None => true,
                });
        }
        let is_filled = is_capped
            && takes_part
            && binding::is_divided(spec)
            && (self.fill(binding, &mut decision.clusters)
                || self.spill(binding, &fleet, &mut decision));
        if is_filled && decision.scheduled {
            decision.message = decision.placement();
        }
        if (is_capped && !is_filled) || (round > 0 && !decision.scheduled) {
            lack_capacity(&mut decision);
        }
        (decision, is_capped || round > 0)
    }

    /// Gives the replicas that `targets` lack to those of them that are open and have room, and then to the closed ones that had them.
    /// Returns whether all have found a place.
    fn fill(&self, binding: &ResourceBinding, targets: &mut [TargetCluster]) -> bool {
        let mut lacking = binding.spec.replicas
            - i32::try_from(binding::total(targets)).unwrap_or(binding.spec.replicas);
        let is_open = |target: &&mut TargetCluster| {
            find_cluster(self.snapshot.fleet, &target.name)
                .is_some_and(|view| !impaired::is_closed(&binding.spec, view))
        };
        for target in targets.iter_mut().filter(is_open) {
            let before = target.replicas;
            target.replicas += lacking;
            let overflowing = self.overflowing(binding, std::slice::from_ref(target));
            target.replicas = overflowing.into_values().next().unwrap_or(target.replicas);
            lacking -= target.replicas - before;
        }
        for target in targets {
            let had = binding::share(&binding.spec.clusters, &target.name);
            let kept = (had - target.replicas).min(lacking).max(0);
            (target.replicas, lacking) = (target.replicas + kept, lacking - kept);
        }
        lacking == 0
    }

    /// Gives the replicas that a decision lacks to the other clusters of its affinity term, whose weights were too low for a share.
    /// Returns whether all have found a place. Spread constraints choose the clusters themselves.
    fn spill(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
        decision: &mut Decision,
    ) -> bool {
        let is_other = |name: &str| decision.clusters.iter().all(|target| target.name != name);
        let mut others: Vec<_> = (fleet.iter().filter(|view| is_other(&view.name)))
            .cloned()
            .collect();
        let mut rest = binding.clone();
        let Some(placement) = (rest.spec.placement.as_mut())
            .filter(|placement| placement.spread_constraints.is_empty())
            .filter(|_| (1..fleet.len()).contains(&others.len()))
        else {
            return false;
        };
        (placement.cluster_affinities).retain(|term| term.affinity_name == decision.affinity_name);
        // A cluster of another term would keep what it has.
        others.retain(|view| is_placed_in(placement, view));
        rest.spec.clusters.retain(|target| is_other(&target.name));
        let placed = i32::try_from(binding::total(&decision.clusters)).unwrap_or(i32::MAX);
        rest.spec.replicas = (rest.spec.replicas - placed).max(0);
        let (mut spilled, _) = self.fitting_with(&rest, &others, true);
        impaired::scale_down(&rest.spec, &mut spilled.clusters, &others);
        (decision.clusters).extend(spilled.clusters.into_iter().filter(|one| one.replicas > 0));
        decision.clusters.sort_by(|a, b| a.name.cmp(&b.name));
        binding::total(&decision.clusters) == i64::from(binding.spec.replicas)
    }
}

/// Turns a decision into one that waits for capacity. It keeps its clusters.
pub(super) fn lack_capacity(decision: &mut Decision) {
    (decision.scheduled, decision.reason) = (false, reason::UNSCHEDULABLE);
    "insufficient capacity: the policy assigns more replicas than fit."
        .clone_into(&mut decision.message);
}
