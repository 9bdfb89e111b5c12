//! The costs of delivery that do not depend on the machine's speed.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use evenkeel_shared::well_known::WORK_ID_LABEL;
use evenkeel_tests::{
    clock,
    fleet::{metrics, objects},
    harness::{Agent, ControlPlane, Target, Timings, eventually, process::anonymous_resident},
};
use http::Method;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_mins(3);
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const BINDING: &str =
    "/apis/work.karmada.io/v1alpha2/namespaces/default/resourcebindings/web-deployment";
const WORKS: &str = "/apis/work.karmada.io/v1alpha1/works";

pub(super) async fn create(
    control_plane: &ControlPlane,
    path: &str,
    objects: impl IntoIterator<Item = Value>,
) {
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for object in objects {
        let response = connection.post(path, &object).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }
}

/// Creates Deployments, and waits until they and all earlier ones are healthy in the member.
async fn deliver(control_plane: &ControlPlane, numbers: Range<usize>) {
    let deployments = numbers.clone().map(|number| {
        let name = format!("web-{number}");
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
            "replicas": 0, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}}})
    });
    create(control_plane, DEPLOYMENTS, deployments).await;
    eventually("all Deployments are healthy", TIMEOUT, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let list = control_plane
            .object("/apis/work.karmada.io/v1alpha2/resourcebindings")
            .await?;
        let bindings = list["items"].as_array().unwrap().iter();
        let healthy = bindings
            .filter(|binding| binding["status"]["aggregatedStatus"][0]["health"] == "Healthy")
            .count();
        (healthy == numbers.end)
            .then_some(())
            .ok_or(format!("{healthy} are healthy"))
    })
    .await;
}

/// Starts a control plane that delivers all Deployments to one simulated member.
async fn start_fleet() -> (ControlPlane, Target, Agent) {
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let member = Target::simulated("north", "eu-west-1").await;
    let agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("north", "True", TIMEOUT)
        .await;
    let policy = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "all"},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "placement": {}}});
    create(
        &control_plane,
        "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies",
        [policy],
    )
    .await;
    (control_plane, member, agent)
}

/// Controllers skip most events of a status, but must see this one: Helm reads the records.
#[tokio::test(flavor = "multi_thread")]
async fn a_status_that_a_client_writes_to_the_history_is_repaired() {
    const RECORDS: &str = "/apis/apps/v1/namespaces/default/replicasets";
    let (control_plane, _member, _agent) = start_fleet().await;
    deliver(&control_plane, 0..1).await;
    counts(&control_plane).await;
    let record = control_plane.object(RECORDS).await.unwrap()["items"][0].take();
    let path = format!(
        "{RECORDS}/{}/status",
        record["metadata"]["name"].as_str().unwrap()
    );
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let wrong = json!({"status": {"replicas": 77}});
    let response = connection.patch(&path, &wrong).await.unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    eventually(
        "the record is repaired",
        Duration::from_secs(20),
        async || {
            let status = control_plane.object(&path).await?["status"].take();
            (status == record["status"])
                .then_some(())
                .ok_or(status.to_string())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_writes_and_the_agents_memory_for_a_deployment_are_bounded() {
    const MEASURED: usize = 400;
    let (control_plane, _member, mut agent) = start_fleet().await;
    // The first Works also fill buffers and load the program's pages.
    deliver(&control_plane, 0..100).await;

    let mut read = async || {
        (
            agent.process().resident() as f64,
            control_plane.metric("evenkeel_store_writes_total").await,
        )
    };
    let before = read().await;
    deliver(&control_plane, 100..100 + MEASURED).await;
    let after = read().await;
    let [bytes, writes] =
        [after.0 - before.0, after.1 - before.1].map(|total| total / MEASURED as f64);
    println!("{bytes:.0} bytes in the agent and {writes:.1} writes for each Deployment");
    // The margin covers what the allocator keeps in a run as short as this one.
    assert!(
        bytes < 9_000.0,
        "the agent grew by {bytes:.0} bytes for each Work"
    );
    // A slow machine joins fewer changes of the status into one write.
    assert!(writes < 25.0, "each Deployment took {writes:.1} writes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_is_held_once_however_many_clusters_get_it() {
    const CLUSTERS: usize = 40;
    const MAPS: usize = 15;
    const MANIFEST_BYTES: usize = 200_000;
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let clusters = (0..CLUSTERS).map(|index| objects::cluster(&format!("c{index}"), index));
    create(&control_plane, objects::CLUSTERS, clusters).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let status = json!({"status": {"apiEnablements": [{"groupVersion": "v1", "resources": [{"name": "configmaps", "kind": "ConfigMap"}]}],
        "conditions": [{"type": "Ready", "status": "True", "reason": "ClusterReady", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
    for index in 0..CLUSTERS {
        let response = connection
            .patch(&format!("{}/c{index}/status", objects::CLUSTERS), &status)
            .await
            .unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }
    let pid = control_plane.process().pid();
    let before = anonymous_resident(pid).unwrap() as f64;
    let text = |number: usize| format!("{number:05}").repeat(MANIFEST_BYTES / 5);
    let maps = (0..MAPS).map(|number| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("map-{number}")}, "data": {"text": text(number)}}));
    create(
        &control_plane,
        "/api/v1/namespaces/default/configmaps",
        maps,
    )
    .await;
    let policy = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "all"},
        "spec": {"resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap"}], "placement": {"clusterTolerations": [{"operator": "Exists"}]}}});
    create(
        &control_plane,
        "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies",
        [policy],
    )
    .await;
    let all_bytes = (CLUSTERS * MAPS * MANIFEST_BYTES) as f64;
    eventually("all Works are written", TIMEOUT, async || {
        // An unoptimized build may be too busy to answer in time.
        let stored = control_plane.try_metric("evenkeel_store_bytes").await?;
        (stored > all_bytes + (MAPS * MANIFEST_BYTES) as f64)
            .then_some(())
            .ok_or(format!("{stored} bytes"))
    })
    .await;

    // The recent events and the store's page cache take about 30 MB, whatever the number of Works.
    eventually(
        "the manifests take little memory",
        Duration::from_mins(1),
        async || {
            control_plane.object("/apis").await?;
            let grown = anonymous_resident(pid).unwrap() as f64 - before;
            (grown < 0.6 * all_bytes)
                .then_some(())
                .ok_or(format!("{grown} bytes for {all_bytes} of manifests"))
        },
    )
    .await;
    // The stored bytes include metadata, so the last Works may still be missing.
    let works = eventually("a cluster has all its Works", TIMEOUT, async || {
        let mut list = control_plane
            .object("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-c7/works")
            .await?;
        let works = std::mem::take(list["items"].as_array_mut().unwrap());
        let count = works.len();
        (count == MAPS)
            .then_some(works)
            .ok_or(format!("{count} Works"))
    })
    .await;
    let manifests = works
        .iter()
        .map(|work| &work["spec"]["workload"]["manifests"][0]);
    let is_whole = |manifest: &&Value| {
        let number = manifest["metadata"]["name"]
            .as_str()
            .unwrap()
            .strip_prefix("map-");
        number.is_some_and(|number| manifest["data"]["text"] == text(number.parse().unwrap()))
            && manifest["metadata"]["annotations"]["work.karmada.io/namespace"] == "karmada-es-c7"
    };
    assert_eq!(manifests.filter(is_whole).count(), MAPS);
}

/// The store's writes, the reconciles that schedule and render, those that only aggregate, and the objects that are decoded whole.
pub(super) async fn counts(control_plane: &ControlPlane) -> [usize; 4] {
    let read = async || {
        let response = control_plane
            .admin_endpoint()
            .once(Method::GET, "/metrics", None)
            .await;
        let text = response.unwrap().text();
        let [writes, reconciles, aggregations, decodes] = [
            "evenkeel_store_writes_total",
            "evenkeel_propagation_turns_total",
            "evenkeel_propagation_aggregations_total",
            "evenkeel_propagation_decodes_total",
        ]
        .map(|name| {
            metrics::sum(&text, name)
                .unwrap()
                .to_string()
                .parse::<usize>()
                .unwrap()
        });
        [writes, reconciles - aggregations, aggregations, decodes]
    };
    eventually("the control plane is idle", TIMEOUT, async || {
        let before = read().await;
        // A paced reconcile waits for up to 2.5 s.
        tokio::time::sleep(Duration::from_secs(3)).await;
        (read().await == before)
            .then_some(before)
            .ok_or("it is busy")
    })
    .await
}

/// Starts a control plane that delivers all Deployments to some clusters. One report changes the sum that a template shows.
pub(super) async fn start_without_agents(count: usize) -> ControlPlane {
    // The clusters have no agents, and stay Ready meanwhile.
    let timings = Timings {
        monitor_grace: Duration::from_mins(10),
        startup_grace: Duration::from_mins(10),
        ..Timings::DEFAULT
    };
    let control_plane = ControlPlane::start_with(timings, &[]).await;
    let clusters = (0..count).map(|index| objects::cluster(&format!("c{index}"), index));
    create(&control_plane, objects::CLUSTERS, clusters).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for index in 0..count {
        let (path, status) = (
            format!("{}/c{index}/status", objects::CLUSTERS),
            objects::status(clock::now(), 0),
        );
        assert!(
            connection
                .patch(&path, &status)
                .await
                .unwrap()
                .code
                .is_success()
        );
    }
    let policy = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "all"},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "placement": {}, "statusAggregation": "Sum"}});
    create(
        &control_plane,
        "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies",
        [policy],
    )
    .await;
    control_plane
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_delivery_writes_each_work_once() {
    let control_plane = start_without_agents(3).await;
    let [before, ..] = counts(&control_plane).await;
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 1,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}}});
    create(&control_plane, DEPLOYMENTS, [web]).await;
    // Beside the Works: the template, its ReplicaSet, the binding, its status and an event.
    assert_eq!(counts(&control_plane).await[0] - before, 3 + 5);
    let binding = control_plane.object(BINDING).await.unwrap();
    assert_eq!(binding["status"]["schedulerObservedGeneration"], 1);
    let works = control_plane.object(WORKS).await.unwrap()["items"].take();
    assert_eq!(works.as_array().unwrap().len(), 3);
    let event = control_plane
        .object("/api/v1/namespaces/default/events?fieldSelector=reason%3DScheduleBindingSucceed")
        .await;
    assert_eq!(
        event.unwrap()["items"][0]["involvedObject"]["uid"],
        binding["metadata"]["uid"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_is_rendered_once_and_a_report_neither_schedules_nor_renders() {
    const CLUSTERS: usize = 20;
    let mut control_plane = start_without_agents(CLUSTERS).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let mut last = counts(&control_plane).await;
    let mut increase = async || {
        let before = std::mem::replace(&mut last, counts(&control_plane).await);
        std::array::from_fn::<_, 4, _>(|at| last[at] - before[at])
    };

    // The user's text looks like what tells the Works apart.
    let pod = json!({"labels": {"app": "web"}, "annotations": {"work.karmada.io/namespace": "karmada-es-c0"}});
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 1,
        "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": pod, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}}});
    create(&control_plane, DEPLOYMENTS, [web]).await;
    let [writes, plans, aggregations, decodes] = increase().await;
    // Beside the Works: the template, its ReplicaSet, the binding, its status and an event.
    assert_eq!([writes, aggregations, decodes], [CLUSTERS + 5, 0, 3]);
    assert!(
        plans <= 3,
        "{plans} reconciles of the template and its namespace"
    );

    let list = control_plane.object(WORKS).await.unwrap();
    let works = list["items"].as_array().unwrap();
    let uids: BTreeSet<_> = works
        .iter()
        .map(|work| work["metadata"]["uid"].as_str())
        .collect();
    assert_eq!(uids.len(), CLUSTERS);
    for work in works {
        let (metadata, manifest) = (&work["metadata"], &work["spec"]["workload"]["manifests"][0]);
        assert_eq!(
            manifest["spec"]["template"]["metadata"]["annotations"],
            pod["annotations"]
        );
        assert_eq!(
            manifest["metadata"]["annotations"]["work.karmada.io/namespace"],
            metadata["namespace"]
        );
        assert_eq!(
            metadata["managedFields"][0]["fieldsV1"]["f:spec"]["f:workload"]["f:manifests"],
            json!({})
        );
        let id = metadata["labels"][WORK_ID_LABEL].as_str().unwrap();
        let selected = control_plane
            .object(&format!("{WORKS}?labelSelector={WORK_ID_LABEL}%3D{id}"))
            .await;
        assert_eq!(selected.unwrap()["items"], json!([work]));
    }

    let name = works[0]["metadata"]["name"].as_str().unwrap();
    let path =
        format!("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-c7/works/{name}/status");
    let report = |applied: &str| {
        json!({"status": {
            "conditions": [{"type": "Applied", "status": applied, "reason": "Reported", "message": "no", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            "manifestStatuses": [{"identifier": {"ordinal": 0, "version": "v1", "kind": "Deployment", "resource": "deployments", "name": "web"},
                "health": "Healthy", "status": {"replicas": 1, "readyReplicas": 1}}]}})
    };
    assert!(
        connection
            .patch(&path, &report("True"))
            .await
            .unwrap()
            .code
            .is_success()
    );
    // The Work, the binding and the template get a status.
    assert_eq!(increase().await, [3, 0, 1, 0]);
    let web = control_plane
        .object(&format!("{DEPLOYMENTS}/web"))
        .await
        .unwrap();
    assert_eq!(web["status"]["readyReplicas"], 1);
    assert_eq!(
        web["spec"]["template"]["metadata"]["annotations"],
        pod["annotations"]
    );

    // The whole planner, which a restart runs, finds nothing to change.
    let read = async |control_plane: &ControlPlane| {
        let works = control_plane.object(WORKS).await.unwrap()["items"].take();
        (works, control_plane.object(BINDING).await.unwrap())
    };
    let before = read(&control_plane).await;
    control_plane.restart().await;
    counts(&control_plane).await;
    assert_eq!(read(&control_plane).await, before);

    // A failure is no progress.
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    assert!(
        connection
            .patch(&path, &report("False"))
            .await
            .unwrap()
            .code
            .is_success()
    );
    eventually("the failure is an event", TIMEOUT, async || {
        let events = control_plane
            .object("/api/v1/namespaces/default/events?fieldSelector=reason%3DApplyFailed")
            .await?;
        events["items"]
            .get(0)
            .map(drop)
            .ok_or("there is none".to_owned())
    })
    .await;
}
