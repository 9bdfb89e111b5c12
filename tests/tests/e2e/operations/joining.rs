//! The address in a manifest, the defaults of a new Cluster, and roles that were narrowed.

use evenkeel_tests::harness::{Agent, ControlPlane, ServiceAccount, Target, Timings};
use serde_json::{Value, json};

use super::{assert_has, remote};
use crate::e2e::{delivery::fixture::ApiServer, introspection::repository};

const CLUSTER: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
const ROLES: &str = "/metadata/annotations/agent.evenkeel.io~1roles";

#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_has_the_advertised_port_or_a_warning() {
    let mut control_plane = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let create = "token create --cluster-name=m1 --manifest";
    assert_has(
        &remote(&control_plane, create).await.unwrap(),
        &[
            "# WARNING: the agent will dial https://127.0.0.1",
            "\nWARNING: ",
            "--advertise",
        ],
    );
    assert_has(
        &remote(&control_plane, &format!("{create} --server=https://a;b"))
            .await
            .unwrap_err(),
        &["--server"],
    );
    control_plane
        .restart_with("--advertise=fleet.example.com:443, 192.0.2.7")
        .await;
    let manifest = remote(&control_plane, create).await.unwrap();
    assert!(
        manifest.contains("--server=https://fleet.example.com:443\n")
            && !manifest.contains("WARNING"),
        "{manifest}"
    );
    assert_has(
        &remote(&control_plane, "kubeconfig --user=ann")
            .await
            .unwrap(),
        &["\"https://fleet.example.com:443\"", "client-key-data"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rejoining_never_widens_a_narrowed_role() {
    let (control_plane, mut member) = tokio::join!(
        ControlPlane::start_with(Timings::SHORT, &[]),
        Target::dedicated("m1")
    );
    let (hub, cluster) = (
        ApiServer::for_control_plane(&control_plane, "default").await,
        ApiServer::for_member(&member, "evenkeel-system"),
    );
    let apply_manifest = async |flags: &[&str]| {
        cluster
            .apply(
                &control_plane.command(
                    &[
                        &["token", "create", "--cluster-name=m1", "--manifest"],
                        flags,
                    ]
                    .concat(),
                ),
            )
            .await;
        let role = async |name| {
            cluster
                .field(
                    &format!("/rbac.authorization.k8s.io/v1/clusterroles/evenkeel-agent-{name}"),
                    "/rules/0/resources/0",
                )
                .await
        };
        json!([role("deliver").await, role("proxy").await])
    };
    assert_eq!(apply_manifest(&[]).await, json!(["*", "users"]));
    let account = ServiceAccount::in_cluster(
        &member.admin_kubeconfig,
        "evenkeel-system",
        "evenkeel-agent",
    )
    .await;
    member.kubeconfig = control_plane
        .folder
        .write("agent.kubeconfig", &account.kubeconfig);
    let mut agent = Agent::join_with(
        &control_plane,
        &member,
        &["--cluster-labels=ring=canary, team=a"],
    );
    hub.wait_for_value(CLUSTER, ROLES, "default").await;
    let (joined, node) = (
        hub.get(CLUSTER).await,
        cluster.field("/v1/nodes", "/items/0/metadata/labels").await,
    );
    assert!(
        joined["spec"]["region"].is_string()
            && joined["spec"]["region"] == node["topology.kubernetes.io/region"],
        "{joined}"
    );
    assert!(
        joined["spec"]["zones"]
            .as_array()
            .unwrap()
            .contains(&node["topology.kubernetes.io/zone"]),
        "{joined}"
    );
    assert_eq!(
        joined["metadata"]["labels"],
        json!({"ring": "canary", "team": "a"})
    );

    cluster
        .apply(
            &std::fs::read_to_string(repository().join("deploy/examples/agent-narrow-role.yaml"))
                .unwrap(),
        )
        .await;
    hub.wait_for_value(CLUSTER, ROLES, "narrowed").await;
    assert_eq!(
        apply_manifest(&[]).await,
        json!(["namespaces", null]),
        "an upgrade"
    );
    hub.apply("{apiVersion: v1, kind: LimitRange, metadata: {name: a}}\n---\n{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {name: a},
        spec: {resourceSelectors: [{apiVersion: v1, kind: LimitRange}], placement: {}}}").await;
    hub.wait_for_text("/work.karmada.io/v1alpha1/works", "forbidden")
        .await;
    assert_has(
        &remote(&control_plane, "doctor").await.unwrap_err(),
        &[
            "the member's RBAC rejects 1 Work(s)",
            "narrowed the role evenkeel-agent-proxy",
        ],
    );
    agent.kill();
    assert_has(
        &remote(&control_plane, "unjoin m1").await.unwrap(),
        &["they have the label"],
    );
    assert_eq!(
        apply_manifest(&[]).await,
        json!(["namespaces", null]),
        "a rejoin"
    );
    agent.restart_with_token(&control_plane);
    hub.wait_for_value(CLUSTER, ROLES, "narrowed").await;
    assert_eq!(
        apply_manifest(&["--reset-roles"]).await,
        json!(["*", "users"])
    );

    remote(
        &control_plane,
        &format!(
            "unjoin m1 --cluster-kubeconfig={}",
            member.admin_kubeconfig.display()
        ),
    )
    .await
    .unwrap();
    assert_eq!(
        cluster
            .get("/rbac.authorization.k8s.io/v1/clusterroles/evenkeel-agent-deliver")
            .await,
        Value::Null
    );
    assert_has(
        &control_plane.command(&["token", "create", "--cluster-name=m1", "--manifest"]),
        &["name: evenkeel-agent-deliver"],
    );
}
