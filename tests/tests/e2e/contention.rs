//! Scheduling among other workloads: priority when capacity is short, overflow, and workload affinity.

use evenkeel_tests::{
    harness::{Agent, ControlPlane, InvariantChecker, Limits, Target, eventually},
    member::population::Population,
};
use http::Method;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    placement::{policies_path, policy, wait_for_placement},
    propagation::{create, deployment, deployments_path},
};

/// Starts a member with one node of 1.9 CPUs, which fits one replica. It is always simulated, because a test cannot control
/// the capacity of a real cluster.
async fn small_member(name: &str) -> Target {
    let population = Population {
        nodes: 1,
        regions: vec!["eu-west-1".into()],
        zones_per_region: 1,
        pods: 0,
    };
    Target::populated(name, population).await
}

struct Fixture {
    // Agents are dropped first, or they would recreate the objects that their members clean up.
    _agents: Vec<Agent>,
    control_plane: ControlPlane,
    namespace: String,
    _members: Vec<Target>,
    /// Watches the workloads in all members for the whole test.
    invariants: InvariantChecker,
}

/// Returns the limits that each workload must stay within.
fn limits() -> Limits {
    Limits::at_most(3)
}

impl Fixture {
    async fn start(members: Vec<Target>) -> Self {
        let control_plane = ControlPlane::start().await;
        let join = |member| Agent::join(&control_plane, member);
        let agents = members.iter().map(join).collect();
        for member in &members {
            control_plane
                .wait_for_full_status(&member.name, JOINS)
                .await;
        }
        let namespace = members[0].namespace.clone();
        let body =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        create(&control_plane, "/api/v1/namespaces", &body).await;
        let invariants =
            InvariantChecker::for_namespace(&control_plane, &members, &namespace, limits());
        Self {
            control_plane,
            namespace,
            _members: members,
            _agents: agents,
            invariants,
        }
    }

    /// Calls `create_workload` with one replica, which fills a small member.
    async fn create_single(&self, name: &str, labels: &Value, placement: &Value, more: &Value) {
        self.create_workload(name, 1, labels, placement, more).await;
    }

    /// Creates a PropagationPolicy and its Deployment. `more` holds further fields of the policy's spec.
    async fn create_workload(
        &self,
        name: &str,
        replicas: u32,
        labels: &Value,
        placement: &Value,
        more: &Value,
    ) {
        let mut policy = policy(name, placement);
        for (field, value) in more.as_object().into_iter().flatten() {
            policy["spec"][field] = value.clone();
        }
        create(
            &self.control_plane,
            &policies_path(&self.namespace),
            &policy,
        )
        .await;
        let mut workload = deployment(&self.namespace, name, replicas);
        for (key, value) in labels.as_object().into_iter().flatten() {
            workload["metadata"]["labels"][key] = value.clone();
        }
        workload["spec"]["template"]["spec"]["containers"][0]["resources"] =
            json!({"requests": {"cpu": "1"}});
        let path = deployments_path(&self.namespace);
        create(&self.control_plane, &path, &workload).await;
    }

    async fn binding(&self, name: &str) -> Result<Value, String> {
        let namespace = &self.namespace;
        let path = format!(
            "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/{name}-deployment"
        );
        self.control_plane.object(&path).await
    }

    /// Returns the clusters that a workload is scheduled to, or `None` if it is unschedulable.
    async fn clusters(&self, name: &str) -> Result<Option<Vec<String>>, String> {
        let binding = self.binding(name).await?;
        let conditions = binding["status"]["conditions"].as_array();
        let scheduled = conditions
            .and_then(|all| all.iter().find(|one| one["type"] == "Scheduled"))
            .ok_or("no Scheduled condition")?;
        let clusters = binding["spec"]["clusters"].as_array();
        let clusters = clusters.into_iter().flatten();
        match scheduled["reason"].as_str() {
            Some("Success") => Ok(Some(
                clusters
                    .filter_map(|one| one["name"].as_str().map(str::to_owned))
                    .collect(),
            )),
            Some("Unschedulable") if clusters.count() == 0 => Ok(None),
            _ => Err(scheduled.to_string()),
        }
    }
}

fn aggregated() -> Value {
    json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}})
}

/// Capacity reports lag behind scheduling (Karmada issues 4708 and 1385), which must not overcommit a cluster.
#[tokio::test(flavor = "multi_thread")]
async fn capacity_is_not_overcommitted_and_goes_to_the_highest_priority_first() {
    let fixture = Fixture::start(vec![
        small_member("alpha").await,
        small_member("beta").await,
    ])
    .await;
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": "gold"}, "value": 1000});
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    create(&fixture.control_plane, classes, &class).await;
    let nothing = json!({});
    for name in ["one", "two", "three"] {
        fixture
            .create_single(name, &nothing, &aggregated(), &nothing)
            .await;
    }
    let gold = json!({"schedulePriority": {"priorityClassSource": "KubePriorityClass", "priorityClassName": "gold"}});
    let placed = eventually("two of three are scheduled", ARRIVES, async || {
        let mut clusters = Vec::new();
        for name in ["one", "two", "three"] {
            clusters.push((name, fixture.clusters(name).await?));
        }
        clusters.sort_by(|a, b| a.1.cmp(&b.1));
        let found: Vec<_> = clusters
            .iter()
            .map(|(_, clusters)| clusters.clone())
            .collect();
        let one = |name: &str| Some(vec![name.to_owned()]);
        if found == [None, one("alpha"), one("beta")] {
            Ok(clusters)
        } else {
            Err(format!("{clusters:?}"))
        }
    })
    .await;
    fixture
        .create_single("golden", &nothing, &aggregated(), &gold)
        .await;
    eventually("golden is unschedulable", ARRIVES, async || {
        match fixture.clusters("golden").await? {
            None => Ok(()),
            some => Err(format!("{some:?}")),
        }
    })
    .await;
    let binding = fixture.binding("golden").await.unwrap();
    assert_eq!(binding["spec"]["schedulePriority"]["priority"], 1000);

    let (pending, deleted) = (placed[0].0, placed[1].0);
    let path = format!("{}/{deleted}", deployments_path(&fixture.namespace));
    fixture.invariants.allow(limits().allow_deletion());
    let endpoint = fixture.control_plane.admin_endpoint();
    let response = endpoint.once(Method::DELETE, &path, None).await.unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    eventually(
        "golden gets the freed capacity",
        ARRIVES,
        async || match fixture.clusters("golden").await? {
            Some(clusters) if clusters == ["alpha"] => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    assert_eq!(fixture.clusters(pending).await, Ok(None));
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_do_not_fit_go_to_the_overflow_affinity() {
    let fixture = Fixture::start(vec![
        small_member("alpha").await,
        small_member("beta").await,
    ])
    .await;
    let mut placement = aggregated();
    placement["clusterAffinities"] = json!([{"affinityName": "own", "clusterNames": ["beta"],
        "overflowAffinities": [{"affinityName": "rented", "clusterNames": ["alpha"]}]}]);
    let nothing = json!({});
    fixture
        .create_workload("web", 2, &nothing, &placement, &nothing)
        .await;
    let expected = [("alpha", 1), ("beta", 1)];
    wait_for_placement(&fixture.control_plane, &fixture.namespace, "web", &expected).await;
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_affinity_colocates_a_group_and_anti_affinity_separates_it() {
    let alpha = Target::start("alpha").await;
    let fixture = Fixture::start(vec![
        alpha,
        small_member("beta").await,
        small_member("gamma").await,
    ])
    .await;
    let (nothing, of) = (json!({}), |group: &str| json!({ "group": group }));
    let near = |names: &[&str]| {
        json!({"clusterAffinity": {"clusterNames": names},
            "workloadAffinity": {"affinity": {"groupByLabelKey": "group"}}})
    };
    fixture
        .create_single("cache", &of("shop"), &near(&["beta"]), &nothing)
        .await;
    wait_for_placement(
        &fixture.control_plane,
        &fixture.namespace,
        "cache",
        &[("beta", 1)],
    )
    .await;
    let all = ["alpha", "beta", "gamma"];
    fixture
        .create_single("front", &of("shop"), &near(&all), &nothing)
        .await;
    wait_for_placement(
        &fixture.control_plane,
        &fixture.namespace,
        "front",
        &[("beta", 1)],
    )
    .await;
    // The label defines the group, not the policy.
    fixture
        .create_single("other", &of("desk"), &near(&all), &nothing)
        .await;
    let everywhere = all.map(|name| (name, 1));
    wait_for_placement(
        &fixture.control_plane,
        &fixture.namespace,
        "other",
        &everywhere,
    )
    .await;

    let apart = json!({"workloadAffinity": {"antiAffinity": {"groupByLabelKey": "group"}},
        "spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]});
    let mut taken = Vec::new();
    for name in ["first", "second", "third"] {
        fixture
            .create_single(name, &of("replica"), &apart, &nothing)
            .await;
        let clusters = eventually("it is scheduled", ARRIVES, async || {
            fixture
                .clusters(name)
                .await?
                .ok_or("unschedulable".to_owned())
        });
        taken.extend(clusters.await);
    }
    taken.sort_unstable();
    assert_eq!(taken, all, "each has a cluster of its own");
    fixture.invariants.assert_holds().await;
}
