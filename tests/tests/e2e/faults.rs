//! Delivery while the control plane, an agent or a member's API server fails, and while other clients write the same objects.
//! Some tests cite the Karmada issue in which users reported the case.

use std::time::Duration;

use evenkeel_tests::{
    harness::{FakeTime, Folder, Target, eventually, throughout},
    member::{front::Network, webhook},
};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES,
    fleet::{CONTROL_PLANE, Fleet},
    propagation::{wait_for_deployment, wait_for_revision},
};

/// The number of times that a test kills a process.
const ROUNDS: usize = 4;

fn divided() -> Value {
    json!({"placement": {"replicaScheduling": {
        "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}}})
}

fn only_cluster(cluster: &str) -> Value {
    json!({"placement": {"clusterAffinity": {"clusterNames": [cluster]}}})
}

fn version(number: usize) -> Value {
    json!({"spec": {"template": {"metadata": {"annotations": {"version": number.to_string()}}}}})
}

/// Returns the `version` annotation of the pod template in a member.
async fn version_of(fleet: &Fleet, member: &Target) -> Result<Option<String>, String> {
    let workload = fleet.deployments(member).get_opt("web").await;
    let workload = workload.map_err(|error| error.to_string())?;
    let template = workload.and_then(|workload| workload.spec.template.metadata);
    Ok(template.and_then(|metadata| metadata.annotations?.get("version").cloned()))
}

async fn wait_for_version(fleet: &Fleet, members: &[Target], expected: usize) {
    let expected = expected.to_string();
    eventually("all members have the new version", ARRIVES, async || {
        for member in members {
            let version = version_of(fleet, member).await?;
            if version.as_ref() != Some(&expected) {
                return Err(format!("{} has {version:?}", member.name));
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_completes_despite_repeated_kills_of_the_control_plane() {
    let mut fleet = Fleet::with_policy(6, &divided(), 6).await;
    for member in &fleet.members {
        wait_for_deployment(member, "web", 2).await;
    }
    for round in 1..=ROUNDS {
        fleet.patch_template(&version(round)).await;
        // Kill the control plane at a random point of the rollout.
        let moment = Duration::from_micros(rand::random_range(0..60_000));
        tokio::time::sleep(moment).await;
        fleet.control_plane.kill();
        fleet.control_plane.restart().await;
    }
    wait_for_version(&fleet, &fleet.members, ROUNDS).await;
    let kubectl = fleet.control_plane.kubectl();
    let output = kubectl
        .ok(&[
            "rollout",
            "status",
            "deployment/web",
            "-n",
            &fleet.namespace,
            "--timeout=30s",
        ])
        .await;
    assert!(output.contains("successfully rolled out"), "{output}");
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_is_killed_during_an_apply_resumes() {
    let alpha = Target::breakable("alpha").await;
    let mut fleet = Fleet::with_first_member(alpha, 2, &only_cluster("alpha"), 2).await;
    wait_for_deployment(&fleet.members[0], "web", 2).await;
    let slow = |fleet: &Fleet, network: Network| {
        let switches = fleet.members[0].switches();
        switches.change(|state| state.network = network).unwrap();
    };
    for round in 1..=ROUNDS {
        // Slow responses make the kill fall between two of the agent's requests.
        slow(&fleet, Network::Slow(Duration::from_millis(40)));
        fleet.patch_template(&version(round)).await;
        let moment = Duration::from_millis(rand::random_range(0..250));
        tokio::time::sleep(moment).await;
        fleet.agents[0].kill();
        slow(&fleet, Network::Open);
        fleet.agents[0].restart();
    }
    wait_for_version(&fleet, &fleet.members[..1], ROUNDS).await;
    // The last rollout continues in the member.
    eventually("its replicas are available", ARRIVES, async || match fleet
        .available_members()
        .await?
    {
        1 => Ok(()),
        serving => Err(format!("{serving} members have all replicas")),
    })
    .await;
    fleet.invariants.assert_holds().await;
}

/// Drift that happens in a member during an outage must be corrected afterwards (Karmada issue 2863).
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_synced_after_an_outage_of_its_api_server() {
    let fleet = Fleet::with_policy(6, &divided(), 6).await;
    for member in &fleet.members {
        wait_for_deployment(member, "web", 2).await;
    }
    let switches = &fleet.members[1].member().switches;
    switches
        .change(|state| state.network = Network::Refuse)
        .unwrap();
    fleet.patch_template(&version(1)).await;
    for at in [0, 2] {
        wait_for_version(&fleet, &fleet.members[at..=at], 1).await;
    }
    // `kubectl rollout status` must not report success while one cluster still has the previous version.
    let path = crate::e2e::propagation::deployments_path(&fleet.namespace);
    let template = fleet
        .control_plane
        .object(&format!("{path}/web"))
        .await
        .unwrap();
    let generation = &template["metadata"]["generation"];
    assert_ne!(
        &template["status"]["observedGeneration"], generation,
        "{template}"
    );
    // Meanwhile a user scales the Deployment down in the member.
    let member = fleet.members[1].member();
    let table = member.registry.table();
    let kind = table.find_kind("apps", "Deployment").unwrap();
    let scaled_down = json!({"spec": {"replicas": 1}});
    let namespace = Some(fleet.namespace.as_str());
    let written = member
        .client
        .patch_merge(kind, namespace, "web", None, &scaled_down, "somebody");
    written.await.unwrap();
    switches
        .change(|state| state.network = Network::Open)
        .unwrap();
    wait_for_version(&fleet, &fleet.members, 1).await;
    wait_for_deployment(&fleet.members[1], "web", 2).await;
    fleet.invariants.assert_holds().await;
}

/// A status change during an outage of the control plane must be reported afterwards (Karmada issue 4991).
#[tokio::test(flavor = "multi_thread")]
async fn a_status_change_during_a_control_plane_outage_is_reported() {
    // The member is always simulated, because the test freezes its controllers.
    let alpha = Target::simulated("alpha", "eu-west-1").await;
    let mut fleet = Fleet::with_first_member(alpha, 2, &only_cluster("alpha"), 2).await;
    let wait_for_health = async |fleet: &Fleet, expected: bool| {
        eventually(&format!("healthy: {expected}"), ARRIVES, async || {
            let binding = fleet.binding().await?;
            let item = &binding["status"]["aggregatedStatus"][0];
            if item["applied"] == true && (item["health"] == "Healthy") == expected {
                Ok(())
            } else {
                Err(item.to_string())
            }
        })
        .await;
    };
    wait_for_health(&fleet, true).await;
    let freeze = |fleet: &Fleet, frozen: bool| {
        let switches = &fleet.members[0].member().switches;
        switches.change(|state| state.frozen = frozen).unwrap();
    };
    freeze(&fleet, true);
    fleet.patch_template(&version(1)).await;
    wait_for_health(&fleet, false).await;
    fleet.control_plane.kill();
    freeze(&fleet, false);
    eventually("it is available again", ARRIVES, async || {
        match fleet.available_members().await? {
            1 => Ok(()),
            serving => Err(format!("available in {serving} members")),
        }
    })
    .await;
    fleet.control_plane.restart().await;
    wait_for_health(&fleet, true).await;
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_of_another_manager_is_reported_and_not_overwritten() {
    let fleet = Fleet::with_policy(2, &only_cluster("alpha"), 5).await;
    let member = &fleet.members[0];
    wait_for_deployment(member, "web", 2).await;
    let api = fleet.deployments(member);
    let scaled = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 5}});
    let other = PatchParams::apply("gitops").force();
    api.patch("web", &other, &Patch::Apply(&scaled))
        .await
        .unwrap();
    let works = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-alpha/works";
    eventually(
        "the Work names the field and its manager",
        ARRIVES,
        async || {
            let works = fleet.control_plane.object(works).await?;
            let text = works["items"].to_string();
            if text
                .contains(r#"another field manager owns .spec.replicas (conflict with \"gitops\")"#)
            {
                Ok(())
            } else {
                Err(text)
            }
        },
    )
    .await;
    throughout("it is not reverted", Duration::from_secs(2), async || {
        let workload = api.get("web").await.map_err(|error| error.to_string())?;
        match workload.spec.replicas {
            Some(5) => Ok(()),
            now => Err(format!("{now:?} replicas")),
        }
    })
    .await;
    fleet
        .patch_policy(&json!({"conflictResolution": "Overwrite"}))
        .await;
    wait_for_deployment(member, "web", 2).await;
    fleet.invariants.assert_holds().await;
}

/// The agent and a member's mutating webhook must not overwrite each other in a loop (Karmada issues 3410 and 3248).
#[tokio::test(flavor = "multi_thread")]
async fn mutations_by_a_members_webhook_cause_no_update_loop() {
    // The member is always simulated, because a webhook in a real cluster would affect its other users.
    let alpha = Target::simulated("alpha", "eu-west-1").await;
    let fleet = Fleet::with_first_member(alpha, 2, &only_cluster("alpha"), 2).await;
    let member = &fleet.members[0];
    wait_for_deployment(member, "web", 2).await;
    // The webhook would mutate the controller's write of the first revision too, which makes a further revision.
    wait_for_revision(&fleet.deployments(member), "web", "1").await;
    let switches = &member.member().switches;
    switches.change(|state| state.webhook = true).unwrap();
    fleet.patch_template(&version(1)).await;
    wait_for_version(&fleet, &fleet.members[..1], 1).await;
    let api = fleet.deployments(member);
    let images = async || {
        let workload = api.get("web").await.map_err(|error| error.to_string())?;
        let containers = workload.spec.template.spec.map(|pod| pod.containers);
        let mut images = containers
            .into_iter()
            .flatten()
            .filter_map(|container| container.image);
        let mirrored = images.all(|image| image.starts_with(webhook::MIRROR));
        Ok::<_, String>((workload.metadata.generation, mirrored))
    };
    eventually("the workload is healthy", ARRIVES, async || {
        let binding = fleet.binding().await?;
        match &binding["status"]["aggregatedStatus"][0]["health"] {
            health if health == "Healthy" => Ok(()),
            _ => Err(binding["status"].to_string()),
        }
    })
    .await;
    wait_for_revision(&api, "web", "2").await;
    let (generation, mirrored) = images().await.unwrap();
    assert!(mirrored);
    throughout(
        "the generation stays the same",
        Duration::from_secs(3),
        async || match images().await? {
            now if now == (generation, true) => Ok(()),
            now => Err(format!("{now:?}, and it was {generation:?}")),
        },
    )
    .await;
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_placement_change_keeps_the_old_cluster_until_the_new_one_is_healthy() {
    let fleet = Fleet::with_policy(2, &only_cluster("alpha"), 4).await;
    wait_for_deployment(&fleet.members[0], "web", 2).await;
    fleet.wait_until_settled(None).await;
    // Keep the workload from becoming ready in the new cluster for now.
    let switches = &fleet.members[1].member().switches;
    switches.change(|state| state.frozen = true).unwrap();
    fleet.patch_policy(&only_cluster("beta")).await;
    wait_for_deployment(&fleet.members[1], "web", 2).await;
    throughout(
        "the old cluster stays available",
        Duration::from_secs(3),
        async || match fleet.available_members().await? {
            1 => Ok(()),
            serving => Err(format!("available in {serving} members")),
        },
    )
    .await;
    switches.change(|state| state.frozen = false).unwrap();
    fleet.wait_until_pruned(&fleet.members[0]).await;
    assert_eq!(fleet.available_members().await, Ok(1));
    fleet.invariants.assert_holds().await;
}

/// A wrong clock in a member must not cause an eviction or a deletion.
#[tokio::test(flavor = "multi_thread")]
async fn clock_skew_in_a_member_does_not_affect_its_workloads() {
    let fleet = Fleet::with_policy(6, &divided(), 6).await;
    for member in &fleet.members {
        wait_for_deployment(member, "web", 2).await;
    }
    for (round, offset) in [(1, 7200), (2, -7200), (3, 0)] {
        let switches = &fleet.members[1].member().switches;
        switches
            .change(|state| state.clock_offset_seconds = offset)
            .unwrap();
        fleet.patch_template(&version(round)).await;
        wait_for_version(&fleet, &fleet.members, round).await;
        eventually("all replicas are available", ARRIVES, async || match fleet
            .available_members()
            .await?
        {
            3 => Ok(()),
            serving => Err(format!("available in {serving} members")),
        })
        .await;
    }
    assert_eq!(fleet.evicting_clusters().await, Ok(Vec::new()));
    fleet.invariants.assert_holds().await;
}

/// The clocks of a running agent and control plane jump forwards, backwards, and to before their start. A larger jump
/// backwards would make the certificates not yet valid.
#[tokio::test(flavor = "multi_thread")]
async fn clock_jumps_cause_no_unknown_clusters_and_no_evictions() {
    let folder = Folder::new();
    let fake_clock = |program: &str| FakeTime::new(folder.path().join(program));
    let (control_plane, agent) = (fake_clock(CONTROL_PLANE), fake_clock("beta"));
    let variables = |program: &str| match program {
        CONTROL_PLANE => control_plane.variables(),
        "beta" => agent.variables(),
        _ => Vec::new(),
    };
    let (first, spec) = (Target::start("alpha").await, divided());
    let fleet = Fleet::with_env(first, 6, &spec, 6, variables).await;
    for member in &fleet.members {
        wait_for_deployment(member, "web", 2).await;
    }
    let steps = [
        ("+1h", "+0"),
        ("+0", "+1h"),
        ("-4m", "+0"),
        ("+0", "-4m"),
        ("+0", "+0"),
    ];
    for (round, (own, of_agent)) in (1..).zip(steps) {
        control_plane.set(own);
        agent.set(of_agent);
        fleet.patch_template(&version(round)).await;
        wait_for_version(&fleet, &fleet.members, round).await;
        // Five seconds exceed the grace period for missed heartbeats.
        throughout("all are Ready", Duration::from_secs(5), async || {
            for member in &fleet.members {
                match fleet.control_plane.readiness(&member.name).await? {
                    (status, _) if status == "True" => {}
                    (status, why) => return Err(format!("{} is {status}: {why}", member.name)),
                }
            }
            match fleet.evicting_clusters().await? {
                leaving if leaving.is_empty() => Ok(()),
                leaving => Err(format!("evicting from {leaving:?}")),
            }
        })
        .await;
    }
    eventually("all replicas are available", ARRIVES, async || match fleet
        .available_members()
        .await?
    {
        3 => Ok(()),
        serving => Err(format!("available in {serving} members")),
    })
    .await;
    fleet.invariants.assert_holds().await;
}
