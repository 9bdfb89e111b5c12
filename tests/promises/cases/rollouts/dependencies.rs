//! The dependencies of a staged workload.

use super::*;

#[test]
fn a_workload_that_had_no_cluster_gets_the_deleted_dependency_of_its_stable_revision() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "requireApproval: true", "")).await;
        let (hub, member) = (&fleet.hub, &fleet.m[1]);
        let staged = format!("{STAGED}, propagateDeps: true");
        fleet.hub.cordon(M2).await;
        hub.apply(&config_map("old", 1)).await;
        hub.apply(&using("old")).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m2", "", &staged)
            .await;
        hub.wait_for_text(ROLLOUT, r#""name":"old""#).await;
        hub.apply(&config_map("new", 2)).await;
        hub.apply(&using("new")).await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
        hub.delete("v1/configmaps/old").await;

        fleet.hub.uncordon(M2).await;
        member
            .wait_for_value("v1/configmaps/old", "/data/value", "1")
            .await;
        hub.approve(&approval(2, "production")).await;
        member.wait_for_object("v1/configmaps/new").await;
        member.wait_for_deletion("v1/configmaps/old").await;
    });
}

#[test]
fn a_copy_that_is_leaving_keeps_the_deleted_dependency_of_its_superseded_revision() {
    const SECOND: &str = "v1/configmaps/second";
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "requireApproval: true", "")).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        let staged = format!("{STAGED}, propagateDeps: true");
        for name in ["first", "second", "third"] {
            hub.apply(&config_map(name, 1)).await;
        }
        hub.apply(&using("first")).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", &staged)
            .await;
        wait_for_rollout(&fleet).await;
        hub.apply(&using("second")).await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;

        let kept = format!("{staged}, failover: {{cluster: {{purgeMode: Never}}}}");
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", &kept)
            .await;
        hub.drain(M1).await;
        hub.wait_for_text(&binding("web-deployment"), "suppressDeletion: false")
            .await;
        hub.apply(&using("third")).await;
        hub.wait_for_value(ROLLOUT, "/status/revision", 3).await;
        hub.delete("v1/configmaps/second").await;
        canary
            .assert_stays(SECOND, "/metadata/name", "second")
            .await;

        hub.delete(WEB).await;
        canary.wait_for_deletion(SECOND).await;
    });
}

#[test]
fn the_dependency_of_a_revision_that_was_rolled_back_gets_no_unapproved_edit() {
    const SECOND: &str = "v1/configmaps/second";
    case(2, &[], async |fleet| {
        let gated = strategy("requireApproval: true", "", "progressDeadline: 20s");
        stage(&fleet, &gated).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        let staged = format!("{STAGED}, propagateDeps: true");
        for name in ["first", "second"] {
            hub.apply(&config_map(name, 1)).await;
        }
        hub.apply(&using("first")).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1", "", &staged)
            .await;
        wait_for_rollout(&fleet).await;
        hub.apply(&using("second").replace("image: app", "image: missing"))
            .await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
        hub.approve(&approval(2, "canary")).await;
        hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
            .await;
        canary.wait_for_value(WEB, IMAGE, "app").await;

        hub.patch(SECOND, json!({"data": {"value": "2"}})).await;
        let why = "a staged rollout keeps an earlier revision";
        hub.wait_for_text(&binding("second-configmap"), why).await;
        canary.assert_stays(SECOND, "/data/value", "1").await;
        hub.approve(&approval(3, "canary")).await;
        canary.wait_for_value(SECOND, "/data/value", "2").await;
    });
}

#[test]
fn a_failed_image_holds_no_workload_that_shares_its_dependency() {
    const MAP: &str = "v1/configmaps/shared";
    case(2, &[], async |fleet| {
        let [patient, impatient] =
            ["progressDeadline: 10m", "progressDeadline: 20s"].map(|limit| strategy("", "", limit));
        stage(&fleet, &patient).await;
        let (hub, state) = (&fleet.hub, binding("web-deployment"));
        let pod =
            "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: shared}}]}]";
        hub.apply(&config_map("shared", 1)).await;
        for name in ["other", "web"] {
            hub.apply(&workload("Deployment", name, "replicas: 1", pod))
                .await;
        }
        let spec = format!("{STAGED}, propagateDeps: true");
        fleet
            .apply_policy("apps/v1/Deployment", "m1", "", &spec)
            .await;
        wait_for_rollout(&fleet).await;
        hub.wait_for_pods("other").await;

        hub.set_image("other", "missing").await;
        hub.patch(MAP, json!({"data": {"value": "2"}})).await;
        hub.set_image("web", "app:2").await;
        let member = &fleet.m[0];
        member.wait_for_value(WEB, IMAGE, "app:2").await;
        hub.wait_for_text(ROLLOUT, "waits for the rollout of Deployment other")
            .await;
        hub.apply(&impatient).await;
        member
            .wait_for_value("apps/v1/deployments/other", IMAGE, "app")
            .await;
        hub.wait_for_condition(&state, "Ready", "True").await;
        hub.wait_for_text(&binding("other-deployment"), "was rolled back")
            .await;
        assert_eq!(member.field(WEB, IMAGE).await, "app:2");
        assert_eq!(fleet.m[0].field(MAP, "/data/value").await, "2");
    });
}

#[test]
fn a_rollback_passes_along_a_chain_of_shared_dependencies() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("soak: 10m", "requireApproval: true", "")).await;
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        for name in ["a", "b"] {
            hub.apply(&config_map(name, 1)).await;
        }
        let chain = [("web", "a"), ("middle", "a b"), ("last", "b")];
        for (name, maps) in chain {
            let sources = (maps.split(' ')).map(|map| format!("{{configMapRef: {{name: {map}}}}}"));
            let sources = sources.collect::<Vec<_>>().join(", ");
            let pod = format!("containers: [{{name: app, image: app, envFrom: [{sources}]}}]");
            hub.apply(&workload("Deployment", name, "replicas: 1", &pod))
                .await;
        }
        let spec = format!("{STAGED}, propagateDeps: true");
        fleet
            .apply_policy("apps/v1/Deployment", "m1", "", &spec)
            .await;
        for (name, _) in chain {
            hub.wait_for_pods(name).await;
        }

        for address in ["v1/configmaps/b", "v1/configmaps/a"] {
            hub.patch(address, json!({"data": {"value": "2"}})).await;
            member.wait_for_value(address, "/data/value", "2").await;
        }
        hub.set_image("web", "app:2").await;
        member.wait_for_value(WEB, IMAGE, "app:2").await;
        let rejection = approval(2, "production, reject: true");
        hub.approve(&rejection.replace("web-deployment", "last-deployment"))
            .await;
        member.wait_for_value(WEB, IMAGE, "app").await;
        let awaited =
            "Deployment last, which shares ConfigMap b with Deployment middle, is rolled back";
        hub.wait_for_text(ROLLOUT, awaited).await;
        hub.apply(&strategy("", "", "")).await;
        hub.patch("v1/configmaps/b", json!({"data": {"value": "3"}}))
            .await;
        hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
            .await;
        assert_eq!(member.field(WEB, IMAGE).await, "app:2");
    });
}

#[test]
fn a_cluster_waits_for_no_dependency_that_an_override_names_elsewhere() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "", "")).await;
        let hub = &fleet.hub;
        hub.apply("{apiVersion: v1, kind: Secret, metadata: {name: mirror}}")
            .await;
        hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: mirror}, spec: {
        resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}], overrideRules: [{targetCluster: {clusterNames: [m2]},
        overriders: {plaintext: [{operator: add, path: /spec/template/spec/imagePullSecrets, value: [{name: mirror}]}]}}]}}").await;
        hub.apply(&config_map("a", 1)).await;
        hub.apply(&using("a")).await;
        let spec = format!("{STAGED}, propagateDeps: true");
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", &spec)
            .await;
        wait_for_rollout(&fleet).await;
        hub.set_image("web", "next").await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
        assert!(fleet.m[0].get("v1/secrets/mirror").await.is_null());
    });
}

#[test]
fn a_pruned_dependency_stays_until_no_rollback_can_need_it() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "", "progressDeadline: 20s")).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        let web = |config: &str| {
            deployment(
                "replicas: 1",
                &format!(
                    "containers: [{{name: app, image: app, envFrom: [{{configMapRef: {{name: {config}}}}}]}}]"
                ),
            )
        };
        hub.apply(&config_map("old", 1)).await;
        hub.apply(&config_map("new", 1)).await;
        hub.apply(&web("old")).await;
        fleet
            .apply_policy(
                "apps/v1/Deployment",
                "m1, m2",
                "",
                &format!("{STAGED}, propagateDeps: true"),
            )
            .await;
        wait_for_rollout(&fleet).await;

        // The revision is healthy in the canary, and an override breaks it in production.
        hub.apply(&format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: o}}, spec: {{
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment}}], overrideRules: [{{targetCluster: {{clusterNames: [m2]}},
          overriders: {{plaintext: [{{operator: replace, path: {IMAGE}, value: missing}}]}}}}]}}}}"
    )).await;
        hub.apply(&web("new")).await;
        hub.delete("v1/configmaps/old").await;
        hub.wait_for_text(ROLLOUT, "failed in stage production and was rolled back")
            .await;
        for member in &fleet.m {
            member
                .wait_for_value(
                    WEB,
                    "/spec/template/spec/containers/0/envFrom/0/configMapRef/name",
                    "old",
                )
                .await;
            assert_eq!(member.field(WEB, IMAGE).await, "app");
        }
        for member in &fleet.m {
            assert_ne!(member.get("v1/configmaps/old").await, Value::Null);
        }

        hub.delete("policy.karmada.io/v1alpha1/overridepolicies/o")
            .await;
        hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
            .await;
        wait_for_rollout(&fleet).await;
        canary.wait_for_deletion("v1/configmaps/old").await;
        hub.wait_for_deletion("work.karmada.io/v1alpha2/resourcebindings/old-configmap")
            .await;
        // What the template still names is deleted at once.
        hub.delete("v1/configmaps/new").await;
        canary.wait_for_deletion("v1/configmaps/new").await;
    });
}

#[test]
fn an_edit_reaches_what_only_the_stable_pods_use_after_a_rollback() {
    const OLD: &str = "v1/configmaps/old";
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "", "progressDeadline: 20s")).await;
        let (hub, staged) = (&fleet.hub, format!("{STAGED}, propagateDeps: true"));
        for name in ["old", "new"] {
            hub.apply(&config_map(name, 1)).await;
        }
        hub.apply(&using("old")).await;
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", &staged)
            .await;
        wait_for_rollout(&fleet).await;
        hub.apply(&using("new").replace("image: app", "image: missing"))
            .await;
        hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
            .await;
        hub.assert_stays(ROLLOUT, "/status/phase", "RolledBack")
            .await;

        hub.patch(OLD, json!({"data": {"value": "2"}})).await;
        for member in &fleet.m {
            member.wait_for_value(OLD, "/data/value", "2").await;
            assert_eq!(member.field(WEB, IMAGE).await, "app");
        }
    });
}
