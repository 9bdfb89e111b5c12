//! What the members hold and what the control plane reports, as read from their objects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::series::Series;
use crate::{
    history::{
        Cluster, Time,
        app::{Image, Kind},
    },
    kubelet::Pod,
};

pub const CONFIRMED: &str = "placement.evenkeel.io/confirmed";

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub fn count(value: &Value) -> u32 {
    value
        .as_u64()
        .and_then(|count| count.try_into().ok())
        .unwrap_or(0)
}

/// The objects of one member.
#[derive(Default)]
pub struct Held {
    /// The workloads, by application.
    pub copies: BTreeMap<String, Copy>,
    /// The pods, by UID.
    pub pods: BTreeMap<String, Pod>,
    /// All other objects by resource and name, with the times at which they were written.
    pub objects: BTreeMap<(&'static str, String), (Value, Vec<Time>)>,
    /// The pods that serve, by application.
    pub serving: BTreeMap<String, Series<u32>>,
    /// The replicas of each application's copy, which are 0 without one.
    pub replicas: BTreeMap<String, Series<u32>>,
    /// When each version of an application's image first served with all the replicas of its copy.
    pub proven: BTreeMap<(String, u32), Time>,
    /// The versions of each application's image that its copy has had.
    pub images: BTreeSet<(String, u32)>,
    /// When each pod of an application has succeeded.
    pub succeeded: BTreeMap<String, Vec<Time>>,
    /// The applications that have had a pod for which the scheduler found no node.
    pub unschedulable: BTreeSet<String>,
}

impl Held {
    pub fn get(&self, resource: &'static str, name: &str) -> Option<&Value> {
        self.objects
            .get(&(resource, name.to_owned()))
            .map(|(object, _)| object)
    }

    pub fn all(&self, resource: &'static str) -> impl Iterator<Item = &Value> {
        let objects = self
            .objects
            .iter()
            .filter(move |((own, _), _)| *own == resource);
        objects.map(|(_, (object, _))| object)
    }

    pub fn pods_of(&self, app: &str) -> impl Iterator<Item = &Pod> {
        self.pods.values().filter(move |pod| pod.app == app)
    }

    pub fn count_pods(&self, app: &str, holds: impl Fn(&Pod) -> bool) -> u32 {
        self.pods_of(app).map(|pod| u32::from(holds(pod))).sum()
    }

    /// Returns the numbers of an application's pods that served from `start` on.
    pub fn serving_since(&self, app: &str, start: Time) -> impl Iterator<Item = u32> {
        self.serving
            .get(app)
            .into_iter()
            .flat_map(move |series| series.since(start).copied())
    }

    pub fn serving(&self, app: &str) -> u32 {
        self.serving.get(app).map_or(0, |series| *series.now())
    }

    /// Records the proof of a copy's version, if all its replicas serve, and those beyond its partition with that version.
    pub fn record_proof(&mut self, app: &str, now: Time) {
        let Some(copy) = self.live(app) else { return };
        let updated = self.count_pods(app, |pod| pod.serves() && pod.image == copy.image);
        if copy.replicas > 0
            && self.serving(app) >= copy.replicas
            && updated + copy.partition() >= copy.replicas
        {
            self.proven
                .entry((app.to_owned(), copy.image.version))
                .or_insert(now);
        }
    }

    /// Returns the copy of an application, unless it is being deleted.
    pub fn live(&self, app: &str) -> Option<&Copy> {
        self.copies.get(app).filter(|copy| !copy.is_terminating)
    }
}

/// A workload's object in one member.
#[derive(Clone)]
pub struct Copy {
    pub kind: Kind,
    pub object: Value,
    pub replicas: u32,
    pub image: Image,
    pub reference: String,
    pub millicpus: u32,
    /// The ConfigMap that its pod template names.
    pub config: String,
    pub is_terminating: bool,
    pub created: Time,
    /// The replicas with which the copy was created.
    pub first_replicas: u32,
}

impl Copy {
    /// Reads an object that is seen at `now`. `earlier` is the last state of the same object.
    pub fn of(kind: Kind, object: &Value, now: Time, earlier: Option<&Self>) -> Self {
        let spec = &object["spec"];
        let (replicas, template) = match kind {
            Kind::Deployment | Kind::StatefulSet => (count(&spec["replicas"]), &spec["template"]),
            Kind::Job => (count(&spec["parallelism"]), &spec["template"]),
            Kind::CronJob => (1, &spec["jobTemplate"]["spec"]["template"]),
            Kind::DaemonSet | Kind::Database => (1, &spec["template"]),
        };
        let reference = spec
            .get("image")
            .unwrap_or(&template["spec"]["containers"][0]["image"]);
        let (millicpus, config) =
            Pod::of(template).map_or_default(|pod| (pod.millicpus, pod.config));
        Self {
            kind,
            object: object.clone(),
            replicas,
            image: Image::parse(text(reference)).unwrap_or_default(),
            reference: text(reference).to_owned(),
            millicpus,
            config,
            is_terminating: !object["metadata"]["deletionTimestamp"].is_null(),
            created: earlier.map_or(now, |earlier| earlier.created),
            first_replicas: earlier.map_or(replicas, |earlier| earlier.first_replicas),
        }
    }

    pub fn partition(&self) -> u32 {
        count(&self.object["spec"]["updateStrategy"]["rollingUpdate"]["partition"])
    }

    pub fn uid(&self) -> &Value {
        &self.object["metadata"]["uid"]
    }
}

/// What the control plane reports.
#[derive(Default)]
pub struct Reported {
    /// The FederatedHPA of each application.
    pub autoscalers: BTreeMap<String, Value>,
    /// The clusters that are Ready.
    pub ready: Series<BTreeSet<Cluster>>,
    pub bindings: BTreeMap<String, Binding>,
    /// The status of each StagedRollout.
    pub rollouts: BTreeMap<String, Value>,
    /// The status of the FleetUpgrade.
    pub upgrade: Value,
    pub warnings: Vec<Warning>,
    pub evictions: Vec<Eviction>,
    /// When the share of a cluster last changed.
    pub resized: BTreeMap<(String, Cluster), Time>,
    /// When a binding let a copy go, unless it has returned to that cluster since.
    pub released: BTreeMap<(String, Cluster), Time>,
    /// When the control plane has written each object to its store.
    pub writes: BTreeMap<String, Vec<Time>>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Binding {
    /// The replicas of each cluster.
    pub clusters: BTreeMap<Cluster, u32>,
    /// The reason of the eviction from each cluster, and whether it is `Directly`.
    pub evictions: BTreeMap<Cluster, (String, bool)>,
    /// The message of the eviction from each cluster, which names a preemptor.
    pub messages: BTreeMap<Cluster, String>,
    /// The conditions that report a problem.
    pub complaints: Vec<String>,
    /// The reason of its `Ready` condition, which sums the others up.
    pub state: String,
    pub healthy: BTreeSet<Cluster>,
    pub waits_for_quota: bool,
    /// The clusters whose data it leaves only after a confirmation that it does not have.
    pub held_by_data: BTreeSet<Cluster>,
    /// Whether it says that an autoscaler exceeds a quota.
    pub blames_autoscaler: bool,
}

impl Binding {
    pub fn of(object: &Value) -> Self {
        let (spec, status) = (&object["spec"], &object["status"]);
        let cluster = |name: &Value| Cluster::named(text(name));
        let eviction = |task: &Value| {
            let why = (
                text(&task["reason"]).to_owned(),
                task["purgeMode"] == "Directly",
            );
            Some((cluster(&task["fromCluster"])?, why))
        };
        let is_complaint = |condition: &&Value| {
            condition["type"] != "Ready"
                && (condition["status"] == "True") == (condition["type"] == "Degraded")
        };
        let complaints = items(&status["conditions"]).filter(is_complaint);
        let healthy = items(&status["aggregatedStatus"]).filter(|item| item["health"] == "Healthy");
        Self {
            clusters: (items(&spec["clusters"]))
                .filter_map(|target| Some((cluster(&target["name"])?, count(&target["replicas"]))))
                .collect(),
            messages: items(&spec["gracefulEvictionTasks"])
                .filter_map(|task| {
                    Some((
                        cluster(&task["fromCluster"])?,
                        text(&task["message"]).to_owned(),
                    ))
                })
                .collect(),
            evictions: items(&spec["gracefulEvictionTasks"])
                .filter_map(eviction)
                .collect(),
            complaints: complaints
                .map(|one| format!("{}: {}", text(&one["type"]), text(&one["message"])))
                .collect(),
            state: items(&status["conditions"])
                .find(|one| one["type"] == "Ready")
                .map_or("", |one| text(&one["reason"]))
                .to_owned(),
            held_by_data: items(&status["waits"])
                .filter(|wait| {
                    wait["reason"] == "Data"
                        && object["metadata"]["annotations"][CONFIRMED].is_null()
                })
                .filter_map(|wait| cluster(&wait["clusterName"]))
                .collect(),
            waits_for_quota: items(&status["conditions"])
                .any(|one| one["reason"] == "QuotaExceeded"),
            blames_autoscaler: items(&status["conditions"])
                .any(|one| text(&one["message"]).contains("exceeds a quota")),
            healthy: healthy
                .filter_map(|item| cluster(&item["clusterName"]))
                .collect(),
        }
    }

    pub fn share(&self, cluster: Cluster) -> u32 {
        self.clusters.get(&cluster).copied().unwrap_or(0)
    }

    pub fn is_green(&self) -> bool {
        self.complaints.is_empty()
    }

    /// Returns whether it reports a problem that names a cluster.
    pub fn blames(&self, cluster: Cluster) -> bool {
        self.state != "Healthy"
            && (self.complaints.iter()).any(|one| one.contains(&cluster.to_string()))
    }
}

/// An event of the type Warning.
pub struct Warning {
    pub at: Time,
    /// The name of the object that it is about.
    pub object: String,
    pub reason: String,
    pub message: String,
}

/// The start of an eviction.
pub struct Eviction {
    pub at: Time,
    pub app: String,
    pub cluster: Cluster,
    /// Whether the user's policy or the binding asks for `Directly`.
    pub is_direct: bool,
    /// Whether the application cannot have come to the cluster because of a drain that has only just ended, or still lasts.
    pub is_first: bool,
    /// Whether the placement has had the cluster again since.
    pub has_returned: bool,
    /// The UIDs of the copies that the members had by then.
    pub copies: Vec<Value>,
    /// The replicas that each cluster had been assigned by then. They replace nothing.
    pub shares: BTreeMap<Cluster, u32>,
    pub reason: String,
    pub message: Option<String>,
}
