//! Failover: workloads are evicted from failing clusters without losing replicas or state.

use std::time::Duration;

use evenkeel_tests::{
    harness::{Limits, Target, eventually, throughout},
    watch::Watch,
};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    explanation::wait_for_watch_event,
    fleet::Fleet,
    propagation::{deployment, wait_for_deployment},
};

fn no_execute_taints() -> Value {
    json!([{"key": "maintenance", "effect": "NoExecute"}])
}

/// Freezes the controllers of a simulated member, and makes its Deployment report that no replica is available.
async fn lose_availability(target: &Target) {
    let switches = &target.member().switches;
    switches.change(|state| state.frozen = true).unwrap();
    let status =
        json!({"status": {"availableReplicas": 0, "readyReplicas": 0, "conditions": null}});
    kube::Api::<Deployment>::namespaced(target.client.clone(), &target.namespace)
        .patch_status("web", &PatchParams::default(), &Patch::Merge(status))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_is_evicted_from_a_partitioned_cluster_and_pruned_when_it_reconnects() {
    let mut fleet = Fleet::start(&json!({})).await;
    // A paused agent keeps its connections but sends and receives nothing, as in a network partition.
    let at = fleet.origin;
    fleet.agents[at].process().signal("STOP");
    let from = &fleet.members[at];
    fleet
        .control_plane
        .wait_for_ready_status(&from.name, "Unknown", JOINS)
        .await;
    let to = fleet.wait_until_settled(Some(&from.name)).await;
    wait_for_deployment(fleet.member(&to), "web", 2).await;
    assert!(
        fleet.has_workload(from).await.unwrap(),
        "the paused agent cannot have deleted it"
    );

    fleet.agents[at].process().signal("CONT");
    let from = &fleet.members[at];
    fleet
        .control_plane
        .wait_for_ready_status(&from.name, "True", JOINS)
        .await;
    fleet.wait_until_pruned(from).await;
    assert_eq!(
        fleet.wait_until_settled(Some(&from.name)).await,
        to,
        "the workload does not fail back"
    );

    let events = format!("/api/v1/namespaces/{}/events", fleet.namespace);
    let events = fleet.control_plane.object(&events).await.unwrap();
    let reasons: Vec<&str> = events["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|event| event["involvedObject"]["kind"] == "Deployment")
        .filter_map(|event| event["reason"].as_str())
        .collect();
    for reason in ["Evicting", "Evicted"] {
        assert!(reasons.contains(&reason), "{events}");
    }
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eviction_from_a_dead_cluster_survives_a_kill_of_the_control_plane() {
    let mut fleet = Fleet::start(&json!({})).await;
    let from = fleet.origin;
    fleet.agents[from].kill();
    let dead_cluster = fleet.members[from].name.clone();
    eventually("the eviction has started", ARRIVES, async || {
        match fleet.evicting_clusters().await?.as_slice() {
            [one] if *one == dead_cluster => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    fleet.control_plane.kill();
    fleet.control_plane.restart().await;
    let to = fleet.wait_until_settled(Some(&dead_cluster)).await;
    wait_for_deployment(fleet.member(&to), "web", 2).await;
    fleet.agents[from].restart();
    fleet
        .control_plane
        .wait_for_ready_status(&dead_cluster, "True", JOINS)
        .await;
    fleet.wait_until_pruned(&fleet.members[from]).await;
    assert_eq!(fleet.available_members().await, Ok(1));
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tainted_cluster_keeps_its_workload_while_the_replacement_has_a_conflict() {
    let fleet = Fleet::start(&json!({})).await;
    let from = &fleet.members[fleet.origin];
    let others: Vec<&Target> = fleet
        .members
        .iter()
        .filter(|member| member.name != from.name)
        .collect();
    // Every other cluster already has an unmanaged Deployment of that name.
    let mut unmanaged = deployment(&fleet.namespace, "web", 1);
    unmanaged["metadata"]["labels"] = json!({"app": "web", "owner": "somebody"});
    for member in &others {
        member.create_namespace().await;
        let body = serde_json::from_value(unmanaged.clone()).unwrap();
        let api = fleet.deployments(member);
        api.create(&PostParams::default(), &body).await.unwrap();
    }
    // The limit includes the replicas of the two unmanaged Deployments.
    fleet.invariants.allow(Limits {
        replicas: 6,
        may_delete_last: false,
    });
    fleet.set_taints(&from.name, &no_execute_taints()).await;
    eventually("the eviction has started", ARRIVES, async || {
        match fleet.evicting_clusters().await?.as_slice() {
            [one] if *one == from.name => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    throughout(
        "the evicted and the unmanaged Deployments stay",
        Duration::from_secs(5),
        async || {
            if !fleet.has_workload(from).await? {
                return Err("the only managed Deployment was deleted".to_owned());
            }
            for member in &others {
                let workload = fleet.deployments(member).get("web").await;
                let workload = workload.map_err(|error| error.to_string())?;
                let labels = workload.metadata.labels.unwrap_or_default();
                if labels.get("owner").map(String::as_str) != Some("somebody") {
                    return Err(format!("it was adopted in {}", member.name));
                }
            }
            Ok(())
        },
    )
    .await;

    for member in &others {
        let api = fleet.deployments(member);
        api.delete("web", &DeleteParams::background())
            .await
            .unwrap();
    }
    let to = fleet.wait_until_settled(Some(&from.name)).await;
    // Fields that a webhook in the member adds are left alone, and do not block the eviction.
    let mutated = json!({"metadata": {"annotations": {"webhook.example.io/injected": "yes"}},
        "spec": {"template": {"metadata": {"annotations": {"webhook.example.io/injected": "yes"}}}}});
    let api = fleet.deployments(fleet.member(&to));
    api.patch("web", &PatchParams::default(), &Patch::Merge(&mutated))
        .await
        .unwrap();
    fleet.wait_until_pruned(from).await;
    assert_eq!(fleet.wait_until_settled(Some(&from.name)).await, to);
    let workload = api.get("web").await.unwrap();
    let annotations = workload.metadata.annotations.unwrap_or_default();
    assert!(
        annotations.contains_key("webhook.example.io/injected"),
        "{annotations:?}"
    );
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unhealthy_application_fails_over() {
    let failover = json!({"application": {
        "decisionConditions": {"tolerationSeconds": 2},
        "purgeMode": "Gracefully", "gracePeriodSeconds": 300,
        "statePreservation": {"rules": [{"aliasLabelName": "resume/replicas", "jsonPath": "{.replicas}"}]}}});
    // All members are simulated, because the test may freeze any of them.
    let first = Target::simulated("alpha", "eu-west-1").await;
    let fleet = Fleet::in_single_cluster(first, &json!({"failover": failover})).await;
    // If the replacement is slow, it fails over too, and a third Deployment starts before the others are deleted.
    fleet.invariants.allow(Limits {
        replicas: 6,
        may_delete_last: false,
    });
    let endpoint = fleet.control_plane.admin_endpoint();
    let mut connection = endpoint.connect().await.unwrap();
    let works = "/apis/work.karmada.io/v1alpha1/works";
    let mut works = Watch::open(&mut connection, works).await.unwrap();
    let from = &fleet.members[fleet.origin];
    lose_availability(from).await;
    let to = fleet.wait_until_settled(Some(&from.name)).await;
    assert_ne!(to, from.name);
    // The replacement carries the preserved state as a label while the eviction lasts.
    wait_for_watch_event(&mut works, "a Work has the preserved state", |work| {
        let workload = &work["spec"]["workload"]["manifests"][0];
        workload["metadata"]["labels"]["resume/replicas"].is_string()
    })
    .await;
    fleet.wait_until_pruned(from).await;
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_mode_directly_deletes_the_workload_first_and_preserves_its_state() {
    let rules =
        json!({"rules": [{"aliasLabelName": "resume/replicas", "jsonPath": "{.replicas}"}]});
    let failover = json!({"cluster": {"purgeMode": "Directly", "statePreservation": rules}});
    let fleet = Fleet::start(&json!({"failover": failover})).await;
    fleet.invariants.allow(Limits {
        replicas: 2,
        may_delete_last: true,
    });
    let endpoint = fleet.control_plane.admin_endpoint();
    let mut connection = endpoint.connect().await.unwrap();
    let works = "/apis/work.karmada.io/v1alpha1/works";
    let mut works = Watch::open(&mut connection, works).await.unwrap();
    let from = &fleet.members[fleet.origin];
    fleet.set_taints(&from.name, &no_execute_taints()).await;
    wait_for_watch_event(&mut works, "a Work has the preserved state", |work| {
        let workload = &work["spec"]["workload"]["manifests"][0];
        workload["metadata"]["labels"]["resume/replicas"] == "2"
    })
    .await;
    let to = fleet.wait_until_settled(Some(&from.name)).await;
    wait_for_deployment(fleet.member(&to), "web", 2).await;
    fleet.wait_until_pruned(from).await;
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_mode_never_keeps_the_workload_until_deletion_is_allowed() {
    let failover = json!({"application": {
        "decisionConditions": {"tolerationSeconds": 2}, "purgeMode": "Never"}});
    let first = Target::simulated("alpha", "eu-west-1").await;
    let fleet = Fleet::in_single_cluster(first, &json!({"failover": failover})).await;
    // If the replacement is slow, it fails over too, so there may be three Deployments.
    fleet.invariants.allow(Limits {
        replicas: 6,
        may_delete_last: false,
    });
    let from = &fleet.members[fleet.origin];
    lose_availability(from).await;
    eventually("the replacement is healthy", ARRIVES * 2, async || {
        let binding = fleet.binding().await?;
        let placed = &binding["spec"]["clusters"][0]["name"];
        let items = binding["status"]["aggregatedStatus"].as_array();
        let mut items = items.into_iter().flatten();
        let is_healthy =
            |item: &Value| item["clusterName"] == *placed && item["health"] == "Healthy";
        if *placed != from.name.as_str() && items.any(is_healthy) {
            Ok(())
        } else {
            Err(binding.to_string())
        }
    })
    .await;
    throughout(
        "the evicted one stays",
        Duration::from_secs(2),
        async || {
            if fleet.has_workload(from).await? {
                Ok(())
            } else {
                Err("it was deleted".to_owned())
            }
        },
    )
    .await;
    fleet.allow_deletion().await;
    fleet.wait_until_pruned(from).await;
    fleet.invariants.assert_holds().await;
}
