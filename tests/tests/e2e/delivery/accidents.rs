//! Accidents in the control plane, with real members and the commands of docs/operations/accidents.md.

use std::{fs, time::Duration};

use evenkeel_tests::{
    harness::{ControlPlane, FakeTime, Target, Timings, disk::Disk, eventually, throughout},
    real::objects::Objects,
};
use serde_json::{Value, json};

use super::fixture::{
    APP, Fleet, IMAGE, SETTLE_TIMEOUT, WEB, binding, deployment, widget_crd, workload,
};

const DEPLOYMENT: &str = "apps/v1/Deployment";
const DB: &str = "apps/v1/statefulsets/db";

pub(super) fn web(replicas: u32, image: &str) -> String {
    deployment(
        &format!("replicas: {replicas}"),
        &format!("containers: [{{name: app, image: '{image}'}}]"),
    )
}

/// Waits until the output of a command has a text, whatever its exit code.
pub(super) async fn wait_for_output(control_plane: &ControlPlane, arguments: &[&str], text: &str) {
    eventually(text, SETTLE_TIMEOUT, async || {
        let output = control_plane
            .try_command(arguments)
            .unwrap_or_else(|output| output);
        if output.contains(text) {
            Ok(())
        } else {
            Err(output)
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stateful_set_that_is_orphaned_and_created_again_keeps_its_pods() {
    let fleet = Fleet::start(1).await;
    let (hub, member, pod) = (&fleet.hub, &fleet.m[0], "v1/pods/db-0");
    let database = |policy: &str| {
        workload(
            "StatefulSet",
            "db",
            &format!("podManagementPolicy: {policy}"),
            APP,
        )
    };
    hub.apply(&database("OrderedReady")).await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1", "", "")
        .await;
    let uid = member.wait_for_object(pod).await["metadata"]["uid"].clone();
    hub.objects.delete(&hub.path(DB), "Orphan").await.unwrap();
    hub.wait_for_deletion(DB).await;
    hub.apply(&database("Parallel")).await;
    member
        .wait_for_value(DB, "/spec/podManagementPolicy", "Parallel")
        .await;
    let owner = member.field(DB, "/metadata/uid").await;
    member
        .wait_for_value(pod, "/metadata/ownerReferences/0/uid", owner)
        .await;
    assert_eq!(member.field(pod, "/metadata/uid").await, uid);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_is_not_deleted_for_a_template_that_the_member_would_not_create() {
    let mut fleet = Fleet::start(1).await;
    fleet.install_widgets().await;
    let (hub, member, address) = (&fleet.hub, &fleet.m[0], "$NS.test/v1/widgets/w");
    member
        .apply(&widget_crd("size: {type: integer, maximum: 5}"))
        .await;
    let widget = |size: u32| {
        format!(
            "{{apiVersion: $NS.test/v1, kind: Widget, metadata: {{name: w}}, spec: {{size: {size}}}}}"
        )
    };
    hub.apply(&widget(1)).await;
    fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
    let uid = member.wait_for_object(address).await["metadata"]["uid"].clone();
    hub.objects
        .delete(&hub.path(address), "Orphan")
        .await
        .unwrap();
    hub.wait_for_deletion(address).await;
    member.wait_for_text(address, "released-from").await;
    hub.apply(&widget(9)).await;
    hub.wait_for_text(&binding("w-widget"), "less than or equal to 5")
        .await;
    assert_eq!(member.field(address, "/metadata/uid").await, uid);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_survives_a_restart_and_lists_what_waits() {
    let mut fleet = Fleet::start(1).await;
    fleet.hub.apply(&web(2, "web:1")).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    fleet.hub.wait_for_available("web", 2).await;
    fleet
        .control_plane
        .command(&["pause", "--reason", "bad override"]);
    fleet.hub.apply(&web(1, "web:2")).await;
    fleet.control_plane.kill();
    fleet.control_plane.restart().await;
    let control_plane = &fleet.control_plane;
    wait_for_output(
        control_plane,
        &["status", "-A"],
        "evenkeel-admin has paused all changes in the fleet: bad override.",
    )
    .await;
    wait_for_output(
        control_plane,
        &["resume", "--dry-run"],
        "replicas 2 -> 1, image web:1 -> web:2",
    )
    .await;
    fleet.m[0].assert_stays(WEB, IMAGE, "web:1").await;
    control_plane.command(&["resume"]);
    fleet.m[0].wait_for_value(WEB, IMAGE, "web:2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restore_a_revoked_agent_returns_and_a_user_confirms_what_is_newer() {
    let (mut fleet, late) = (Fleet::start(1).await, "apps/v1/deployments/late");
    fleet.hub.apply(&web(1, "web:1")).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    fleet.hub.wait_for_available("web", 1).await;
    let orphan = "apps/v1/deployments/orphan";
    fleet
        .hub
        .apply(&workload("Deployment", "orphan", "", APP))
        .await;
    fleet.hub.wait_for_available("orphan", 1).await;
    let (folder, data) = (
        fleet.control_plane.folder.path().to_owned(),
        fleet.control_plane.data_dir(),
    );
    let (backup, old) = (
        folder.join("backup").display().to_string(),
        folder.join("old"),
    );
    fleet.control_plane.command(&["backup", "--to", &backup]);
    fleet.hub.apply(&web(2, "web:2")).await;
    fleet
        .hub
        .apply(&workload("Deployment", "late", "", APP))
        .await;
    fleet.m[0].wait_for_object(late).await;
    fleet.m[0].wait_for_value(WEB, IMAGE, "web:2").await;

    fleet
        .hub
        .objects
        .delete(&fleet.hub.path(orphan), "Orphan")
        .await
        .unwrap();
    fleet.hub.wait_for_deletion(orphan).await;
    fleet.m[0].wait_for_text(orphan, "released-from").await;
    fleet.m[0]
        .patch(orphan, json!({"spec": {"replicas": 2}}))
        .await;

    fleet.control_plane.command(&["revoke", "--cluster", "m1"]);
    fleet.agents[0].wait_for_readyz(503, SETTLE_TIMEOUT).await;
    fleet.control_plane.kill();
    fs::rename(&data, &old).unwrap();
    fleet.control_plane.command(&["restore", "--from", &backup]);
    for name in ["pki", "admin.kubeconfig"] {
        fs::rename(old.join(name), data.join(name)).unwrap();
    }
    fleet.control_plane.restart().await;
    let (control_plane, member, namespace) = (
        &fleet.control_plane,
        &fleet.m[0],
        fleet.hub.namespace.as_str(),
    );
    wait_for_output(
        control_plane,
        &["status", "-A"],
        "web: AwaitingConfirmation",
    )
    .await;
    wait_for_output(control_plane, &["status", "-A"], "late: Leftover").await;
    wait_for_output(
        control_plane,
        &["status", "-A"],
        "orphan: AwaitingConfirmation",
    )
    .await;
    wait_for_output(
        control_plane,
        &["confirm", "--all", "--dry-run"],
        "replicas 2 -> 1",
    )
    .await;
    member.assert_stays(WEB, IMAGE, "web:2").await;
    control_plane.command(&["confirm", "deployment/web", "-n", namespace]);
    member.wait_for_value(WEB, IMAGE, "web:1").await;
    assert_ne!(member.get(late).await, Value::Null);
    assert_eq!(member.field(orphan, "/spec/replicas").await, 2);
    control_plane.command(&[
        "delete-leftover",
        "deployment/late",
        "-n",
        namespace,
        "--cluster",
        "m1",
    ]);
    member.wait_for_deletion(late).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_agent_stands_by_and_is_reported() {
    let fleet = Fleet::start(1).await;
    let second = fleet.agents[0].duplicate();
    wait_for_output(
        &fleet.control_plane,
        &["status", "-A"],
        "m1: DuplicateAgent",
    )
    .await;
    second.wait_for_readyz(503, SETTLE_TIMEOUT).await;
    fleet.agents[0].wait_for_readyz(200, SETTLE_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_toleration_keeps_its_remaining_time_when_the_clock_steps() {
    let folder = tempfile::tempdir().unwrap();
    let clock = FakeTime::new(folder.path().join("clock"));
    let fleet = Fleet::with_env(
        vec![Target::real("m1", 0).await, Target::real("m2", 1).await],
        clock.variables(),
        &["--failover"],
    )
    .await;
    fleet.hub.apply(&web(1, "web:1")).await;
    let tolerating = "clusterTolerations: [{key: repair, operator: Exists, effect: NoExecute, tolerationSeconds: 120}]";
    fleet
        .apply_policy(DEPLOYMENT, "m1, m2", tolerating, "")
        .await;
    fleet.wait_for_each(WEB, 1).await;
    let cluster = "/cluster.karmada.io/v1alpha1/clusters/m1";
    fleet
        .hub
        .patch(
            cluster,
            json!({"spec": {"taints": [{"key": "repair", "effect": "NoExecute"}]}}),
        )
        .await;
    clock.set("+3m");
    fleet.hub.apply(&web(1, "web:2")).await;
    throughout("nothing is evicted", Duration::from_secs(12), async || {
        let image = fleet.m[0].field(WEB, IMAGE).await;
        if image.is_string() {
            Ok(())
        } else {
            Err("it is deleted".to_owned())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_namespace_refuses_growth_and_names_its_limit() {
    let limits = [
        // One of them is the account `default`.
        "--max-objects-per-namespace=4",
        "--max-bytes-per-namespace=20000",
    ];
    let control_plane = ControlPlane::start_with(Timings::SHORT, &limits).await;
    let (client, path) = (
        control_plane.client().await,
        "/api/v1/namespaces/default/configmaps",
    );
    let objects = Objects(client);
    let create = async |name: &str, bytes: usize| {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "a".repeat(bytes)}});
        objects
            .create(path, &object)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    };
    assert!(
        create("large", 30_000)
            .await
            .unwrap_err()
            .contains("--max-bytes-per-namespace")
    );
    for name in ["a", "b", "c"] {
        create(name, 10).await.unwrap();
    }
    assert!(
        create("d", 10)
            .await
            .unwrap_err()
            .contains("--max-objects-per-namespace")
    );
    objects
        .delete(&format!("{path}/a"), "Background")
        .await
        .unwrap();
    eventually("there is room again", SETTLE_TIMEOUT, async || {
        create("d", 10).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_goes_on_while_the_disk_is_full() {
    let mut fleet = Fleet::start(1).await;
    // The cluster stays Unknown in the store, which cannot record its return.
    fleet.agents[0].kill();
    fleet
        .control_plane
        .wait_for_ready_status("m1", "Unknown", SETTLE_TIMEOUT)
        .await;
    fleet
        .control_plane
        .process()
        .terminate(SETTLE_TIMEOUT)
        .await;
    let disk = Disk::mount_over(&fleet.control_plane.data_dir());
    fleet.control_plane.restart().await;
    disk.fill();
    let (hub, control_plane) = (&fleet.hub, &fleet.control_plane);
    for bytes in [500_000, 20_000, 500] {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "filler-"}, "data": {"a": "a".repeat(bytes)}});
        while hub
            .objects
            .create(&hub.path("v1/configmaps"), &object)
            .await
            .is_ok()
        {}
    }
    fleet.agents[0].restart();
    let version = "/apis/cluster.karmada.io/v1alpha1/clusters/m1/proxy/version";
    eventually("the proxy answers", SETTLE_TIMEOUT, async || {
        control_plane.object(version).await
    })
    .await;
    assert!(
        control_plane
            .try_command(&["doctor"])
            .unwrap_err()
            .contains("the store takes no writes")
    );
    fleet.control_plane.kill();
    disk.unmount();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_mode_cluster_without_its_secret_gets_no_taint_that_evicts() {
    let control_plane = ControlPlane::start_with(Timings::SHORT, &["--failover"]).await;
    let (objects, clusters) = (
        Objects(control_plane.client().await),
        "/apis/cluster.karmada.io/v1alpha1/clusters",
    );
    let cluster = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "m1"},
        "spec": {"syncMode": "Push", "apiEndpoint": "https://127.0.0.1:1", "secretRef": {"namespace": "default", "name": "lost"}}});
    objects.create(clusters, &cluster).await.unwrap();
    control_plane
        .wait_for_ready_status("m1", "False", SETTLE_TIMEOUT)
        .await;
    throughout("nothing is evicted", Duration::from_secs(2), async || {
        let taints =
            control_plane.object(&format!("{clusters}/m1")).await?["spec"]["taints"].to_string();
        if taints.contains("NoExecute") {
            Err(taints)
        } else {
            Ok(())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_of_the_clock_ends_no_removal_timeout() {
    const CLUSTER: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
    let folder = tempfile::tempdir().unwrap();
    let clock = FakeTime::new(folder.path().join("clock"));
    let flags = ["--cluster-removal-timeout=2m"];
    let fleet = Fleet::with_env(vec![Target::real("m1", 0).await], clock.variables(), &flags).await;
    fleet.hub.apply(&web(1, "web:1")).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    fleet.hub.wait_for_available("web", 1).await;
    fleet.m[0]
        .patch(WEB, json!({"metadata": {"finalizers": ["slow.test/end"]}}))
        .await;
    fleet
        .hub
        .run("annotate cluster m1 cluster.evenkeel.io/purge=true")
        .await;
    fleet.hub.run("delete cluster m1 --wait=false").await;
    fleet.m[0].wait_for_text(WEB, "deletionTimestamp").await;

    clock.set("+3m");
    throughout(
        "the Cluster waits for its agent",
        Duration::from_secs(8),
        async || {
            let cluster = fleet.hub.get(CLUSTER).await;
            if cluster.is_null() {
                Err("it is gone")
            } else {
                Ok(())
            }
        },
    )
    .await;
    fleet.m[0]
        .patch(WEB, json!({"metadata": {"finalizers": null}}))
        .await;
    fleet.hub.wait_for_deletion(CLUSTER).await;
}
