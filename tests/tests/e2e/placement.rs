//! Placement: replicas are divided and spread as a policy specifies, overrides apply per cluster, dependencies follow their
//! workload, and an invalid policy is rejected.

use evenkeel_tests::harness::{Agent, ControlPlane, InvariantChecker, Limits, Target, eventually};
use http::Method;
use k8s_openapi::api::{apps::v1::Deployment, core::v1::ConfigMap};
use kube::api::Api;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    propagation::{create, deployment, deployments_path, wait_for_deployment},
};

pub fn policies_path(namespace: &str) -> String {
    format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies")
}

pub fn policy(name: &str, placement: &Value) -> Value {
    json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}],
            "placement": placement,
        },
    })
}

/// Waits until a Deployment's binding has the expected replicas per cluster.
pub async fn wait_for_placement(
    control_plane: &ControlPlane,
    namespace: &str,
    name: &str,
    expected: &[(&str, i64)],
) {
    let path = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/{name}-deployment"
    );
    eventually(&format!("{name} is placed"), ARRIVES, async || {
        let binding = control_plane.object(&path).await?;
        let clusters = binding["spec"]["clusters"].as_array().cloned();
        let clusters: Vec<(String, i64)> = clusters
            .unwrap_or_default()
            .iter()
            .map(|target| {
                let name = target["name"].as_str().unwrap_or_default();
                (name.to_owned(), target["replicas"].as_i64().unwrap_or(0))
            })
            .collect();
        let same = clusters
            .iter()
            .map(|(name, replicas)| (name.as_str(), *replicas))
            .eq(expected.iter().copied());
        if same {
            Ok(())
        } else {
            Err(format!("{clusters:?}: {}", binding["status"]))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_divided_spread_and_overridden_per_cluster() {
    let control_plane = ControlPlane::start().await;
    let mut members = [
        Target::start("alpha").await,
        Target::simulated("beta", "eu-west-1").await,
        Target::simulated("gamma", "us-east-1").await,
    ];
    let _agents: Vec<Agent> = members
        .iter()
        .zip(["eu-west-1", "eu-west-1", "us-east-1"])
        .map(|(member, region)| {
            Agent::join_with(&control_plane, member, &["--cluster-region", region])
        })
        .collect();
    let namespace = members[0].namespace.clone();
    for member in &mut members {
        control_plane
            .wait_for_ready_status(&member.name, "True", JOINS)
            .await;
        member.namespace.clone_from(&namespace);
    }
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    let invariants =
        InvariantChecker::for_namespace(&control_plane, &members, &namespace, Limits::at_most(6));

    let weighted = json!({"clusterAffinity": {"clusterNames": ["alpha", "gamma"]}, "replicaScheduling": {
        "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
        "weightPreference": {"staticWeightList": [
            {"targetCluster": {"clusterNames": ["alpha"]}, "weight": 1},
            {"targetCluster": {"clusterNames": ["gamma"]}, "weight": 2}]}}});
    let overrides_path =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/overridepolicies");
    let override_policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": "weighted"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "weighted"}],
            "overrideRules": [{
                "targetCluster": {"clusterNames": ["gamma"]},
                "overriders": {"labelsOverrider": [{"operator": "add", "value": {"place": "overseas"}}]},
            }],
        },
    });
    create(&control_plane, &overrides_path, &override_policy).await;
    let deployments = deployments_path(&namespace);
    create(
        &control_plane,
        &deployments,
        &deployment(&namespace, "weighted", 6),
    )
    .await;
    create(
        &control_plane,
        &policies_path(&namespace),
        &policy("weighted", &weighted),
    )
    .await;
    wait_for_placement(
        &control_plane,
        &namespace,
        "weighted",
        &[("alpha", 2), ("gamma", 4)],
    )
    .await;
    let own = wait_for_deployment(&members[0], "weighted", 2).await;
    let overseas = wait_for_deployment(&members[2], "weighted", 4).await;
    let place_label =
        |workload: &Deployment| workload.metadata.labels.as_ref()?.get("place").cloned();
    assert_eq!(
        (place_label(&own), place_label(&overseas)),
        (None, Some("overseas".to_owned()))
    );
    eventually("the status is aggregated", ARRIVES, async || {
        let object = control_plane
            .object(&format!("{deployments}/weighted"))
            .await?;
        match object["status"]["readyReplicas"].as_i64() {
            Some(6) => Ok(()),
            _ => Err(object["status"].to_string()),
        }
    })
    .await;

    let spread = json!({"topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": "DoNotSchedule"},
        {"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster", "whenUnsatisfiable": "ScheduleAnyway"}]});
    create(
        &control_plane,
        &deployments,
        &deployment(&namespace, "spread", 4),
    )
    .await;
    create(
        &control_plane,
        &policies_path(&namespace),
        &policy("spread", &spread),
    )
    .await;
    wait_for_placement(
        &control_plane,
        &namespace,
        "spread",
        &[("alpha", 1), ("beta", 1), ("gamma", 2)],
    )
    .await;
    wait_for_deployment(&members[1], "spread", 1).await;

    // Scaling up does not move existing replicas.
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let more = json!({"spec": {"replicas": 6}});
    let response = connection
        .patch(&format!("{deployments}/spread"), &more)
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    let elsewhere = Api::<Deployment>::namespaced(members[1].client.clone(), &namespace);
    wait_for_placement(
        &control_plane,
        &namespace,
        "spread",
        &[("alpha", 2), ("beta", 1), ("gamma", 3)],
    )
    .await;
    assert!(
        elsewhere.get_opt("weighted").await.unwrap().is_none(),
        "the policy does not select beta"
    );
    invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dependencies_are_propagated_only_while_propagate_deps_is_set() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    let namespace = &member.namespace;
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    let invariants =
        InvariantChecker::for_namespace(&control_plane, [&member], namespace, Limits::at_most(1));
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"a": "1"}});
    let configs = format!("/api/v1/namespaces/{namespace}/configmaps");
    create(&control_plane, &configs, &config).await;
    let mut workload = deployment(namespace, "web", 1);
    workload["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"configMapRef": {"name": "settings"}}]);
    create(&control_plane, &deployments_path(namespace), &workload).await;
    let mut with_deps = policy("web", &json!({}));
    with_deps["spec"]["propagateDeps"] = json!(true);
    create(&control_plane, &policies_path(namespace), &with_deps).await;

    let api = Api::<ConfigMap>::namespaced(member.client.clone(), namespace);
    let wait_for_presence = async |expected: bool| {
        let what = format!("settings in the member: {expected}");
        eventually(&what, ARRIVES, async || {
            let found = api
                .get_opt("settings")
                .await
                .map_err(|error| error.to_string())?;
            if found.is_some() == expected {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        })
        .await;
    };
    wait_for_presence(true).await;
    let path = format!("{}/web", policies_path(namespace));
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let without_deps = json!({"spec": {"propagateDeps": false}});
    let response = connection.patch(&path, &without_deps).await.unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    wait_for_presence(false).await;
    wait_for_deployment(&member, "web", 1).await;
    invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_policy_is_rejected_with_the_field_path() {
    let control_plane = ControlPlane::start().await;
    let table = [
        (
            json!({"topologySpreadConstraints": [{"maxSkew": 0, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]}),
            "spec.placement.topologySpreadConstraints[0].maxSkew",
        ),
        (
            json!({"workloadAffinity": {"affinity": {"groupByLabelKey": "app"}, "antiAffinity": {"groupByLabelKey": "app"}}}),
            "spec.placement.workloadAffinity",
        ),
        (
            json!({"spreadConstraints": [{"spreadByField": "region", "minGroups": 2, "maxGroups": 1},
                {"spreadByField": "cluster"}]}),
            "spec.placement.spreadConstraints[0]",
        ),
    ];
    for (placement, path) in table {
        let response = control_plane
            .admin_endpoint()
            .once(
                Method::POST,
                &policies_path("default"),
                Some(&policy("bad", &placement)),
            )
            .await
            .unwrap();
        assert_eq!(response.code.as_u16(), 422, "{}", response.text());
        let status: Value = response.json().unwrap();
        let fields: Vec<&Value> = status["details"]["causes"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|cause| &cause["field"])
            .collect();
        assert_eq!(fields, [path], "{status}");
    }
}
