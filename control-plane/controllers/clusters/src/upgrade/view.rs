//! The fleet as the planner of an upgrade reads it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    rc::Rc,
    sync::Arc,
};

use evenkeel_api::object::encode;
use evenkeel_control_plane_common::cache::fleet::{self, ClusterSummary};
use evenkeel_explain::standing;
use evenkeel_planner::{
    memory::{TrackedBinding, TrackedWork},
    objects::binding::runs_pods,
};
use evenkeel_render::text::full_name;
use evenkeel_shared::{
    hosted::GROUP,
    moves::{DRAINED, MAINTENANCE_ANNOTATION},
    names,
    upgrade::{NODES_ANNOTATION, TAINTS_ANNOTATION},
    well_known::TAINT_DRAIN,
};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use evenkeel_upgrade::{
    fleet::{Check, Fleet, Member, Workload},
    hosted::Hosted,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Inspector;
use crate::{drain::progress::binding_of, hosted::install::is_paired};

const WORK_GROUP: &str = "work.karmada.io";

pub(super) fn hosted_clusters() -> Resource {
    Resource::new(GROUP, "hostedclusters")
}

pub(super) fn read<T: DeserializeOwned>(
    store: &Store,
    resource: Resource,
    name: &str,
) -> Option<T> {
    serde_json::from_slice(&store.get(&Key::new(resource, None, name))?.json).ok()
}

pub(super) fn works_in(store: &Store, cluster: &str) -> Vec<Arc<Object>> {
    let scope = Scope::namespace(
        Resource::new(WORK_GROUP, "works"),
        &names::execution_namespace(cluster),
    );
    store
        .list(&scope, &ListQuery::default(), &|_| true)
        .map_or_default(|listing| listing.objects)
}

/// Returns the HostedCluster of a Cluster's name, unless it is known to be another cluster.
fn hosted_of(store: &Store, name: &str, cluster: &Value) -> Option<Hosted> {
    let object = read(store, hosted_clusters(), name)?;
    Hosted::of(&object)
        .filter(|hosted| hosted.control_plane.requested.is_empty() || is_paired(&object, cluster))
}

/// Returns whether a Cluster is upgraded through a HostedCluster.
pub fn is_hosted(store: &Store, name: &str) -> bool {
    read(store, fleet::resource(), name)
        .is_some_and(|cluster| hosted_of(store, name, &cluster).is_some())
}

/// Returns whether all workloads that can leave a cluster for an upgrade have left.
fn is_drained(cluster: &ClusterSummary) -> bool {
    cluster.annotations.contains_key(TAINTS_ANNOTATION)
        && cluster.taints.iter().any(|taint| taint.key == TAINT_DRAIN)
        && (cluster.annotations.get(MAINTENANCE_ANNOTATION)).is_some_and(|state| state == DRAINED)
}

/// The Works of one cluster, by the keys of their bindings.
type Works = BTreeMap<String, Arc<Object>>;

pub(super) struct View<'a> {
    inspector: &'a Inspector,
    checks: HashMap<String, Check>,
    works: RefCell<HashMap<String, Rc<Works>>>,
}

impl<'a> View<'a> {
    pub(super) fn new(inspector: &'a Inspector, checks: HashMap<String, Check>) -> Self {
        Self {
            inspector,
            checks,
            works: RefCell::default(),
        }
    }

    fn works(&self, cluster: &str) -> Rc<Works> {
        let keyed = |work: Arc<Object>| {
            let metadata: Value = encode::metadata(&work.json)?;
            let (namespace, name) = binding_of(&metadata)?;
            Some((format!("{}/{name}", namespace.unwrap_or_default()), work))
        };
        let list = || {
            Rc::new(
                works_in(&self.inspector.store, cluster)
                    .into_iter()
                    .filter_map(keyed)
                    .collect(),
            )
        };
        Rc::clone(
            self.works
                .borrow_mut()
                .entry(cluster.to_owned())
                .or_insert_with(list),
        )
    }

    /// Returns a binding, with its Work in a cluster.
    fn copy(&self, key: &str, cluster: &str) -> Option<(TrackedBinding, Option<TrackedWork>)> {
        let (namespace, name) = key.split_once('/')?;
        let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
        let plural = namespace.map_or("clusterresourcebindings", |_| "resourcebindings");
        let binding = self.inspector.store.get(&Key::new(
            Resource::new(WORK_GROUP, plural),
            namespace,
            name,
        ))?;
        let work =
            (self.works(cluster).get(key)).and_then(|work| serde_json::from_slice(&work.json).ok());
        Some((serde_json::from_slice(&binding.json).ok()?, work))
    }

    fn describe(
        &self,
        key: &str,
        cluster: &str,
        binding: &TrackedBinding,
        work: Option<&TrackedWork>,
    ) -> Workload {
        let (spec, fleet) = (&binding.spec, &self.inspector.fleet);
        let is_counted = spec.replicas > 0 && runs_pods(spec);
        let copies = spec
            .clusters
            .iter()
            .filter(|target| !is_counted || target.replicas > 0);
        let ready = copies.filter(|target| {
            fleet
                .get(&target.name)
                .is_some_and(|cluster| cluster.view.ready)
        });
        Workload {
            key: key.to_owned(),
            title: format!(
                "{} {}",
                spec.resource.kind,
                full_name(&spec.resource.namespace, &spec.resource.name)
            ),
            is_down: is_counted && ready.clone().next().is_none(),
            clusters: ready.map(|target| target.name.clone()).collect(),
            health: standing::health(binding, work, cluster),
            moving: standing::moving(binding),
        }
    }
}

impl Fleet for View<'_> {
    fn member(&self, cluster: &str) -> Option<Member> {
        let Inspector {
            store,
            fleet,
            simulations,
            ..
        } = self.inspector;
        let summary = fleet.get(cluster).filter(|summary| !summary.terminating)?;
        let object: Value = read(store, fleet::resource(), cluster)?;
        let nodes = |field: &str| {
            object["status"]["nodeSummary"][field]
                .as_u64()
                .unwrap_or_default()
        };
        Some(Member {
            view: Arc::clone(&summary.view),
            version: object["status"]["kubernetesVersion"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            nodes: (summary.annotations.get(NODES_ANNOTATION))
                .and_then(|text| serde_json::from_str(text).ok()),
            unready_nodes: nodes("totalNum").saturating_sub(nodes("readyNum")),
            is_trusted: simulations.trusts_reports_of(cluster),
            silence: fleet.silence(cluster),
            is_drained: is_drained(&summary),
            has_upgrade_taints: object["metadata"]["annotations"][TAINTS_ANNOTATION].is_string(),
            hosted: hosted_of(store, cluster, &object).map(Arc::new),
        })
    }

    fn workloads(&self, cluster: &str) -> Vec<Workload> {
        let workload = |key: &String| {
            let (binding, work) = self.copy(key, cluster)?;
            let work = work.filter(|work| standing::is_workload(&binding, work))?;
            Some(self.describe(key, cluster, &binding, Some(&work)))
        };
        self.works(cluster).keys().filter_map(workload).collect()
    }

    fn workload(&self, key: &str, cluster: &str) -> Option<Workload> {
        let (binding, work) = self.copy(key, cluster)?;
        Some(self.describe(key, cluster, &binding, work.as_ref()))
    }

    fn check(&self, cluster: &str) -> Option<Check> {
        self.checks.get(cluster).cloned()
    }
}
