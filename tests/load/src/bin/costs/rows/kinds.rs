//! The rows of the fleet's kinds.

use serde_json::{Value, json};

use super::{Growth, ROLLOUT_API, Row, Step, TEAM, change};
use crate::objects::{self, clusters_of, deployment, label_rules, object, policy_object};

const AUTOSCALING_API: &str = "autoscaling.karmada.io/v1alpha1";
const TRAFFIC_API: &str = "traffic.evenkeel.io/v1alpha1";

/// Returns the rows that create, edit and delete one object of each kind.
pub(super) fn all() -> Vec<Row> {
    let all = [workloads_and_policies(), others()].into_iter().flatten();
    all.flat_map(|(object, patch)| life(object, patch))
        .collect()
}

/// Returns the rows that create an object, patch it and delete it.
pub(super) fn life(object: Value, patch: Value) -> [Row; 3] {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let path = objects::path(&object);
    let row = |verb: &str, step: Step| change(&format!("{kind}: {verb}"), Growth::OneObject, step);
    [
        row("create", Step::Create(vec![object])),
        row("edit", Step::Patch(path.clone(), patch)),
        row("delete", Step::Delete(path)),
    ]
}

pub(super) fn spec(api_version: &str, kind: &str, namespace: &str, spec: &Value) -> Value {
    object(api_version, kind, namespace, "extra", json!({"spec": spec}))
}

/// Returns objects, each with a patch.
fn workloads_and_policies() -> Vec<(Value, Value)> {
    let policy =
        |kind: &str, namespace: &str, spec: Value| policy_object(kind, namespace, "extra", &spec);
    let one_workload = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "namespace": TEAM, "labelSelector": {"matchLabels": {"app": "web-1"}}}]);
    let propagation = json!({"resourceSelectors": one_workload, "placement": {"clusterAffinity": clusters_of(TEAM)}});
    let overrides = json!({"resourceSelectors": one_workload, "overrideRules": label_rules("2")});
    let other_rules = json!({"spec": {"overrideRules": label_rules("3")}});
    let taints = |key: &str| json!([{"key": key, "effect": "NoSchedule"}]);
    vec![
        (
            deployment(TEAM, "extra", "spread", 9, "settings-0"),
            json!({"spec": {"replicas": 12}}),
        ),
        (
            objects::service(TEAM, "web-1"),
            json!({"spec": {"ports": [{"port": 8081}]}}),
        ),
        (
            objects::namespace("extra"),
            json!({"metadata": {"labels": {"tier": "gold"}}}),
        ),
        (
            object(
                "scheduling.k8s.io/v1",
                "PriorityClass",
                "",
                "extra",
                json!({"value": 7}),
            ),
            json!({"description": "edited"}),
        ),
        (
            policy("PropagationPolicy", TEAM, propagation.clone()),
            json!({"spec": {"priority": 1}}),
        ),
        (
            policy("ClusterPropagationPolicy", "", propagation),
            json!({"spec": {"priority": 1}}),
        ),
        (
            policy("OverridePolicy", TEAM, overrides.clone()),
            other_rules.clone(),
        ),
        (policy("ClusterOverridePolicy", "", overrides), other_rules),
        (
            spec(
                "policy.evenkeel.io/v1alpha1",
                "PlacementRestriction",
                "",
                &json!({"namespaceSelector": {"matchLabels": {"team": TEAM}}, "clusterAffinity": clusters_of(TEAM)}),
            ),
            json!({"spec": {"allowedPriorityClasses": ["extra"]}}),
        ),
        (
            policy(
                "FederatedResourceQuota",
                TEAM,
                json!({"overall": {"pods": "9000"}}),
            ),
            json!({"spec": {"overall": {"pods": "9500"}}}),
        ),
        (
            policy(
                "ClusterTaintPolicy",
                "",
                json!({
                    "targetClusters": {"clusterNames": ["c0001"]}, "taints": taints("example.com/slow"),
                    "addOnConditions": [{"conditionType": "Slow", "operator": "In", "statusValues": ["True"]}],
                }),
            ),
            json!({"spec": {"taints": taints("example.com/slower")}}),
        ),
    ]
}

fn others() -> Vec<(Value, Value)> {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web-1"});
    let stages =
        |soak: &str| json!({"stages": [{"name": "all", "labelSelector": {}, "soak": soak}]});
    let scale_rules = |replicas: u32| json!([{"name": "year", "schedule": "0 0 1 1 *", "targetReplicas": replicas}]);
    let health = |answer: bool| json!({"healthInterpretation": {"luaScript": format!("function InterpretHealth(object) return {answer} end")}});
    let of_team = json!({"matchLabels": {"team": TEAM}});
    vec![
        (
            spec(
                ROLLOUT_API,
                "AgentUpgrade",
                "",
                &json!({"image": "registry.example/agent:2", "clusterSelector": of_team, "paused": true}),
            ),
            json!({"metadata": {"labels": {"ticket": "7"}}}),
        ),
        (
            spec(
                ROLLOUT_API,
                "MetricProvider",
                "",
                &json!({"service": {"namespace": "monitoring", "name": "prometheus", "port": 9090}}),
            ),
            json!({"spec": {"service": {"port": 9091}}}),
        ),
        (
            // Without its Secret, no server is asked.
            spec(
                TRAFFIC_API,
                "DNSZone",
                "",
                &json!({"zone": "example.com", "namespaces": [TEAM],
                "rfc2136": {"server": "127.0.0.1:5353", "keyName": "evenkeel", "secretRef": {"namespace": TEAM, "name": "absent"}}}),
            ),
            json!({"spec": {"namespaces": [TEAM, "team-1"]}}),
        ),
        (
            spec(
                "apps.karmada.io/v1alpha1",
                "WorkloadRebalancer",
                "",
                &json!({"workloads": [{"apiVersion": "apps/v1", "kind": "Deployment", "namespace": TEAM, "name": "web-1"}]}),
            ),
            json!({"spec": {"ttlSecondsAfterFinished": 3600}}),
        ),
        (
            spec(
                AUTOSCALING_API,
                "FederatedHPA",
                TEAM,
                &json!({"scaleTargetRef": target, "maxReplicas": 60}),
            ),
            json!({"spec": {"maxReplicas": 70}}),
        ),
        (
            spec(
                AUTOSCALING_API,
                "CronFederatedHPA",
                TEAM,
                &json!({"scaleTargetRef": target, "rules": scale_rules(5)}),
            ),
            json!({"spec": {"rules": scale_rules(6)}}),
        ),
        (
            spec(ROLLOUT_API, "RolloutStrategy", "", &stages("1m")),
            json!({"spec": stages("2m")}),
        ),
        (
            spec(
                "config.karmada.io/v1alpha1",
                "ResourceInterpreterCustomization",
                "",
                &json!({"target": {"apiVersion": "example.com/v1", "kind": "Herd"}, "customizations": health(true)}),
            ),
            json!({"spec": {"customizations": health(false)}}),
        ),
        (
            spec(
                TRAFFIC_API,
                "GlobalEndpoint",
                TEAM,
                &json!({"hostname": "shop.example.com", "source": {"kind": "Service", "name": "web-0"}}),
            ),
            json!({"spec": {"source": {"name": "web-6"}}}),
        ),
        (
            objects::definition(1_000_000),
            json!({"spec": {"names": {"shortNames": ["extra"]}}}),
        ),
    ]
}
