//! Accidents in the control plane: restores, a lost store, the emergency stop and mistaken deletions.

use std::time::Duration;

use tokio::time::sleep;

use crate::fleet::*;

const UID: &str = "/metadata/uid";
const REPLICAS: &str = "/spec/replicas";
const PAUSED: &str = "delivery.evenkeel.io/paused";
const WORKS: &str = "/apis/work.karmada.io/v1alpha1/works";

fn web(replicas: u32, image: &str) -> String {
    deployment(
        &format!("replicas: {replicas}"),
        &format!("containers: [{{name: app, image: {image}}}]"),
    )
}

impl Fleet {
    pub async fn report(&self, route: &str) -> Value {
        self.hub
            .objects
            .get(&format!("/evenkeel/reports/{route}"))
            .await
            .unwrap()
            .unwrap()
    }

    /// Waits until `status` lists a problem, and returns that.
    async fn problem(&self, state: &str, name: &str) -> Value {
        for _ in 0..150 {
            let status = self.report("status").await;
            let mut problems = status["problems"].as_array().unwrap().iter();
            if let Some(found) = problems.find(|one| one["state"] == state && one["name"] == name) {
                return found.clone();
            }
            sleep(Duration::from_secs(1)).await;
        }
        panic!("{name} is not {state}: {:#}", self.report("status").await);
    }

    /// Returns each pending change as `EFFECT CLUSTER NAME`.
    async fn pending(&self, route: &str) -> Vec<String> {
        let line = |one: &Value| {
            ["effect", "cluster", "name"]
                .map(|field| one[field].as_str().unwrap())
                .join(" ")
        };
        let report = self.report(route).await;
        report
            .get("changes")
            .unwrap_or(&report)
            .as_array()
            .unwrap()
            .iter()
            .map(line)
            .collect()
    }

    /// Does what `confirm --all` does.
    async fn confirm_all(&self) {
        let label = "delivery.evenkeel.io/confirmation";
        for work in self
            .hub
            .objects
            .list(&format!("{WORKS}?labelSelector={label}"))
            .await
            .unwrap()
        {
            let [namespace, name] =
                ["namespace", "name"].map(|field| work["metadata"][field].as_str().unwrap());
            let address = format!("/work.karmada.io/v1alpha1/namespaces/{namespace}/works/{name}");
            self.hub.label(&address, label, "Given").await;
        }
    }

    pub async fn set_pause(&self, cluster: &str, value: Option<&str>) {
        self.hub
            .patch(
                cluster,
                json!({"metadata": {"annotations": {PAUSED: value}}}),
            )
            .await;
    }

    async fn run_web(&self, clusters: &str, placement: &str, spec: &str) {
        self.hub.apply(&web(2, "v1")).await;
        self.apply_policy("apps/v1/Deployment v1/ConfigMap", clusters, placement, spec)
            .await;
        self.hub
            .wait_for_condition(&binding("web-deployment"), "Ready", "True")
            .await;
    }

    async fn assert_absent(&self, member: usize, address: &str) {
        for _ in 0..90 {
            assert_eq!(self.m[member].get(address).await, Value::Null);
            sleep(Duration::from_secs(1)).await;
        }
    }
}

#[test]
fn a_stop_withholds_edits_deletions_and_drift_repair_and_lists_them() {
    case(2, &[], async |fleet| {
        let (hub, paused) = (&fleet.hub, &fleet.m[0]);
        hub.apply(&[config_map("a", 1), config_map("b", 1)].join("\n---\n"))
            .await;
        fleet.run_web("m1, m2", "", "").await;
        fleet.set_pause(M1, Some("a drill")).await;
        hub.apply(&[web(1, "v2"), config_map("c", 1)].join("\n---\n"))
            .await;
        hub.delete("v1/configmaps/a").await;
        paused
            .patch("v1/configmaps/b", json!({"data": {"value": "by hand"}}))
            .await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "v2").await;
        fleet.restart_agent(0).await;
        paused.assert_stays(WEB, REPLICAS, 2).await;
        assert_eq!(
            paused.field("v1/configmaps/b", "/data/value").await,
            "by hand"
        );
        assert_eq!(
            fleet.problem("Paused", "m1").await["message"],
            "admin has paused all changes: a drill."
        );
        hub.wait_for_text(&binding("web-deployment"), "changes to m1 are paused")
            .await;
        assert_eq!(
            fleet.pending("resume").await,
            ["Delete m1 a", "Shrink m1 web", "Update m1 b", "Create m1 c"]
        );

        fleet.set_pause(M1, None).await;
        paused.wait_for_value(WEB, IMAGE, "v2").await;
        paused.wait_for_deletion("v1/configmaps/a").await;
        paused
            .wait_for_value("v1/configmaps/b", "/data/value", "1")
            .await;
        hub.wait_for_condition(&binding("web-deployment"), "Ready", "True")
            .await;
    });
}

#[test]
fn a_template_that_is_created_again_during_a_stop_keeps_its_object() {
    case(1, &[], async |fleet| {
        fleet.run_web("m1", "", "").await;
        let uid = fleet.m[0].field(WEB, UID).await;
        fleet.set_pause(M1, Some("")).await;
        fleet.hub.delete(WEB).await;
        sleep(Duration::from_secs(10)).await;
        fleet.hub.apply(&web(3, "v1")).await;
        sleep(Duration::from_secs(10)).await;
        fleet.set_pause(M1, None).await;
        fleet.m[0].wait_for_value(WEB, REPLICAS, 3).await;
        assert_eq!(fleet.m[0].field(WEB, UID).await, uid);
    });
}

#[test]
fn a_namespace_that_is_deleted_during_a_stop_returns_with_a_restore() {
    case(1, &[], async |fleet| {
        fleet.run_web("m1", "", "").await;
        let uid = fleet.m[0].field(WEB, UID).await;
        fleet.back_up();
        fleet.set_pause(M1, Some("")).await;
        let namespace = fleet.hub.path("/v1/namespaces/$NS");
        (fleet.hub.objects.delete(&namespace, "Background").await).unwrap();
        fleet.hub.wait_for_deletion(WEB).await;
        // The agent brings the stop back, once it has had the time for its two requests about it.
        sleep(Duration::from_secs(1)).await;
        fleet.restore().await;
        fleet
            .hub
            .wait_for_text(M1, "delivery.evenkeel.io/paused")
            .await;
        fleet.set_pause(M1, None).await;
        fleet.hub.apply(&web(3, "v1")).await;
        fleet.m[0].wait_for_value(WEB, REPLICAS, 3).await;
        assert_eq!(fleet.m[0].field(WEB, UID).await, uid);
    });
}

#[test]
fn a_restore_brings_back_every_stop_of_a_cluster() {
    case(2, &[], async |fleet| {
        let clusters = [M1.to_owned(), M1.replace("m1", "m2")];
        fleet.back_up();
        for cluster in &clusters {
            fleet.set_pause(cluster, Some("its disk")).await;
            fleet
                .set_pause(cluster, Some(r#"{"fleet": true, "reason": "a drill"}"#))
                .await;
        }
        sleep(Duration::from_secs(10)).await;
        fleet.restore().await;
        for cluster in &clusters {
            fleet.hub.wait_for_text(cluster, "its disk").await;
            fleet.hub.wait_for_text(cluster, "a drill").await;
        }
    });
}

#[test]
fn what_is_newer_than_a_backup_stays_until_it_is_edited_or_confirmed() {
    case(1, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        hub.apply(
            &["edited", "deleted", "same"]
                .map(|name| config_map(name, 1))
                .join("\n---\n"),
        )
        .await;
        fleet.run_web("m1", "", "").await;
        fleet.back_up();
        hub.apply(
            &[
                web(6, "v2"),
                config_map("edited", 2),
                config_map("created", 1),
            ]
            .join("\n---\n"),
        )
        .await;
        hub.delete("v1/configmaps/deleted").await;
        member
            .wait_for_value(WEB, "/status/availableReplicas", 6)
            .await;
        fleet.restore().await;

        member.wait_for_object("v1/configmaps/deleted").await;
        fleet.problem("AwaitingConfirmation", "web").await;
        fleet.problem("Leftover", "created").await;
        hub.patch(
            WEB,
            json!({"metadata": {"annotations": {"note": "from a tool"}}}),
        )
        .await;
        hub.apply(&config_map("same", 2)).await;
        member
            .wait_for_value("v1/configmaps/same", "/data/value", "2")
            .await;
        member.assert_stays(WEB, IMAGE, "v2").await;
        assert_eq!(
            fleet.pending("unconfirmed").await,
            ["Shrink m1 web", "Update m1 edited"]
        );

        hub.apply(&[config_map("edited", 3), config_map("created", 2)].join("\n---\n"))
            .await;
        member
            .wait_for_value("v1/configmaps/edited", "/data/value", "3")
            .await;
        member
            .wait_for_value("v1/configmaps/created", "/data/value", "2")
            .await;
        member.assert_stays(WEB, IMAGE, "v2").await;
        fleet.confirm_all().await;
        member.wait_for_value(WEB, IMAGE, "v1").await;
        hub.wait_for_condition(&binding("web-deployment"), "Ready", "True")
            .await;
        assert_eq!(fleet.report("status").await["problems"], json!([]));
    });
}

#[test]
fn an_edit_after_a_restore_reaches_production_only_in_its_stage() {
    case(2, &[], async |fleet| {
        let (hub, production) = (&fleet.hub, &fleet.m[1]);
        hub.label(M1, "ring", "canary").await;
        hub.apply(&strategy("", "requireApproval: true", "")).await;
        fleet.run_web("m1, m2", "", STAGED).await;
        fleet.back_up();
        let release = async |replicas: u32, image: &str| {
            hub.apply(&web(replicas, image)).await;
            hub.wait_for_text(&binding("web-deployment"), "NeedsApproval")
                .await;
        };
        release(2, "v2").await;
        hub.approve(&approval(2, "production")).await;
        production.wait_for_value(WEB, IMAGE, "v2").await;
        fleet.restore().await;
        fleet.problem("AwaitingConfirmation", "web").await;
        release(3, "v3").await;
        production.assert_stays(WEB, IMAGE, "v2").await;
        hub.approve(&approval(2, "production")).await;
        production.wait_for_value(WEB, IMAGE, "v3").await;
    });
}

#[test]
fn a_single_writer_that_has_moved_since_a_backup_does_not_start_in_its_old_cluster() {
    for is_away in [false, true] {
        case(2, &[], async |fleet| {
            fleet.run_web("m1", "", DIRECTLY).await;
            fleet.back_up();
            fleet.apply_policy(DEPLOYMENT, "m2", "", DIRECTLY).await;
            fleet.m[1]
                .wait_for_value(WEB, "/status/availableReplicas", 2)
                .await;
            let uid = fleet.m[1].field(WEB, UID).await;
            fleet.set_connected(1, !is_away);
            fleet.restore().await;
            fleet.assert_absent(0, WEB).await;
            fleet.problem("AwaitingConfirmation", "web").await;
            fleet.set_connected(1, true);
            fleet.problem("SecondInstance", "web").await;
            sleep(Duration::from_secs(10)).await;
            fleet.confirm_all().await;
            fleet.assert_absent(0, WEB).await;
            fleet.apply_policy(DEPLOYMENT, "m2", "", DIRECTLY).await;
            fleet.assert_absent(0, WEB).await;
            fleet
                .hub
                .wait_for_condition(&binding("web-deployment"), "Ready", "True")
                .await;
            assert_eq!(fleet.m[1].field(WEB, UID).await, uid);
        });
    }
}

#[test]
fn a_cluster_that_the_store_does_not_know_gets_nothing_until_it_is_uncordoned() {
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        fleet.run_web("m1", "", "").await;
        fleet.lose_store().await;
        hub.apply("{apiVersion: v1, kind: Namespace, metadata: {name: $NS}}")
            .await;
        hub.apply(&config_map("a", 1)).await;
        fleet
            .apply_policy(
                "v1/ConfigMap",
                "m1",
                "clusterTolerations: [{operator: Exists}]",
                "",
            )
            .await;
        fleet.problem("Unreviewed", "m1").await;
        fleet.problem("Leftover", "web").await;
        fleet.assert_absent(0, "v1/configmaps/a").await;
        hub.uncordon(M1).await;
        fleet.m[0].wait_for_object("v1/configmaps/a").await;
    });
}

#[test]
fn an_orphaned_workload_stays_with_its_dependencies_and_the_next_template_adopts_it() {
    case(1, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        hub.apply(&[config_map("settings", 1), using("settings")].join("\n---\n"))
            .await;
        fleet
            .apply_policy(DEPLOYMENT, "m1", "", "propagateDeps: true")
            .await;
        member.wait_for_object("v1/configmaps/settings").await;
        let uid = member.wait_for_object(WEB).await["metadata"]["uid"].clone();
        hub.delete_with(WEB, "Orphan").await;
        member.wait_for_release(WEB).await;
        member.wait_for_release("v1/configmaps/settings").await;
        hub.apply(&using("settings").replace("replicas: 1", "replicas: 3"))
            .await;
        member.wait_for_value(WEB, "/spec/replicas", 3).await;
        assert_eq!(member.field(WEB, UID).await, uid);
    });
}

#[test]
fn a_deleted_cluster_keeps_only_what_is_protected_or_available_nowhere_else() {
    case(2, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        let address = |name: &str| format!("apps/v1/deployments/{name}");
        let places = [
            ("pinned", IN_M1),
            ("both", ""),
            ("protected", ""),
            (
                "moved",
                "clusterAffinities: [{affinityName: a, clusterNames: [m1]}, {affinityName: b, clusterNames: [m2]}]",
            ),
        ];
        for (name, placement) in places {
            hub.apply(
                &[
                    workload("Deployment", name, "", APP),
                    own_policy(name, placement, ""),
                ]
                .join("\n---\n"),
            )
            .await;
        }
        hub.label(
            &address("protected"),
            "resourcetemplate.karmada.io/deletion-protected",
            "Always",
        )
        .await;
        sleep(Duration::from_secs(30)).await;
        let work = hub
            .objects
            .list(WORKS)
            .await
            .unwrap()
            .into_iter()
            .find(|one| one.to_string().contains("deletion-protected"))
            .unwrap();
        let work = format!(
            "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works/{}",
            work["metadata"]["name"].as_str().unwrap()
        );
        for path in [work, hub.path(&binding("protected-deployment"))] {
            let refusal = hub.objects.delete(&path, "Background").await.unwrap_err();
            assert!(
                refusal.to_string().contains("deletion-protected"),
                "{refusal}"
            );
        }
        hub.objects
            .delete(&hub.path(M1), "Background")
            .await
            .unwrap();
        member.wait_for_deletion(&address("moved")).await;
        assert_eq!(
            fleet.m[1]
                .field(&address("moved"), "/status/availableReplicas")
                .await,
            1
        );
        member.wait_for_deletion(&address("both")).await;
        for name in ["pinned", "protected"] {
            member.wait_for_release(&address(name)).await;
        }
    });
}

#[test]
fn a_workload_whose_policies_are_deleted_keeps_its_overrides_and_is_listed() {
    case(1, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.apply(&replacing("m1", IMAGE, "mirrored")).await;
        fleet.run_web("m1", "", "").await;
        hub.delete("policy.karmada.io/v1alpha1/propagationpolicies/p")
            .await;
        hub.delete("policy.karmada.io/v1alpha1/overridepolicies/broken")
            .await;
        fleet.m[0].assert_stays(WEB, IMAGE, "mirrored").await;
        fleet.problem("NoPolicy", "web").await;
    });
}

#[test]
fn a_cluster_that_loses_a_label_keeps_its_workload_for_a_minute() {
    case(2, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        for cluster in [M1, M2] {
            hub.label(cluster, "env", "production").await;
        }
        let placement = "clusterAffinity: {labelSelector: {matchLabels: {env: production}}}";
        hub.apply(&[web(2, "v1"), own_policy("web", placement, "")].join("\n---\n"))
            .await;
        sleep(Duration::from_mins(2)).await;
        let uid = member.field(WEB, UID).await;
        hub.label(M1, "env", "renamed").await;
        sleep(Duration::from_secs(45)).await;
        hub.label(M1, "env", "production").await;
        member.assert_stays(WEB, UID, uid).await;
        hub.label(M1, "env", "retired").await;
        member.wait_for_deletion(WEB).await;
    });
}

#[test]
fn the_hold_after_a_restore_ends_once_the_store_asks_for_what_the_member_runs() {
    case(1, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        let image_override =
            |image: &str| replacing("m1", "/spec/template/spec/containers/0/image", image);
        hub.apply(&image_override("v1")).await;
        fleet.run_web("m1", "", "").await;
        fleet.back_up();
        hub.apply(&image_override("v2")).await;
        member.wait_for_value(WEB, IMAGE, "v2").await;
        fleet.restore().await;
        fleet.problem("AwaitingConfirmation", "web").await;

        // An edit of a policy is no answer, unless it leads to what runs.
        hub.apply(&image_override("v3")).await;
        member.assert_stays(WEB, IMAGE, "v2").await;
        fleet.problem("AwaitingConfirmation", "web").await;
        hub.apply(&image_override("v2")).await;
        hub.wait_for_condition(&binding("web-deployment"), "Ready", "True")
            .await;
        assert_eq!(member.field(WEB, IMAGE).await, "v2");
    });
}

#[test]
fn a_release_that_is_corrected_during_a_stop_does_not_return_with_the_resume() {
    case(1, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        fleet.run_web("m1", "", "").await;
        fleet.set_pause(M1, Some("a bad release")).await;
        sleep(Duration::from_secs(5)).await;
        member.set_image("web", "v2").await;
        hub.apply(&web(2, "v2")).await;
        sleep(Duration::from_secs(10)).await;
        let generation = member
            .field(WEB, "/metadata/generation")
            .await
            .as_i64()
            .unwrap();
        fleet.set_pause(M1, None).await;
        hub.wait_for_condition(&binding("web-deployment"), "Ready", "True")
            .await;
        member.assert_stays(WEB, IMAGE, "v2").await;
        // Its annotations change once.
        assert!(
            member
                .field(WEB, "/metadata/generation")
                .await
                .as_i64()
                .unwrap()
                <= generation + 1
        );
    });
}

#[test]
fn a_single_writer_is_not_ended_for_a_replacement_in_a_stopped_cluster() {
    case(2, &[], async |fleet| {
        let directly = "failover: {cluster: {purgeMode: Directly}}";
        fleet.run_web("m1", "", directly).await;
        fleet.set_pause(M2, Some("")).await;
        sleep(Duration::from_secs(5)).await;
        fleet.apply_policy(DEPLOYMENT, "m2", "", directly).await;
        fleet.m[0]
            .assert_stays(WEB, "/status/availableReplicas", 2)
            .await;
        fleet.set_pause(M2, None).await;
        fleet.m[1]
            .wait_for_value(WEB, "/status/availableReplicas", 2)
            .await;
        assert_eq!(fleet.m[0].get(WEB).await, Value::Null);
    });
}

#[test]
fn new_replicas_avoid_a_suspended_cluster() {
    case(2, &[], async |fleet| {
        let suspension = "suspension: {dispatchingOnClusters: {clusterNames: [m2]}}";
        fleet.run_web("m1, m2", DIVIDED, suspension).await;
        assert_eq!(fleet.m[0].field(WEB, REPLICAS).await, 2);
    });
}
