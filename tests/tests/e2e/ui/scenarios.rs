//! What each browser script needs around it.

use evenkeel_tests::{
    fleet::objects,
    harness::{
        ControlPlane, Folder, Target, Timings, free_port,
        process::{Process, program},
    },
};
use serde_json::json;

use super::{run, script};
use crate::e2e::{
    delivery::fixture::Fleet,
    proxy::oidc::Provider,
    upgrades::clouds::{start_two_clouds, upgrade_with_fault},
};

async fn no_requests(request: &str) {
    unreachable!("{request}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_is_followed_from_its_rollout_to_the_loss_of_a_cluster() {
    let mut fleet = Fleet::with_flags(2, &["--failover", "--failover-toleration=1h"]).await;
    let mut command = script("workload.js", &fleet.control_plane);
    command.env("NS", &fleet.members[0].namespace);
    command.env(
        "METRICS_PORT",
        evenkeel_tests::harness::free_port().to_string(),
    );
    run(&mut command, async |_| fleet.agents[1].kill()).await;
}

/// Runs a script on two real members, whose agent in `m2` it can stop and start.
async fn run_with_two_members(name: &str, flags: &[&str]) {
    let mut fleet = Fleet::with_flags(2, flags).await;
    let mut command = script(name, &fleet.control_plane);
    command.env("NS", &fleet.members[0].namespace);
    for member in &fleet.members {
        command.env(
            format!("KUBECONFIG_{}", member.name),
            &member.admin_kubeconfig,
        );
    }
    run(&mut command, async |request| match request {
        "stop the agent of m2" => fleet.agents[1].kill(),
        _ => fleet.agents[1].restart(),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_does_what_its_form_has_shown() {
    run_with_two_members("actions.js", &["--failover", "--failover-toleration=1s"]).await;
}

/// `EVENKEEL_UI_SEED` repeats a run.
#[tokio::test(flavor = "multi_thread")]
async fn in_every_state_the_commands_the_pages_and_the_members_agree() {
    run_with_two_members("states.js", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resume_lists_cloud_operations_and_no_page_is_green_without_evidence() {
    let (fleet, cloud) = start_two_clouds().await;
    let inject = async |fault: &str| cloud.fault(serde_json::from_str(fault).unwrap());
    run(&mut script("clouds.js", &fleet.control_plane), inject).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_added_drained_and_shown_as_stale_without_a_connection() {
    let member = Target::real("m1", 0).await;
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let mut command = script("cluster.js", &control_plane);
    command.env("MEMBER_KUBECONFIG", &member.admin_kubeconfig);
    run(&mut command, async |request| match request {
        "restart" => control_plane.restart().await,
        signal => control_plane.process().signal(signal),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_are_resolved_and_a_held_operation_is_confirmed() {
    let (folder, address) = (Folder::new(), format!("127.0.0.1:{}", free_port()));
    let mut cloud = std::process::Command::new(program("simulate"));
    cloud.args([
        "cloud",
        "serve",
        "--cluster-takes=1s",
        "--pool-takes=1s",
        "--listen",
        &address,
    ]);
    let _cloud = Process::start("cloud", &mut cloud, &folder.path().join("cloud.log")).unwrap();
    let variables = evenkeel_tests::cloud::variables(address.parse().unwrap());
    let control_plane = ControlPlane::start_with_env(
        variables,
        Timings::DEFAULT,
        &["--hosted-refresh-interval=1s"],
    )
    .await;
    run(
        script("hosted.js", &control_plane).env("CLOUD", format!("http://{address}")),
        no_requests,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_approved_paused_and_followed_to_its_end() {
    let member = Target::simulated("m1", "eu-west-1").await;
    let fleet = Fleet::with_members(vec![member], &[]).await;
    let upgrade = async |_: &str| {
        fleet.members[0]
            .member()
            .machines()
            .upgrade("v1.37.0")
            .await
            .unwrap();
    };
    run(&mut script("upgrade.js", &fleet.control_plane), upgrade).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_step_of_an_upgrade_is_retried() {
    let fault = json!({"kind": "fails", "method": "PUT", "path": "managedClusters/green", "code": "DrainFailure", "message": "a pod stays"});
    let (fleet, _cloud) = upgrade_with_fault(fault).await;
    run(
        &mut script("upgrade-retry.js", &fleet.control_plane),
        no_requests,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn people_sign_in_with_openid_connect() {
    let provider = Provider::new();
    let _running = provider.start();
    let flags = [
        &format!(
            "--authentication-config={}",
            provider.configure("").display()
        ),
        "--ui-oidc-client-id=fleet",
        &format!(
            "--ui-oidc-client-secret-file={}",
            provider.folder.write("secret", "secret\n").display()
        ),
    ];
    // This login also creates the user at the provider.
    provider.login("fleet", "shop").await;
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, &flags).await;
    run(
        script("oidc.js", &control_plane).env("ISSUER", &provider.issuer),
        no_requests,
    )
    .await;
}

/// `EVENKEEL_UI_CLUSTERS` sets the size of the fleet.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_fleet_is_shown_before_it_is_loaded() {
    let size: usize =
        std::env::var("EVENKEEL_UI_CLUSTERS").map_or(600, |size| size.parse().unwrap());
    let hour = std::time::Duration::from_hours(1);
    let timings = Timings {
        monitor_grace: hour,
        startup_grace: hour,
        ..Timings::DEFAULT
    };
    let control_plane = ControlPlane::start_with(timings, &[]).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for index in 0..size {
        let name = format!("c{index:05}");
        let ready = json!({"type": "Ready", "status": if index == size - 1 { "False" } else { "True" }, "reason": "Probed", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let status = json!({"status": {"conditions": [ready], "kubernetesVersion": "v1.35.0",
            "apiEnablements": [{"groupVersion": "v1", "resources": [{"name": "configmaps", "kind": "ConfigMap"}]}],
            "resourceSummary": {"allocatable": {"cpu": "64", "memory": "256Gi"}, "allocated": {"cpu": "12500m", "memory": "31Gi"}}}});
        connection
            .post(objects::CLUSTERS, &objects::cluster(&name, index))
            .await
            .unwrap();
        let response = connection
            .patch(&format!("{}/{name}/status", objects::CLUSTERS), &status)
            .await
            .unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }
    run(
        script("large.js", &control_plane).env("CLUSTERS", size.to_string()),
        no_requests,
    )
    .await;
}
