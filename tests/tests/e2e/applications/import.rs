//! `import karmada`. Another control plane, which serves Karmada's kinds, stands in for Karmada.

use evenkeel_tests::harness::{Agent, ControlPlane, Timings};
use serde_json::{Value, json};

use super::{STATUS_AND_SCALE, WIDGET, WIDGETS, crd, widget};
use crate::e2e::{
    delivery::fixture::{APP, ApiServer, DIVIDED, Fleet, binding, policy, workload},
    trust::assert_contains,
};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Returns the UIDs of the pods in each member, once its Deployments run all their replicas.
async fn pods(fleet: &Fleet, hub: &ApiServer) -> Vec<Vec<Value>> {
    for name in NAMES {
        hub.wait_for_condition(&binding(&format!("{name}-deployment")), "Scheduled", "True")
            .await;
        hub.run(&format!("rollout status deployment/{name} --timeout=60s"))
            .await;
    }
    let mut all = Vec::new();
    for member in &fleet.m {
        let listed = member.field("v1/pods", "/items").await;
        all.push(
            listed
                .as_array()
                .unwrap()
                .iter()
                .map(|pod| pod["metadata"]["uid"].clone())
                .collect(),
        );
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_every_placement_and_swapping_the_agents_restarts_no_pod() {
    let mut fleet = Fleet::start(2).await;
    fleet.install(&crd(STATUS_AND_SCALE)).await;
    let source = &fleet.hub;
    // Which cluster gets the third replica depends on the template's UID.
    let deployments: Vec<_> = NAMES
        .iter()
        .map(|name| workload("Deployment", name, "replicas: 3", APP))
        .collect();
    source
        .apply(&format!(
            "{}\n---\n{}",
            deployments.join("\n---\n"),
            widget("size: 2")
        ))
        .await;
    source
        .run_with(
            "apply --server-side --field-manager=gitops -f -",
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, data: {a: x, b: x}}",
        )
        .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    source
        .apply(
            &policy("PropagationPolicy", "z-holder", WIDGETS, "m2", "", "").replace(
                "z-holder",
                "z-holder, finalizers: [karmada.io/propagation-policy-controller]",
            ),
        )
        .await;
    fleet.m[1].wait_for_object(WIDGET).await;
    source
        .apply(&policy(
            "PropagationPolicy",
            "a-later",
            WIDGETS,
            "m1",
            "",
            "",
        ))
        .await;
    source.apply("{apiVersion: config.karmada.io/v1alpha1, kind: ResourceInterpreterWebhookConfiguration, metadata: {name: hook}}").await;
    let before = pods(&fleet, source).await;
    fleet.agents.clear();

    let target = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let hub = ApiServer::for_control_plane(&target, &fleet.members[0].namespace).await;
    let kubeconfig = fleet.control_plane.admin_kubeconfig();
    let import = |flags: &[&str]| {
        let printed = target.command(
            &[
                &[
                    "import",
                    "karmada",
                    "--kubeconfig",
                    kubeconfig.to_str().unwrap(),
                ],
                flags,
            ]
            .concat(),
        );
        printed.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let report = import(&["--dry-run"]);
    assert_contains(&report, "Deployment.apps 4 0");
    assert_contains(
        &report,
        "ResourceInterpreterWebhookConfiguration hook: Evenkeel does not call interpreter webhooks",
    );
    assert_eq!(hub.get("/v1/namespaces/$NS").await, Value::Null);
    assert_contains(&import(&[]), "Deployment.apps 4 0");
    assert_contains(&import(&[]), "Deployment.apps 0 4");

    let mut agents = vec![Agent::join(&target, &fleet.members[0])];
    hub.wait_for_text(
        &binding("a-deployment"),
        "The imported placement is kept until these clusters are Ready: m2.",
    )
    .await;
    agents.push(Agent::join(&target, &fleet.members[1]));
    assert_eq!(pods(&fleet, &hub).await, before);
    hub.wait_for_condition(&binding("web-widget"), "Scheduled", "True")
        .await;
    assert_eq!(
        hub.field(&binding("web-widget"), "/spec/clusters").await,
        json!([{"name": "m2", "replicas": 2}])
    );
    assert_eq!(
        hub.field(
            "policy.karmada.io/v1alpha1/propagationpolicies/z-holder",
            "/metadata/finalizers"
        )
        .await,
        Value::Null
    );

    hub.run_with(
        "apply --server-side --field-manager=gitops -f -",
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, data: {a: x}}",
    )
    .await;
    assert_eq!(
        hub.field("v1/configmaps/web", "/data").await,
        json!({"a": "x"})
    );
    let error = target
        .try_command(&["import", "karmada", "--kubeconfig", "/nonexistent"])
        .unwrap_err();
    assert_contains(&error, "--kubeconfig: /nonexistent");
}
