//! The objects and the fleet that a simulation assumes, and the templates that they can affect.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{kind::Kind, status::StatusError};
use evenkeel_control_plane_common::cache::{fleet, interpreters, topology};
use evenkeel_explain::simulation::losses::{self, Nodes};
use evenkeel_interpreter::builtin::batch_job;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::{
    affected::{AffectedTemplates, affected_templates},
    objects::policies::Policy,
    relations::index::presence::has_topology_spread,
};
use evenkeel_render::{overrides::Policy as OverridePolicy, template::is_template_kind};
use evenkeel_shared::{
    cluster::Cluster,
    simulation::{Losses, SimulatedCluster},
    topology::ClusterTopology,
};
use evenkeel_store::Key;
use serde_json::Value;

use crate::propagation::{
    Scheduler, decode,
    inputs::{
        index::TemplateKey,
        overlay::Overlay,
        policy_cache::{CachedPolicy, PolicyCache},
    },
};

/// The resourceVersion of an assumed policy. An assumed template counts as written after it, which activates a `Lazy` policy.
const POLICY_VERSION: u64 = u64::MAX - 1;

/// What differs from the stored state in one simulation.
#[derive(Default)]
pub(super) struct Assumptions {
    pub(super) overlay: Overlay,
    /// The fleet, sorted by name.
    pub(super) fleet: Vec<Arc<ClusterView>>,
    /// The clusters that are lost, wholly or in part.
    pub(super) losses: Vec<SimulatedCluster>,
    /// Whether those are drained first, while they are Ready. Their loss then holds no eviction.
    pub(super) drains_first: bool,
    /// The templates whose placement may change.
    pub(super) affected: BTreeSet<TemplateKey>,
    /// The other templates that a loss may let in. They wait for no toleration, and so are scheduled first.
    pub(super) unblocked: BTreeSet<TemplateKey>,
}

/// Returns the waiting templates with a spread, which may be satisfied once a cluster stops counting.
fn waiting_for_spread(scheduler: &Scheduler) -> impl Iterator<Item = TemplateKey> {
    let inputs = &scheduler.inputs;
    scheduler.reservations.waiting().into_iter().filter(|key| {
        let binding = inputs
            .kind_of(key)
            .and_then(|kind| inputs.locate(&kind, key).ok()?.1);
        binding.is_some_and(|binding| {
            has_topology_spread(&binding)
                || binding
                    .spec
                    .placement
                    .as_ref()
                    .is_some_and(|placement| !placement.spread_constraints.is_empty())
        })
    })
}

/// Returns whether a simulation takes objects of a kind into account. A Namespace is accepted, so that whole manifests are.
pub(super) fn is_supported(kind: &Kind) -> bool {
    let resource = kind.resource();
    (is_template_kind(kind.group, kind.kind) && resource != interpreters::resource())
        || (kind.group, kind.kind) == ("", "Namespace")
        || resource == fleet::resource()
        || Policy::resources().contains(&resource)
        || OverridePolicy::resources().contains(&resource)
}

/// Gives a Job the selector and the labels that the server has generated for the stored one. No update may drop those.
pub(super) fn keep_job_selector(object: &mut Value, stored: &Value) {
    let template = &object["spec"]["template"];
    let is_open = |map: &Value| map.is_object() || map.is_null();
    if !batch_job::is_one(stored)
        || !object["spec"]["selector"].is_null()
        || !template.is_object()
        || ![&template["metadata"], &template["metadata"]["labels"]]
            .into_iter()
            .all(is_open)
    {
        return;
    }
    object["spec"]["selector"] = stored["spec"]["selector"].clone();
    for name in batch_job::GENERATED_LABELS {
        if let Some(value) = stored["spec"]["template"]["metadata"]["labels"].get(name) {
            object["spec"]["template"]["metadata"]["labels"][name] = value.clone();
        }
    }
}

impl Assumptions {
    pub(super) fn new(scheduler: &Scheduler) -> Self {
        Self {
            fleet: scheduler.inputs.fleet.views().0.to_vec(),
            ..Self::default()
        }
    }

    /// Assumes an object of a supported kind, as a dry run has returned it.
    pub(super) fn assume(
        &mut self,
        scheduler: &Scheduler,
        kind: &Kind,
        mut object: Value,
    ) -> Result<(), StatusError> {
        let text = |field: &str| object["metadata"][field].as_str();
        let key = Key::new(
            kind.resource(),
            text("namespace"),
            text("name").unwrap_or_default(),
        );
        let namespace = key.namespace().unwrap_or_default();
        let json = || object.to_string().into_bytes();
        if Policy::resources().contains(&key.resource) {
            let policy = Arc::new(
                Policy::decode(&json(), POLICY_VERSION)
                    .map_err(|error| StatusError::internal(error.to_string()))?,
            );
            let policies = self
                .overlay
                .policies
                .get_or_insert_with(|| PolicyCache::clone(&scheduler.inputs.policies));
            for policy in policies
                .insert(namespace, key.name(), Arc::clone(&policy))
                .iter()
                .chain([&policy])
            {
                self.affected.extend(scheduler.inputs.concerned_by(policy));
            }
        } else if OverridePolicy::resources().contains(&key.resource) {
            let policy = Arc::new(OverridePolicy::decode(namespace, key.name(), &json()));
            self.overlay
                .overrides
                .get_or_insert_with(|| PolicyCache::clone(&scheduler.inputs.overrides))
                .insert(namespace, key.name(), policy);
            // Overrides bear on placements only through quotas and `dependentOverrides`.
            self.affected.extend(scheduler.reservations.waiting());
            let mut bound = scheduler.inputs.index.bound();
            let limited: BTreeSet<_> =
                evenkeel_control_plane_common::cache::quotas::namespaces(&scheduler.inputs.store);
            bound.retain(|key| {
                key.namespace().is_some_and(|own| {
                    limited.contains(own) && (namespace.is_empty() || own == namespace)
                })
            });
            self.affected.extend(bound);
        } else if key.resource == fleet::resource() {
            self.assume_cluster(scheduler, &decode(&json())?);
        } else if is_template_kind(kind.group, kind.kind) {
            object["metadata"]["resourceVersion"] = (POLICY_VERSION + 1).to_string().into();
            self.affected.insert(key.clone());
        } else {
            return Ok(());
        }
        self.overlay.objects.insert(key, object);
        Ok(())
    }

    fn assume_cluster(&mut self, scheduler: &Scheduler, cluster: &Cluster) {
        // A cluster that has not joined is not Ready, and gets nothing.
        let Ok(index) = self
            .fleet
            .binary_search_by(|view| view.name.as_str().cmp(cluster.name()))
        else {
            return;
        };
        let before = &self.fleet[index];
        let mut after = ClusterView {
            topology: before.topology.clone(),
            ..ClusterView::of(cluster)
        };
        after.set_node_capacity(before.node_capacity().cloned());
        if after.is_alike(before) {
            return;
        }
        let inputs = &scheduler.inputs;
        self.affected
            .extend(inputs.index.templates_in_cluster(cluster.name()));
        if affected_templates(Some(before), Some(&after)) == AffectedTemplates::All {
            self.affected
                .extend(inputs.open_to(&[Arc::new(after.clone())]));
        }
        let names = [Arc::from(cluster.name())].into();
        self.affected
            .extend(scheduler.inputs.relations.presence.placed_in(&names));
        self.affected.extend(waiting_for_spread(scheduler));
        if after.taints != before.taints {
            losses::expire_tolerations(&mut after);
        }
        self.fleet[index] = Arc::new(after);
    }

    /// Assumes the loss of clusters and domains, all of which exist.
    pub(super) fn lose(&mut self, scheduler: &Scheduler, lost: &Losses) {
        let nodes = |name: &str| {
            let read = |resource| scheduler.inputs.store.get(&Key::new(resource, None, name));
            let cluster =
                read(fleet::resource()).and_then(|object| decode::<Cluster>(&object.json).ok());
            let topology = read(topology::resource())
                .and_then(|object| decode::<ClusterTopology>(&object.json).ok());
            Nodes {
                summary: cluster
                    .and_then(|cluster| cluster.status?.resource_summary)
                    .unwrap_or_default(),
                topology: topology.map_or_default(|topology| topology.spec),
            }
        };
        self.losses = losses::apply(&mut self.fleet, lost, nodes);
        self.add_those_in_losses(scheduler, |names| {
            let names = names.iter().map(AsRef::as_ref).collect();
            Vec::from_iter(scheduler.inputs.index.templates_in_any(&names))
        });
    }

    /// Adds the templates that are in the lost clusters according to `templates_in`. As in a real fleet, a cluster that only loses
    /// nodes moves no replica that has its place, except for a topology spread.
    fn add_those_in_losses(
        &mut self,
        scheduler: &Scheduler,
        templates_in: impl Fn(&BTreeSet<Arc<str>>) -> Vec<TemplateKey>,
    ) {
        let mut lost = BTreeSet::new();
        let mut shrunk = BTreeSet::new();
        for cluster in &self.losses {
            let names = if cluster.lost { &mut lost } else { &mut shrunk };
            names.insert(Arc::from(cluster.name.as_str()));
        }
        if !lost.is_empty() {
            self.affected.extend(templates_in(&lost));
        }
        if !shrunk.is_empty() {
            let presence = &scheduler.inputs.relations.presence;
            let waiting = BTreeSet::from_iter(scheduler.reservations.waiting());
            let mut templates = templates_in(&shrunk);
            templates.retain(|key| presence.is_spread_over_nodes(key) || waiting.contains(key));
            self.affected.extend(templates);
        }
    }

    /// Adds the workloads that the losses move although they have no Work there: those that wait for their stage or for a purge, and
    /// those that wait for their spread. An upgrade leaves them out, because it asks only what runs in its clusters.
    pub(super) fn include_waiting(&mut self, scheduler: &Scheduler) {
        if self.losses.is_empty() {
            return;
        }
        let presence = &scheduler.inputs.relations.presence;
        self.add_those_in_losses(scheduler, |names| presence.placed_in(names));
        self.unblocked = waiting_for_spread(scheduler)
            .filter(|key| !self.affected.contains(key))
            .collect();
    }
}
