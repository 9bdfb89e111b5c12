//! Checks that every field of a PropagationPolicy has an effect or is rejected with its path. The table has exactly one row for
//! each field of the schema, so a new field needs a new row.

use std::{collections::BTreeSet, path::Path};

use evenkeel_shared::{openapi::Shape, policy::PropagationSpec};
use serde_json::{Value, json};

use crate::failover::world::{ROW, World};

/// The evidence that a field is handled.
enum Coverage {
    /// Two policies that differ only in this field have different outcomes.
    Changes(Value, Value),
    /// The effect needs other policies or templates, and is covered by the test with this file and name.
    TestedIn(&'static str, &'static str),
    /// Validation rejects this policy at this path.
    Rejected(Value, &'static str),
}
use Coverage::{Changes, Rejected, TestedIn};

const AFFINITY: (&str, &str) = (
    "control-plane/placement/tests/karmada/affinity.rs",
    "cluster_affinity_matches_karmada",
);
const CELLS: &str = "control-plane/placement/tests/rules/cells.rs";
const DECISION: &str = "control-plane/placement/tests/rules/decision.rs";
const PROPAGATION: &str = "control-plane/planner/tests/plan/policies.rs";

fn placed(placement: &Value) -> Value {
    json!({ "placement": placement })
}

/// Returns a policy with static weights: `first` as given, and 1 for m1.
fn weights(first: &Value, more: &Value) -> Value {
    let mut strategy = json!({
        "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
        "weightPreference": {"staticWeightList": [
            first, {"targetCluster": {"clusterNames": ["m1"]}, "weight": 1}]},
    });
    for (field, value) in more.as_object().into_iter().flatten() {
        strategy[field] = value.clone();
    }
    placed(&json!({ "replicaScheduling": strategy }))
}

fn grouped(constraints: &Value) -> Value {
    placed(&json!({ "spreadConstraints": constraints }))
}

/// Returns a policy for one cluster with application failover.
fn failing(application: &Value) -> Value {
    let mut behaviour = json!({"decisionConditions": {"tolerationSeconds": 30}});
    for (field, value) in application.as_object().into_iter().flatten() {
        behaviour[field] = value.clone();
    }
    let mut spec = one(&json!({"application": behaviour}));
    spec["propagateDeps"] = true.into();
    spec
}

fn one(failover: &Value) -> Value {
    let mut spec = grouped(&json!([{"spreadByField": "cluster", "maxGroups": 1}]));
    spec["failover"] = failover.clone();
    spec
}

fn state(label: &str, path: &str) -> Value {
    json!({"rules": [{"aliasLabelName": label, "jsonPath": path}]})
}

#[expect(clippy::too_many_lines, reason = "a row for each field")]
fn table() -> Vec<(&'static str, Coverage)> {
    let named = |names: &[&str]| json!({ "clusterNames": names });
    let term = |name: &str, names: &[&str]| json!({"affinityName": name, "clusterNames": names});
    let terms = |terms: Value| placed(&json!({ "clusterAffinities": terms }));
    let third =
        |targets: Value| weights(&json!({"targetCluster": targets, "weight": 3}), &json!({}));
    let everywhere = || placed(&json!({}));
    let with_fields = |with_fields: Value| {
        let mut spec = placed(&json!({}));
        for (field, value) in with_fields.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        spec
    };
    let cluster = |failover: Value| one(&json!({ "cluster": failover }));
    let spread = |spread: Value| placed(&json!({ "topologySpreadConstraints": [spread] }));
    let region = "topology.kubernetes.io/region";
    vec![
        (
            "resourceSelectors.*",
            TestedIn(
                "control-plane/placement/tests/karmada/policies.rs",
                "policy_claims_match_karmada",
            ),
        ),
        (
            "association",
            Rejected(json!({"association": true}), "spec.association"),
        ),
        (
            "propagateDeps",
            TestedIn(
                "tests/tests/e2e/placement.rs",
                "dependencies_are_propagated_only_while_propagate_deps_is_set",
            ),
        ),
        (
            "placement.clusterAffinity.clusterNames",
            Changes(
                everywhere(),
                placed(&json!({"clusterAffinity": named(&["m1"])})),
            ),
        ),
        (
            "placement.clusterAffinity.exclude",
            Changes(
                everywhere(),
                placed(&json!({"clusterAffinity": {"exclude": ["m1"]}})),
            ),
        ),
        (
            "placement.clusterAffinity.labelSelector",
            Changes(
                everywhere(),
                placed(
                    &json!({"clusterAffinity": {"labelSelector": {"matchLabels": {ROW: "row-0"}}}}),
                ),
            ),
        ),
        (
            "placement.clusterAffinity.fieldSelector.*",
            Changes(
                everywhere(),
                placed(
                    &json!({"clusterAffinity": {"fieldSelector": {"matchExpressions": [
            {"key": "region", "operator": "In", "values": ["r1"]}]}}}),
                ),
            ),
        ),
        (
            "placement.clusterAffinities.affinityName",
            Changes(
                terms(json!([term("a", &["m1"])])),
                terms(json!([term("b", &["m1"])])),
            ),
        ),
        (
            "placement.clusterAffinities.clusterNames",
            Changes(
                terms(json!([term("a", &["m1"])])),
                terms(json!([term("a", &["m2"])])),
            ),
        ),
        (
            "placement.clusterAffinities.exclude",
            TestedIn(AFFINITY.0, AFFINITY.1),
        ),
        (
            "placement.clusterAffinities.labelSelector",
            TestedIn(AFFINITY.0, AFFINITY.1),
        ),
        (
            "placement.clusterAffinities.fieldSelector.*",
            TestedIn(AFFINITY.0, AFFINITY.1),
        ),
        (
            "placement.clusterAffinities.overflowAffinities.*",
            TestedIn(DECISION, "replicas_are_shared"),
        ),
        (
            "placement.clusterTolerations.*",
            TestedIn(
                "control-plane/placement/tests/karmada/taints.rs",
                "taint_filtering_and_eviction_match_karmada",
            ),
        ),
        (
            "placement.spreadConstraints.spreadByField",
            Changes(
                everywhere(),
                grouped(
                    &json!([{"spreadByField": "region", "maxGroups": 1}, {"spreadByField": "cluster"}]),
                ),
            ),
        ),
        (
            "placement.spreadConstraints.spreadByLabel",
            Changes(
                everywhere(),
                grouped(&json!([{"spreadByLabel": ROW, "maxGroups": 1}])),
            ),
        ),
        (
            "placement.spreadConstraints.maxGroups",
            Changes(everywhere(), grouped(&json!([{"maxGroups": 2}]))),
        ),
        (
            "placement.spreadConstraints.minGroups",
            Changes(everywhere(), grouped(&json!([{"minGroups": 9}]))),
        ),
        (
            "placement.replicaScheduling.replicaSchedulingType",
            Changes(
                everywhere(),
                weights(
                    &json!({"targetCluster": named(&["m0"]), "weight": 1}),
                    &json!({}),
                ),
            ),
        ),
        (
            "placement.replicaScheduling.replicaDivisionPreference",
            Changes(
                weights(
                    &json!({"targetCluster": named(&["m0"]), "weight": 1}),
                    &json!({}),
                ),
                weights(
                    &json!({"targetCluster": named(&["m0"]), "weight": 1}),
                    &json!({"replicaDivisionPreference": "Aggregated"}),
                ),
            ),
        ),
        (
            "placement.replicaScheduling.weightPreference.staticWeightList.weight",
            Changes(
                weights(
                    &json!({"targetCluster": named(&["m0"]), "weight": 1}),
                    &json!({}),
                ),
                third(named(&["m0"])),
            ),
        ),
        (
            "placement.replicaScheduling.weightPreference.staticWeightList.targetCluster.clusterNames",
            Changes(third(named(&["m0"])), third(named(&["m2"]))),
        ),
        (
            "placement.replicaScheduling.weightPreference.staticWeightList.targetCluster.exclude",
            Changes(third(json!({})), third(json!({"exclude": ["m2"]}))),
        ),
        (
            "placement.replicaScheduling.weightPreference.staticWeightList.targetCluster.labelSelector",
            Changes(
                third(json!({})),
                third(json!({"labelSelector": {"matchLabels": {ROW: "row-0"}}})),
            ),
        ),
        (
            "placement.replicaScheduling.weightPreference.staticWeightList.targetCluster.fieldSelector.*",
            Changes(
                third(json!({})),
                third(json!({"fieldSelector": {"matchExpressions": [
            {"key": "region", "operator": "In", "values": ["r0"]}]}})),
            ),
        ),
        (
            "placement.replicaScheduling.weightPreference.dynamicWeight",
            Changes(
                third(named(&["m0"])),
                weights(
                    &json!({}),
                    &json!({"weightPreference": {"dynamicWeight": "AvailableReplicas"}}),
                ),
            ),
        ),
        (
            "placement.workloadAffinity.*",
            TestedIn(
                "control-plane/placement/tests/rules/contention.rs",
                "workload_affinity_filters_clusters_but_keeps_current_ones",
            ),
        ),
        (
            "placement.topologySpreadConstraints.maxSkew",
            Changes(
                spread(
                    json!({"maxSkew": 1, "minDomains": 3, "topologyKey": region, "whenUnsatisfiable": "DoNotSchedule"}),
                ),
                spread(
                    json!({"maxSkew": 2, "minDomains": 3, "topologyKey": region, "whenUnsatisfiable": "DoNotSchedule"}),
                ),
            ),
        ),
        (
            "placement.topologySpreadConstraints.minDomains",
            Changes(
                spread(
                    json!({"maxSkew": 1, "topologyKey": region, "whenUnsatisfiable": "DoNotSchedule"}),
                ),
                spread(
                    json!({"maxSkew": 1, "minDomains": 3, "topologyKey": region, "whenUnsatisfiable": "DoNotSchedule"}),
                ),
            ),
        ),
        (
            "placement.topologySpreadConstraints.topologyKey",
            Changes(
                spread(
                    json!({"maxSkew": 1, "minDomains": 3, "topologyKey": region, "whenUnsatisfiable": "DoNotSchedule"}),
                ),
                spread(
                    json!({"maxSkew": 1, "minDomains": 3, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "DoNotSchedule"}),
                ),
            ),
        ),
        (
            "placement.topologySpreadConstraints.whenUnsatisfiable",
            Changes(
                spread(
                    json!({"maxSkew": 1, "topologyKey": "nowhere", "whenUnsatisfiable": "ScheduleAnyway"}),
                ),
                spread(
                    json!({"maxSkew": 1, "topologyKey": "nowhere", "whenUnsatisfiable": "DoNotSchedule"}),
                ),
            ),
        ),
        (
            "placement.topologySpreadConstraints.labelSelector",
            TestedIn(
                "control-plane/placement/tests/spread_vectors.rs",
                "filter_and_score_match_kube_scheduler",
            ),
        ),
        (
            "placement.topologySpreadConstraints.matchLabelKeys",
            TestedIn(CELLS, "match_label_keys_select_the_counted_pods"),
        ),
        (
            "placement.topologySpreadConstraints.nodeAffinityPolicy",
            TestedIn(CELLS, "reported_nodes_determine_the_spread"),
        ),
        (
            "placement.topologySpreadConstraints.nodeTaintsPolicy",
            TestedIn(CELLS, "reported_nodes_determine_the_spread"),
        ),
        (
            "placement.inheritTopologySpreadConstraints",
            TestedIn(
                DECISION,
                "template_constraints_apply_when_the_policy_inherits_them",
            ),
        ),
        (
            "placement.rebalance",
            Rejected(
                placed(&json!({"rebalance": "OnViolation"})),
                "spec.placement.rebalance",
            ),
        ),
        (
            "priority",
            TestedIn(
                "control-plane/placement/src/claim.rs",
                "a_policy_keeps_its_claim_unless_preempted",
            ),
        ),
        (
            "preemption",
            TestedIn(
                "control-plane/placement/src/claim.rs",
                "a_policy_keeps_its_claim_unless_preempted",
            ),
        ),
        (
            "dependentOverrides",
            TestedIn(
                "tests/tests/e2e/policies.rs",
                "a_lazy_policy_waits_for_the_template_and_a_dependent_one_for_its_override",
            ),
        ),
        (
            "schedulerName",
            Changes(
                everywhere(),
                with_fields(json!({"schedulerName": "another"})),
            ),
        ),
        (
            "failover.application.decisionConditions.tolerationSeconds",
            Changes(
                failing(&json!({})),
                failing(&json!({"decisionConditions": {"tolerationSeconds": 90_000}})),
            ),
        ),
        (
            "failover.application.purgeMode",
            Changes(failing(&json!({})), failing(&json!({"purgeMode": "Never"}))),
        ),
        (
            "failover.application.gracePeriodSeconds",
            TestedIn(
                "control-plane/planner/src/observe/tasks.rs",
                "grace_period_counts_from_the_creation_of_the_task",
            ),
        ),
        (
            "failover.application.statePreservation.*",
            Changes(
                failing(&json!({})),
                failing(&json!({"statePreservation": state("a.io/n", "{.replicas}")})),
            ),
        ),
        (
            "failover.cluster.purgeMode",
            Changes(
                cluster(json!({})),
                cluster(json!({"purgeMode": "Directly"})),
            ),
        ),
        (
            "failover.cluster.statePreservation.*",
            Changes(
                cluster(json!({})),
                cluster(json!({"statePreservation": state("a.io/n", "{.replicas}")})),
            ),
        ),
        (
            "conflictResolution",
            Changes(
                everywhere(),
                with_fields(json!({"conflictResolution": "Overwrite"})),
            ),
        ),
        (
            "activationPreference",
            TestedIn(
                PROPAGATION,
                "a_lazy_policy_takes_effect_with_the_next_change_of_the_template",
            ),
        ),
        (
            "suspension.dispatching",
            Changes(
                everywhere(),
                with_fields(json!({"suspension": {"dispatching": true}})),
            ),
        ),
        (
            "suspension.dispatchingOnClusters.clusterNames",
            Changes(
                everywhere(),
                with_fields(
                    json!({"suspension": {"dispatchingOnClusters": {"clusterNames": ["m1"]}}}),
                ),
            ),
        ),
        (
            "preserveResourcesOnDeletion",
            Changes(
                everywhere(),
                with_fields(json!({"preserveResourcesOnDeletion": true})),
            ),
        ),
        (
            "schedulePriority.priorityClassName",
            TestedIn(PROPAGATION, "scheduling_waits_for_the_priority_class"),
        ),
        (
            "dependsOn.name",
            TestedIn(
                "tests/tests/e2e/rollouts/order.rs",
                "an_application_waits_for_its_database",
            ),
        ),
        (
            "failover.cluster.fencing",
            TestedIn(
                "tests/tests/e2e/delivery/moves.rs",
                "directly_waits_until_the_old_pods_have_ended",
            ),
        ),
        (
            "rolloutStrategyName",
            TestedIn(
                "control-plane/tests/rollout/cases.rs",
                "a_change_passes_the_stages_in_order_and_then_nothing_is_written",
            ),
        ),
        (
            "statusAggregation",
            TestedIn(
                "tests/tests/e2e/applications/charts.rs",
                "the_flag_is_the_default_of_status_aggregation",
            ),
        ),
        (
            "schedulePriority.priorityClassSource",
            Rejected(
                json!({"schedulePriority": {"priorityClassName": "a", "priorityClassSource": "Mine"}}),
                "spec.schedulePriority.priorityClassSource",
            ),
        ),
    ]
}

/// A field that has no effect in combination with others must not be accepted silently.
#[test]
fn ineffective_field_combinations_are_rejected_or_warned_about() {
    let kinds = evenkeel_kinds::fleet();
    let policies = kinds.iter().find(|kind| kind.kind == "PropagationPolicy");
    let strategy = &policies.expect("it is served").strategy;
    let spread = json!([{"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}]);
    let weights =
        json!({"staticWeightList": [{"targetCluster": {"clusterNames": ["m1"]}, "weight": 2}]});
    let overflow = json!([{"affinityName": "own", "clusterNames": ["m1"],
        "overflowAffinities": [{"affinityName": "rented", "clusterNames": ["m2"]}]}]);
    let divided = |preference: &str, weights: &Value| json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": preference, "weightPreference": weights});
    let none = Value::Null;
    let scheduling = "spec.placement.replicaScheduling";
    // Each row has a placement, the paths of its errors, and the paths of its warnings.
    let table = [
        (
            json!({"topologySpreadConstraints": spread, "replicaScheduling": divided("Weighted", &weights)}),
            vec![format!("{scheduling}.weightPreference")],
            vec![],
        ),
        (
            json!({"topologySpreadConstraints": spread, "replicaScheduling": divided("Aggregated", &none)}),
            vec![format!("{scheduling}.replicaDivisionPreference")],
            vec![],
        ),
        // A template may have no constraints.
        (
            json!({"inheritTopologySpreadConstraints": true, "replicaScheduling": divided("Aggregated", &none)}),
            vec![],
            vec![],
        ),
        (
            json!({"topologySpreadConstraints": spread, "clusterAffinities": overflow}),
            vec!["spec.placement.clusterAffinities[0].overflowAffinities".to_owned()],
            vec![],
        ),
        (
            json!({"topologySpreadConstraints": spread, "replicaScheduling": divided("Weighted", &none)}),
            vec![],
            vec![],
        ),
        (
            json!({"replicaScheduling": {"replicaSchedulingType": "Duplicated", "weightPreference": weights}}),
            vec![],
            vec![format!("{scheduling}.weightPreference")],
        ),
        (
            json!({"replicaScheduling": divided("Aggregated", &weights)}),
            vec![],
            vec![format!("{scheduling}.weightPreference")],
        ),
    ];
    let selector = |api: &str, kind: &str| json!({"apiVersion": api, "kind": kind, "name": "web"});
    let validate = |spec: Value| {
        let mut policy = json!({"metadata": {"name": "p", "namespace": "shop"}, "spec": spec});
        strategy.default(&mut policy);
        let errors = strategy.validate(&policy).into_iter();
        let warnings = strategy.warnings(&policy, None).into_iter();
        let path = |text: String| text.split(": ").next().unwrap_or_default().to_owned();
        let errors: Vec<_> = errors.map(|error| error.path).collect();
        (errors, warnings.map(path).collect::<Vec<_>>())
    };
    for (placement, rejected, warned) in table {
        let selectors = [selector("apps/v1", "Deployment")];
        let found = validate(json!({"resourceSelectors": selectors, "placement": placement}));
        // A rejected policy need not have warnings.
        let (errors, warnings) = found;
        assert_eq!(errors, rejected, "{placement}");
        if errors.is_empty() {
            assert_eq!(warnings, warned, "{placement}");
        }
    }
    let selectors = [
        selector("apps/v1", "Deployment"),
        selector("v1", "Namespace"),
        selector("work.karmada.io/v1alpha1", "Work"),
    ];
    let (errors, warnings) = validate(json!({"resourceSelectors": selectors}));
    assert_eq!(errors, [""; 0]);
    assert_eq!(warnings, ["spec.resourceSelectors[2]"]);
}

/// Collects the paths of all leaf fields of a schema.
pub fn leaves(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    let schema = schema.get("items").unwrap_or(schema);
    let fields = schema.get("properties").and_then(Value::as_object);
    match fields.filter(|_| schema.get("x-kubernetes-map-type").is_none()) {
        None => {
            found.insert(path.to_owned());
        }
        Some(fields) => {
            for (name, schema) in fields {
                let dot = if path.is_empty() { "" } else { "." };
                leaves(schema, &format!("{path}{dot}{name}"), found);
            }
        }
    }
}

#[test]
fn the_table_matches_the_schema() {
    let mut left = BTreeSet::new();
    leaves(&PropagationSpec::shape(), "", &mut left);
    for (field, _) in table() {
        let before = left.len();
        match field.strip_suffix('*') {
            Some(prefix) => left.retain(|leaf| !leaf.starts_with(prefix)),
            None => {
                left.remove(field);
            }
        }
        assert!(
            left.len() < before,
            "{field} is not in the schema, or is in the table twice"
        );
    }
    assert_eq!(left, BTreeSet::new(), "fields without a row");
}

/// Returns the placements and Works of a policy over time, while a member is partitioned and the application fails in two.
fn outcome(spec: &Value) -> String {
    let mut world = World::new(4, 4, spec);
    let mut seen = Vec::new();
    let mut record = |world: &World| {
        let binding = world.binding.as_ref().expect("a binding");
        let status = binding.status.as_ref().expect("a status");
        let works = world.works.values().map(|work| {
            let manifest = &work.spec.workload.manifests[0];
            let mut spec = json!(work.spec);
            spec["workload"] = Value::Null;
            json!([
                work.metadata.namespace,
                spec,
                manifest["spec"]["replicas"],
                manifest["metadata"]["labels"],
                manifest["metadata"]["annotations"]["work.karmada.io/conflict-resolution"]
            ])
        });
        let works: Vec<Value> = works.collect();
        seen.push(
            json!([
                binding.spec.clusters,
                status.scheduler_observed_affinity_name,
                works
            ])
            .to_string(),
        );
    };
    record(&world);
    world.members[0].partitioned_until = world.now + 300;
    for _ in 0..12 {
        world.run(25);
        record(&world);
    }
    for at in [1, 0] {
        world.members[at].broken_until = u64::MAX;
        for _ in 0..8 {
            world.run(20);
            record(&world);
        }
    }
    seen.join("\n")
}

#[test]
fn every_accepted_field_has_an_effect() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let kinds = evenkeel_kinds::fleet();
    let policies = kinds.iter().find(|kind| kind.kind == "PropagationPolicy");
    let strategy = &policies.expect("it is served").strategy;
    let rejected = |spec: &Value| -> Vec<String> {
        let mut policy = json!({"metadata": {"name": "p", "namespace": "shop"}, "spec": spec});
        policy["spec"]["resourceSelectors"] =
            json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}]);
        strategy.default(&mut policy);
        let errors = strategy.validate(&policy);
        errors.into_iter().map(|error| error.path).collect()
    };
    for (field, coverage) in table() {
        match coverage {
            Changes(without, with) => {
                for spec in [&without, &with] {
                    assert_eq!(rejected(spec), [""; 0], "{field}: {spec}");
                }
                assert!(outcome(&without) != outcome(&with), "{field} has no effect");
            }
            Rejected(spec, path) => assert_eq!(rejected(&spec), [path], "{field}"),
            TestedIn(file, test) => {
                let text = std::fs::read_to_string(root.join(file));
                let text = text.unwrap_or_else(|error| panic!("{file}: {error}"));
                let name = format!("fn {test}(");
                assert!(
                    text.contains(&name),
                    "{field}: there is no test {test} in {file}"
                );
            }
        }
    }
}
