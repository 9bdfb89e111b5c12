//! How a pod starts, runs and ends. Both drivers use these rules, because neither runs containers.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::history::{
    Behaviour, Time,
    app::{Image, Start},
    manifests::{GPU, INSTANCE_TYPE_LABEL},
};

/// The node that a member never loses.
pub const FIRST_NODE: &str = "node-0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Starting,
    Ready,
    Crashing,
    Succeeded,
    /// The pod is to be removed from the API.
    Gone,
}

/// The fields of a pod that the kubelet, the member model and the checker read.
#[derive(Clone, Debug)]
pub struct Pod {
    pub app: String,
    pub image: Image,
    pub config: String,
    pub millicpus: u32,
    pub has_gpu: bool,
    /// The instance type that its node selector asks for.
    pub instance_type: Option<usize>,
    pub node: Option<String>,
    pub is_of_job: bool,
    pub is_terminating: bool,
    /// The phase that the kubelet has reported.
    pub phase: Option<Phase>,
}

/// Reads a quantity of CPUs that is written in thousandths or as a whole number.
pub fn millicpus(quantity: &Value) -> u32 {
    let text = quantity.as_str().unwrap_or_default();
    match text.strip_suffix('m') {
        Some(milli) => milli.parse().unwrap_or(0),
        None => text.parse().map_or(0, |whole: u32| whole * 1000),
    }
}

impl Pod {
    /// Reads a pod or a pod template. Returns `None` if it is of no application.
    pub fn of(pod: &Value) -> Option<Self> {
        let (metadata, spec, status) = (&pod["metadata"], &pod["spec"], &pod["status"]);
        let container = &spec["containers"][0];
        let mut volumes = spec["volumes"].as_array().into_iter().flatten();
        let state = &status["containerStatuses"][0];
        let phase = match state["state"]["waiting"]["reason"].as_str() {
            _ if status["phase"] == "Succeeded" => Some(Phase::Succeeded),
            Some("ContainerCreating") => Some(Phase::Starting),
            Some(_) => Some(Phase::Crashing),
            None => (state["ready"] == true).then_some(Phase::Ready),
        };
        Some(Self {
            app: metadata["labels"]["app"].as_str()?.to_owned(),
            image: Image::of(container["image"].as_str()?),
            config: volumes
                .find_map(|volume| volume["configMap"]["name"].as_str())
                .unwrap_or_default()
                .to_owned(),
            millicpus: millicpus(&container["resources"]["requests"]["cpu"]),
            has_gpu: !container["resources"]["requests"][GPU].is_null(),
            instance_type: (spec["nodeSelector"][INSTANCE_TYPE_LABEL].as_str())
                .and_then(|name| name.strip_prefix('t')?.parse().ok()),
            node: spec["nodeName"].as_str().map(str::to_owned),
            is_of_job: spec["restartPolicy"] == "Never",
            is_terminating: !metadata["deletionTimestamp"].is_null(),
            phase,
        })
    }

    pub fn serves(&self) -> bool {
        self.phase == Some(Phase::Ready) && !self.is_terminating
    }

    /// Returns whether the pod takes up capacity on a node.
    pub fn runs(&self) -> bool {
        self.node.is_some() && self.phase != Some(Phase::Succeeded)
    }
}

/// When a kubelet first saw a pod, and when it saw its deletion.
#[derive(Default)]
pub struct Timers {
    started: Option<Time>,
    deleted: Option<Time>,
}

impl Timers {
    /// Returns the phase that a pod is in, and the time at which that changes by itself.
    pub fn advance(
        &mut self,
        pod: &Pod,
        behaviours: &BTreeSet<Behaviour>,
        now: Time,
    ) -> (Option<Phase>, Option<Time>) {
        let has_lost_node = behaviours.contains(&Behaviour::LosesNodes)
            && pod.node.as_ref().is_some_and(|node| node != FIRST_NODE);
        if has_lost_node || (pod.is_terminating && !pod.runs()) {
            return (Some(Phase::Gone), None);
        }
        if pod.is_terminating {
            let seconds = if behaviours.contains(&Behaviour::SlowTermination) {
                20
            } else {
                2
            };
            let end = *self.deleted.get_or_insert(now) + seconds;
            return if now < end {
                (pod.phase, Some(end))
            } else {
                (Some(Phase::Gone), None)
            };
        }
        if !pod.runs() {
            return (pod.phase, None);
        }
        let ready = *self.started.get_or_insert(now)
            + if pod.image.start == Start::Slow {
                30
            } else {
                3
            };
        let finished = ready + 40;
        let is_broken = pod.image.start == Start::Never
            || behaviours.contains(&Behaviour::BreaksPods(pod.app.clone()));
        match () {
            () if now < ready => (Some(Phase::Starting), Some(ready)),
            () if is_broken => (Some(Phase::Crashing), None),
            () if !pod.is_of_job => (Some(Phase::Ready), None),
            () if now < finished => (Some(Phase::Ready), Some(finished)),
            () => (Some(Phase::Succeeded), None),
        }
    }
}

/// Returns the status of a pod in a phase.
pub fn status(phase: Phase, now: Timestamp) -> Value {
    let now = evenkeel_api::clock::format_rfc3339(now);
    let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
    let (name, state) = match phase {
        Phase::Starting => ("Pending", waiting("ContainerCreating")),
        Phase::Crashing => ("Running", waiting("CrashLoopBackOff")),
        Phase::Ready => ("Running", json!({"running": {"startedAt": now}})),
        Phase::Succeeded | Phase::Gone => ("Succeeded", json!({"terminated": {"exitCode": 0}})),
    };
    let ready = phase == Phase::Ready;
    let conditions = [("PodScheduled", true), ("Ready", ready)].map(|(type_, holds)| {
        json!({"type": type_, "status": if holds { "True" } else { "False" }, "lastTransitionTime": now})
    });
    let container = json!({"name": "main", "image": "main", "imageID": "", "restartCount": 0, "ready": ready, "state": state});
    json!({"phase": name, "conditions": conditions, "containerStatuses": [container]})
}
