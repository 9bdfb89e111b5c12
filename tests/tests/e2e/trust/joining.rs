//! A bootstrap token is spent by its uses, and says what the joining cluster is.

use evenkeel_tests::harness::{Agent, ControlPlane, Target};
use serde_json::json;

use super::{assert_contains, code, endpoint_of};
use crate::e2e::JOINS;

#[tokio::test(flavor = "multi_thread")]
async fn a_named_token_describes_its_cluster_and_admits_one_key() {
    let control_plane = ControlPlane::start().await;
    let invalid = control_plane.try_command(&["token", "create", "--label=no spaces=x"]);
    assert_contains(&invalid.unwrap_err(), "--label");
    let flags = [
        "--cluster-name=alpha",
        "--region=eu",
        "--zones=eu-1,eu-2",
        "--provider=aws",
        "--label=tier=gold",
    ];
    let join = control_plane.join_flags_with(&flags);
    let (member, other) = tokio::join!(Target::real("alpha", 0), Target::simulated("other", "us"));
    let mut agent = Agent::start(
        "alpha",
        &join,
        &member.kubeconfig,
        &control_plane,
        &["--cluster-region=us"],
    );
    let cluster = control_plane.wait_for_full_status("alpha", JOINS).await;
    let spec = &cluster["spec"];
    let described = json!([
        spec["region"],
        spec["zones"],
        spec["provider"],
        cluster["metadata"]["labels"]["tier"]
    ]);
    assert_eq!(described, json!(["eu", ["eu-1", "eu-2"], "aws", "gold"]));
    agent
        .process()
        .wait_for_log("the agent's flags differ from its Cluster")
        .await;

    let mut second = Agent::start("alpha", &join, &other.kubeconfig, &control_plane, &[]);
    second.process().wait_for_log("the token is spent").await;
    assert!(!second.folder.path().join("identity/client.pem").exists());

    // One command locks the agent out at once. The Cluster stays, and a new token lets it back in.
    let (old, path) = (
        endpoint_of(&control_plane, &agent.identity()),
        "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-alpha/works",
    );
    assert_eq!(code(&old, path).await, 200);
    control_plane.command(&["revoke", "--cluster=alpha"]);
    assert_eq!(code(&old, path).await, 403);
    control_plane
        .wait_for_ready_status("alpha", "Unknown", JOINS)
        .await;
    agent.restart_with_token(&control_plane);
    let rejoined = control_plane.wait_for_full_status("alpha", JOINS).await;
    assert_eq!(rejoined["metadata"]["uid"], cluster["metadata"]["uid"]);
    assert_eq!(code(&old, path).await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_without_a_name_admits_as_many_clusters_as_its_uses() {
    let control_plane = ControlPlane::start().await;
    let join = control_plane.join_flags_with(&["--uses=2", "--label=site=edge"]);
    let mut agents = Vec::new();
    for name in ["alpha", "beta", "gamma"] {
        let member = Target::simulated(name, "eu").await;
        let mut agent = Agent::start(
            name,
            &join,
            &member.kubeconfig,
            &control_plane,
            &["--cluster-region=eu"],
        );
        if name == "gamma" {
            agent
                .process()
                .wait_for_log("the token has been used 2 time(s)")
                .await;
        } else {
            let cluster = control_plane.wait_for_full_status(name, JOINS).await;
            assert_eq!(cluster["metadata"]["labels"]["site"], "edge");
            assert_eq!(cluster["spec"]["region"], "eu");
        }
        agents.push((agent, member));
    }
    assert_contains(&control_plane.command(&["token", "list"]), "<0 more>");
}
