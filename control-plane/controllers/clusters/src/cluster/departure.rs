//! Decides which objects of a deleted Cluster are deleted in its member, and which keep running there.
//!
//! 1. With `--cascade=orphan`, all stay.
//! 2. A workload with `purgeMode: Directly` that another cluster takes over is deleted at once, because its replacement waits for that.
//! 3. A protected object stays.
//! 4. With a purge, all others are deleted.
//! 5. An object that holds data stays, unless its policy has `failover`.
//! 6. An object is deleted if it is available in another cluster, or becomes so within half of the removal timeout. Otherwise it stays.
//! 7. If a workload stays, so do the objects without pods in its namespace, and those without a namespace, and the add-ons.
//! 8. Add-ons go last, with the objects that only follow others, because a workload may need its network or its operator to end.

use std::collections::BTreeSet;

use evenkeel_control_plane_common::cache::fleet::{ClusterSummary, Fleet};
use evenkeel_planner::{
    objects::{add_on::is_add_on, binding},
    observe::data,
};
use evenkeel_shared::{
    binding::ResourceBinding,
    delivery::{ORPHANED_ANNOTATION, PURGE_ANNOTATION},
    moves::{DELETION_ANNOTATION, Deletion},
    names::execution_namespace,
    well_known::{
        BINDING_NAME_ANNOTATION, BINDING_NAMESPACE_ANNOTATION, CLUSTER_BINDING_NAME_ANNOTATION,
        DELETION_PROTECTED_LABEL,
    },
    work::{Health, Work},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use serde_json::Value;

/// The most workloads that a warning names.
const MAX_NAMES: usize = 5;

/// What becomes of one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Delete,
    DeleteAtOnce,
    /// Another cluster may yet take it over.
    Undecided,
    Stay,
}

/// A Work that is not being deleted yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    pub work: String,
    pub fate: Fate,
    /// Whether the Work tells the agent to leave its object.
    pub is_preserved: bool,
    /// The object's kind and name, if it runs pods or holds data.
    pub workload: Option<String>,
    pub namespace: String,
    pub is_add_on: bool,
    /// Whether it has a placement of its own, and is deleted before the add-ons.
    pub goes_first: bool,
}

fn binding_of(work: &Work) -> Option<Key> {
    let annotations = work.metadata.annotations.as_ref()?;
    let (plural, namespace, name) = match annotations.get(CLUSTER_BINDING_NAME_ANNOTATION) {
        Some(name) => ("clusterresourcebindings", None, name),
        None => (
            "resourcebindings",
            annotations.get(BINDING_NAMESPACE_ANNOTATION),
            annotations.get(BINDING_NAME_ANNOTATION)?,
        ),
    };
    Some(Key::new(
        Resource::new("work.karmada.io", plural),
        namespace.map(String::as_str),
        name,
    ))
}

/// Applies rule 6 to the object of a binding. `is_overdue` says that nothing is waited for any longer.
fn by_availability(
    binding: &ResourceBinding,
    cluster: &str,
    fleet: &Fleet,
    is_overdue: bool,
) -> Fate {
    let (spec, mut others) = (&binding.spec, binding::desired_clusters(&binding.spec));
    let status = (binding.status.as_ref()).filter(|one| {
        is_overdue || Some(one.scheduler_observed_generation) == binding.metadata.generation
    });
    let is_rescheduled = !others.remove(cluster) && status.is_some();
    others.retain(|name| {
        fleet
            .get(name)
            .is_some_and(|one| !one.terminating && one.view.ready)
    });
    let is_available = |name: &&str| {
        (status.into_iter().flat_map(|one| &one.aggregated_status)).any(|item| {
            item.cluster_name == *name
                && item.applied
                && (item.health == Some(Health::Healthy) || !binding::runs_pods(spec))
        })
    };
    let needs_all = !is_overdue && binding::is_divided(spec);
    if others.iter().any(is_available)
        && (!needs_all || (is_rescheduled && others.iter().all(is_available)))
    {
        Fate::Delete
    } else if is_overdue || (is_rescheduled && others.is_empty()) {
        Fate::Stay
    } else {
        Fate::Undecided
    }
}

/// Decides about the Works of a cluster.
pub(crate) fn decide(
    store: &Store,
    fleet: &Fleet,
    (name, cluster): (&str, &ClusterSummary),
    is_overdue: bool,
) -> Vec<Departure> {
    let scope = Scope::namespace(
        Resource::new("work.karmada.io", "works"),
        &execution_namespace(name),
    );
    let listing = store.list(&scope, &ListQuery::default(), &|_| true);
    let works = (listing.iter().flat_map(|listing| &listing.objects))
        .filter_map(|object| serde_json::from_slice::<Work>(&object.json).ok())
        .filter(|work| work.metadata.deletion_timestamp.is_none());
    let is_purged = cluster
        .annotations
        .get(PURGE_ANNOTATION)
        .is_some_and(|value| value == "true");
    let decide = |work: Work| {
        let manifest = work.spec.workload.manifests.first().unwrap_or(&Value::Null);
        let key = binding_of(&work);
        let binding = (key.as_ref().and_then(|key| store.get(key)))
            .and_then(|object| serde_json::from_slice::<ResourceBinding>(&object.json).ok())
            .filter(|binding| binding.metadata.deletion_timestamp.is_none());
        let is_direct = (work.metadata.annotations.iter().flatten())
            .any(|(key, how)| key == DELETION_ANNOTATION && how == Deletion::Foreground.as_str());
        let is_taken_over = binding.as_ref().is_some_and(|binding| {
            (binding.spec.clusters.iter()).any(|target| {
                target.name != name && fleet.get(&target.name).is_some_and(|one| !one.terminating)
            })
        });
        let fate = match &binding {
            _ if cluster.annotations.contains_key(ORPHANED_ANNOTATION) => Fate::Stay,
            _ if is_direct && is_taken_over => Fate::DeleteAtOnce,
            // Until the planner has acted, it is unknown whether a replacement would start beside it.
            Some(binding)
                if is_direct
                    && binding
                        .spec
                        .clusters
                        .iter()
                        .any(|target| target.name == name) =>
            {
                Fate::Undecided
            }
            _ if manifest["metadata"]["labels"][DELETION_PROTECTED_LABEL] == "Always" => Fate::Stay,
            _ if is_purged => Fate::Delete,
            Some(binding) if binding.spec.failover.is_none() && data::is_in(&work) => Fate::Stay,
            Some(binding) => by_availability(binding, name, fleet, is_overdue),
            // Its template has been deleted.
            None if key.is_some() => Fate::Delete,
            None => Fate::Stay,
        };
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let namespace = text(&manifest["metadata"]["namespace"]);
        let is_add_on = binding.as_ref().is_some_and(is_add_on);
        // A CRD waits for its custom resources, which may be add-ons.
        let goes_first = !is_add_on
            && manifest["kind"] != "CustomResourceDefinition"
            && binding
                .as_ref()
                .is_some_and(|binding| binding.spec.placement.is_some());
        let is_workload =
            data::is_in(&work) || binding.is_some_and(|binding| binding::runs_pods(&binding.spec));
        Departure {
            work: work.name().to_owned(),
            fate,
            is_preserved: work.spec.preserve_resources_on_deletion,
            workload: is_workload.then(|| {
                format!(
                    "{} {namespace}/{}",
                    text(&manifest["kind"]),
                    text(&manifest["metadata"]["name"])
                )
            }),
            namespace,
            is_add_on,
            goes_first,
        }
    };
    let mut all: Vec<_> = works.map(decide).collect();
    let needs_add_ons = all.iter().any(|departure| {
        !departure.is_add_on && departure.fate == Fate::Stay && departure.workload.is_some()
    });
    for departure in &mut all {
        if departure.is_add_on && needs_add_ons {
            departure.fate = Fate::Stay;
        }
    }
    let staying = all
        .iter()
        .filter(|one| one.fate == Fate::Stay && one.workload.is_some());
    let needed: BTreeSet<_> = staying
        .flat_map(|one| [one.namespace.clone(), String::new()])
        .collect();
    for one in all
        .iter_mut()
        .filter(|one| one.workload.is_none() && needed.contains(&one.namespace))
    {
        one.fate = Fate::Stay;
    }
    all
}

/// Says what the deletion of a Ready Cluster would do to its workloads.
pub fn warning(store: &Store, fleet: &Fleet, name: &str) -> Option<String> {
    let cluster = fleet.get(name).filter(|one| one.view.ready)?;
    let all = decide(store, fleet, (name, &cluster), true);
    let (staying, deleted): (Vec<_>, Vec<_>) = (all.iter().filter(|one| one.workload.is_some()))
        .partition(|one| matches!(one.fate, Fate::Stay | Fate::Undecided));
    let names: Vec<_> = (staying
        .iter()
        .filter_map(|one| one.workload.as_deref())
        .take(MAX_NAMES))
    .collect();
    let left = if staying.is_empty() {
        "What is available nowhere else by then keeps running there".to_owned()
    } else {
        format!(
            "{} workload(s) keep running there unless another cluster takes them over, such as {}",
            staying.len(),
            names.join(", ")
        )
    };
    let is_purged = cluster.annotations.contains_key(PURGE_ANNOTATION);
    (!all.is_empty() && (!is_purged || !staying.is_empty())).then(|| {
        format!(
            "deleting the cluster {name} deletes {} workload(s) in it. {left}. `unjoin --purge` deletes all that is not protected, and --cascade=orphan nothing",
            deleted.len()
        )
    })
}
