//! What the scenarios of moves and of waits share.

use std::time::Duration;

use evenkeel_tests::harness::{Agent, ControlPlane, Target, Timings, throughout};
use serde_json::Value;

use super::fixture::Fixture;
use crate::e2e::{
    JOINS,
    delivery::fixture::{ApiServer, workload},
};

pub const NAMESPACE: &str = "shop";
pub const POLICIES: &str = "policy.karmada.io/v1alpha1";
pub const STRATEGY: &str = "/rollout.evenkeel.io/v1alpha1/rolloutstrategies/staged";
/// The cluster whose pods start only when the test says so.
pub const FROZEN: &str = "target";
pub const TIMINGS: Timings = Timings {
    monitor_grace: Duration::from_secs(8),
    ..Timings::SHORT
};

/// Starts the recorded members of some clusters.
pub async fn start_members(fixture: &Fixture, clusters: &[&str]) -> (Vec<Target>, Vec<ApiServer>) {
    let mut targets = Vec::new();
    let mut members = Vec::new();
    for cluster in clusters {
        let target = fixture.start_member(cluster, *cluster == FROZEN).await;
        members.push(ApiServer::for_member(&target, NAMESPACE));
        targets.push(target);
    }
    (targets, members)
}

pub async fn start_agents(
    fixture: &Fixture,
    control_plane: &ControlPlane,
    targets: &[Target],
) -> Vec<Agent> {
    let agents: Vec<_> = targets
        .iter()
        .map(|target| fixture.start_agent(control_plane, target))
        .collect();
    for agent in &agents {
        agent.wait_for_readyz(200, JOINS).await;
    }
    agents
}

/// Checks that no member changes, until health reports are acted on. That is one grace period after the start.
pub async fn assert_waits(fixture: &Fixture, clusters: &[&str], members: &[ApiServer]) {
    let recorded: Vec<_> = clusters
        .iter()
        .map(|cluster| summary(fixture.members[*cluster].values()))
        .collect();
    let span = TIMINGS.monitor_grace + Duration::from_secs(4);
    throughout("no member changes", span, async || {
        have(clusters, members, &recorded).await
    })
    .await;
}

pub async fn assert_nothing_was_created_again(
    fixture: &Fixture,
    clusters: &[&str],
    members: &[ApiServer],
) {
    for (cluster, member) in clusters.iter().zip(members) {
        for object in items(&member.get("apps/v1/deployments").await) {
            let name = object["metadata"]["name"].as_str().unwrap();
            if let Some(before) = fixture.members[*cluster].get(&member.path(&deployment(name))) {
                assert_eq!(
                    before["metadata"]["uid"], object["metadata"]["uid"],
                    "{name} in {cluster}"
                );
            }
        }
    }
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

/// Describes the Deployments among some objects as `NAME=REPLICAS×IMAGE`.
pub fn summary<'a>(objects: impl Iterator<Item = &'a Value>) -> String {
    let deployments = objects.filter(|object| object["spec"]["strategy"].is_object());
    let describe = |deployment: &Value| {
        let (name, spec) = (&deployment["metadata"]["name"], &deployment["spec"]);
        let image = &spec["template"]["spec"]["containers"][0]["image"];
        format!("{name}={}×{image}", spec["replicas"]).replace('"', "")
    };
    deployments.map(describe).collect::<Vec<_>>().join(" ")
}

/// Checks that each member has exactly the Deployments of its summary.
pub async fn have(
    clusters: &[&str],
    members: &[ApiServer],
    summaries: &[impl AsRef<str>],
) -> Result<(), String> {
    for ((cluster, member), expected) in clusters.iter().zip(members).zip(summaries) {
        let found = summary(items(&member.get("apps/v1/deployments").await));
        if found != expected.as_ref() {
            return Err(format!(
                "{cluster} has {found:?}, and not {:?}",
                expected.as_ref()
            ));
        }
    }

    Ok(())
}

pub fn deployment(name: &str) -> String {
    format!("apps/v1/deployments/{name}")
}

pub fn only(clusters: &str) -> String {
    format!("clusterAffinity: {{clusterNames: [{clusters}]}}")
}

/// Applies the policy of a Deployment. `spec` has its further fields.
pub async fn place(hub: &ApiServer, name: &str, placement: &str, spec: &str) {
    let policy = format!(
        "{{apiVersion: {POLICIES}, kind: PropagationPolicy, metadata: {{name: {name}}}, spec: {{
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment, name: {name}}}], placement: {{{placement}}}, {spec}}}}}"
    );
    hub.put(&format!("{POLICIES}/propagationpolicies/{name}"), &policy)
        .await;
}

pub async fn create(hub: &ApiServer, name: &str, spec: &str, pod: &str) {
    hub.put(&deployment(name), &workload("Deployment", name, spec, pod))
        .await;
}

pub async fn wait_for_available(hub: &ApiServer, name: &str, replicas: u32) {
    hub.wait_for_value(&deployment(name), "/status/availableReplicas", replicas)
        .await;
}
