//! The pods that an object asks for, whether or not its replicas can be divided.

use std::{borrow::Cow, collections::BTreeMap};

use evenkeel_shared::binding::{Component, ReplicaRequirements};
use serde_json::{Value, json};

use crate::{
    Interpreter,
    builtin::{
        self,
        replicas::{self, count_or_one},
    },
    conventions::pods,
    script::{self, Operation, ScriptError},
    table::{self, Pods},
};

/// The longest name that Karmada allows a component.
const MAX_COMPONENT_NAME: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodCount {
    Fixed(i32),
    /// This many for each run of a schedule.
    EachRun(i32),
    /// One on each node that the pods may run on.
    EachNode,
}

/// What an object leaves unsaid about some pods. The text tells a user how to say it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// No total is known.
    Count(&'static str),
    /// Only the resources that the template names are known.
    Resources(&'static str),
}

/// Pods that are alike.
#[derive(Clone, Debug, PartialEq)]
pub struct PodSet<'a> {
    pub name: String,
    pub count: PodCount,
    /// The pod template. A script gives only the requirements.
    pub template: Option<Cow<'a, Value>>,
    pub requirements: Option<ReplicaRequirements>,
    pub gap: Option<Gap>,
}

impl<'a> PodSet<'a> {
    fn of(count: PodCount, template: &'a Value) -> Self {
        Self {
            name: "main".to_owned(),
            count,
            template: Some(Cow::Borrowed(template)),
            requirements: replicas::pod_requirements(template),
            gap: None,
        }
    }

    /// Creates a set whose pod template is derived from other fields.
    pub(crate) fn built(name: &str, pods: i32, template: Value) -> Self {
        Self {
            name: name.to_owned(),
            count: PodCount::Fixed(pods.max(0)),
            requirements: replicas::pod_requirements(&template),
            template: Some(Cow::Owned(template)),
            gap: None,
        }
    }

    fn scripted(component: Component) -> Self {
        Self {
            name: component.name,
            count: PodCount::Fixed(component.replicas),
            template: None,
            requirements: component.replica_requirements,
            gap: None,
        }
    }

    /// Returns the pods of the object, of one run, or of one node.
    pub(crate) const fn pods(&self) -> i32 {
        match self.count {
            PodCount::Fixed(pods) | PodCount::EachRun(pods) => pods,
            PodCount::EachNode => 1,
        }
    }

    /// Returns what a user has to do for the set's use of a resource to be known, or `None` if it is.
    pub fn remedy(&self, resource: &str) -> Option<&'static str> {
        let remedy = match self.gap? {
            Gap::Count(remedy) => return Some(remedy),
            Gap::Resources(remedy) => remedy,
        };
        let containers = self.template.as_ref()?["spec"]["containers"].as_array()?;
        let is_named = containers.iter().any(|container| {
            let resources = &container["resources"];
            !resources["requests"][resource].is_null() || !resources["limits"][resource].is_null()
        });
        if is_named || resource == "pods" || self.pods() == 0 {
            return None;
        }
        Some(remedy)
    }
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

/// Returns the pods of an object that has a scale subresource and no pod template. Many operators take their resources from `spec.resources`.
fn without_template(object: &Value, pods: i32) -> PodSet<'static> {
    let resources = &object["spec"]["resources"];
    let template = json!({"spec": {"containers": [{"resources": resources}]}});
    let mut set = PodSet::built("main", pods, template);
    if !resources["requests"].is_object() && !resources["limits"].is_object() {
        set.gap = Some(Gap::Resources(
            "it has no pod template, so its kind needs a script for replicaResource or componentResource",
        ));
    }
    set
}

impl Interpreter {
    /// Returns the sets of pods that an object asks for.
    pub fn pod_sets<'a>(&self, object: &'a Value) -> Result<Vec<PodSet<'a>>, ScriptError> {
        let mut sets = self.pod_sets_without_devices(object)?;
        for set in &mut sets {
            if let Some(template) = &set.template {
                self.add_devices(template, &mut set.requirements);
            }
        }
        Ok(sets)
    }

    /// Returns the count of each pod set for which a custom resource has a pod template.
    pub fn custom_pod_counts(&self, object: &Value) -> BTreeMap<String, i32> {
        let mut counts = BTreeMap::new();
        if builtin::kind(object).is_some() {
            return counts;
        }
        for set in self.pod_sets_without_devices(object).unwrap_or_default() {
            if let PodCount::Fixed(pods) = set.count
                && set.template.is_some()
            {
                let count: &mut i32 = counts.entry(set.name).or_default();
                *count = count.saturating_add(pods);
            }
        }
        counts
    }

    fn pod_sets_without_devices<'a>(
        &self,
        object: &'a Value,
    ) -> Result<Vec<PodSet<'a>>, ScriptError> {
        let components = self.scripted_components(object)?;
        if !components.is_empty() {
            return Ok(components.into_iter().map(PodSet::scripted).collect());
        }
        if let Some(replicas) = self.scripted_replicas(object)? {
            return Ok(vec![PodSet::scripted(Component {
                name: "main".to_owned(),
                replicas: replicas.count,
                replica_requirements: replicas.requirements,
            })]);
        }
        if builtin::kind(object).is_some() {
            return Ok(Vec::from_iter(builtin_pod_set(object)));
        }
        let mut sets = match table::row(object).map(|row| &row.pods) {
            Some(Pods::Fields(pointer, read)) => {
                read(object.pointer(pointer).unwrap_or(&Value::Null))
            }
            Some(Pods::None) => Vec::new(),
            None if pods::is_blueprint(object) => Vec::new(),
            Some(Pods::Templates) | None => self.conventional_pod_sets(object),
        };
        if pods::starts_runs(object) {
            for set in &mut sets {
                set.count = PodCount::EachRun(set.pods());
            }
        }
        Ok(sets)
    }

    fn conventional_pod_sets<'a>(&self, object: &'a Value) -> Vec<PodSet<'a>> {
        let found = pods::in_spec(object);
        match (&found[..], self.scaled_replicas(object)) {
            ([], Some(pods)) => return vec![without_template(object, pods)],
            ([only], Some(pods)) if !self.is_job(object) => {
                return vec![PodSet::of(PodCount::Fixed(pods), only.template)];
            }
            _ => {}
        }
        let mut sets = Vec::new();
        for found in found {
            let mut set = PodSet::of(PodCount::Fixed(found.pods.unwrap_or(1)), found.template);
            found.name.clone_into(&mut set.name);
            if found.pods.is_none() {
                set.gap = Some(Gap::Count("make its counts whole numbers"));
            }
            sets.push(set);
        }
        sets
    }

    fn scripted_components(&self, object: &Value) -> Result<Vec<Component>, ScriptError> {
        let decode = |results: Vec<Value>| match results.first() {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(_) => script::list_result(&results, "a list of components or nil"),
        };
        self.run(Operation::GetComponents, &[object], decode)
            .next()
            .unwrap_or(Ok(Vec::new()))
    }

    /// Returns the pod sets that have to fit into a cluster together, for an object that is not placed by its replicas.
    pub fn components(&self, object: &Value) -> Result<Vec<Component>, ScriptError> {
        let scripted = self.scripted_components(object)?;
        if !scripted.is_empty()
            || builtin::kind(object).is_some()
            || self.replicas(object)?.is_some()
        {
            return Ok(scripted);
        }
        let mut components = Vec::new();
        for mut set in self.pod_sets(object)? {
            if let PodCount::Fixed(replicas @ 1..) = set.count {
                set.name
                    .truncate(set.name.floor_char_boundary(MAX_COMPONENT_NAME));
                components.push(Component {
                    name: set.name,
                    replicas,
                    replica_requirements: set.requirements,
                });
            }
        }
        Ok(components)
    }
}
