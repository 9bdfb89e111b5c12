//! Propagates a Namespace to every cluster that gets one of its objects.
//!
//! The member keeps the namespace when the last propagated object leaves and when the control plane's Namespace is deleted,
//! because it may hold objects that the fleet does not manage. A ClusterPropagationPolicy that selects the Namespace adds more
//! clusters, and ClusterOverridePolicies apply to it.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    overrides::{self, AppliedOverrides, OverrideError, render_inputs::RenderInputs},
    work::{annotate, prune},
};
use evenkeel_shared::{names, well_known};
use serde_json::Value;

use super::standalone::Standalone;
use crate::{
    memory::TrackedWork,
    objects::skipped::{KUBE_SYSTEM, SkippedNamespaces},
    output::{Action, PlannedAction},
};

/// On a Work: the name of the Namespace that it delivers.
pub(crate) const NAMESPACE_ANNOTATION: &str = "propagation.evenkeel.io/namespace";

/// Returns whether a Namespace is propagated. Skipped namespaces are not, nor are those that every cluster has, unless `default` has to
/// carry a Pod Security level.
pub fn is_propagated(
    name: &str,
    skipped: &SkippedNamespaces,
    has_level: impl FnOnce() -> bool,
) -> bool {
    match name {
        "" | KUBE_SYSTEM => false,
        _ if skipped.contains(name) => false,
        "default" => has_level(),
        _ => true,
    }
}

/// Returns whether a Work delivers this Namespace.
pub fn delivers(work: &TrackedWork, namespace: &str) -> bool {
    work.metadata
        .annotations
        .as_ref()
        .and_then(|annotations| annotations.get(NAMESPACE_ANNOTATION))
        .is_some_and(|name| name == namespace)
}

/// The failure of an override policy on a Namespace in one cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct OverrideFailure {
    pub cluster: String,
    pub error: OverrideError,
    /// Whether the Namespace is delivered without this policy.
    pub skipped_policy: bool,
}

/// The writes and the override failures for one Namespace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NamespacePlan {
    pub steps: Vec<PlannedAction>,
    pub failures: Vec<OverrideFailure>,
    /// Whether a hold keeps a Work that is no longer needed.
    pub is_held: bool,
}

/// Plans the Works of one Namespace. `targets` are the clusters that need it, `works` are its current Works by cluster, and
/// `overrides` are the ClusterOverridePolicies that select it, in the order in which they apply.
pub fn plan_namespace(
    namespace: Option<&Value>,
    targets: &BTreeMap<String, Arc<ClusterView>>,
    works: &BTreeMap<String, TrackedWork>,
    overrides: &[Arc<overrides::Policy>],
    inputs: &RenderInputs,
    fleet: &[Arc<ClusterView>],
) -> NamespacePlan {
    let mut is_held = false;
    let live = namespace.filter(|object| object.pointer("/metadata/deletionTimestamp").is_none());
    let mut steps = Vec::new();
    let mut failures = Vec::new();
    for (cluster, work) in works {
        let needed = live.is_some() && targets.contains_key(cluster);
        if !needed && work.metadata.deletion_timestamp.is_none() {
            let Ok(permit) =
                crate::permit::for_namespace(crate::input::find_cluster(fleet, cluster))
            else {
                is_held = true;
                continue;
            };
            let action = Action::DeleteWork {
                cluster: cluster.clone(),
                permit,
            };
            steps.push(PlannedAction {
                action,
                reason: "the cluster does not need the namespace",
            });
        }
    }
    let Some(object) = live else {
        return NamespacePlan {
            steps,
            failures,
            is_held,
        };
    };
    for (cluster, view) in targets {
        let current = works.get(cluster);
        if current.is_some_and(|work| work.metadata.deletion_timestamp.is_some()) {
            continue;
        }
        let Some((copy, applied)) = overridden(object, view, overrides, inputs, &mut failures)
        else {
            // As for other kinds, a failed override leaves the existing Work unchanged.
            continue;
        };
        let work = render_work(object, copy, &applied, cluster, current);
        let cluster = cluster.clone();
        let action = match current {
            None => Action::CreateWork { cluster, work },
            Some(current) if current.spec != work.spec || current.metadata != work.metadata => {
                Action::UpdateWork { cluster, work }
            }
            Some(_) => continue,
        };
        steps.push(PlannedAction {
            action,
            reason: "the cluster needs the namespace",
        });
    }
    NamespacePlan {
        steps,
        failures,
        is_held,
    }
}

/// Returns the Namespace as overridden for a cluster, and the overrides that were applied.
///
/// A failing policy without selectors is skipped: it was probably written for other kinds, and a missing Namespace would block
/// every object in it. If a policy that selects the Namespace explicitly fails, the result is `None`.
fn overridden(
    object: &Value,
    view: &ClusterView,
    overrides: &[Arc<overrides::Policy>],
    inputs: &RenderInputs,
    failures: &mut Vec<OverrideFailure>,
) -> Option<(Value, AppliedOverrides)> {
    let mut pruned = object.clone();
    prune(&mut pruned);
    let mut applicable: Vec<&overrides::Policy> = overrides.iter().map(Arc::as_ref).collect();
    loop {
        let mut copy = pruned.clone();
        let error = match inputs.render(&mut copy, applicable.iter().copied(), view) {
            Ok(applied) => return Some((copy, applied)),
            Err(error) => error,
        };
        let index = applicable.iter().position(|policy| {
            policy.name == error.policy
                && policy.decode_error.is_none()
                && policy.spec.resource_selectors.is_empty()
        });
        failures.push(OverrideFailure {
            cluster: view.name.clone(),
            error,
            skipped_policy: index.is_some(),
        });
        applicable.remove(index?);
    }
}

fn render_work(
    object: &Value,
    copy: Value,
    applied: &AppliedOverrides,
    cluster: &str,
    current: Option<&TrackedWork>,
) -> TrackedWork {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let standalone = Standalone {
        name: &names::work_name("Namespace", name, ""),
        id_seed: &format!("namespace/{name}"),
        metadata: &object["metadata"],
        conflict_resolution: well_known::CONFLICT_ABORT,
    };
    let mut work = standalone.work(copy, applied, cluster, current);
    work.spec.preserve_resources_on_deletion = true;
    annotate(&mut work, NAMESPACE_ANNOTATION, Some(name.to_owned()));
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
    fn cluster_override_policies_apply_to_namespaces() {
        let policy = |operator: &str, selectors: &Value| {
            let spec = json!({"resourceSelectors": selectors, "overrideRules": [{
                "targetCluster": {"clusterNames": ["b"]},
                "overriders": {"plaintext": [{"path": "/metadata/labels/team", "operator": operator, "value": "red"}]},
            }]});
            Arc::new(overrides::Policy {
                namespace: String::new(),
                name: "teams".into(),
                decode_error: None,
                limited_to: None,
                spec: serde_json::from_value(spec).unwrap(),
            })
        };
        let team = |step: &PlannedAction| match &step.action {
            Action::CreateWork { cluster, work } => {
                let manifest = &work.spec.workload.manifests[0];
                let notes = work.metadata.annotations.as_ref().unwrap();
                let is_noted = notes.contains_key(overrides::APPLIED_ANNOTATIONS[0]);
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
        for (operator, selectors, expected, skipped_policy) in table {
            let overrides = [policy(operator, selectors)];
            let fleet = clusters(&["a", "b"]);
            let wanted = plan_namespace(
                Some(&shop()),
                &fleet,
                &BTreeMap::new(),
                &overrides,
                &RenderInputs::default(),
                &[],
            );
            let teams: Vec<_> = wanted.steps.iter().map(team).collect();
            assert_eq!(teams, expected, "{operator} {selectors}");
            let failures = wanted.failures.iter();
            let failures: Vec<_> = failures
                .map(|one| (one.cluster.as_str(), one.skipped_policy))
                .collect();
            let expected: Vec<_> = skipped_policy
                .map(|skipped_policy| ("b", skipped_policy))
                .into_iter()
                .collect();
            assert_eq!(failures, expected, "{operator} {selectors}");
        }
    }

    #[test]
    fn a_namespace_follows_its_objects_and_is_preserved() {
        let mut works = BTreeMap::new();
        let steps =
            |namespace: Option<&Value>, names: &[&str], works: &BTreeMap<String, TrackedWork>| {
                plan_namespace(
                    namespace,
                    &clusters(names),
                    works,
                    &[],
                    &RenderInputs::default(),
                    &[],
                )
                .steps
            };
        for step in steps(Some(&shop()), &["a", "b"], &works) {
            let Action::CreateWork { cluster, work } = step.action else {
                panic!("{step:?}");
            };
            works.insert(cluster, work);
        }
        assert_eq!(works.len(), 2);
        let work = &works["a"];
        assert!(delivers(work, "shop") && !delivers(work, "other"));
        assert!(work.spec.preserve_resources_on_deletion);
        let manifest = &work.spec.workload.manifests[0];
        assert_eq!(manifest["metadata"]["labels"]["team"], "blue");
        assert!(manifest.get("spec").is_none() && manifest.get("status").is_none());
        assert!(steps(Some(&shop()), &["a", "b"], &works).is_empty());

        let fewer = steps(Some(&shop()), &["a"], &works);
        assert_eq!(fewer.len(), 1);
        assert!(matches!(&fewer[0].action, Action::DeleteWork { cluster, .. } if cluster == "b"));
        assert_eq!(steps(None, &["a", "b"], &works).len(), 2);
    }

    #[test]
    fn system_and_default_namespaces_are_not_propagated() {
        for (name, expected) in [
            ("shop", true),
            ("default", false),
            ("kube-system", false),
            ("karmada-es-a", false),
        ] {
            assert_eq!(
                is_propagated(name, &SkippedNamespaces::default(), || false),
                expected,
                "{name}"
            );
        }
    }
}
