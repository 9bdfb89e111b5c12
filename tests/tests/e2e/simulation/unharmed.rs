//! `omitUnharmed` shortens a simulation's answer, and never changes its verdict.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{FAILOVER, WireFleet, deployment, dynamic, name_of};
use crate::e2e::{ARRIVES, placement::policy};

/// Returns the verdict on the loss of a cluster, and the templates of the short answer.
async fn lose(fleet: &WireFleet, cluster: &str) -> (Value, Vec<String>) {
    let without = json!({"clusters": [cluster]});
    let whole = fleet.simulate(json!({"without": without})).await;
    let short = fleet
        .simulate(json!({"without": without, "omitUnharmed": true}))
        .await;
    for field in ["survives", "shortBy", "causes"] {
        assert_eq!(short[field], whole[field], "{field} without {cluster}");
    }
    let workloads = short["workloads"].as_array().into_iter().flatten();
    let names = workloads.map(|workload| name_of(&workload["resource"]));
    (short["survives"].clone(), names.collect())
}

/// Reports in place of an agent that the Deployment `everywhere` runs in a cluster.
async fn report_applied(fleet: &WireFleet, cluster: &str) {
    let works = format!("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{cluster}/works");
    let name = eventually("the Work exists", ARRIVES, async || {
        let list = fleet.control_plane.object(&works).await?;
        let mut names = list["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|work| work["metadata"]["name"].as_str().unwrap());
        let name = names.find(|name| name.starts_with("everywhere"));
        name.map(str::to_owned).ok_or(list.to_string())
    })
    .await;
    let path = format!("{works}/{name}");
    let work = fleet.control_plane.object(&path).await.unwrap();
    let replicas = &work["spec"]["workload"]["manifests"][0]["spec"]["replicas"];
    let status = json!({"status": {
        "conditions": [{"type": "Applied", "status": "True", "reason": "Reported", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
        "manifestStatuses": [{"identifier": {"ordinal": 0, "version": "v1", "kind": "Deployment", "resource": "deployments", "name": "everywhere"},
            "health": "Healthy", "status": {"replicas": replicas, "readyReplicas": replicas}}]}});
    let mut connection = fleet
        .control_plane
        .admin_endpoint()
        .connect()
        .await
        .unwrap();
    let response = connection
        .patch(&format!("{path}/status"), &status)
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    let binding =
        "/apis/work.karmada.io/v1alpha2/namespaces/default/resourcebindings/everywhere-deployment";
    eventually("the binding has the report", ARRIVES, async || {
        let binding = fleet.control_plane.object(binding).await?;
        let mut items = binding["status"]["aggregatedStatus"]
            .as_array()
            .into_iter()
            .flatten();
        let has_report =
            items.any(|item| item["clusterName"] == cluster && item["applied"] == true);
        has_report.then_some(()).ok_or(binding.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_keeps_a_copy_as_good_as_the_lost_one_is_omitted() {
    let fleet = WireFleet::start(4, FAILOVER).await;
    let in_clusters = |names: &[&str]| json!({"clusterNames": names});
    fleet
        .put(&[
            deployment("everywhere", 1, "1"),
            policy("everywhere", &json!({})),
            deployment("divided", 4, "1"),
            policy("divided", &json!({"clusterAffinity": in_clusters(&["c1", "c2"]), "replicaScheduling": dynamic()})),
            deployment("alone", 1, "1"),
            policy("alone", &json!({"clusterAffinity": in_clusters(&["c3"])})),
        ])
        .await;
    fleet.wait_for_placements(3).await;
    let answer = |verdict: &str, names: &[&str]| {
        let names = names.iter().map(|name| format!("Deployment/{name}"));
        (json!(verdict), names.collect::<Vec<_>>())
    };

    assert_eq!(lose(&fleet, "c0").await, answer("Yes", &[]));
    assert_eq!(lose(&fleet, "c1").await, answer("Yes", &["divided"]));
    assert_eq!(lose(&fleet, "c3").await, answer("No", &["alone"]));

    // The only copy that runs is lost.
    report_applied(&fleet, "c0").await;
    assert_eq!(lose(&fleet, "c0").await, answer("No", &["everywhere"]));
    report_applied(&fleet, "c2").await;
    assert_eq!(lose(&fleet, "c0").await, answer("Yes", &[]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_sent_no_pods_stands_in_for_no_lost_copy() {
    let to_zero = json!({"path": "/spec/replicas", "operator": "replace", "value": 0});
    let failing = json!({"path": "/spec/absent/field", "operator": "replace", "value": 0});
    for (overrider, reporting) in [(to_zero, &["c0", "c1"][..]), (failing, &["c0"])] {
        let fleet = WireFleet::start(2, FAILOVER).await;
        let rule = json!({"targetCluster": {"clusterNames": ["c1"]}, "overriders": {"plaintext": [overrider]}});
        let overrides = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": "standby"},
            "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "overrideRules": [rule]}});
        fleet
            .put(&[
                overrides,
                deployment("everywhere", 1, "1"),
                policy("everywhere", &json!({})),
            ])
            .await;
        for cluster in reporting {
            report_applied(&fleet, cluster).await;
        }
        assert_eq!(lose(&fleet, "c0").await.0, "No");
        assert_eq!(lose(&fleet, "c1").await.0, "Yes");
    }
}
