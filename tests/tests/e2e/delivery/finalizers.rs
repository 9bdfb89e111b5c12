//! A manifest's finalizer acts in a member only if its template is deleted with it. No operator runs here, so one that acts holds its object.

use serde_json::json;

use super::fixture::{Fleet, WIDGET_CRD, binding, policy, widget_crd};

const FINALIZER: &str = "example.com/data";

#[tokio::test(flavor = "multi_thread")]
async fn a_finalizer_that_leaves_the_template_leaves_the_member() {
    let mut fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let [early, late] = ["v1/configmaps/early", "v1/configmaps/late"];
    let none = json!({"metadata": {"finalizers": null}});
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    for name in ["early", "late"] {
        hub.apply(&format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, finalizers: [{FINALIZER}]}}}}")).await;
        hub.wait_for_condition(
            &binding(&format!("{name}-configmap")),
            "FullyApplied",
            "True",
        )
        .await;
    }

    // The agent misses the removal, and sees only the deletion.
    fleet.agents[0].kill();
    hub.patch(early, none.clone()).await;
    hub.run("delete configmap early late --wait=false").await;
    fleet.agents[0].restart();
    member.wait_for_text(late, "deletionTimestamp").await;
    member.wait_for_deletion(early).await;

    member
        .assert_stays(late, "/metadata/finalizers/0", FINALIZER)
        .await;
    hub.patch(late, none).await;
    member.wait_for_deletion(late).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_scoped_object_moves_without_its_finalizer_acting() {
    let fleet = Fleet::start(2).await;
    let class = "/scheduling.k8s.io/v1/priorityclasses/$NS";
    fleet.hub.apply(&format!("{{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {{name: $NS, finalizers: [{FINALIZER}]}}, value: 1}}")).await;
    for (cluster, member) in ["m1", "m2"].iter().zip(&fleet.m) {
        let kind = "scheduling.k8s.io/v1/PriorityClass";
        fleet
            .hub
            .apply(&policy(
                "ClusterPropagationPolicy",
                "p",
                kind,
                cluster,
                "",
                "",
            ))
            .await;
        member
            .wait_for_value(class, "/metadata/finalizers/0", FINALIZER)
            .await;
    }
    fleet.m[0].wait_for_deletion(class).await;
    fleet.hub.run("delete priorityclass $NS --wait=false").await;
    fleet
        .hub
        .patch(class, json!({"metadata": {"finalizers": null}}))
        .await;
    fleet.m[1].wait_for_deletion(class).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_namespace_lets_the_finalizers_of_its_custom_resources_act() {
    const COUNT: usize = 8;
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    for server in [hub, member] {
        server.apply(&widget_crd("size: {type: integer}")).await;
        server
            .wait_for_condition(WIDGET_CRD, "Established", "True")
            .await;
    }
    fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
    let widgets: Vec<_> = (0..COUNT).map(|index| {
        format!("{{apiVersion: $NS.test/v1, kind: Widget, metadata: {{name: w{index}, finalizers: [{FINALIZER}]}}}}")
    }).collect();
    hub.apply(&widgets.join("\n---\n")).await;
    let addresses = || (0..COUNT).map(|index| format!("$NS.test/v1/widgets/w{index}"));
    for address in addresses() {
        member.wait_for_object(&address).await;
    }
    hub.run("delete namespace $NS --wait=false").await;
    for address in addresses() {
        member.wait_for_text(&address, "deletionTimestamp").await;
        member
            .patch(&address, json!({"metadata": {"finalizers": null}}))
            .await;
    }
    hub.wait_for_deletion("/v1/namespaces/$NS").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_work_that_a_user_writes_without_a_finalizer_is_applied_and_removed() {
    const MAP: &str = "v1/configmaps/own";
    let fleet = Fleet::start(1).await;
    let work = |value: &str| {
        format!(
            "{{apiVersion: work.karmada.io/v1alpha1, kind: Work, metadata: {{name: own, namespace: karmada-es-m1}}, spec: {{workload: {{
              manifests: [{{apiVersion: v1, kind: ConfigMap, metadata: {{name: own, namespace: $NS}}, data: {{key: {value}}}}}]}}}}}}"
        )
    };
    // The member gets the namespace with the first template.
    fleet.hub.run("create secret generic first").await;
    fleet.apply_policy("v1/Secret", "m1", "", "").await;
    fleet.m[0].wait_for_object("v1/secrets/first").await;
    for verb in ["create", "replace", "replace"] {
        let arguments = format!("-n karmada-es-m1 {verb} -f -");
        fleet.hub.run_with(&arguments, &work(verb)).await;
        fleet.m[0].wait_for_value(MAP, "/data/key", verb).await;
    }
    fleet.hub.run("-n karmada-es-m1 delete work own").await;
    fleet.m[0].wait_for_deletion(MAP).await;
}
