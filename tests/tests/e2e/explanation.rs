//! PlacementExplanations for users, and ClusterProfiles and PlacementDecisions for other tools.

use evenkeel_tests::{
    fleet::objects::CLUSTERS,
    harness::{Agent, ControlPlane, InvariantChecker, Limits, Target, eventually},
    watch::Watch,
};
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    propagation::{create, deployment, deployments_path},
};

/// Waits for the first watch event whose object satisfies `predicate`, and returns it.
pub async fn wait_for_watch_event(
    watch: &mut Watch,
    what: &str,
    predicate: impl Fn(&Value) -> bool,
) -> Value {
    let matching = async {
        loop {
            let event = watch.next().await.unwrap().expect("the watch stays open");
            if predicate(&event["object"]) {
                return event;
            }
        }
    };
    let matching = tokio::time::timeout(ARRIVES, matching).await;
    matching.unwrap_or_else(|_| panic!("no watch event shows that {what}"))
}

struct Fixture {
    control_plane: ControlPlane,
    namespace: String,
    _agents: Vec<Agent>,
    _members: Vec<Target>,
    invariants: InvariantChecker,
}

/// Starts three members in two regions, and spreads a Deployment over the members of one region.
async fn start_fixture() -> Fixture {
    let control_plane = ControlPlane::start().await;
    let members = vec![
        Target::start("alpha").await,
        Target::simulated("beta", "eu-west-1").await,
        Target::simulated("gamma", "us-east-1").await,
    ];
    let regions = ["eu-west-1", "eu-west-1", "us-east-1"];
    let join =
        |(member, region)| Agent::join_with(&control_plane, member, &["--cluster-region", region]);
    let agents = members.iter().zip(regions).map(join).collect();
    for member in &members {
        // A cluster reports its API enablements shortly after it turns Ready, and scheduling depends on them.
        control_plane
            .wait_for_full_status(&member.name, JOINS)
            .await;
    }
    let namespace = members[0].namespace.clone();
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    let invariants =
        InvariantChecker::for_namespace(&control_plane, &members, &namespace, Limits::at_most(4));
    let policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "web"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
            "placement": {
                "clusterAffinity": {"fieldSelector": {"matchExpressions": [
                    {"key": "region", "operator": "In", "values": ["eu-west-1"]}]}},
                "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "topology.evenkeel.io/cluster",
                    "whenUnsatisfiable": "DoNotSchedule"}],
            },
        },
    });
    let path =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies");
    create(&control_plane, &path, &policy).await;
    let body = deployment(&namespace, "web", 4);
    create(&control_plane, &deployments_path(&namespace), &body).await;
    Fixture {
        control_plane,
        namespace,
        _agents: agents,
        _members: members,
        invariants,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explanation_shows_why_clusters_were_chosen() {
    let fixture = start_fixture().await;
    let namespace = fixture.namespace.as_str();
    let kubectl = fixture.control_plane.kubectl();
    let get = [
        "get",
        "placementexplanation",
        "web-deployment",
        "-n",
        namespace,
    ];
    let explained = eventually("all replicas are ready", ARRIVES, async || {
        let json = kubectl
            .run(&[&get[..], &["-o", "json"]].concat())
            .await
            .stdout;
        let explained: Value = serde_json::from_str(&json).unwrap_or_default();
        let sum = |field: &str| -> i64 {
            let clusters = explained["status"]["clusters"].as_array().into_iter();
            clusters
                .flatten()
                .filter_map(|cluster| cluster[field].as_i64())
                .sum()
        };
        if sum("running") == 4 && sum("ready") == 4 {
            Ok(explained)
        } else {
            Err(json)
        }
    })
    .await;
    let status = &explained["status"];
    assert_eq!(explained["spec"]["policy"], format!("{namespace}/web"));
    assert_eq!(status["scheduled"], true);
    let clusters = status["clusters"].as_array().unwrap().iter();
    let clusters: Vec<_> = clusters
        .map(|one| json!([one["name"], one["replicas"], one["running"], one["reason"]]))
        .collect();
    assert_eq!(
        clusters,
        [
            json!(["alpha", 2, 2, "chosen"]),
            json!(["beta", 2, 2, "chosen"])
        ]
    );
    let others = json!([{"count": 1, "names": ["gamma"],
        "reason": "did not match the placement cluster affinity constraint"}]);
    assert_eq!(status["others"], others);
    let spread = &status["constraints"][0];
    assert_eq!(spread["actual"], json!({"minimum": 2, "skew": 0}));

    let table = kubectl.ok(&["get", "placementexplanations", "-A"]).await;
    let lines: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    let head = [
        "NAMESPACE",
        "NAME",
        "SCHEDULED",
        "CLUSTERS",
        "REPLICAS",
        "SKEW",
        "REASON",
        "AGE",
    ];
    assert_eq!(lines[0], head, "{table}");
    let row = [
        namespace,
        "web-deployment",
        "True",
        "2/3",
        "4/4",
        "0/1",
        "Success",
    ];
    assert_eq!(lines[1][..7], row, "{table}");
    let described = kubectl
        .ok(&[
            "describe",
            "placementexplanation",
            "web-deployment",
            "-n",
            namespace,
        ])
        .await;
    assert!(described.contains("Summary:"), "{described}");

    let described = kubectl
        .ok(&[
            "describe",
            "resourcebinding",
            "web-deployment",
            "-n",
            namespace,
        ])
        .await;
    let events: Vec<&str> = described
        .lines()
        .filter(|line| line.contains("ScheduleBindingSucceed"))
        .collect();
    let message = "4 replicas placed in 2 clusters: alpha (2), beta (2). Not chosen: 1 cluster(s) did not match the placement cluster affinity constraint.";
    assert_eq!(events.len(), 1, "{described}");
    assert!(events[0].ends_with(message), "{described}");

    // A watch reports a changed explanation even if the binding is unchanged.
    let path = format!(
        "/apis/placement.evenkeel.io/v1alpha1/namespaces/{namespace}/placementexplanations"
    );
    let list = fixture.control_plane.object(&path).await.unwrap();
    let from = &list["metadata"]["resourceVersion"].as_str().unwrap();
    let mut connection = fixture
        .control_plane
        .admin_endpoint()
        .connect()
        .await
        .unwrap();
    let from = format!("{path}?resourceVersion={from}");
    let mut watch = Watch::open(&mut connection, &from).await.unwrap();
    let new_cluster = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "delta"},
        "spec": {"id": "d", "syncMode": "Pull", "region": "us-east-1"}});
    create(&fixture.control_plane, CLUSTERS, &new_cluster).await;
    let event = wait_for_watch_event(&mut watch, "a cluster joined", |explained| {
        explained["status"]["fleet"] == 4
    })
    .await;
    assert_eq!(event["type"], "MODIFIED");
    assert_eq!(event["object"]["status"]["others"][0]["count"], 2);

    let error = kubectl
        .fails(&[
            "delete",
            "placementexplanation",
            "web-deployment",
            "-n",
            namespace,
        ])
        .await;
    assert!(error.contains("MethodNotAllowed"), "{error}");
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_profiles_and_placement_decisions_are_served() {
    let fixture = start_fixture().await;
    let namespace = fixture.namespace.as_str();
    let control_plane = &fixture.control_plane;
    let inventory = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {
        "name": "inventory", "labels": {"multicluster.x-k8s.io/clusterset": "all"}}});
    create(control_plane, "/api/v1/namespaces", &inventory).await;
    for version in ["v1alpha1", "v1alpha2"] {
        let path = format!(
            "/apis/multicluster.x-k8s.io/{version}/namespaces/inventory/clusterprofiles/gamma"
        );
        eventually("gamma has a profile", ARRIVES, async || {
            let profile = control_plane.object(&path).await?;
            let healthy = &profile["status"]["conditions"][1];
            let expected = json!(["ControlPlaneHealthy", "True"]);
            if json!([healthy["type"], healthy["status"]]) == expected {
                assert_eq!(
                    profile["apiVersion"],
                    format!("multicluster.x-k8s.io/{version}")
                );
                let access = &profile["status"]["accessProviders"][0]["cluster"];
                assert!(access["server"].is_string(), "{profile}");
                let proxied = &profile["status"]["accessProviders"][1];
                assert_eq!(proxied["name"], "evenkeel-proxy");
                let server = proxied["cluster"]["server"].as_str().unwrap();
                assert!(server.ends_with("/clusters/gamma/proxy"), "{server}");
                Ok(())
            } else {
                Err(profile.to_string())
            }
        })
        .await;
    }
    let path = format!(
        "/apis/multicluster.x-k8s.io/v1alpha2/namespaces/{namespace}/placementdecisions/web-deployment-0"
    );
    let reference = |name: &str| json!({"clusterProfileRef": {"name": name, "namespace": "inventory"}, "reason": "chosen by placement"});
    eventually("the decision lists both", ARRIVES, async || {
        let decision = control_plane.object(&path).await?;
        if decision["decisions"] == json!([reference("alpha"), reference("beta")]) {
            Ok(())
        } else {
            Err(decision.to_string())
        }
    })
    .await;
    // Only the namespace's label determines where the ClusterProfiles are.
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let decisions =
        format!("/apis/multicluster.x-k8s.io/v1alpha2/namespaces/{namespace}/placementdecisions");
    let mut watch = Watch::open(&mut connection, &decisions).await.unwrap();
    let mut other = control_plane.admin_endpoint().connect().await.unwrap();
    let label = json!({"metadata": {"labels": {"multicluster.x-k8s.io/clusterset": null}}});
    let response = other.patch("/api/v1/namespaces/inventory", &label).await;
    assert!(response.unwrap().code.is_success());
    let event = wait_for_watch_event(&mut watch, "the inventory is removed", |decision| {
        decision["decisions"][0]["clusterProfileRef"] == json!({"name": "alpha"})
    })
    .await;
    assert_eq!(event["type"], "MODIFIED");

    let path = format!(
        "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/{namespace}/placementdecisions?labelSelector=cluster.open-cluster-management.io%2Fplacement%3Dweb-deployment"
    );
    let list = control_plane.object(&path).await.unwrap();
    let decisions = list["items"][0]["status"]["decisions"]
        .as_array()
        .unwrap()
        .iter();
    let names = decisions.map(|decision| decision["clusterName"].as_str().unwrap());
    assert!(names.eq(["alpha", "beta"]), "{list}");
    fixture.invariants.assert_holds().await;
}
