//! Jobs of a kind that only the conventions describe. The tests write their status, as an operator would.

use std::time::Duration;

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{STATUS, WIDGET, WIDGETS, crd, widget};
use crate::e2e::{
    delivery::fixture::{Fleet, binding, policy},
    operations::remote,
};

const PACKED: &str =
    "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Aggregated}";
const BINDING: &str = "web-widget";

fn pod(resources: &str) -> String {
    format!(
        "{{spec: {{restartPolicy: Never, containers: [{{name: main, resources: {{{resources}}}}}]}}}}"
    )
}

fn training(workers: u32, resources: &str) -> String {
    widget(&format!(
        "head: {{template: {}}}, groups: [{{name: workers, replicas: {workers}, template: {}}}]",
        pod(""),
        pod(resources)
    ))
}

/// Returns what a command prints. It fails while the workload is not healthy.
async fn command(fleet: &Fleet, arguments: &str) -> String {
    let arguments = format!("{arguments} -n {}", fleet.members[0].namespace);
    let (Ok(text) | Err(text)) = remote(&fleet.control_plane, &arguments).await;
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_job_is_placed_whole_and_runs_once() {
    const QUOTA: &str = "policy.karmada.io/v1alpha1/federatedresourcequotas/q";
    let mut fleet = Fleet::start(2).await;
    fleet.install_crd(&crd(STATUS)).await;
    let (hub, m1, m2) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    fleet.apply_policy(WIDGETS, "m1, m2", PACKED, "").await;
    hub.apply(&training(2, "requests: {cpu: 900}")).await;
    hub.wait_for_text(
        &binding(BINDING),
        "the pod set workers (2 pods) does not fit",
    )
    .await;
    let why = command(&fleet, "why widget/web").await;
    assert!(
        why.contains("pod set workers (2 pods) does not fit: insufficient cpu"),
        "{why}"
    );

    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: q}, spec: {overall: {cpu: 30m}}}").await;
    hub.apply(&training(4, "requests: {cpu: 10m}")).await;
    hub.wait_for_text(&binding(BINDING), "QuotaExceeded").await;
    hub.apply(&training(3, "requests: {cpu: 10m}")).await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/cpu", "30m")
        .await;
    hub.wait_for_value(
        &binding(BINDING),
        "/spec/clusters",
        json!([{"name": "m1", "replicas": 0}]),
    )
    .await;
    assert!(
        command(&fleet, "where widget/web")
            .await
            .contains("The job is waiting.")
    );
    m1.report(json!({"phase": "Running"})).await;
    hub.wait_for_value(&binding(BINDING), "/status/jobPhase", "Running")
        .await;

    // Its replacement only waits, and is withdrawn when the first run ends.
    fleet.apply_policy(WIDGETS, "m2", PACKED, "").await;
    m2.report(json!({"phase": "Pending"})).await;
    m1.assert_stays(WIDGET, "/status/phase", "Running").await;
    m1.report(json!({"phase": "Succeeded", "loss": "0.1"}))
        .await;
    m2.wait_for_deletion(WIDGET).await;
    hub.wait_for_value(WIDGET, "/status/loss", "0.1").await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/cpu", "0")
        .await;
    hub.wait_for_value(&binding(BINDING), "/status/jobPhase", "Succeeded")
        .await;
    assert!(
        command(&fleet, "where widget/web")
            .await
            .contains("The job has succeeded.")
    );
    fleet.apply_policy(WIDGETS, "m1, m2", "", "").await;
    m2.assert_stays(WIDGET, "/kind", json!(null)).await;
    hub.assert_stays(WIDGET, "/status/loss", "0.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_that_fails_leaves_the_result_to_the_first_run() {
    let mut fleet = Fleet::start(2).await;
    fleet.install_crd(&crd(STATUS)).await;
    let hub = &fleet.hub;
    fleet.apply_policy(WIDGETS, "m1", PACKED, "").await;
    hub.apply(&training(1, "")).await;
    fleet.m[0].report(json!({"phase": "Running"})).await;
    hub.wait_for_value(WIDGET, "/status/phase", "Running").await;
    fleet.apply_policy(WIDGETS, "m2", PACKED, "").await;
    fleet.m[1].report(json!({"phase": "Failed"})).await;
    hub.wait_for_text(&binding(BINDING), "\"jobPhase\":\"Failed\"")
        .await;
    hub.wait_for_value(WIDGET, "/status/phase", "Running").await;
    // So the failed Work outlasts that of the first run.
    fleet.agents[1].kill();
    fleet.m[0].report(json!({"phase": "Succeeded"})).await;
    fleet.m[0].wait_for_deletion(WIDGET).await;
    hub.assert_stays(WIDGET, "/status/phase", "Succeeded").await;
    fleet.agents[1].restart();
    fleet.m[1].wait_for_deletion(WIDGET).await;
    hub.wait_for_value(WIDGET, "/status/phase", "Succeeded")
        .await;
    let report = command(&fleet, "where widget/web").await;
    assert!(report.contains("does not run again"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pods_that_an_autoscaler_adds_to_a_set_stay_and_count() {
    const QUOTA: &str = "policy.karmada.io/v1alpha1/federatedresourcequotas/q";
    const USED: &str = "/status/overallUsed/cpu";
    let mut fleet = Fleet::start(1).await;
    fleet.install_crd(&crd(STATUS)).await;
    let hub = &fleet.hub;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: q}, spec: {overall: {cpu: 1}}}").await;
    fleet.apply_policy(WIDGETS, "m1", PACKED, "").await;
    hub.apply(&training(1, "requests: {cpu: 10m}")).await;
    fleet.m[0].wait_for_object(WIDGET).await;
    let patch = json!([{"op": "add", "path": "/spec/groups/0/replicas", "value": 5}]);
    fleet.m[0]
        .run(&format!(
            "patch widgets.$NS.test web --field-manager=autoscaler --type json -p {patch}"
        ))
        .await;
    hub.wait_for_value(QUOTA, USED, "50m").await;
    fleet.m[0]
        .assert_stays(WIDGET, "/spec/groups/0/replicas", 5)
        .await;
    hub.apply(&training(2, "requests: {cpu: 10m}")).await;
    hub.wait_for_value(QUOTA, USED, "20m").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_vanished_unobserved_starts_nowhere_else() {
    let mut fleet = Fleet::start(2).await;
    fleet.install_crd(&crd(STATUS)).await;
    fleet.apply_policy(WIDGETS, "m1", PACKED, "").await;
    fleet.hub.apply(&training(1, "")).await;
    fleet.m[0].report(json!({"phase": "Running"})).await;
    fleet
        .hub
        .wait_for_value(WIDGET, "/status/phase", "Running")
        .await;
    fleet.agents[0].kill();
    fleet.m[0].run("delete widgets.$NS.test web").await;
    fleet.agents[0].restart();
    let hub = &fleet.hub;
    hub.wait_for_text(&binding(BINDING), "may have finished")
        .await;
    fleet.apply_policy(WIDGETS, "m2", PACKED, "").await;
    hub.wait_for_value(&binding(BINDING), "/spec/clusters/0/name", "m2")
        .await;
    fleet.m[1].assert_stays(WIDGET, "/kind", json!(null)).await;
    assert!(fleet.m[0].get(WIDGET).await.is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_keeps_the_members_fields_through_an_edit() {
    let mut fleet = Fleet::start(1).await;
    fleet.install_crd(&crd(STATUS)).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy(WIDGETS, "m1", "", "").await;
    hub.apply(&widget("groups: [{name: a, image: one, debug: true}]"))
        .await;
    member.wait_for_object(WIDGET).await;
    let set = async |manager: &str, field: &str| {
        let patch = json!([{"op": "add", "path": format!("/spec/groups/0/{field}"), "value": 5}]);
        member
            .run(&format!(
                "patch widgets.$NS.test web --field-manager={manager} --type json -p {patch}"
            ))
            .await;
    };
    set("autoscaler", "replicas").await;
    set("autoscaler", "image").await;
    let groups = json!([{"name": "a", "image": "one", "debug": true, "replicas": 5}]);
    member.wait_for_value(WIDGET, "/spec/groups", groups).await;
    hub.apply(&widget("groups: [{name: b}, {name: a, image: two}]"))
        .await;
    let groups = json!([{"name": "b"}, {"name": "a", "image": "two", "replicas": 5}]);
    member.wait_for_value(WIDGET, "/spec/groups", groups).await;
    set("kubectl-edit", "debug").await;
    hub.apply(&widget("groups: [{name: b, image: three}]"))
        .await;
    let groups = json!([{"name": "b", "image": "three"}]);
    member.wait_for_value(WIDGET, "/spec/groups", groups).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_devices_of_a_class_count_as_capacity_and_against_quotas() {
    const CLUSTER: &str = "/cluster.karmada.io/v1alpha1/clusters/m2";
    let mut fleet = Fleet::start(2).await;
    fleet.install_crd(&crd(STATUS)).await;
    let (hub, m2) = (&fleet.hub, &fleet.m[1]);
    let namespace = &fleet.members[0].namespace;
    let node = m2.field("/v1/nodes", "/items/0/metadata/name").await;
    let device = |name: &str, type_: &str| {
        format!("{{name: {name}, attributes: {{type: {{string: {type_}}}}}}}")
    };
    for plural in ["deviceclasses", "resourceslices"] {
        fleet.members[1].delete_on_drop(&m2.path(&format!("/resource.k8s.io/v1/{plural}/$NS")));
    }
    m2.apply(&format!(
        "{{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {{name: $NS}},
          spec: {{selectors: [{{cel: {{expression: \"device.attributes['$NS.test'].type == 'gpu'\"}}}}]}}}}\n---\n
        {{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {{name: $NS}},
          spec: {{driver: $NS.test, nodeName: {node}, pool: {{name: p, generation: 1, resourceSliceCount: 1}}, devices: [{}, {}, {}]}}}}",
        device("a", "gpu"), device("b", "gpu"), device("c", "nic"),
    )).await;
    let allocatable = format!(
        "/status/resourceSummary/allocatable/deviceclass.resource.kubernetes.io~1{namespace}"
    );
    hub.wait_for_value(CLUSTER, &allocatable, "2").await;
    hub.wait_for_text(
        "/topology.evenkeel.io/v1alpha1/clustertopologies/m2",
        &format!("\"{namespace}\":"),
    )
    .await;

    hub.apply(&format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {{name: q}},
          spec: {{overall: {{$NS.deviceclass.resource.k8s.io/devices: 2}}}}}}\n---\n{}",
        policy("PropagationPolicy", "p", WIDGETS, "m1, m2", PACKED, "propagateDeps: true")
    )).await;
    let claims = "restartPolicy: Never, containers: [], resourceClaims: [{name: gpu, resourceClaimTemplateName: gpus}]";
    hub.apply(&widget(&format!("template: {{spec: {{{claims}}}}}")))
        .await;
    hub.wait_for_text(
        &binding(BINDING),
        "with ResourceClaimTemplates that are in the control plane",
    )
    .await;
    hub.apply("{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: gpus},
        spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: $NS, count: 2}}]}}}}").await;
    m2.wait_for_object(WIDGET).await;
    m2.wait_for_object("resource.k8s.io/v1/resourceclaimtemplates/gpus")
        .await;
    let used = format!("/status/overallUsed/{namespace}.deviceclass.resource.k8s.io~1devices");
    hub.wait_for_value(
        "policy.karmada.io/v1alpha1/federatedresourcequotas/q",
        &used,
        "2",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_thousand_finished_jobs_cost_nothing_at_rest() {
    const JOBS: usize = 5000;
    const PATIENCE: Duration = Duration::from_mins(15);
    let mut fleet = Fleet::start(1).await;
    fleet.install_crd(&crd(STATUS)).await;
    fleet.apply_policy(WIDGETS, "m1", PACKED, "").await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let namespace = &fleet.members[0].namespace;
    let widgets = hub.path("$NS.test/v1/widgets");
    let mut job: Value =
        serde_saphyr::from_str(&training(1, "").replace("$NS", namespace)).unwrap();
    let succeeded = json!({"status": {"phase": "Succeeded"}});
    // Only so many fit into the member at once.
    for batch in (0..JOBS).step_by(50) {
        for number in batch..batch + 50 {
            job["metadata"]["name"] = format!("job-{number}").into();
            hub.objects.create(&widgets, &job).await.unwrap();
        }
        for number in batch..batch + 50 {
            let path = format!("{widgets}/job-{number}/status");
            eventually("the job arrives", PATIENCE, async || {
                member.objects.merge(&path, &succeeded).await
            })
            .await;
        }
    }
    eventually("all jobs have succeeded", PATIENCE, async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let listed = hub
            .get("work.karmada.io/v1alpha2/resourcebindings")
            .await
            .to_string();
        let ended = listed.matches("\"jobPhase\":\"Succeeded\"").count();
        // A binding has the phase for its cluster, and for all.
        if ended == 2 * JOBS {
            Ok(())
        } else {
            Err(ended)
        }
    })
    .await;

    let activity = async || {
        let works = hub.get("/work.karmada.io/v1alpha1/works").await["items"].take();
        let reconciles = fleet
            .control_plane
            .metric("evenkeel_propagation_turns_total")
            .await;
        (reconciles.to_string(), works)
    };
    tokio::time::sleep(Duration::from_secs(30)).await;
    let before = activity().await;
    tokio::time::sleep(Duration::from_mins(2)).await;
    let after = activity().await;
    assert_eq!(before.0, after.0, "the reconciles");
    assert!(before.1 == after.1, "a Work was written");
}
