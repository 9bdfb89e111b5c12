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
const WORKLOADS_PER_CLIENT: usize = 10;
/// Pause between two changes of one client, in milliseconds.
const PAUSE: std::ops::Range<u64> = 200..1_500;
/// Timeout for a deleted object to disappear. A deletion must not wait for any other component.
const DELETION_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns the API path of the test's Deployments.
pub fn deployments() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments")
}

pub fn policies() -> String {
    format!("/apis/policy.karmada.io/v1alpha1/namespaces/{NAMESPACE}/propagationpolicies")
}

/// The desired state of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredWorkload {
    replicas: u64,
    /// The member clusters that the policy selects.
    members: Vec<String>,
    /// Whether `replicas` is divided among the members, rather than duplicated in each.
    is_divided: bool,
}

/// The workloads that must exist, by name.
pub type DesiredWorkloads = BTreeMap<String, DesiredWorkload>;

impl DesiredWorkload {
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
    fn is_satisfied_by(&self, member_replicas: &BTreeMap<&str, u64>) -> bool {
        let is_here = |member: &&str| self.members.iter().any(|selected| selected == member);
        member_replicas.keys().all(is_here)
            && member_replicas.values().sum::<u64>() == self.total()
            && (self.is_divided
                || member_replicas
                    .values()
                    .all(|replicas| *replicas == self.replicas))
    }
}

/// One client and its workloads.
pub struct WorkloadClient {
    number: usize,
    members: Vec<String>,
    client: Client,
    /// Checks, starting at another replica, that acknowledged writes are visible.
    verifier: Client,
    pub desired: DesiredWorkloads,
    pub changes: usize,
    /// Errors, including acknowledged writes that were not visible afterwards.
    pub lost: Vec<String>,
}

impl WorkloadClient {
    pub fn new(ensemble: &Ensemble, number: usize, members: &[String]) -> Self {
        Self {
            number,
            members: members.to_vec(),
            client: Client::new(ensemble, number),
            verifier: Client::new(ensemble, number + 1),
            desired: DesiredWorkloads::new(),
            changes: 0,
            lost: Vec::new(),
        }
    }

    /// Makes one random change after another until `stop` is cancelled. A change in progress is completed.
    pub async fn run(mut self, stop: CancellationToken) -> Self {
        while !stop.is_cancelled() {
            let name = format!(
                "web-{}-{}",
                self.number,
                rand::random_range(0..WORKLOADS_PER_CLIENT)
            );
            let exists = self.desired.contains_key(&name);
            let done = if exists && rand::random_ratio(1, 4) {
                self.desired.remove(&name);
                self.delete(&name).await
            } else {
                let workload = DesiredWorkload::any(&self.members);
                self.desired.insert(name.clone(), workload.clone());
                self.apply(&name, &workload).await
            };
            self.changes += 1;
            self.lost.extend(done.err());
            sleep(Duration::from_millis(rand::random_range(PAUSE))).await;
        }
        self
    }

    async fn apply(&mut self, name: &str, workload: &DesiredWorkload) -> Result<(), String> {
        let path = format!("{}/{name}", deployments());
        self.client.apply(&path, &workload.deployment(name)).await?;
        let policy = format!("{}/{name}", policies());
        self.client.apply(&policy, &workload.policy(name)).await?;
        let seen = self.verifier.get(&path).await;
        let replicas = seen
            .as_ref()
            .and_then(|seen| seen["spec"]["replicas"].as_u64());
        if replicas == Some(workload.replicas) {
            return Ok(());
        }
        Err(format!(
            "{name}: {workload:?} was acknowledged, but a read returned {seen:?}"
        ))
    }

    async fn delete(&mut self, name: &str) -> Result<(), String> {
        let paths = [deployments(), policies()].map(|path| format!("{path}/{name}"));
        for path in &paths {
            self.client.delete(path).await?;
        }
        let end = Instant::now() + DELETION_TIMEOUT;
        for path in &paths {
            while let Some(left) = self.verifier.get(path).await {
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
pub async fn check_convergence(
    ensemble: &Ensemble,
    members: &[&Target],
    desired: &DesiredWorkloads,
) -> Result<(), String> {
    let templates = ensemble.replicas[0].object(&deployments()).await?;
    let templates = templates["items"].as_array().into_iter().flatten();
    let templates: BTreeMap<_, _> = templates
        .filter_map(|one| Some((replicas_of(one)?.0, one)))
        .collect();
    let mut member_replicas: BTreeMap<String, BTreeMap<&str, u64>> = BTreeMap::new();
    for member in members {
        let listed = Objects(member.client.clone()).list(&deployments()).await;
        for member_object in listed.map_err(|error| error.to_string())? {
            if let Some((name, replicas)) = replicas_of(&member_object) {
                let member_replicas = member_replicas.entry(name.to_owned()).or_default();
                member_replicas.insert(&member.name, replicas);
            }
        }
    }
    if let Some(name) = templates.keys().find(|name| !desired.contains_key(**name)) {
        return Err(format!("{name} was deleted, but still exists"));
    }
    if let Some((name, member_replicas)) = member_replicas
        .iter()
        .find(|(name, _)| !desired.contains_key(*name))
    {
        return Err(format!(
            "{name} was deleted, but still runs in {member_replicas:?}"
        ));
    }
    for (name, workload) in desired {
        let template = templates.get(name.as_str());
        let template = template.ok_or_else(|| format!("{name} is lost"))?;
        let found = member_replicas.get(name).cloned().unwrap_or_default();
        if !workload.is_satisfied_by(&found) {
            return Err(format!(
                "{name} should be {workload:?}, but runs in {found:?}"
            ));
        }
        let ready = template["status"]["readyReplicas"].as_u64();
        if ready != Some(workload.total()) {
            return Err(format!(
                "{name} should be {workload:?}, but reports {ready:?} ready replicas"
            ));
        }
    }
    Ok(())
}
