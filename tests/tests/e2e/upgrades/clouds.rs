//! The manual's three hosted clusters, whose simulated members report the versions of the simulated cloud.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_tests::{
    cloud::{Cloud, Edit, Settings, of_api_server, variables},
    harness::{Agent, ControlPlane, Target, Timings, etcd::Etcd, eventually},
};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{DYNAMIC, UPGRADE, block_ids, upgrade};
use crate::e2e::{
    JOINS,
    delivery::fixture::{APP, ApiServer, Fleet, SETTLE_TIMEOUT, WEB, deployment},
    introspection::repository,
    operations::{assert_has, remote},
    rollouts::strategy,
    trust::assert_contains,
};

const CLUSTERS: [(&str, &str); 3] = [("blue", "eks"), ("green", "aks"), ("lisbon", "gke")];
const REFRESH: &str = "--hosted-refresh-interval=1s";
const STAGED: &str = "rolloutStrategyName: staged, evacuate: true";

fn hosted(name: &str) -> String {
    format!("/hosted.evenkeel.io/v1alpha1/hostedclusters/{name}")
}

fn example(provider: &str) -> String {
    std::fs::read_to_string(repository().join(format!("deploy/examples/hosted-{provider}.yaml")))
        .unwrap()
}

/// Starts a cloud whose operations on clusters take so long.
async fn start_cloud(duration: Duration) -> (Cloud, Vec<(String, String)>) {
    let secrets = BTreeMap::from([("AKIATESTCLOUD".to_owned(), "secret".to_owned())]);
    let clock = Arc::new(evenkeel_tests::clock::now);
    let cloud = Cloud::new(Settings {
        cluster: duration,
        group: Duration::ZERO,
        page: 3,
        keys: secrets.clone(),
        applications: secrets,
        clock,
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = variables(listener.local_addr().unwrap());
    tokio::spawn(cloud.clone().serve(listener, CancellationToken::new()));
    (cloud, variables)
}

async fn member_of(cloud: &Cloud, name: &'static str) -> Target {
    let member = Target::simulated(name, "eu-west-1").await;
    let (cloud, machines) = (cloud.clone(), member.member().machines());
    tokio::spawn(async move {
        loop {
            if let Some(state) = cloud.state(name) {
                machines.follow(&state).await.unwrap();
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    member
}

async fn create_clusters(hub: &ApiServer, cloud: &Cloud, clusters: &[(&str, &str)]) {
    let secret = |name: &str, data: Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "clouds"}, "stringData": data});
    let key = cloud.google_key("robot@example.com").unwrap().to_string();
    hub.run("create namespace clouds").await;
    for secret in [
        secret(
            "aws",
            json!({"AWS_ACCESS_KEY_ID": "AKIATESTCLOUD", "AWS_SECRET_ACCESS_KEY": "secret"}),
        ),
        secret(
            "azure",
            json!({"AZURE_SUBSCRIPTION_ID": "s", "AZURE_TENANT_ID": "t", "AZURE_CLIENT_ID": "AKIATESTCLOUD", "AZURE_CLIENT_SECRET": "secret"}),
        ),
        secret(
            "google",
            json!({"googlecredentialConfig-authEncodedJson": key}),
        ),
    ] {
        hub.run_with("-n clouds create -f -", &secret.to_string())
            .await;
    }
    for (_, provider) in clusters {
        hub.apply(&example(provider)).await;
    }
    for (name, _) in clusters {
        hub.wait_for_condition(&hosted(name), "Synced", "True")
            .await;
    }
}

/// Starts the three clusters with two replicas of `web` each. `blue` is the canary.
async fn start() -> (Fleet, Cloud) {
    let (cloud, variables) = start_cloud(Duration::ZERO).await;
    let members =
        futures::future::join_all(CLUSTERS.map(|(name, _)| member_of(&cloud, name))).await;
    let fleet = Fleet::with_env(members, variables, &[REFRESH]).await;
    create_clusters(&fleet.hub, &cloud, &CLUSTERS).await;
    fleet.hub.run("label cluster blue ring=canary").await;
    fleet.hub.apply(&deployment("replicas: 6", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "blue, green, lisbon", DYNAMIC, "")
        .await;
    fleet
        .hub
        .run("rollout status deployment/web --timeout=60s")
        .await;
    (fleet, cloud)
}

/// Returns the minor versions of a cluster's control plane and of its pool.
fn minors(cloud: &Cloud, name: &str) -> [String; 2] {
    let state = cloud.state(name).unwrap();
    let pool = [
        "/nodegroups/workers/version",
        "/properties/agentPoolProfiles/0/orchestratorVersion",
        "/nodePools/0/version",
    ]
    .map(|at| state.pointer(at)?.as_str());
    [
        &of_api_server(&state).unwrap(),
        pool.into_iter().flatten().next().unwrap(),
    ]
    .map(|version| version.split('.').nth(1).unwrap().to_owned())
}

fn edit(cloud: &Cloud, name: &str, pointer: &str, value: Value) {
    cloud
        .edit(
            name,
            &Edit {
                set: [(pointer.to_owned(), value)].into(),
                ..Edit::default()
            },
        )
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn three_clouds_are_upgraded_in_stages_and_their_old_files_still_apply() {
    let (fleet, cloud) = start().await;
    let (hub, manifest) = (&fleet.hub, upgrade("", "1.36", STAGED));
    hub.apply(&strategy(
        "soak: 2s",
        "requireApproval: true, maxConcurrency: 2",
        "",
    ))
    .await;
    let plan = hub
        .run_with("create --dry-run=server -f -", &manifest)
        .await;
    let steps =
        "control plane to 1.35, pool workers to 1.35, control plane to 1.36, pool workers to 1.36.";
    assert_has(
        &plan,
        &[
            &format!("Stage canary: blue (EKS 1.34) is Pending. Steps: {steps}"),
            "green (AKS 1.34",
            "Stage production: lisbon (GKE 1.34",
        ],
    );
    assert!(
        !plan.contains("Block") && !plan.contains("not been checked"),
        "{plan}"
    );

    hub.apply(&manifest).await;
    hub.wait_for_upgrade("NeedsApproval").await;
    assert_contains(
        &remote(&fleet.control_plane, "approve fleetupgrade/next --yes")
            .await
            .unwrap(),
        steps,
    );
    hub.wait_for_state("blue", "Upgrading").await;
    assert_eq!(fleet.m[0].get(WEB).await, Value::Null);
    edit(&cloud, "blue", "/tags/cost", json!("42"));
    hub.wait_for_state("blue", "Upgraded").await;
    assert_eq!(
        hub.wait_for_upgrade("NeedsApproval").await["status"]["stage"],
        "production"
    );
    assert_eq!(fleet.m[0].field(WEB, "/status/availableReplicas").await, 2);
    assert_eq!(
        CLUSTERS.map(|(name, _)| minors(&cloud, name)),
        [["36", "36"], ["34", "34"], ["34", "34"]]
    );

    hub.approve_upgrade("production").await;
    hub.wait_for_state("lisbon", "Upgrading").await;
    hub.wait_for_upgrade("Succeeded").await;
    for ((name, provider), member) in CLUSTERS.iter().zip(&fleet.m) {
        member.wait_for_value(WEB, "/spec/replicas", 2).await;
        let warnings = hub
            .apply(&example(provider).replace("team: shop", "team: web"))
            .await;
        assert_eq!(
            warnings.contains("kubernetesVersion: FleetUpgrade next has raised the version"),
            *provider != "gke",
            "{warnings}"
        );
        let is_synced = |object: &Value| {
            object["status"]["observedGeneration"] == object["metadata"]["generation"]
                && object.to_string().contains("InStep")
        };
        hub.wait_until(&hosted(name), "it is in sync", is_synced)
            .await;
        assert_eq!(minors(&cloud, name), ["36", "36"]);
        assert_contains(&cloud.state(name).unwrap().to_string(), r#""team":"web""#);
    }
    assert_eq!(
        cloud.state("blue").unwrap()["cluster"]["tags"]["cost"],
        "42"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_block_a_failure_pauses_and_a_deletion_ends_the_drain() {
    let (fleet, cloud) = start().await;
    let hub = &fleet.hub;
    let insight = json!({"name": "Kubelet version skew", "kubernetesVersion": "1.35", "insightStatus": {"status": "ERROR", "reason": "A node is too old."}});
    edit(&cloud, "blue", "/insights", json!([insight]));
    edit(&cloud, "lisbon", "/releaseChannel/channel", json!("STABLE"));
    edit(
        &cloud,
        "lisbon",
        "/maintenancePolicy/window",
        json!({"maintenanceExclusions": {"sale": {"startTime": "2020-01-01T00:00:00Z", "endTime": "2099-01-01T00:00:00Z"}}}),
    );
    hub.run(r#"patch propagationpolicy p --type=merge -p {"spec":{"placement":{"clusterAffinity":{"clusterNames":["green"]}}}}"#).await;
    fleet.m[0].wait_for_deletion(WEB).await;
    hub.apply(&strategy("", "requireApproval: true", "")).await;
    let manifest = upgrade("", "1.36", STAGED);
    let plan = hub
        .run_with("create --dry-run=server -f -", &manifest)
        .await;
    assert_has(
        &plan,
        &[
            "Failed check blue-finding-kubelet-version-skew-1-35: The cloud finds",
            "Failed check green-not-survivable-",
            "Deployment evenkeel-test",
            "Failed check lisbon-not-offered-1-36",
            "MAINTENANCE_EXCLUSION_NO_UPGRADES",
        ],
    );

    hub.apply(&manifest).await;
    hub.approve_upgrade("canary").await;
    hub.wait_for_upgrade("Blocked").await;
    cloud.fault(serde_json::from_value(json!({"kind": "fails", "method": "POST", "path": "/clusters/blue/updates", "code": "InsufficientFreeAddresses", "message": "no address is free"})).unwrap());
    hub.confirm_blocks(&["blue-finding-kubelet-version-skew-1-35"])
        .await;
    let failed = hub.wait_for_upgrade("Failed").await;
    assert_has(
        &failed["status"]["message"].to_string(),
        &[
            "no address is free",
            "stay drained, unless spec.evacuate is set to false: blue",
        ],
    );
    hub.assert_stays(UPGRADE, "/status/phase", "Paused").await;
    let requests = cloud
        .log()
        .into_iter()
        .filter(|one| one.method == "POST" && one.path == "/clusters/blue/updates");
    assert_eq!(requests.count(), 1);

    assert_has(
        &hub.run_with("delete fleetupgrade next", "").await,
        &["may stay between versions: blue", "are uncordoned"],
    );
    hub.wait_for_event("Cluster", "Uncordoned", "").await;
    assert!(!hub.is_cluster_drained("blue").await);
    hub.wait_for_value(&hosted("blue"), "/spec/eksConfig/kubernetesVersion", "1.34")
        .await;
    hub.wait_for_condition(&hosted("blue"), "Synced", "True")
        .await;
    assert_eq!(minors(&cloud, "blue"), ["34", "34"]);
    assert!(
        block_ids(&failed)
            .iter()
            .any(|id| id.starts_with("blue-retry-")),
        "{failed}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_step_follows_in_a_cluster_that_is_down_or_after_a_deletion() {
    let (fleet, cloud) = start().await;
    let (hub, switches) = (&fleet.hub, fleet.members[1].switches());
    let puts = |path: &str| {
        cloud
            .log()
            .iter()
            .filter(|one| one.method == "PUT" && one.path.contains(path))
            .count()
    };
    let fault = |fault: Value| cloud.fault(serde_json::from_value(fault).unwrap());
    hub.run("delete deployment web").await;
    // Without a channel, the pool is a step of its own.
    hub.patch(
        &hosted("green"),
        json!({"spec": {"aksConfig": {"upgradeChannel": "none"}}}),
    )
    .await;
    hub.wait_for_value(
        &hosted("green"),
        "/status/aksStatus/syncedSpec/upgradeChannel",
        "none",
    )
    .await;
    fault(json!({"kind": "late", "method": "PUT", "path": "managedClusters/green", "seconds": 15}));
    hub.run("label cluster green env=test").await;
    hub.apply(&upgrade("env: test", "1.35", "")).await;
    hub.approve_upgrade("remaining").await;
    hub.wait_for_state("green", "Upgrading").await;
    hub.wait_for_text(&hosted("green"), "upgrade-step").await;
    switches.fail(&["etcd"]).unwrap();
    hub.wait_for_text(UPGRADE, "green (it is not Ready)").await;
    hub.assert_stays(
        UPGRADE,
        "/status/clusters/0/steps",
        json!(["pool system to 1.35"]),
    )
    .await;
    assert_eq!(puts("agentPools"), 0);

    // AKS keeps the version of a failed operation, which the hosted sync would send again.
    fault(
        json!({"kind": "fails", "method": "PUT", "path": "agentPools/system", "code": "DrainFailure", "message": "a pod stays"}),
    );
    switches.fail(&[]).unwrap();
    hub.wait_for_upgrade("Failed").await;
    hub.run("delete fleetupgrade next").await;
    let released = hub
        .wait_until(&hosted("green"), "the step is released", |object| {
            !object.to_string().contains("upgrade-step")
        })
        .await;
    assert!(
        !released["status"]
            .to_string()
            .contains(r#""outcome":"Failed""#),
        "{released}"
    );
    assert_eq!(puts("agentPools"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_goes_on_with_a_running_operation() {
    let (etcd, (cloud, variables)) = (Etcd::start(), start_cloud(Duration::from_secs(5)).await);
    let (flags, timings) = (
        [REFRESH, &etcd.flag()],
        Timings {
            monitor_grace: Duration::from_secs(10),
            ..Timings::SHORT
        },
    );
    let mut leader = ControlPlane::start_with_env(variables.clone(), timings, &flags).await;
    let info = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    eventually("the first replica leads", JOINS, async || {
        leader.object(info).await
    })
    .await;
    let standby = ControlPlane::start_with_env(variables, timings, &flags).await;
    let (member, hub) = (
        member_of(&cloud, "blue").await,
        ApiServer::for_control_plane(&standby, "default").await,
    );
    create_clusters(&hub, &cloud, &CLUSTERS[..1]).await;
    let join = standby.join_flags_with(&[
        "--cluster-name=blue",
        &format!("--server=https://{}", standby.address),
    ]);
    let _agent = Agent::start("blue", &join, &member.kubeconfig, &standby, &[]);
    standby.wait_for_full_status("blue", JOINS).await;

    hub.apply(&upgrade("", "1.35", "evacuate: true")).await;
    hub.approve_upgrade("remaining").await;
    let requests = || {
        cloud
            .log()
            .iter()
            .filter(|one| one.method == "POST" && one.path == "/clusters/blue/updates")
            .count()
    };
    eventually("the cloud is asked", SETTLE_TIMEOUT, async || {
        (requests() > 0).then_some(()).ok_or("it is not")
    })
    .await;
    leader.kill();
    hub.wait_for_upgrade("Succeeded").await;
    assert_eq!(
        (minors(&cloud, "blue"), requests()),
        (["35", "35"].map(str::to_owned), 1)
    );
    assert!(!hub.is_cluster_drained("blue").await);
}

/// Starts `green` alone, and approves its upgrade after giving the cloud a fault.
/// Starts `blue` in EKS and `green` in AKS.
pub(crate) async fn start_two_clouds() -> (Fleet, Cloud) {
    let (cloud, variables) = start_cloud(Duration::ZERO).await;
    let members = vec![
        member_of(&cloud, "blue").await,
        member_of(&cloud, "green").await,
    ];
    let fleet = Fleet::with_env(members, variables, &[REFRESH]).await;
    create_clusters(&fleet.hub, &cloud, &CLUSTERS[..2]).await;
    (fleet, cloud)
}

pub(crate) async fn upgrade_with_fault(fault: Value) -> (Fleet, Cloud) {
    let (cloud, variables) = start_cloud(Duration::ZERO).await;
    let fleet = Fleet::with_env(
        vec![member_of(&cloud, "green").await],
        variables,
        &[REFRESH],
    )
    .await;
    create_clusters(&fleet.hub, &cloud, &CLUSTERS[1..2]).await;
    cloud.fault(serde_json::from_value(fault).unwrap());
    fleet.hub.apply(&upgrade("", "1.35", "")).await;
    fleet.hub.approve_upgrade("remaining").await;
    (fleet, cloud)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_step_is_shown_and_sent_again_after_the_wait_that_the_cloud_asks_for() {
    let fault = json!({"kind": "refused", "method": "PUT", "path": "managedClusters/green", "status": 429, "code": "TooManyRequests", "message": "slow down", "seconds": 12});
    let (fleet, cloud) = upgrade_with_fault(fault).await;
    fleet.hub.wait_for_text(UPGRADE, "slow down").await;
    let shown = tokio::time::Instant::now();
    fleet.hub.wait_for_upgrade("Succeeded").await;
    assert!(
        shown.elapsed() > Duration::from_secs(8),
        "{:?}",
        shown.elapsed()
    );
    assert_eq!(minors(&cloud, "green"), ["35", "35"]);
}
