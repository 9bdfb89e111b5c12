//! Adds to a simulation what would become of the requests for each GlobalEndpoint.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_control_plane_common::clock;
use evenkeel_planner::{objects::binding::runs_pods, observe::copy::available_pods};
use evenkeel_shared::{
    simulation::SimulatedWorkload,
    traffic::{DNSZone, GROUP, GlobalEndpoint, TrafficEffect},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use evenkeel_traffic::{
    forecast::{Prospect, forecast, shares},
    input::Readiness,
};

use super::assumptions::Assumptions;
use crate::propagation::{Scheduler, decode, inputs::traffic::templates_behind};

/// Returns the pods and the source of a GlobalEndpoint in each cluster, after some templates have moved.
fn prospects(
    scheduler: &Scheduler,
    endpoint: &GlobalEndpoint,
    moved: &BTreeMap<&Key, &SimulatedWorkload>,
) -> BTreeMap<String, Prospect> {
    let mut all = BTreeMap::<String, Prospect>::new();
    let source = &endpoint.spec.source;
    for key in templates_behind(endpoint) {
        let works = scheduler.copies(&key).works;
        let effect = moved.get(&key);
        let mut clusters: BTreeSet<_> = works.keys().cloned().collect();
        clusters.extend(
            effect
                .iter()
                .flat_map(|workload| &workload.after)
                .map(|target| target.name.clone()),
        );
        let kind = scheduler.inputs.kind_of(&key);
        let binding = kind
            .as_ref()
            .and_then(|kind| scheduler.inputs.locate(kind, &key).ok()?.1);
        let is_source = key.name() == source.name
            && kind.is_some_and(|kind| source.kind == Some(kind.kind.into()));
        for cluster in clusters {
            let [before, after] = [
                effect.map(|workload| &workload.before),
                effect.map(|workload| &workload.after),
            ]
            .map(|targets| {
                Some(
                    targets?
                        .iter()
                        .find(|target| target.name == cluster)?
                        .replicas,
                )
            });
            let work = works.get(&cluster);
            let prospect = all.entry(cluster.clone()).or_default();
            if is_source {
                (prospect.has_source, prospect.is_source_new) =
                    (after.is_some() || before.is_none(), work.is_none());
            } else if let Some(spec) = binding
                .as_ref()
                .map(|binding| &binding.spec)
                .filter(|spec| runs_pods(spec))
            {
                // A DaemonSet has no count of replicas.
                let least = i32::from(spec.replicas == 0 && before.is_none());
                prospect.pods += if before == after {
                    work.map_or(0, available_pods)
                } else {
                    after.map_or(0, |count| count.max(least)).into()
                };
            }
        }
    }
    all
}

/// Returns the GlobalEndpoints whose shares would change.
pub(super) fn effects(
    scheduler: &Scheduler,
    assumed: &Assumptions,
    workloads: &[(Key, SimulatedWorkload)],
) -> Vec<(Key, TrafficEffect)> {
    let inputs = &scheduler.inputs;
    let moved = workloads
        .iter()
        .map(|(key, workload)| (key, workload))
        .collect();
    let lost: BTreeSet<_> = assumed
        .losses
        .iter()
        .filter(|cluster| cluster.lost)
        .map(|cluster| cluster.name.as_str())
        .collect();
    let is_ready = |name: &str| {
        inputs
            .fleet
            .get(name)
            .is_some_and(|cluster| cluster.view.ready && !cluster.terminating)
    };
    let (ready, all) = inputs.fleet.ready_counts();
    let is_cut_off = inputs.eviction_gate.is_unhealthy(
        ready.saturating_sub(lost.iter().filter(|name| is_ready(name)).count()),
        all,
    );
    let listing = inputs.store.list(
        &Scope::all(Resource::new(GROUP, "globalendpoints")),
        &ListQuery::default(),
        &|_| true,
    );
    let effects = listing
        .iter()
        .flat_map(|listing| &listing.objects)
        .filter_map(|object| {
            let endpoint: GlobalEndpoint = decode(&object.json).ok()?;
            let status = endpoint
                .status
                .as_ref()
                .filter(|status| !status.hostname.is_empty())?;
            let is_concerned = status
                .targets
                .iter()
                .any(|target| lost.contains(target.cluster.as_str()))
                || templates_behind(&endpoint)
                    .iter()
                    .any(|key| BTreeMap::contains_key(&moved, key));
            if !is_concerned {
                return None;
            }
            let mut prospects = prospects(scheduler, &endpoint, &moved);
            for (name, prospect) in &mut prospects {
                if lost.contains(name.as_str()) || !is_ready(name) {
                    prospect.readiness = Readiness::Unknown;
                }
            }
            let zone = inputs.store.get(&Key::new(
                Resource::new(GROUP, "dnszones"),
                None,
                &status.zone,
            ));
            let zone = zone.and_then(|object| decode::<DNSZone>(&object.json).ok());
            let before = shares(&status.targets);
            let after = forecast(
                &endpoint,
                zone.as_ref(),
                (prospects, is_cut_off),
                clock::now(),
            );
            let stays_in_lost = after
                .iter()
                .any(|share| lost.contains(share.cluster.as_str()));
            let message = if stays_in_lost {
                why_lost_stays(is_cut_off)
            } else {
                ""
            };
            let effect = TrafficEffect {
                namespace: endpoint.namespace().to_owned(),
                name: endpoint.name().to_owned(),
                hostname: endpoint.spec.hostname.clone(),
                message: message.to_owned(),
                before,
                after,
            };
            if !stays_in_lost && effect.before == effect.after {
                return None;
            }

            Some((object.key.clone(), effect))
        });
    effects.collect()
}

fn why_lost_stays(is_cut_off: bool) -> &'static str {
    if is_cut_off {
        "Requests would still go to a lost cluster, because so many fail that the control plane seems cut off."
    } else {
        "Requests would still go to a lost cluster, because no other would be available."
    }
}
