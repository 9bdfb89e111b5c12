//! The pods that an object asks for, whether or not its replicas can be divided.

use evenkeel_shared::binding::ReplicaRequirements;
use serde_json::Value;

use crate::{
    Interpreter,
    builtin::{self, replicas},
    script::{Operation, ScriptError},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodCount {
    Fixed(i32),
    /// This many for each run of a schedule.
    EachRun(i32),
    /// One on each node that the pods may run on.
    EachNode,
}

/// Pods that are alike.
#[derive(Clone, Debug, PartialEq)]
pub struct PodSet<'a> {
    pub count: PodCount,
    /// The pod template. A script gives only the requirements.
    pub template: Option<&'a Value>,
    pub requirements: Option<ReplicaRequirements>,
}

impl<'a> PodSet<'a> {
    fn of(count: PodCount, template: &'a Value) -> Self {
        Self {
            count,
            template: Some(template),
            requirements: replicas::pod_requirements(template),
        }
    }
}

/// Reads a count that a member defaults to 1. An override may have removed it.
fn count_or_one(value: &Value) -> i32 {
    replicas::count(value).unwrap_or(1)
}

fn parallelism(job_spec: &Value) -> i32 {
    let completions = replicas::count(&job_spec["completions"]).unwrap_or(i32::MAX);
    count_or_one(&job_spec["parallelism"]).min(completions)
}

/// Returns the pods of one of Kubernetes' kinds.
fn builtin_pod_set(object: &Value) -> Option<PodSet<'_>> {
    let spec = &object["spec"];
    Some(match builtin::kind(object)? {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController" => PodSet::of(
            PodCount::Fixed(count_or_one(&spec["replicas"])),
            &spec["template"],
        ),
        "DaemonSet" => PodSet::of(PodCount::EachNode, &spec["template"]),
        "Job" => PodSet::of(PodCount::Fixed(parallelism(spec)), &spec["template"]),
        "CronJob" => {
            let job = &spec["jobTemplate"]["spec"];
            PodSet::of(PodCount::EachRun(parallelism(job)), &job["template"])
        }
        "Pod" => PodSet::of(PodCount::Fixed(1), object),
        _ => return None,
    })
}

impl Interpreter {
    /// Returns the sets of pods that an object asks for.
    pub fn pod_sets<'a>(&self, object: &'a Value) -> Result<Vec<PodSet<'a>>, ScriptError> {
        let components = self.components(object)?;
        if !components.is_empty() {
            let sets = components.into_iter().map(|component| PodSet {
                count: PodCount::Fixed(component.replicas),
                template: None,
                requirements: component.replica_requirements,
            });
            return Ok(sets.collect());
        }
        let has_script = self.has_script(Operation::GetReplicas);
        if !has_script && let Some(set) = builtin_pod_set(object) {
            return Ok(vec![set]);
        }
        let Some(replicas) = self.replicas(object)? else {
            // Nothing says how many pods each template stands for, so it stands for one.
            let templates = crate::conventions::pod_templates(object).into_iter();
            return Ok(templates
                .map(|template| PodSet::of(PodCount::Fixed(1), template))
                .collect());
        };
        Ok(vec![PodSet {
            count: PodCount::Fixed(replicas.count),
            template: if has_script {
                None
            } else {
                Self::pod_template(object)
            },
            requirements: replicas.requirements,
        }])
    }
}
