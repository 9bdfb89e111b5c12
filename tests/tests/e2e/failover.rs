//! Failover: workloads are evicted from failing clusters without losing replicas or state.

use std::time::Duration;

use evenkeel_tests::{
    harness::{Agent, ControlPlane, Limits, Target, eventually, throughout},
    watch::Watch,
};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    explanation::hears,
    fleet::Fleet,
    propagation::{arrives, create, deployment, deployments_path},
};

fn emptied() -> Value {
    json!([{"key": "maintenance", "effect": "NoExecute"}])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_leaves_a_cluster_that_is_cut_off_and_its_old_copy_goes_when_that_is_back() {
    let mut fleet = Fleet::start(&json!({})).await;
    // A paused agent keeps its connections but sends and receives nothing, as in a network partition.
    let at = fleet.from;
    fleet.agents[at].process().signal("STOP");
    let from = &fleet.members[at];
    fleet
        .control_plane
        .turns(&from.name, "Unknown", JOINS)
        .await;
    let to = fleet.settled(Some(&from.name)).await;
    arrives(fleet.member(&to), "web", 2).await;
    assert!(
        fleet.has_copy(from).await.unwrap(),
        "the paused agent cannot have deleted it"
    );

    fleet.agents[at].process().signal("CONT");
    let from = &fleet.members[at];
    fleet.control_plane.turns(&from.name, "True", JOINS).await;
    fleet.pruned(from).await;
    assert_eq!(
        fleet.settled(Some(&from.name)).await,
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
    fleet.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_dies_is_left_and_comes_back_empty_though_the_control_plane_is_killed_on_the_way()
 {
    let mut fleet = Fleet::start(&json!({})).await;
    let from = fleet.from;
    fleet.agents[from].kill();
    let died = fleet.members[from].name.clone();
    eventually("the eviction has started", ARRIVES, async || {
        match fleet.leaving().await?.as_slice() {
            [one] if *one == died => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    fleet.control_plane.kill();
    fleet.control_plane.start_again().await;
    let to = fleet.settled(Some(&died)).await;
    arrives(fleet.member(&to), "web", 2).await;
    fleet.agents[from].start_again();
    fleet.control_plane.turns(&died, "True", JOINS).await;
    fleet.pruned(&fleet.members[from]).await;
    assert_eq!(fleet.serving().await, Ok(1));
    fleet.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_cluster_keeps_its_copy_while_the_new_one_meets_another_owner() {
    let fleet = Fleet::start(&json!({})).await;
    let from = &fleet.members[fleet.from];
    let others: Vec<&Target> = fleet
        .members
        .iter()
        .filter(|member| member.name != from.name)
        .collect();
    // Every other cluster already has an unmanaged Deployment of that name.
    let mut foreign = deployment(&fleet.namespace, "web", 1);
    foreign["metadata"]["labels"] = json!({"app": "web", "owner": "somebody"});
    for member in &others {
        member.create_namespace().await;
        let body = serde_json::from_value(foreign.clone()).unwrap();
        let api = fleet.copies(member);
        api.create(&PostParams::default(), &body).await.unwrap();
    }
    // The limit includes the replicas of the two unmanaged Deployments.
    fleet.witness.allow(Limits {
        replicas: 6,
        may_end: false,
    });
    fleet.taint(&from.name, &emptied()).await;
    eventually("the eviction has started", ARRIVES, async || {
        match fleet.leaving().await?.as_slice() {
            [one] if *one == from.name => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    throughout(
        "the evicted and the unmanaged Deployments stay",
        Duration::from_secs(5),
        async || {
            if !fleet.has_copy(from).await? {
                return Err("the only managed Deployment was deleted".to_owned());
            }
            for member in &others {
                let copy = fleet.copies(member).get("web").await;
                let copy = copy.map_err(|error| error.to_string())?;
                let labels = copy.metadata.labels.unwrap_or_default();
                if labels.get("owner").map(String::as_str) != Some("somebody") {
                    return Err(format!("it was adopted in {}", member.name));
                }
            }
            Ok(())
        },
    )
    .await;

    for member in &others {
        let api = fleet.copies(member);
        api.delete("web", &DeleteParams::background())
            .await
            .unwrap();
    }
    let to = fleet.settled(Some(&from.name)).await;
    // Fields that a webhook in the member adds are left alone, and do not block the eviction.
    let mutated = json!({"metadata": {"annotations": {"webhook.example.io/injected": "yes"}},
        "spec": {"template": {"metadata": {"annotations": {"webhook.example.io/injected": "yes"}}}}});
    let api = fleet.copies(fleet.member(&to));
    api.patch("web", &PatchParams::default(), &Patch::Merge(&mutated))
        .await
        .unwrap();
    fleet.pruned(from).await;
    assert_eq!(fleet.settled(Some(&from.name)).await, to);
    let copy = api.get("web").await.unwrap();
    let notes = copy.metadata.annotations.unwrap_or_default();
    assert!(
        notes.contains_key("webhook.example.io/injected"),
        "{notes:?}"
    );
    fleet.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_fails_where_it_is_moves() {
    let failover = json!({"application": {
        "decisionConditions": {"tolerationSeconds": 2},
        "purgeMode": "Gracefully", "gracePeriodSeconds": 300,
        "statePreservation": {"rules": [{"aliasLabelName": "resume/replicas", "jsonPath": "{.replicas}"}]}}});
    // All members are simulated, because the test may freeze any of them.
    let first = Target::simulated("alpha", "eu-west-1").await;
    let fleet = Fleet::in_one_of(first, &json!({"failover": failover})).await;
    // If the replacement is slow, it fails over too, and a third Deployment starts before the others are deleted.
    fleet.witness.allow(Limits {
        replicas: 6,
        may_end: false,
    });
    let endpoint = fleet.control_plane.admin_endpoint();
    let mut connection = endpoint.connect().await.unwrap();
    let works = "/apis/work.karmada.io/v1alpha1/works";
    let mut works = Watch::open(&mut connection, works).await.unwrap();
    let from = &fleet.members[fleet.from];
    // With the member's controllers frozen, the next rollout never becomes ready there.
    from.member()
        .switches
        .change(|state| state.frozen = true)
        .unwrap();
    let change = json!({"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}});
    fleet.change(&change).await;
    let to = fleet.settled(Some(&from.name)).await;
    assert_ne!(to, from.name);
    // The replacement carries the preserved state as a label while the eviction lasts.
    hears(&mut works, "a Work has the preserved state", |work| {
        let copy = &work["spec"]["workload"]["manifests"][0];
        copy["metadata"]["labels"]["resume/replicas"].is_string()
    })
    .await;
    fleet.pruned(from).await;
    fleet.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn where_never_two_may_run_the_old_copy_goes_first_and_leaves_its_state() {
    let rules =
        json!({"rules": [{"aliasLabelName": "resume/replicas", "jsonPath": "{.replicas}"}]});
    let failover = json!({"cluster": {"purgeMode": "Directly", "statePreservation": rules}});
    let fleet = Fleet::start(&json!({"failover": failover})).await;
    fleet.witness.allow(Limits {
        replicas: 2,
        may_end: true,
    });
    let endpoint = fleet.control_plane.admin_endpoint();
    let mut connection = endpoint.connect().await.unwrap();
    let works = "/apis/work.karmada.io/v1alpha1/works";
    let mut works = Watch::open(&mut connection, works).await.unwrap();
    let from = &fleet.members[fleet.from];
    fleet.taint(&from.name, &emptied()).await;
    hears(&mut works, "a Work has the preserved state", |work| {
        let copy = &work["spec"]["workload"]["manifests"][0];
        copy["metadata"]["labels"]["resume/replicas"] == "2"
    })
    .await;
    let to = fleet.settled(Some(&from.name)).await;
    arrives(fleet.member(&to), "web", 2).await;
    fleet.pruned(from).await;
    fleet.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_never_purged_stays_until_somebody_lets_it_go() {
    let failover = json!({"application": {
        "decisionConditions": {"tolerationSeconds": 2}, "purgeMode": "Never"}});
    let first = Target::simulated("alpha", "eu-west-1").await;
    let fleet = Fleet::in_one_of(first, &json!({"failover": failover})).await;
    // If the replacement is slow, it fails over too, so there may be three Deployments.
    fleet.witness.allow(Limits {
        replicas: 6,
        may_end: false,
    });
    let from = &fleet.members[fleet.from];
    from.member()
        .switches
        .change(|state| state.frozen = true)
        .unwrap();
    let change = json!({"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}});
    fleet.change(&change).await;
    eventually("the replacement is healthy", ARRIVES * 2, async || {
        let binding = fleet.binding().await?;
        let placed = &binding["spec"]["clusters"][0]["name"];
        let items = binding["status"]["aggregatedStatus"].as_array();
        let mut items = items.into_iter().flatten();
        let is_well = |item: &Value| item["clusterName"] == *placed && item["health"] == "Healthy";
        if *placed != from.name.as_str() && items.any(is_well) {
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
            if fleet.has_copy(from).await? {
                Ok(())
            } else {
                Err("it was deleted".to_owned())
            }
        },
    )
    .await;
    fleet.let_go().await;
    fleet.pruned(from).await;
    fleet.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switched_off_nothing_moves_and_the_binding_says_so() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane.turns("alpha", "True", JOINS).await;
    let namespace = &member.namespace;
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    create(
        &control_plane,
        &deployments_path(namespace),
        &deployment(namespace, "web", 1),
    )
    .await;
    let policies =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies");
    let policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "web"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
            "failover": {"cluster": {"purgeMode": "Gracefully"}},
        },
    });
    create(&control_plane, &policies, &policy).await;
    arrives(&member, "web", 1).await;
    let path = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/web-deployment"
    );
    eventually("the binding reports it", ARRIVES, async || {
        let binding = control_plane.object(&path).await?;
        let conditions = binding["status"]["conditions"].to_string();
        if conditions.contains("Failover is disabled") {
            Ok(())
        } else {
            Err(conditions)
        }
    })
    .await;
}
