//! The policy `web`, which depends on the policy `db`.

use crate::fleet::*;

const DB: &str = "apps/v1/deployments/db";
const AFTER_DB: &str = "dependsOn: [{name: db}]";

fn db(image: &str) -> String {
    workload(
        "Deployment",
        "db",
        "replicas: 1",
        &format!("containers: [{{name: app, image: '{image}'}}]"),
    )
}

fn job(name: &str) -> String {
    format!("{{apiVersion: batch/v1, kind: Job, metadata: {{name: {name}}},
          spec: {{template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{restartPolicy: Never, {APP}}}}}}}}}")
}

async fn start(fleet: &Fleet, placement: &str) {
    let hub = &fleet.hub;
    hub.apply(&own_policy("db", placement, "")).await;
    hub.apply(&own_policy("web", placement, AFTER_DB)).await;
    hub.apply(&db("db")).await;
    hub.apply(&deployment("replicas: 2", APP)).await;
    hub.wait_for_available("web", 2).await;
}

#[test]
fn a_dependent_waits_for_its_dependency_and_says_why() {
    case(2, &[], async |fleet| {
        let (hub, web) = (&fleet.hub, binding("web-deployment"));
        hub.apply(&own_policy("web", "", AFTER_DB)).await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        hub.wait_for_text(&web, "waits for the policy db, which does not exist")
            .await;
        hub.apply(&own_policy("db", IN_M1, "")).await;
        hub.apply(&db("missing")).await;
        hub.wait_for_text(&web, "In m2 the Deployment waits for the policy db, which does not place Deployment db there").await;
        fleet.m[0].assert_stays(WEB, "", Value::Null).await;
        hub.apply(&db("db")).await;
        fleet.m[0].wait_for_object(WEB).await;
        fleet.m[1].assert_stays(WEB, "", Value::Null).await;
    });
}

#[test]
fn an_unhealthy_dependency_holds_an_update_but_no_scaling_or_rollback() {
    case(1, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        start(&fleet, "").await;
        hub.set_image("web", "second").await;
        member.wait_for_value(WEB, IMAGE, "second").await;
        hub.apply(&db("missing")).await;
        hub.set_image("web", "third").await;
        hub.scale(WEB, 1).await;
        member.wait_for_value(WEB, "/spec/replicas", 1).await;
        member.assert_stays(WEB, IMAGE, "second").await;
        hub.wait_for_text(
            &binding("web-deployment"),
            "Deployment db is not healthy there",
        )
        .await;
        hub.set_image("web", "app").await;
        member.wait_for_value(WEB, IMAGE, "app").await;
    });
}

#[test]
fn a_move_brings_the_dependency_first_and_takes_it_away_last() {
    for is_failover in [false, true] {
        case(
            2,
            &["--failover", "--failover-toleration=10s"],
            async |fleet| {
                let (hub, old, new) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
                hub.cordon(M2).await;
                start(&fleet, ONE_CLUSTER).await;
                hub.apply(&db("db:v1-slow")).await;
                hub.wait_for_pods("db").await;
                hub.uncordon(M2).await;
                if is_failover {
                    fleet.disconnect(0);
                } else {
                    hub.drain(M1).await;
                }
                new.wait_for_object(WEB).await;
                assert_eq!(new.field(DB, "/status/availableReplicas").await, 1);
                if !is_failover {
                    old.wait_for_deletion(DB).await;
                    assert_eq!(old.get(WEB).await, Value::Null);
                }
            },
        );
    }
}

#[test]
fn objects_that_are_deleted_together_leave_in_reverse_order() {
    case(1, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        start(&fleet, "").await;
        member
            .patch(
                WEB,
                json!({"metadata": {"finalizers": ["example.com/slow"]}}),
            )
            .await;
        let policy = |name| format!("policy.karmada.io/v1alpha1/propagationpolicies/{name}");
        for address in [&policy("db"), DB, &policy("web"), WEB] {
            hub.delete(address).await;
        }
        member
            .assert_stays(DB, "/status/availableReplicas", 1)
            .await;
        member
            .patch(WEB, json!({"metadata": {"finalizers": null}}))
            .await;
        member.wait_for_deletion(DB).await;
    });
}

#[test]
fn the_order_of_the_edits_in_a_release_does_not_matter() {
    case(1, &[], async |fleet| {
        start(&fleet, "").await;
        fleet.hub.set_image("web", "second").await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        fleet.hub.apply(&db("missing")).await;
        fleet.m[0].assert_stays(WEB, IMAGE, "app").await;
    });
}

#[test]
fn an_update_waits_for_the_soak_of_its_dependency() {
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.apply(&strategy("", "soak: 90s", "")).await;
        start(&fleet, "").await;
        hub.apply(&own_policy("db", "", STAGED)).await;
        hub.wait_for_object("rollout.evenkeel.io/v1alpha1/stagedrollouts/db-deployment")
            .await;
        hub.apply(&db("second")).await;
        hub.set_image("web", "second").await;
        hub.wait_for_text(&binding("web-deployment"), "has not passed its soak")
            .await;
        fleet.m[0].assert_stays(WEB, IMAGE, "app").await;
        fleet.m[0].wait_for_value(WEB, IMAGE, "second").await;
    });
}

#[test]
fn a_finished_job_keeps_no_dependency_in_a_drained_cluster() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.cordon(M2).await;
        hub.apply(&own_policy("db", ONE_CLUSTER, "")).await;
        hub.apply(&own_policy("once", ONE_CLUSTER, AFTER_DB)).await;
        hub.apply(&db("db")).await;
        hub.apply(&job("once")).await;
        hub.wait_for_value("batch/v1/jobs/once", "/status/succeeded", 1)
            .await;
        hub.uncordon(M2).await;
        hub.drain(M1).await;
        fleet.m[0].wait_for_deletion(DB).await;
    });
}

#[test]
fn a_finished_job_holds_neither_a_move_nor_a_release_after_its_deletion() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.cordon(M2).await;
        hub.apply(&own_policy("db", ONE_CLUSTER, "")).await;
        hub.apply(&own_policy("web", ONE_CLUSTER, AFTER_DB)).await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        hub.wait_for_text(&binding("web-deployment"), "which places nothing there")
            .await;
        hub.apply(&job("db")).await;
        fleet.m[0].wait_for_object(WEB).await;
        assert_eq!(
            fleet.m[0]
                .field("batch/v1/jobs/db", "/status/succeeded")
                .await,
            1
        );
        hub.uncordon(M2).await;
        hub.drain(M1).await;
        fleet.m[1].wait_for_object(WEB).await;
        hub.delete("batch/v1/jobs/db").await;
        hub.set_image("web", "second").await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "second").await;
    });
}

#[test]
fn a_workload_does_not_wait_for_an_object_whose_policy_depends_on_its_own() {
    case(1, &[], async |fleet| {
        let first = policy("PropagationPolicy", "first", DEPLOYMENT, "m1", "", "");
        let second = policy(
            "PropagationPolicy",
            "second",
            "v1/ConfigMap",
            "m1",
            "",
            "dependsOn: [{name: first}]",
        );
        let optional = using("late").replace("name: late", "name: late, optional: true");
        fleet
            .hub
            .apply(&[first, second, config_map("late", 1), optional].join("\n---\n"))
            .await;
        fleet.m[0].wait_for_object(WEB).await;
        fleet.m[0].wait_for_object("v1/configmaps/late").await;
    });
}

#[test]
fn an_edit_waits_for_an_object_that_it_newly_names_and_scaling_does_not() {
    const SOURCE: &str = "/spec/template/spec/containers/0/envFrom/0/configMapRef/name";
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        let member = &fleet.m[0];
        fleet
            .apply_policy(DEPLOYMENT, "m1", "", "propagateDeps: true")
            .await;
        hub.apply(&config_map("first", 1)).await;
        hub.apply(&using("first")).await;
        member.wait_for_value(WEB, SOURCE, "first").await;

        member.apply(&config_map("second", 99)).await;
        hub.apply(&config_map("second", 2)).await;
        hub.apply(&using("second").replace("replicas: 1", "replicas: 2"))
            .await;
        hub.wait_for_text(
            &binding("web-deployment"),
            "waits for ConfigMap second, which could not be applied",
        )
        .await;
        member.wait_for_value(WEB, "/status/readyReplicas", 2).await;
        member.assert_stays(WEB, SOURCE, "first").await;
        hub.wait_for_condition(&binding("web-deployment"), "FullyApplied", "False")
            .await;
        assert_ne!(member.get("v1/configmaps/first").await, Value::Null);

        member.delete("v1/configmaps/second").await;
        member.wait_for_value(WEB, SOURCE, "second").await;
        member.wait_for_deletion("v1/configmaps/first").await;
    });
}

#[test]
fn new_content_waits_for_the_whole_chain() {
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.apply(&own_policy("api", "", AFTER_DB)).await;
        hub.apply(&workload("Deployment", "api", "replicas: 1", APP))
            .await;
        start(&fleet, "").await;
        hub.apply(&own_policy("web", "", "dependsOn: [{name: api}]"))
            .await;
        hub.apply(&db("missing")).await;
        hub.set_image("web", "second").await;
        hub.wait_for_text(
            &binding("web-deployment"),
            "Deployment db is not healthy there",
        )
        .await;
        fleet.restart_control_plane().await;
        fleet.m[0].assert_stays(WEB, IMAGE, "app").await;
        hub.apply(&db("second")).await;
        fleet.m[0].wait_for_value(WEB, IMAGE, "second").await;
    });
}

#[test]
fn a_further_copy_waits_only_until_its_dependency_serves() {
    for purge_mode in ["Gracefully", "Directly"] {
        case(2, &[], async |fleet| {
            let hub = &fleet.hub;
            hub.apply(&strategy("", "", "progressDeadline: 20s")).await;
            hub.apply(&own_policy("db", "", STAGED)).await;
            hub.apply(&db("db")).await;
            fleet.m[1]
                .wait_for_value(DB, "/status/availableReplicas", 1)
                .await;
            hub.cordon(M2).await;
            let spec = format!("{AFTER_DB}, failover: {{cluster: {{purgeMode: {purge_mode}}}}}");
            hub.apply(&own_policy("web", ONE_CLUSTER, &spec)).await;
            hub.apply(&deployment("replicas: 1", APP)).await;
            hub.wait_for_available("web", 1).await;
            hub.uncordon(M2).await;
            hub.apply(&db("missing")).await;
            hub.wait_for_value(
                "rollout.evenkeel.io/v1alpha1/stagedrollouts/db-deployment",
                "/status/phase",
                "RolledBack",
            )
            .await;
            hub.drain(M1).await;
            fleet.m[1]
                .wait_for_value(WEB, "/status/availableReplicas", 1)
                .await;

            hub.set_image("web", "second").await;
            hub.wait_for_text(&binding("web-deployment"), "Deployment db is rolled back")
                .await;
            hub.wait_for_text(&binding("web-deployment"), "RolloutPaused")
                .await;
        });
    }
}

#[test]
fn the_result_of_a_job_outlives_the_job_and_a_restart() {
    const JOB: &str = "batch/v1/jobs/db";
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        let member = &fleet.m[0];
        hub.apply(&own_policy("db", "", "")).await;
        hub.apply(&own_policy("web", "", AFTER_DB)).await;
        hub.apply(&job("db").replacen("spec: {", "spec: {ttlSecondsAfterFinished: 0, ", 1))
            .await;
        hub.wait_for_deletion(JOB).await;
        fleet.restart_control_plane().await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        member.wait_for_object(WEB).await;

        hub.apply(&job("db").replace("image: app", "image: missing"))
            .await;
        hub.set_image("web", "second").await;
        member.wait_for_object(JOB).await;
        hub.delete(JOB).await;
        hub.wait_for_text(
            &binding("web-deployment"),
            "Job db was deleted without having completed",
        )
        .await;
        fleet.restart_control_plane().await;
        member.assert_stays(WEB, IMAGE, "app").await;
        hub.apply(&job("db")).await;
        member.wait_for_value(WEB, IMAGE, "second").await;
    });
}

#[test]
fn an_object_without_pods_leaves_before_what_it_depends_on() {
    const SERVICE: &str = "v1/services/web";
    for is_drain in [false, true] {
        case(2, &[], async |fleet| {
            let hub = &fleet.hub;
            let member = &fleet.m[0];
            hub.cordon(M2).await;
            hub.apply(&own_policy("db", ONE_CLUSTER, "")).await;
            hub.apply(&policy(
                "PropagationPolicy",
                "web",
                "v1/Service",
                "m1, m2",
                ONE_CLUSTER,
                AFTER_DB,
            ))
            .await;
            hub.apply(&db("db")).await;
            hub.apply(&service("web", "ClusterIP")).await;
            member.wait_for_object(SERVICE).await;
            member
                .patch(
                    SERVICE,
                    json!({"metadata": {"finalizers": ["example.com/slow"]}}),
                )
                .await;
            if is_drain {
                hub.uncordon(M2).await;
                hub.drain(M1).await;
                fleet.m[1].wait_for_object(SERVICE).await;
            } else {
                hub.delete(DB).await;
                hub.delete(SERVICE).await;
            }
            member.wait_for_text(SERVICE, "deletionTimestamp").await;
            member
                .assert_stays(DB, "/status/availableReplicas", 1)
                .await;
            member
                .patch(SERVICE, json!({"metadata": {"finalizers": null}}))
                .await;
            member.wait_for_deletion(DB).await;
        });
    }
}

#[test]
fn a_dependent_holds_no_workload_of_another_namespace() {
    const LEDGER: &str = "/apps/v1/namespaces/bank/deployments/db";
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        let shared = |cluster: &str| {
            policy(
                "ClusterPropagationPolicy",
                "db",
                DEPLOYMENT,
                cluster,
                "",
                "",
            )
            .replace("kind: 'Deployment'", "kind: Deployment, namespace: bank")
        };
        hub.apply("{apiVersion: v1, kind: Namespace, metadata: {name: bank}}")
            .await;
        hub.apply(&shared("m1")).await;
        hub.objects
            .create(
                "/apis/apps/v1/namespaces/bank/deployments",
                &serde_saphyr::from_str(&db("db")).unwrap(),
            )
            .await
            .unwrap();
        hub.apply(&own_policy("web", IN_M1, AFTER_DB)).await;
        hub.apply(&deployment("replicas: 1", APP)).await;
        hub.wait_for_available("web", 1).await;
        fleet.m[0].wait_for_object(LEDGER).await;
        hub.apply(&shared("m2")).await;
        fleet.m[0].wait_for_deletion(LEDGER).await;
    });
}
