//! Scheduling among other workloads: priority when capacity is short, overflow, and workload affinity.

use evenkeel_tests::{
    harness::{Agent, ControlPlane, Limits, Target, Witness, eventually},
    member::population::Population,
};
use http::Method;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    placement::{placed, policies, policy},
    propagation::{create, deployment, deployments_path},
};

/// Starts a member with one node of 1.9 CPUs, which fits one replica. It is always simulated, because a test cannot control
/// the capacity of a real cluster.
async fn narrow(name: &str) -> Target {
    let population = Population {
        nodes: 1,
        regions: vec!["eu-west-1".into()],
        zones_per_region: 1,
        pods: 0,
    };
    Target::populated(name, population).await
}

struct Yard {
    // Agents are dropped first, or they would recreate the objects that their members clean up.
    _agents: Vec<Agent>,
    control_plane: ControlPlane,
    namespace: String,
    _members: Vec<Target>,
    /// Watches the workloads in all members for the whole test.
    witness: Witness,
}

/// Returns the limits that each workload must stay within.
fn limits() -> Limits {
    Limits::most(3)
}

impl Yard {
    async fn open(members: Vec<Target>) -> Self {
        let control_plane = ControlPlane::start().await;
        let join = |member| Agent::join(&control_plane, member);
        let agents = members.iter().map(join).collect();
        for member in &members {
            control_plane.reported(&member.name, JOINS).await;
        }
        let namespace = members[0].namespace.clone();
        let body =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        create(&control_plane, "/api/v1/namespaces", &body).await;
        let witness = Witness::over(&control_plane, &members, &namespace, limits());
        Self {
            control_plane,
            namespace,
            _members: members,
            _agents: agents,
            witness,
        }
    }

    /// Calls `create_workload` with one replica, which fills a small member.
    async fn place(&self, name: &str, labels: &Value, placement: &Value, more: &Value) {
        self.place_many(name, 1, labels, placement, more).await;
    }

    /// Creates a PropagationPolicy and its Deployment. `more` holds further fields of the policy's spec.
    async fn place_many(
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
        create(&self.control_plane, &policies(&self.namespace), &policy).await;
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

fn together() -> Value {
    json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}})
}

/// Capacity reports lag behind scheduling (Karmada issues 4708 and 1385), which must not overcommit a cluster.
#[tokio::test(flavor = "multi_thread")]
async fn room_is_given_once_and_first_to_the_highest_priority() {
    let yard = Yard::open(vec![narrow("alpha").await, narrow("beta").await]).await;
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": "gold"}, "value": 1000});
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    create(&yard.control_plane, classes, &class).await;
    let nothing = json!({});
    for name in ["one", "two", "three"] {
        yard.place(name, &nothing, &together(), &nothing).await;
    }
    let gold = json!({"schedulePriority": {"priorityClassSource": "KubePriorityClass", "priorityClassName": "gold"}});
    let placed = eventually("two of three are scheduled", ARRIVES, async || {
        let mut clusters = Vec::new();
        for name in ["one", "two", "three"] {
            clusters.push((name, yard.clusters(name).await?));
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
    yard.place("golden", &nothing, &together(), &gold).await;
    eventually("golden is unschedulable", ARRIVES, async || {
        match yard.clusters("golden").await? {
            None => Ok(()),
            some => Err(format!("{some:?}")),
        }
    })
    .await;
    let binding = yard.binding("golden").await.unwrap();
    assert_eq!(binding["spec"]["schedulePriority"]["priority"], 1000);

    let (waits, leaves) = (placed[0].0, placed[1].0);
    let path = format!("{}/{leaves}", deployments_path(&yard.namespace));
    yard.witness.allow(limits().ending());
    let endpoint = yard.control_plane.admin_endpoint();
    let answer = endpoint.once(Method::DELETE, &path, None).await.unwrap();
    assert!(answer.code.is_success(), "{}", answer.text());
    eventually(
        "golden gets the freed capacity",
        ARRIVES,
        async || match yard.clusters("golden").await? {
            Some(clusters) if clusters == ["alpha"] => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    assert_eq!(yard.clusters(waits).await, Ok(None));
    yard.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_overflows_to_the_next_choice() {
    let yard = Yard::open(vec![narrow("alpha").await, narrow("beta").await]).await;
    let mut placement = together();
    placement["clusterAffinities"] = json!([{"affinityName": "own", "clusterNames": ["beta"],
        "overflowAffinities": [{"affinityName": "rented", "clusterNames": ["alpha"]}]}]);
    let nothing = json!({});
    yard.place_many("web", 2, &nothing, &placement, &nothing)
        .await;
    let expected = [("alpha", 1), ("beta", 1)];
    placed(&yard.control_plane, &yard.namespace, "web", &expected).await;
    yard.witness.agrees().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_are_near_those_of_their_group_or_apart_from_them() {
    let alpha = Target::start("alpha").await;
    let yard = Yard::open(vec![alpha, narrow("beta").await, narrow("gamma").await]).await;
    let (nothing, of) = (json!({}), |group: &str| json!({ "group": group }));
    let near = |names: &[&str]| {
        json!({"clusterAffinity": {"clusterNames": names},
            "workloadAffinity": {"affinity": {"groupByLabelKey": "group"}}})
    };
    yard.place("cache", &of("shop"), &near(&["beta"]), &nothing)
        .await;
    placed(
        &yard.control_plane,
        &yard.namespace,
        "cache",
        &[("beta", 1)],
    )
    .await;
    let all = ["alpha", "beta", "gamma"];
    yard.place("front", &of("shop"), &near(&all), &nothing)
        .await;
    placed(
        &yard.control_plane,
        &yard.namespace,
        "front",
        &[("beta", 1)],
    )
    .await;
    // The label defines the group, not the policy.
    yard.place("other", &of("desk"), &near(&all), &nothing)
        .await;
    let everywhere = all.map(|name| (name, 1));
    placed(&yard.control_plane, &yard.namespace, "other", &everywhere).await;

    let apart = json!({"workloadAffinity": {"antiAffinity": {"groupByLabelKey": "group"}},
        "spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]});
    let mut taken = Vec::new();
    for name in ["first", "second", "third"] {
        yard.place(name, &of("replica"), &apart, &nothing).await;
        let clusters = eventually("it is scheduled", ARRIVES, async || {
            yard.clusters(name).await?.ok_or("unschedulable".to_owned())
        });
        taken.extend(clusters.await);
    }
    taken.sort_unstable();
    assert_eq!(taken, all, "each has a cluster of its own");
    yard.witness.agrees().await;
}
