//! What a policy claims, and when.

use crate::fleet::*;

#[test]
fn a_lazy_policy_waits_for_an_edit_of_the_template() {
    const MAP: &str = "v1/configmaps/a";
    case(2, &[], async |fleet| {
        let lazy = "activationPreference: Lazy";
        fleet.hub.apply(&config_map("a", 1)).await;
        fleet.apply_policy("v1/ConfigMap", "m1", "", lazy).await;
        fleet.hub.apply(&config_map("later", 1)).await;
        fleet.m[0].wait_for_object("v1/configmaps/later").await;
        fleet
            .hub
            .wait_for_event("ConfigMap", "AwaitingActivation", "is Lazy")
            .await;
        assert_eq!(fleet.m[0].get(MAP).await, Value::Null);
        fleet.hub.patch(MAP, json!({"data": {"k": "1"}})).await;
        fleet.m[0].wait_for_object(MAP).await;

        fleet.apply_policy("v1/ConfigMap", "m2", "", lazy).await;
        fleet.m[1].assert_stays(MAP, "", Value::Null).await;
        fleet.hub.patch(MAP, json!({"data": {"k": "2"}})).await;
        fleet.m[1].wait_for_object(MAP).await;

        fleet.hub.apply(&deployment("", APP)).await;
        fleet
            .hub
            .apply(&policy(
                "PropagationPolicy",
                "eager",
                "apps/v1/Deployment",
                "m1",
                "",
                "",
            ))
            .await;
        fleet.m[0].wait_for_object(WEB).await;
        let preempting = policy(
            "PropagationPolicy",
            "q",
            "apps/v1/Deployment",
            "m2",
            "",
            &format!("{lazy}, priority: 9, preemption: Always"),
        );
        fleet
            .hub
            .apply(&preempting.replace("'Deployment'", "Deployment, name: web"))
            .await;
        fleet
            .hub
            .wait_for_value(
                &binding("web-deployment"),
                "/metadata/annotations/propagationpolicy.karmada.io~1name",
                "q",
            )
            .await;
        fleet.m[1].assert_stays(WEB, "", Value::Null).await;
        fleet.hub.label(WEB, "edit", "one").await;
        fleet.m[1].wait_for_object(WEB).await;
    });
}

#[test]
fn a_lazy_policy_keeps_a_dependency_until_its_workload_propagates_it() {
    const MAP: &str = "v1/configmaps/a";
    const CLAIM: &str = "/metadata/annotations/propagationpolicy.karmada.io~1name";
    case(2, &[], async |fleet| {
        let lazy = "activationPreference: Lazy";
        fleet.hub.cordon(M2).await;
        fleet
            .apply_policy("apps/v1/Deployment v1/ConfigMap", "m1, m2", "", lazy)
            .await;
        fleet.hub.apply(&config_map("a", 1)).await;
        let pod = format!("{APP}, volumes: [{{name: a, configMap: {{name: a}}}}]");
        fleet.hub.apply(&deployment("", &pod)).await;
        fleet.m[0].wait_for_object(MAP).await;
        fleet.m[0].wait_for_object(WEB).await;

        let spec = format!("{lazy}, propagateDeps: true");
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", &spec)
            .await;
        fleet.hub.patch(MAP, json!({"data": {"k": "1"}})).await;
        fleet.m[0].wait_for_value(MAP, "/data/k", "1").await;
        fleet.hub.uncordon(M2).await;
        fleet.m[1].wait_for_object(WEB).await;
        fleet.m[1].wait_for_object(MAP).await;

        fleet.hub.label(WEB, "edit", "one").await;
        fleet
            .hub
            .wait_for_value(&binding("a-configmap"), CLAIM, Value::Null)
            .await;
        fleet.m[1].assert_stays(MAP, "/data/k", "1").await;
    });
}

#[test]
fn a_crd_is_delivered_again_after_its_binding_was_deleted() {
    case(1, &[], async |fleet| {
        fleet.hub.apply(&widget_crd("")).await;
        let kinds = "apiextensions.k8s.io/v1/CustomResourceDefinition";
        fleet
            .hub
            .apply(&policy(
                "ClusterPropagationPolicy",
                "crds",
                kinds,
                "m1",
                "",
                "",
            ))
            .await;
        fleet.m[0]
            .wait_for_condition(WIDGET_CRD, "Established", "True")
            .await;
        fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
        fleet.hub.apply(&widget("placed")).await;
        let placed = fleet.m[0]
            .wait_for_object("$NS.test/v1/widgets/placed")
            .await;
        let (hub, all) = (
            &fleet.hub,
            "/work.karmada.io/v1alpha2/clusterresourcebindings",
        );
        let deleted = hub.field(all, "/items/0/metadata/uid").await;
        hub.objects
            .delete(&hub.path(all), "Background")
            .await
            .unwrap();
        hub.wait_until(all, "the binding is created again", |list| {
            let uid = &list["items"][0]["metadata"]["uid"];
            uid.is_string() && *uid != deleted
        })
        .await;
        fleet.hub.label(WIDGET_CRD, "edit", "one").await;
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        fleet.m[0]
            .wait_for_value(WIDGET_CRD, "/metadata/labels/edit", "one")
            .await;
        let uid = fleet.m[0]
            .field("$NS.test/v1/widgets/placed", "/metadata/uid")
            .await;
        assert_eq!(uid, placed["metadata"]["uid"]);
    });
}

/// The controller handles the changes of 200 ms as one batch, and this one leaves the cluster as it was.
#[test]
fn a_workload_reaches_a_cluster_that_was_cordoned_for_a_moment() {
    case(2, &[], async |fleet| {
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", "").await;
        tokio::time::sleep(std::time::Duration::from_mins(1)).await;
        fleet.hub.cordon(M2).await;
        fleet.hub.apply(&deployment("", APP)).await;
        fleet.hub.wait_for_object(&binding("web-deployment")).await;
        fleet.hub.uncordon(M2).await;
        fleet.m[1].wait_for_object(WEB).await;
    });
}
