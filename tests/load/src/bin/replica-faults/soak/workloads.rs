//! Workload churn. Each client creates, updates and deletes its own workloads and policies, and tracks their desired state.

use std::{collections::BTreeMap, time::Duration};

use evenkeel_tests::{
    harness::{Ensemble, Target},
    real::objects::Objects,
};
use rand::seq::IteratorRandom as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::client::Client;

pub const NAMESPACE: &str = "soak";
/// Number of workloads per client.
const OWN: usize = 10;
/// Pause between two changes of one client, in milliseconds.
const PAUSE: std::ops::Range<u64> = 200..1_500;
/// Timeout for a deleted object to disappear. A deletion must not wait for any other component.
const GOES: Duration = Duration::from_mins(1);

/// Returns the API path of the test's Deployments.
pub fn deployments() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments")
}

pub fn policies() -> String {
    format!("/apis/policy.karmada.io/v1alpha1/namespaces/{NAMESPACE}/propagationpolicies")
}

/// The desired state of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    replicas: u64,
    /// The member clusters that the policy selects.
    members: Vec<String>,
    /// Whether `replicas` is divided among the members, rather than duplicated in each.
    is_divided: bool,
}

/// The workloads that must exist, by name.
pub type Wishes = BTreeMap<String, Wish>;

impl Wish {
    fn any(members: &[String]) -> Self {
        let count = rand::random_range(1..=3);
        let mut members = members.iter().cloned().sample(&mut rand::rng(), count);
        members.sort();
        Self {
            replicas: rand::random_range(1..=4),
            members,
            is_divided: rand::random(),
        }
    }

    fn deployment(&self, name: &str) -> Value {
        let labels = json!({"app": name});
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {
                "replicas": self.replicas, "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": labels},
                    "spec": {"containers": [{"name": "main", "image": "registry.example/web:1"}]},
                },
            },
        })
    }

    fn policy(&self, name: &str) -> Value {
        let kind = if self.is_divided {
            "Divided"
        } else {
            "Duplicated"
        };
        let mut scheduling = json!({"replicaSchedulingType": kind});
        if self.is_divided {
            scheduling["replicaDivisionPreference"] = "Weighted".into();
        }
        json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name},
            "spec": {
                "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}],
                "placement": {
                    "clusterAffinity": {"clusterNames": self.members}, "replicaScheduling": scheduling,
                },
            },
        })
    }

    /// Returns the desired number of replicas over all members.
    fn total(&self) -> u64 {
        let times = if self.is_divided {
            1
        } else {
            self.members.len()
        };
        self.replicas * times as u64
    }

    /// Returns whether the replica counts per member match the desired state.
    fn is_met(&self, copies: &BTreeMap<&str, u64>) -> bool {
        let is_here = |member: &&str| self.members.iter().any(|wanted| wanted == member);
        copies.keys().all(is_here)
            && copies.values().sum::<u64>() == self.total()
            && (self.is_divided || copies.values().all(|replicas| *replicas == self.replicas))
    }
}

/// One client and its workloads.
pub struct Owner {
    number: usize,
    members: Vec<String>,
    client: Client,
    /// Checks, starting at another replica, that acknowledged writes are visible.
    witness: Client,
    pub wishes: Wishes,
    pub changes: usize,
    /// Errors, including acknowledged writes that were not visible afterwards.
    pub lost: Vec<String>,
}

impl Owner {
    pub fn new(ensemble: &Ensemble, number: usize, members: &[String]) -> Self {
        Self {
            number,
            members: members.to_vec(),
            client: Client::new(ensemble, number),
            witness: Client::new(ensemble, number + 1),
            wishes: Wishes::new(),
            changes: 0,
            lost: Vec::new(),
        }
    }

    /// Makes one random change after another until `stop` is cancelled. A change in progress is completed.
    pub async fn run(mut self, stop: CancellationToken) -> Self {
        while !stop.is_cancelled() {
            let name = format!("web-{}-{}", self.number, rand::random_range(0..OWN));
            let is_there = self.wishes.contains_key(&name);
            let done = if is_there && rand::random_ratio(1, 4) {
                self.wishes.remove(&name);
                self.delete(&name).await
            } else {
                let wish = Wish::any(&self.members);
                self.wishes.insert(name.clone(), wish.clone());
                self.apply(&name, &wish).await
            };
            self.changes += 1;
            self.lost.extend(done.err());
            sleep(Duration::from_millis(rand::random_range(PAUSE))).await;
        }
        self
    }

    async fn apply(&mut self, name: &str, wish: &Wish) -> Result<(), String> {
        let path = format!("{}/{name}", deployments());
        self.client.apply(&path, &wish.deployment(name)).await?;
        let policy = format!("{}/{name}", policies());
        self.client.apply(&policy, &wish.policy(name)).await?;
        let seen = self.witness.get(&path).await;
        let replicas = seen
            .as_ref()
            .and_then(|seen| seen["spec"]["replicas"].as_u64());
        if replicas == Some(wish.replicas) {
            return Ok(());
        }
        Err(format!(
            "{name}: {wish:?} was acknowledged, but a read returned {seen:?}"
        ))
    }

    async fn delete(&mut self, name: &str) -> Result<(), String> {
        let paths = [deployments(), policies()].map(|path| format!("{path}/{name}"));
        for path in &paths {
            self.client.delete(path).await?;
        }
        let end = Instant::now() + GOES;
        for path in &paths {
            while let Some(left) = self.witness.get(path).await {
                if Instant::now() > end {
                    return Err(format!("a deleted object still exists: {left}"));
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }
}

fn replicas_of(object: &Value) -> Option<(&str, u64)> {
    let name = object["metadata"]["name"].as_str()?;
    Some((name, object["spec"]["replicas"].as_u64()?))
}

/// Checks that the control plane and every member have exactly the desired workloads.
pub async fn are_met(
    ensemble: &Ensemble,
    members: &[&Target],
    wishes: &Wishes,
) -> Result<(), String> {
    let templates = ensemble.replicas[0].object(&deployments()).await?;
    let templates = templates["items"].as_array().into_iter().flatten();
    let templates: BTreeMap<_, _> = templates
        .filter_map(|one| Some((replicas_of(one)?.0, one)))
        .collect();
    let mut copies: BTreeMap<String, BTreeMap<&str, u64>> = BTreeMap::new();
    for member in members {
        let listed = Objects(member.client.clone()).list(&deployments()).await;
        for copy in listed.map_err(|error| error.to_string())? {
            if let Some((name, replicas)) = replicas_of(&copy) {
                let copies = copies.entry(name.to_owned()).or_default();
                copies.insert(&member.name, replicas);
            }
        }
    }
    if let Some(name) = templates.keys().find(|name| !wishes.contains_key(**name)) {
        return Err(format!("{name} was deleted, but still exists"));
    }
    if let Some((name, copies)) = copies.iter().find(|(name, _)| !wishes.contains_key(*name)) {
        return Err(format!("{name} was deleted, but still runs in {copies:?}"));
    }
    for (name, wish) in wishes {
        let template = templates.get(name.as_str());
        let template = template.ok_or_else(|| format!("{name} is lost"))?;
        let found = copies.get(name).cloned().unwrap_or_default();
        if !wish.is_met(&found) {
            return Err(format!("{name} should be {wish:?}, but runs in {found:?}"));
        }
        let ready = template["status"]["readyReplicas"].as_u64();
        if ready != Some(wish.total()) {
            return Err(format!(
                "{name} should be {wish:?}, but reports {ready:?} ready replicas"
            ));
        }
    }
    Ok(())
}
