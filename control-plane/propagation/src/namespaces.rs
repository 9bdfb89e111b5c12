//! Propagates a Namespace to every cluster that gets one of its objects.
//!
//! The member keeps the namespace when the last propagated object leaves and when the control plane's Namespace is deleted,
//! because it may hold objects that the fleet does not manage. A ClusterPropagationPolicy that selects the Namespace adds more
//! clusters, and ClusterOverridePolicies apply to it.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::{affinity, fleet::ClusterView};
use evenkeel_shared::{
    names,
    placement::Placement,
    well_known,
    work::{Work, WorkSpec, WorkloadTemplate},
};
use serde_json::Value;

use super::{
    overrides,
    overrides::{Applied, OverrideError},
    prune::prune,
    skipped::SkippedNamespaces,
    work::{derived_id, stamped},
};
use crate::plan::{Action, Step};

/// On a Work: the name of the Namespace that it delivers.
pub const NAMESPACE_ANNOTATION: &str = "propagation.evenkeel.io/namespace";

/// Returns whether a Namespace is propagated. Skipped namespaces are not, nor is `default`, which every cluster has.
pub fn is_propagated(name: &str, skipped: &SkippedNamespaces) -> bool {
    !name.is_empty() && name != "default" && !skipped.contains(name)
}

/// Calls [`is_propagated`] with the default of `--skipped-propagating-namespaces`.
pub fn follows(name: &str) -> bool {
    is_propagated(name, &SkippedNamespaces::default())
}

/// Returns whether a policy that claims a Namespace places it in a cluster. A Namespace uses no capacity and never moves, so
/// it goes to every cluster that matches any of the policy's affinities.
pub fn is_placed_in(placement: &Placement, cluster: &ClusterView) -> bool {
    let terms = placement.cluster_affinities.iter().flat_map(|term| {
        let overflow = term.overflow_affinities.iter().map(|term| &term.affinity);
        std::iter::once(&term.affinity).chain(overflow)
    });
    let mut all = placement.cluster_affinity.iter().chain(terms).peekable();
    all.peek().is_none() || all.any(|one| affinity::matches(one, cluster))
}

/// Returns whether a Work delivers this Namespace.
pub fn carries(work: &Work, namespace: &str) -> bool {
    work.metadata
        .annotations
        .as_ref()
        .and_then(|notes| notes.get(NAMESPACE_ANNOTATION))
        .is_some_and(|name| name == namespace)
}

/// The failure of an override policy on a Namespace in one cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Misfit {
    pub cluster: String,
    pub error: OverrideError,
    /// Whether the Namespace is delivered without this policy.
    pub left_out: bool,
}

/// The writes and the override failures for one Namespace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wanted {
    pub steps: Vec<Step>,
    pub misfits: Vec<Misfit>,
}

/// Plans the Works of one Namespace. `targets` are the clusters that need it, `works` are its current Works by cluster, and
/// `overrides` are the ClusterOverridePolicies that select it, in the order in which they apply.
pub fn decide(
    namespace: Option<&Value>,
    wanted: &BTreeMap<String, Arc<ClusterView>>,
    works: &BTreeMap<String, Work>,
    overrides: &[Arc<overrides::Policy>],
) -> Wanted {
    let living = namespace.filter(|object| object.pointer("/metadata/deletionTimestamp").is_none());
    let (mut steps, mut misfits) = (Vec::new(), Vec::new());
    for (cluster, work) in works {
        let needed = living.is_some() && wanted.contains_key(cluster);
        if !needed && work.metadata.deletion_timestamp.is_none() {
            let action = Action::DeleteWork {
                cluster: cluster.clone(),
            };
            steps.push(Step {
                action,
                reason: "the cluster does not need the namespace",
            });
        }
    }
    let Some(object) = living else {
        return Wanted { steps, misfits };
    };
    for (cluster, view) in wanted {
        let standing = works.get(cluster);
        if standing.is_some_and(|work| work.metadata.deletion_timestamp.is_some()) {
            continue;
        }
        let Some((copy, applied)) = overridden(object, view, overrides, &mut misfits) else {
            // As for other kinds, a failed override leaves the existing Work unchanged.
            continue;
        };
        let work = wanted_work(object, copy, &applied, cluster, standing);
        let cluster = cluster.clone();
        let action = match standing {
            None => Action::CreateWork { cluster, work },
            Some(standing) if standing.spec != work.spec || standing.metadata != work.metadata => {
                Action::UpdateWork { cluster, work }
            }
            Some(_) => continue,
        };
        steps.push(Step {
            action,
            reason: "the cluster needs the namespace",
        });
    }
    Wanted { steps, misfits }
}

/// Returns the Namespace as overridden for a cluster, and the overrides that were applied.
///
/// A failing policy without selectors is skipped: it was probably written for other kinds, and a missing Namespace would block
/// every object in it. If a policy that selects the Namespace explicitly fails, the result is `None`.
fn overridden(
    object: &Value,
    view: &ClusterView,
    overrides: &[Arc<overrides::Policy>],
    misfits: &mut Vec<Misfit>,
) -> Option<(Value, Applied)> {
    let mut pruned = object.clone();
    prune(&mut pruned);
    let mut fitting: Vec<&overrides::Policy> = overrides.iter().map(Arc::as_ref).collect();
    loop {
        let mut copy = pruned.clone();
        let error = match overrides::apply(&mut copy, fitting.iter().copied(), view) {
            Ok(applied) => return Some((copy, applied)),
            Err(error) => error,
        };
        let place = fitting.iter().position(|policy| {
            policy.name == error.policy
                && policy.unread.is_none()
                && policy.spec.resource_selectors.is_empty()
        });
        misfits.push(Misfit {
            cluster: view.name.clone(),
            error,
            left_out: place.is_some(),
        });
        fitting.remove(place?);
    }
}

fn wanted_work(
    object: &Value,
    copy: Value,
    applied: &Applied,
    cluster: &str,
    standing: Option<&Work>,
) -> Work {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let namespace = names::execution_namespace(cluster);
    let work_name = names::work_name("Namespace", name, "");
    let ids = BTreeMap::from([(
        well_known::WORK_ID_LABEL.to_owned(),
        derived_id(&format!("namespace/{name}"), cluster),
    )]);
    let mut notes = BTreeMap::from([(
        well_known::CONFLICT_RESOLUTION_ANNOTATION.to_owned(),
        well_known::CONFLICT_ABORT.to_owned(),
    )]);

    let mut work = standing.cloned().unwrap_or_default();
    work.status = None;
    let metadata = &mut work.metadata;
    metadata.name = Some(work_name.clone());
    metadata.namespace = Some(namespace.clone());
    metadata.labels.get_or_insert_default().extend(ids.clone());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend(notes.clone());
    annotations.retain(|key, _| !overrides::NOTES.contains(&key.as_str()));
    annotations.extend(overrides::notes(applied));
    annotations.insert(NAMESPACE_ANNOTATION.to_owned(), name.to_owned());
    let finalizers = metadata.finalizers.get_or_insert_default();
    if !finalizers
        .iter()
        .any(|name| name == well_known::EXECUTION_FINALIZER)
    {
        finalizers.push(well_known::EXECUTION_FINALIZER.to_owned());
    }
    notes.insert(well_known::WORK_NAMESPACE_ANNOTATION.to_owned(), namespace);
    notes.insert(well_known::WORK_NAME_ANNOTATION.to_owned(), work_name);
    work.spec = WorkSpec {
        workload: WorkloadTemplate {
            manifests: vec![stamped(copy, &object["metadata"], ids, notes)],
        },
        suspend_dispatching: false,
        preserve_resources_on_deletion: true,
    };
    work
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shop() -> Value {
        json!({"apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": "shop", "uid": "n-1", "labels": {"team": "blue"}},
            "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}})
    }

    fn clusters(names: &[&str]) -> BTreeMap<String, Arc<ClusterView>> {
        let view = |name: &str| {
            let name = name.to_owned();
            Arc::new(ClusterView {
                name,
                ..ClusterView::default()
            })
        };
        let names = names.iter();
        names.map(|name| ((*name).to_owned(), view(name))).collect()
    }

    /// A ClusterOverridePolicy that selects Namespaces must change them.
    #[test]
    fn a_namespace_differs_as_cluster_wide_override_policies_say() {
        let policy = |operator: &str, selectors: &Value| {
            let spec = json!({"resourceSelectors": selectors, "overrideRules": [{
                "targetCluster": {"clusterNames": ["b"]},
                "overriders": {"plaintext": [{"path": "/metadata/labels/team", "operator": operator, "value": "red"}]},
            }]});
            Arc::new(overrides::Policy {
                namespace: String::new(),
                name: "teams".into(),
                unread: None,
                spec: serde_json::from_value(spec).unwrap(),
            })
        };
        let team = |step: &Step| match &step.action {
            Action::CreateWork { cluster, work } => {
                let manifest = &work.spec.workload.manifests[0];
                let notes = work.metadata.annotations.as_ref().unwrap();
                let is_noted = notes.contains_key(overrides::NOTES[0]);
                let team = manifest["metadata"]["labels"]["team"].clone();
                (cluster.clone(), team, is_noted)
            }
            action => panic!("{action:?}"),
        };
        let everything = json!([]);
        let namespaces = json!([{"apiVersion": "v1", "kind": "Namespace"}]);
        let blue = |cluster: &str| (cluster.to_owned(), json!("blue"), false);
        let red = ("b".to_owned(), json!("red"), true);
        let table = [
            ("replace", &everything, vec![blue("a"), red.clone()], None),
            ("replace", &namespaces, vec![blue("a"), red], None),
            // A failing policy is reported and does not affect other clusters. One without selectors must not block the
            // Namespace, because that would block every object in it.
            ("mend", &namespaces, vec![blue("a")], Some(false)),
            ("mend", &everything, vec![blue("a"), blue("b")], Some(true)),
        ];
        for (operator, selectors, expected, left_out) in table {
            let overrides = [policy(operator, selectors)];
            let fleet = clusters(&["a", "b"]);
            let wanted = decide(Some(&shop()), &fleet, &BTreeMap::new(), &overrides);
            let teams: Vec<_> = wanted.steps.iter().map(team).collect();
            assert_eq!(teams, expected, "{operator} {selectors}");
            let misfits = wanted.misfits.iter();
            let misfits: Vec<_> = misfits
                .map(|one| (one.cluster.as_str(), one.left_out))
                .collect();
            let expected: Vec<_> = left_out
                .map(|left_out| ("b", left_out))
                .into_iter()
                .collect();
            assert_eq!(misfits, expected, "{operator} {selectors}");
        }
    }

    #[test]
    fn a_namespace_goes_where_its_content_goes_and_stays() {
        let mut works = BTreeMap::new();
        let steps = |namespace: Option<&Value>, names: &[&str], works: &BTreeMap<String, Work>| {
            decide(namespace, &clusters(names), works, &[]).steps
        };
        for step in steps(Some(&shop()), &["a", "b"], &works) {
            let Action::CreateWork { cluster, work } = step.action else {
                panic!("{step:?}");
            };
            works.insert(cluster, work);
        }
        assert_eq!(works.len(), 2);
        let work = &works["a"];
        assert!(carries(work, "shop") && !carries(work, "other"));
        assert!(work.spec.preserve_resources_on_deletion);
        let manifest = &work.spec.workload.manifests[0];
        assert_eq!(manifest["metadata"]["labels"]["team"], "blue");
        assert!(manifest.get("spec").is_none() && manifest.get("status").is_none());
        assert!(steps(Some(&shop()), &["a", "b"], &works).is_empty());

        let fewer = steps(Some(&shop()), &["a"], &works);
        assert_eq!(fewer.len(), 1);
        assert_eq!(
            fewer[0].action,
            Action::DeleteWork {
                cluster: "b".into()
            }
        );
        assert_eq!(steps(None, &["a", "b"], &works).len(), 2);
    }

    #[test]
    fn which_namespaces_follow() {
        for (name, expected) in [
            ("shop", true),
            ("default", false),
            ("kube-system", false),
            ("karmada-es-a", false),
        ] {
            assert_eq!(follows(name), expected, "{name}");
        }
    }
}
