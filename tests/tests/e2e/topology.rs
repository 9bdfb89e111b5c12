//! Topology spread: workloads are spread over the zones in which members have nodes, and are rebalanced when those change.

use std::time::Duration;

use evenkeel_tests::{
    harness::{Agent, ControlPlane, InvariantChecker, Limits, Target, Timings, eventually},
    member::population::Population,
};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    placement::{policies_path, policy, wait_for_placement},
    propagation::{create, deployment, deployments_path, wait_for_deployment},
};

const ZONE: &str = "topology.kubernetes.io/zone";

/// Starts a member with two nodes per zone. It is always simulated, because these tests must control its zones.
async fn member(name: &str, region: &str, zones: usize) -> Target {
    let population = Population {
        nodes: 2 * zones,
        regions: vec![region.into()],
        zones_per_region: zones,
        pods: 0,
    };
    Target::populated(name, population).await
}

/// Waits until the agent has reported the ClusterTopology, and returns the zones of its cells.
async fn zones(control_plane: &ControlPlane, cluster: &str) -> Vec<String> {
    let path = format!("/apis/topology.evenkeel.io/v1alpha1/clustertopologies/{cluster}");
    let topology = eventually(&format!("{cluster} has a topology"), ARRIVES, async || {
        control_plane.object(&path).await
    })
    .await;
    let cells = topology["spec"]["cells"].as_array().cloned();
    let mut zones: Vec<String> = cells
        .unwrap_or_default()
        .iter()
        .filter_map(|cell| Some(cell["labels"][ZONE].as_str()?.to_owned()))
        .collect();
    zones.sort();
    zones.dedup();
    zones
}

/// Returns a placement that spreads over zones. `change` overrides fields of the constraint.
fn over_zones(change: &Value) -> Value {
    let mut constraint =
        json!({"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"});
    for (field, value) in change.as_object().into_iter().flatten() {
        constraint[field] = value.clone();
    }
    json!({"topologySpreadConstraints": [constraint]})
}

/// Creates a Deployment with `pods` merged into its pod spec, and a policy with this placement.
async fn create_workload(
    control_plane: &ControlPlane,
    namespace: &str,
    (name, replicas): (&str, u32),
    pods: &Value,
    placement: &Value,
) {
    let mut workload = deployment(namespace, name, replicas);
    for (field, value) in pods.as_object().into_iter().flatten() {
        workload["spec"]["template"]["spec"][field] = value.clone();
    }
    create(control_plane, &deployments_path(namespace), &workload).await;
    let policy = policy(name, placement);
    create(control_plane, &policies_path(namespace), &policy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_spreads_into_a_zone_that_joins_later() {
    let flags = ["--rebalance-after=2s"];
    let control_plane = ControlPlane::start_with(Timings::SHORT, &flags).await;
    let mut members = [
        member("alpha", "eu-west-1", 2).await,
        member("beta", "us-east-1", 1).await,
    ];
    let namespace = members[0].namespace.clone();
    members[1].namespace.clone_from(&namespace);
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;

    // Rebalancing moves one replica at a time, and starts the new replica first.
    let invariants =
        InvariantChecker::for_namespace(&control_plane, &members, &namespace, Limits::at_most(7));

    let _alpha = Agent::join(&control_plane, &members[0]);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    assert_eq!(
        zones(&control_plane, "alpha").await,
        ["eu-west-1a", "eu-west-1b"]
    );
    let none = json!({});
    let spread = over_zones(&none);
    let mut still = spread.clone();
    still["rebalance"] = json!("Never");
    for (name, placement) in [("web", &spread), ("still", &still)] {
        create_workload(&control_plane, &namespace, (name, 6), &none, placement).await;
        wait_for_placement(&control_plane, &namespace, name, &[("alpha", 6)]).await;
        wait_for_deployment(&members[0], name, 6).await;
    }

    let _beta = Agent::join(&control_plane, &members[1]);
    control_plane
        .wait_for_ready_status("beta", "True", JOINS)
        .await;
    // Each step waits until its replica is healthy, and then for a cooldown, so the steps run in sequence.
    let timeout = Duration::from_mins(1);
    let path = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/web-deployment"
    );
    let rebalanced = eventually("two replicas have moved", timeout, async || {
        let binding = control_plane.object(&path).await?;
        let clusters = binding["spec"]["clusters"].to_string();
        let annotations = binding["metadata"]["annotations"].to_string();
        let is_done = clusters == r#"[{"name":"alpha","replicas":4},{"name":"beta","replicas":2}]"#;
        if is_done && !annotations.contains("moving") {
            Ok(binding)
        } else {
            Err(format!("{clusters} {annotations}"))
        }
    })
    .await;
    assert_eq!(rebalanced["spec"]["replicas"], 6);
    wait_for_deployment(&members[0], "web", 4).await;
    wait_for_deployment(&members[1], "web", 2).await;
    assert!(control_plane.metric("evenkeel_failover_moves_total").await >= 4.0);
    // The workload with `rebalance: Never` has had as much time, and has not moved.
    wait_for_placement(&control_plane, &namespace, "still", &[("alpha", 6)]).await;
    invariants.assert_holds().await;
}

/// `alpha` has its own zone, which pods cannot use because of its nodes' taint or because of their node selector.
#[tokio::test(flavor = "multi_thread")]
async fn the_fields_of_a_constraint_decide_which_zones_and_pods_count() {
    let control_plane = ControlPlane::start().await;
    let members = [
        member("alpha", "eu-west-1", 1).await,
        member("beta", "us-east-1", 1).await,
    ];
    let nodes = Api::<Node>::all(members[0].client.clone());
    let taint = json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}});
    for node in nodes.list(&ListParams::default()).await.unwrap().items {
        let name = node.metadata.name.unwrap_or_default();
        let tainted = Patch::Merge(&taint);
        nodes
            .patch(&name, &PatchParams::default(), &tainted)
            .await
            .unwrap();
    }
    let namespace = members[0].namespace.clone();
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    let _agents = members
        .each_ref()
        .map(|member| Agent::join(&control_plane, member));
    for member in &members {
        control_plane
            .wait_for_full_status(&member.name, JOINS)
            .await;
        assert_eq!(zones(&control_plane, &member.name).await.len(), 1);
    }
    let invariants =
        InvariantChecker::for_namespace(&control_plane, &members, &namespace, Limits::at_most(3));
    let none = json!({});
    let with_selector = json!({"nodeSelector": {"topology.kubernetes.io/region": "us-east-1"},
        "tolerations": [{"key": "gpu", "operator": "Exists"}]});
    // The last column is how many of three replicas beta gets. It gets one if alpha's zone counts and stays empty.
    let table = [
        ("tainted", &none, json!({}), 1),
        (
            "taints-honoured",
            &none,
            json!({"nodeTaintsPolicy": "Honor"}),
            3,
        ),
        (
            "too-few-domains",
            &none,
            json!({"nodeTaintsPolicy": "Honor", "minDomains": 2}),
            1,
        ),
        ("unwanted", &with_selector, json!({}), 3),
        (
            "affinity-ignored",
            &with_selector,
            json!({"nodeAffinityPolicy": "Ignore"}),
            1,
        ),
        ("counts-none", &none, json!({"labelSelector": {}}), 3),
        (
            "counts-its-own",
            &none,
            json!({"labelSelector": {}, "matchLabelKeys": ["app"]}),
            1,
        ),
    ];
    for (name, pods, change, _) in &table {
        let spread = over_zones(change);
        create_workload(&control_plane, &namespace, (*name, 3), pods, &spread).await;
    }
    for (name, _, _, replicas) in &table {
        wait_for_placement(&control_plane, &namespace, name, &[("beta", *replicas)]).await;
    }
    invariants.assert_holds().await;
}

/// An empty node pool counts as a topology domain, although kube-scheduler cannot know of a zone without nodes.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_pool_of_a_hosted_cluster_counts_as_a_domain() {
    let control_plane = ControlPlane::start_with(Timings::SHORT, &["--rebalance=false"]).await;
    let hosted = "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters";
    let cluster = json!({
        "apiVersion": "hosted.evenkeel.io/v1alpha1", "kind": "HostedCluster", "metadata": {"name": "gamma"},
        "spec": {"eksConfig": {"imported": true, "displayName": "gamma", "region": "us-east-1"}},
    });
    create(&control_plane, hosted, &cluster).await;
    let group = |name: &str, nodes: u32| json!({"nodegroupName": name, "desiredSize": nodes, "minSize": 0, "maxSize": 3});
    let status = json!({"status": {"eksStatus": {
        "upstreamSpec": {"region": "us-east-1", "nodeGroups": [group("main", 2), group("burst", 0)]},
        "poolZones": {"main": ["us-east-1a"], "burst": ["us-east-1b"]}}}});
    let path = format!("{hosted}/gamma/status");
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let response = connection.patch(&path, &status).await.unwrap();
    assert!(response.code.is_success(), "{}", response.text());

    let members = [
        member("delta", "eu-west-1", 1).await,
        member("gamma", "us-east-1", 1).await,
    ];
    let namespace = members[0].namespace.clone();
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    let _agents = members
        .each_ref()
        .map(|member| Agent::join(&control_plane, member));
    for member in &members {
        control_plane
            .wait_for_ready_status(&member.name, "True", JOINS)
            .await;
        assert_eq!(zones(&control_plane, &member.name).await.len(), 1);
    }
    // Each of three zones gets one replica. Without the empty zone, delta would get two and gamma one.
    let invariants =
        InvariantChecker::for_namespace(&control_plane, &members, &namespace, Limits::at_most(3));
    let none = json!({});
    let spread = over_zones(&none);
    create_workload(&control_plane, &namespace, ("web", 3), &none, &spread).await;
    wait_for_placement(
        &control_plane,
        &namespace,
        "web",
        &[("delta", 1), ("gamma", 2)],
    )
    .await;
    invariants.assert_holds().await;
}
