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
    let (mut all, source) = (BTreeMap::<String, Prospect>::new(), &endpoint.spec.source);
    for key in templates_behind(endpoint) {
        let (works, effect) = (scheduler.copies(&key).works, moved.get(&key));
        let mut clusters: BTreeSet<_> = works.keys().cloned().collect();
        clusters.extend(
            effect
                .iter()
                .flat_map(|one| &one.after)
                .map(|one| one.name.clone()),
        );
        let kind = scheduler.inputs.kind_of(&key);
        let binding = kind
            .as_ref()
            .and_then(|kind| scheduler.inputs.locate(kind, &key).ok()?.1);
        let is_source = key.name() == source.name
            && kind.is_some_and(|kind| source.kind == Some(kind.kind.into()));
        for cluster in clusters {
            let [before, after] = [effect.map(|one| &one.before), effect.map(|one| &one.after)]
                .map(|targets| Some(targets?.iter().find(|one| one.name == cluster)?.replicas));
            let (work, prospect) = (works.get(&cluster), all.entry(cluster.clone()).or_default());
            if is_source {
                (prospect.has_source, prospect.is_source_new) =
                    (after.is_some() || before.is_none(), work.is_none());
            } else if let Some(spec) = binding
                .as_ref()
                .map(|one| &one.spec)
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
    let (inputs, moved) = (
        &scheduler.inputs,
        workloads.iter().map(|(key, one)| (key, one)).collect(),
    );
    let lost: BTreeSet<_> = (assumed.losses.iter().filter(|one| one.lost))
        .map(|one| one.name.as_str())
        .collect();
    let is_ready = |name: &str| {
        inputs
            .fleet
            .get(name)
            .is_some_and(|one| one.view.ready && !one.terminating)
    };
    let (ready, all) = inputs.fleet.ready_counts();
    let is_cut_off = (inputs.eviction_gate).is_unhealthy(
        ready.saturating_sub(lost.iter().filter(|name| is_ready(name)).count()),
        all,
    );
    let listing = inputs.store.list(
        &Scope::all(Resource::new(GROUP, "globalendpoints")),
        &ListQuery::default(),
        &|_| true,
    );
    let effects = listing.iter().flat_map(|listing| &listing.objects).filter_map(|object| {
        let endpoint: GlobalEndpoint = decode(&object.json).ok()?;
        let status = (endpoint.status.as_ref()).filter(|one| !one.hostname.is_empty())?;
        let is_concerned = status.targets.iter().any(|one| lost.contains(one.cluster.as_str()))
            || templates_behind(&endpoint).iter().any(|key| BTreeMap::contains_key(&moved, key));
        let mut prospects = is_concerned.then(|| prospects(scheduler, &endpoint, &moved))?;
        for (name, prospect) in &mut prospects {
            if lost.contains(name.as_str()) || !is_ready(name) {
                prospect.readiness = Readiness::Unknown;
            }
        }
        let zone = inputs.store.get(&Key::new(Resource::new(GROUP, "dnszones"), None, &status.zone));
        let zone = zone.and_then(|one| decode::<DNSZone>(&one.json).ok());
        let (before, after) = (shares(&status.targets), forecast(&endpoint, zone.as_ref(), (prospects, is_cut_off), clock::now()));
        let stays_in_lost = after.iter().any(|one| lost.contains(one.cluster.as_str()));
        let message = match (stays_in_lost, is_cut_off) {
            (true, true) => "Requests would still go to a lost cluster, because so many fail that the control plane seems cut off.",
            (true, false) => "Requests would still go to a lost cluster, because no other would be available.",
            _ => "",
        };
        let effect = TrafficEffect {
            namespace: endpoint.namespace().to_owned(),
            name: endpoint.name().to_owned(),
            hostname: endpoint.spec.hostname.clone(),
            message: message.to_owned(),
            before,
            after,
        };
        (stays_in_lost || effect.before != effect.after).then(|| (object.key.clone(), effect))
    });
    effects.collect()
}
