//! This build opens a data directory, a backup and an etcd prefix of each release, and finishes what was in progress.

use std::{fs, time::Duration};

use evenkeel_tests::{
    cloud::{Cloud, variables},
    harness::{ControlPlane, Target, Timings, eventually},
    wire::Endpoint,
};
use http::{Method, StatusCode};
use k8s_openapi::api::apps::v1::Deployment;
use kube::Api;
use serde_json::{Value, json};

use super::{
    Release, cloud,
    fixture::{Fixture, copy_folder},
    in_progress,
};
use crate::e2e::ARRIVES;

const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";
const BINDINGS: &str = "/apis/work.karmada.io/v1alpha2/namespaces/shop/resourcebindings";
const HOSTED_CLUSTER: &str = "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters/azure";
const TIMERS: &str = "failover.evenkeel.io/unhealthy";
const MEMORY: &str = "placement.evenkeel.io/memory";

/// The long grace period keeps the clusters Ready until their agents start.
const TIMINGS: Timings = Timings {
    monitor_grace: Duration::from_mins(2),
    startup_grace: Duration::from_mins(2),
    ..Timings::SHORT
};

macro_rules! upgrades {
    ($($test:ident: $release:ident, $open:ident;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            if let Some(fixture) = Fixture::at_recorded_time(Release::$release, "state.tar.gz", module_path!(), stringify!($test)) {
                $open(&fixture).await;
            }
        }
    )*};
}

upgrades! {
    from_a_data_directory_of_0_1: V0_1, open_data_directory;
    from_a_backup_of_0_1: V0_1, open_backup;
    from_an_etcd_prefix_of_0_1: V0_1, open_etcd_prefix;
    from_a_data_directory_of_0_2: V0_2, open_data_directory;
    from_a_backup_of_0_2: V0_2, open_backup;
    from_an_etcd_prefix_of_0_2: V0_2, open_etcd_prefix;
    from_a_data_directory_of_0_3: V0_3, open_data_directory;
    from_a_backup_of_0_3: V0_3, open_backup;
    from_an_etcd_prefix_of_0_3: V0_3, open_etcd_prefix;
    from_a_data_directory_of_0_4: V0_4, open_data_directory;
    from_a_backup_of_0_4: V0_4, open_backup;
    from_an_etcd_prefix_of_0_4: V0_4, open_etcd_prefix;
}

async fn open_data_directory(fixture: &Fixture) {
    let (mut control_plane, cloud) = prepare(fixture).await;
    copy_folder(&fixture.path("data"), &control_plane.data_dir());
    control_plane.restart().await;
    verify(fixture, &mut control_plane, &cloud).await;
}

async fn open_backup(fixture: &Fixture) {
    let (mut control_plane, cloud) = prepare(fixture).await;
    let backup = fixture.path("backup");
    control_plane.command(&["restore", "--from", backup.to_str().unwrap()]);
    // A backup holds only the store, so the operator restores the CA separately.
    let pki = control_plane.data_dir().join("pki");
    copy_folder(&fixture.path("data/pki"), &pki);
    control_plane.restart().await;
    verify(fixture, &mut control_plane, &cloud).await;
}

async fn open_etcd_prefix(fixture: &Fixture) {
    let etcd = fixture.start_etcd("etcd.json").await;
    // The data directory stays empty, so the CA has to come from etcd.
    let (mut control_plane, cloud) = prepare(fixture).await;
    let store = format!("{}/fleet", etcd.flag());
    control_plane.restart_with(&store).await;
    verify(fixture, &mut control_plane, &cloud).await;
}

/// Returns a stopped control plane with an empty data directory, and the cloud that it is configured to use.
async fn prepare(fixture: &Fixture) -> (ControlPlane, Cloud) {
    let operation = &fixture.objects[HOSTED_CLUSTER]["status"]["operation"];
    let id = operation["id"].as_str().unwrap();
    let (cloud, address) = cloud::replay(&fixture.cloud_writes, id).await;
    let key_file = format!(
        "--encryption-key-file={}",
        fixture.path("encryption.key").display()
    );
    // The removal that is in progress has to wait for its agent, however slow the machine is.
    let removal = "--cluster-removal-timeout=10m";
    let mut flags = vec!["--failover", "--hosted-refresh-interval=1s", removal];
    flags.extend((fixture.release != Release::V0_1).then_some(key_file.as_str()));
    let mut control_plane = ControlPlane::start_with_env(variables(address), TIMINGS, &flags).await;
    control_plane.kill();
    fs::remove_dir_all(control_plane.data_dir()).unwrap();
    fs::create_dir(control_plane.data_dir()).unwrap();
    (control_plane, cloud)
}

async fn verify(fixture: &Fixture, control_plane: &mut ControlPlane, cloud: &Cloud) {
    assert_unchanged(fixture, control_plane, "/").await;
    assert_credentials_keep_their_access(fixture, control_plane).await;
    assert_hosted_operation_completes(fixture, control_plane, cloud).await;
    // The controllers have now reconciled the objects. Without agents, no binding or Work may have changed.
    assert_unchanged(fixture, control_plane, "/apis/work.karmada.io/").await;
    assert_view_reads_no_works(control_plane).await;
    assert_failover_timer_continues(fixture, control_plane).await;
    assert_eviction_and_removal_complete(fixture, control_plane).await;
}

/// In 0.1.0 it did, and a Work can hold a Secret.
async fn assert_view_reads_no_works(control_plane: &ControlPlane) {
    let path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/view";
    let rules = control_plane.object(path).await.unwrap()["rules"].to_string();
    assert!(rules.contains("\"resourcebindings\""), "{rules}");
    assert!(!rules.contains("\"works"), "{rules}");
}

/// Reads the recorded objects below a path with the released `admin.kubeconfig`, and compares them with the recording.
async fn assert_unchanged(fixture: &Fixture, control_plane: &ControlPlane, prefix: &str) {
    let admin = fixture.client(control_plane, Some(&fixture.admin_identity()));
    let mut connection = admin.connect().await.unwrap();
    let mut differences = Vec::new();
    for (path, recorded) in &fixture.objects {
        if !path.starts_with(prefix) {
            continue;
        }
        let response = connection.get(path).await.unwrap();
        assert_eq!(response.code, StatusCode::OK, "{path}: {}", response.text());
        let current = response.json().unwrap();
        compare(
            path,
            &without_moved_fields(recorded, &current),
            &current,
            &mut differences,
        );
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns the JSON in an annotation.
fn record_in(object: &Value, annotation: &str) -> Value {
    serde_json::from_str(
        object["metadata"]["annotations"][annotation]
            .as_str()
            .unwrap_or_default(),
    )
    .unwrap_or_default()
}

/// Returns whether the planner's record has a value, as one of its parts or as the division before a move.
fn has_part(memory: &Value, part: &Value) -> bool {
    let parts = [memory, &memory["before"]]
        .into_iter()
        .filter_map(Value::as_object);
    parts
        .flat_map(serde_json::Map::values)
        .any(|known| known == part)
}

/// Returns a recorded object without the values that the migration has moved, if they are at their new place.
fn without_moved_fields(recorded: &Value, current: &Value) -> Value {
    let mut rest = recorded.clone();
    let memory = record_in(current, MEMORY);
    if let Some(Value::Object(annotations)) = rest.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, text| match record_in(recorded, key) {
            Value::Object(parts) if key == MEMORY => {
                let mut parts = parts.iter().filter(|(name, _)| *name != "version");
                !parts.all(|(_, part)| has_part(&memory, part))
            }
            json => {
                let list: Value = text.as_str().unwrap().split(',').collect();
                let is_moved = [&json, &*text, &list]
                    .iter()
                    .any(|form| has_part(&memory, form));
                !(is_moved && current["metadata"]["annotations"].get(key).is_none())
            }
        });
    }
    // Only the bindings keep the claim marks.
    if rest["kind"] == "Deployment" {
        let is_mark = |key: &str| key.contains("propagationpolicy.karmada.io/");
        let metadata = rest["metadata"].as_object_mut().unwrap();
        for field in ["labels", "annotations"] {
            if let Some(Value::Object(mut entries)) = metadata.remove(field) {
                entries.retain(|key, _| !is_mark(key));
                if !entries.is_empty() {
                    metadata.insert(field.to_owned(), entries.into());
                }
            }
            assert!(
                !is_mark(&current["metadata"][field].to_string()),
                "{current}"
            );
        }
    }
    if let Some(Value::Object(metadata)) = rest.pointer_mut("/spec/object/metadata")
        && let Some(inputs) = metadata.remove("renderInputs")
    {
        assert_eq!(
            current["spec"]["renderInputs"]["authorship"],
            inputs["authorship"]
        );
    }
    rest
}

/// Lists the recorded values that `current` lacks. New fields and conditions are compatible, and so is a change of wording.
fn compare(path: &str, recorded: &Value, current: &Value, differences: &mut Vec<String>) {
    const VOLATILE: [&str; 8] = [
        ".metadata.resourceVersion",
        ".metadata.managedFields",
        ".status.lastRefreshTime",
        // Like a resourceVersion, this one advances with each write of the status.
        ".status.lastRevision",
        ".message",
        // A condition gets a new update time with a new message. Its transition time must stay.
        ".lastUpdateTime",
        // This kubeconfig holds the address of the server, whose port is a new one.
        "/cluster-info.data.kubeconfig",
        // The timer goes on, which `assert_failover_timer_continues` checks.
        TIMERS,
    ];
    let is_conflict_text = path.contains(".status.conflicts[") && path.ends_with("].reason");
    // The built-in roles are updated at the start, which `trust::authorship` checks.
    let is_built_in_role = [
        "view",
        "edit",
        "admin",
        "system:aggregate-to-view",
        "system:aggregate-to-edit",
        "system:aggregate-to-admin",
        "evenkeel:upgrade-approver",
    ]
    .iter()
    .any(|role| path.ends_with(&format!("/clusterroles/{role}.rules")));
    if is_conflict_text || is_built_in_role || VOLATILE.iter().any(|suffix| path.ends_with(suffix))
    {
        return;
    }
    match (recorded, current) {
        (Value::Object(fields), Value::Object(_)) => {
            // A new wording of the condition Scheduled renews that time.
            let is_reworded =
                recorded["conditions"][0]["message"] != current["conditions"][0]["message"];
            for (name, value) in fields
                .iter()
                .filter(|(name, _)| !is_reworded || *name != "lastScheduledTime")
            {
                compare(
                    &format!("{path}.{name}"),
                    value,
                    &current[name],
                    differences,
                );
            }
        }
        (Value::Array(items), Value::Array(others))
            if items.len() == others.len()
                || (path.ends_with(".conditions") && items.len() < others.len()) =>
        {
            for (index, (item, other)) in items.iter().zip(others).enumerate() {
                compare(&format!("{path}[{index}]"), item, other, differences);
            }
        }
        _ if recorded == current => {}
        _ => differences.push(format!("{path} was {recorded} and is now {current}")),
    }
}

async fn assert_credentials_keep_their_access(fixture: &Fixture, control_plane: &ControlPlane) {
    let get =
        async |client: &Endpoint, path: &str| client.once(Method::GET, path, None).await.unwrap();
    let reader = Endpoint {
        bearer: Some(fixture.service_account_token.clone()),
        ..fixture.client(control_plane, None)
    };
    for (path, code) in [("configmaps/settings", 200), ("secrets/database", 403)] {
        let response = get(&reader, &format!("/api/v1/namespaces/shop/{path}")).await;
        assert_eq!(response.code, code, "{path}: {}", response.text());
    }
    for (cluster, code) in [("alpha", 200), ("removed", 403)] {
        let agent = fixture.client(control_plane, Some(&fixture.agent_identity(cluster)));
        let works = format!("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{cluster}/works");
        let response = get(&agent, &works).await;
        assert_eq!(response.code, code, "{cluster}: {}", response.text());
        // These words are protocol: an agent recognizes its removal by them.
        let reports_removal = response.text().contains("was removed from the fleet");
        assert_eq!(reports_removal, code == 403, "{}", response.text());
    }
}

pub(super) async fn wait_for(
    control_plane: &ControlPlane,
    path: &str,
    what: &str,
    test: fn(&Value) -> bool,
) {
    eventually(what, ARRIVES, async || {
        let object = control_plane.object(path).await?;
        test(&object).then_some(()).ok_or(object.to_string())
    })
    .await;
}

async fn assert_hosted_operation_completes(
    fixture: &Fixture,
    control_plane: &ControlPlane,
    cloud: &Cloud,
) {
    eventually("the stored operation ID is polled", ARRIVES, async || {
        let log = cloud.log();
        let mut polls = log
            .iter()
            .filter(|entry| entry.path.contains("/operations/"));
        let found = polls.any(|entry| entry.status == 200);
        found.then_some(()).ok_or(format!("{log:?}"))
    })
    .await;
    cloud.finish(cloud::CLUSTER).unwrap();
    let refresh = json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": "upgraded"}}});
    let mut admin = control_plane.admin_endpoint().connect().await.unwrap();
    admin.patch(HOSTED_CLUSTER, &refresh).await.unwrap();
    let what = "the hosted operation succeeds";
    wait_for(control_plane, HOSTED_CLUSTER, what, |hosted| {
        let status = &hosted["status"];
        status["operation"]["outcome"] == "Succeeded"
            && status["aksStatus"]["syncedSpec"]["tags"]["team"] == "b"
    })
    .await;

    // The disputed node count is still a conflict: it was neither adopted nor pushed, and no request was repeated.
    let recorded = &fixture.objects[HOSTED_CLUSTER];
    let current = control_plane.object(HOSTED_CLUSTER).await.unwrap();
    for pointer in [
        "/spec",
        "/status/operation/token",
        "/status/conflicts/0/path",
        "/status/aksStatus/syncedSpec/nodePools/1/disputed",
    ] {
        let expected = recorded.pointer(pointer).expect(pointer);
        assert_eq!(current.pointer(pointer), Some(expected), "{pointer}");
    }
    let mut writes = cloud.log();
    writes.retain(|entry| entry.method != "GET" && entry.path.starts_with("/subscriptions/"));
    assert!(writes.is_empty(), "{writes:?}");
}

/// The timer pauses until the agent reports again, and keeps the time that it counted before the upgrade.
async fn assert_failover_timer_continues(fixture: &Fixture, control_plane: &ControlPlane) {
    let path = format!("{BINDINGS}/unhealthy-deployment");
    let recorded = record_in(&fixture.objects[&path], TIMERS)["alpha"].take();
    eventually("the failover timer is kept", ARRIVES, async || {
        let timer =
            record_in(&control_plane.object(&path).await?, MEMORY)["timers"]["alpha"].take();
        let is_kept = timer["health"] == "Unhealthy" && timer["since"] == recorded["since"];
        let has_paused = timer["health"] == "Unknown"
            && timer["unhealthySeconds"].as_i64() > recorded["unhealthySeconds"].as_i64();
        (is_kept || has_paused)
            .then_some(())
            .ok_or(timer.to_string())
    })
    .await;
}

async fn assert_eviction_and_removal_complete(fixture: &Fixture, control_plane: &mut ControlPlane) {
    let alpha = fixture.start_member("alpha", false).await;
    let beta = fixture.start_member("beta", false).await;
    let leaving = fixture.start_member("leaving", false).await;
    let _agents =
        [&alpha, &beta, &leaving].map(|member| fixture.start_agent(control_plane, member));

    let mut on_alpha = vec![("divided", 3), ("evicted", 2), ("unhealthy", 2)];
    let mut on_beta = vec![("divided", 1)];
    let mut gamma = None;
    if fixture.release != Release::V0_1 {
        in_progress::assert_ca_rotation_waits(control_plane);
        on_alpha.extend([("drained", 1), ("staged", 1)]);
        on_alpha.sort_unstable();
        on_beta.push(("staged", 1));
        let member = fixture.start_member("gamma", false).await;
        gamma = Some((fixture.start_agent(control_plane, &member), member));
    }
    wait_for_deployments(fixture, &alpha, &on_alpha).await;
    // 0.4.0 has stored the deletion of that Work with `preserveResourcesOnDeletion`, because no other cluster runs it.
    let left_behind: &[_] = if fixture.release == Release::V0_4 {
        &[("retired", 1)]
    } else {
        &[]
    };
    wait_for_deployments(fixture, &leaving, left_behind).await;
    wait_for(control_plane, CLUSTERS, "the removal ends", |list| {
        let clusters = list["items"].as_array().into_iter().flatten();
        let names = clusters.map(|cluster| &cluster["metadata"]["name"]);
        names
            .filter(|name| *name != "gamma")
            .eq(&[json!("alpha"), json!("beta")])
    })
    .await;

    // A cluster whose member lacks an object stays paused for most of a minute, because that object may have moved.
    let what = "the members are compared with a restored store";
    eventually(what, 3 * ARRIVES, async || {
        let clusters = control_plane.object(CLUSTERS).await?.to_string();
        let is_compared = !clusters.contains("delivery.evenkeel.io/restored");
        is_compared.then_some(()).ok_or("one is marked".to_owned())
    })
    .await;

    // After a start, evictions wait for one grace period. The agents run now, so that period can be short.
    let grace = "--cluster-monitor-grace-period";
    control_plane.restart_without(&format!("{grace}=2m")).await;
    control_plane.restart_with(&format!("{grace}=4s")).await;
    wait_for_deployments(fixture, &beta, &on_beta).await;
    let binding = format!("{BINDINGS}/evicted-deployment");
    wait_for(control_plane, &binding, "the eviction ends", |binding| {
        binding["spec"]["gracefulEvictionTasks"][0].is_null()
    })
    .await;
    if let Some((_agent, gamma)) = &gamma {
        // The drain ends.
        wait_for_deployments(fixture, gamma, &[]).await;
        in_progress::assert_rollout_completes(control_plane, &beta).await;
        in_progress::assert_ca_rotation_completes(control_plane).await;
    }
}

/// Waits until a member runs exactly these Deployments with these replicas. None of them may have been recreated.
async fn wait_for_deployments(fixture: &Fixture, member: &Target, expected: &[(&str, i32)]) {
    let api = Api::<Deployment>::namespaced(member.client.clone(), "shop");
    let what = format!("{} runs {expected:?}", member.name);
    eventually(&what, ARRIVES, async || {
        let list = api.list(&kube::api::ListParams::default()).await.unwrap();
        let mut found = Vec::new();
        for deployment in &list {
            let name = deployment.metadata.name.as_deref().unwrap();
            let path = format!("/apis/apps/v1/namespaces/shop/deployments/{name}");
            let uid = fixture.members[&member.name][&path]["metadata"]["uid"].as_str();
            assert_eq!(deployment.metadata.uid.as_deref(), uid, "{name}");
            found.push((name, deployment.spec.replicas.unwrap()));
        }
        let matches = found == expected;
        matches.then_some(()).ok_or(format!("{found:?}"))
    })
    .await;
}
