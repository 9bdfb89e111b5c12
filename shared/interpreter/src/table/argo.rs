//! The pods of an Argo Workflow. Its steps come and go, so it asks for those of the stage that needs the most.

use std::collections::{BTreeMap, HashMap, HashSet};

use evenkeel_shared::quantity::Quantity;
use serde_json::{Value, json};

use crate::{
    builtin::replicas::count,
    pod_sets::{Gap, PodCount, PodSet},
};

/// Bounds the stack, whatever a manifest nests.
const MAX_DEPTH: usize = 32;

/// Pods that run at the same time, by the name of their template.
type Stage = BTreeMap<String, PodSet<'static>>;

pub(super) fn pod_sets(spec: &Value) -> Vec<PodSet<'static>> {
    let mut workflow = Workflow {
        spec,
        templates: items(&spec["templates"])
            .filter_map(|template| Some((template["name"].as_str()?, template)))
            .collect(),
        stages: HashMap::new(),
    };
    let mut stage = workflow.named(&spec["entrypoint"], 0);
    if spec["workflowTemplateRef"].is_object() && stage.is_empty() {
        stage = outside("workflowTemplateRef");
    }
    let on_exit = workflow.named(&spec["onExit"], 0);
    let mut stage = largest([stage, on_exit]);
    limit(&mut stage, &spec["parallelism"]);
    stage.into_values().collect()
}

struct Workflow<'a> {
    spec: &'a Value,
    templates: HashMap<&'a str, &'a Value>,
    /// The largest stage of each template that has been read. One that calls itself finds it empty.
    stages: HashMap<&'a str, Stage>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the stand-in for pods that another object describes.
fn outside(name: &str) -> Stage {
    let set = PodSet {
        gap: Some(Gap::Count(
            "put the templates into the Workflow, because those of a WorkflowTemplate are not read",
        )),
        ..PodSet::built(name, 1, json!({"spec": {"containers": []}}))
    };
    Stage::from([(name.to_owned(), set)])
}

impl<'a> Workflow<'a> {
    fn named(&mut self, name: &'a Value, depth: usize) -> Stage {
        let Some((name, template)) = name
            .as_str()
            .and_then(|name| Some((name, *self.templates.get(name)?)))
        else {
            return Stage::new();
        };
        if !self.stages.contains_key(name) {
            self.stages.insert(name, Stage::new());
            let stage = self.template(name, template, depth + 1);
            self.stages.insert(name, stage);
        }
        self.stages[name].clone()
    }

    fn template(&mut self, name: &str, template: &'a Value, depth: usize) -> Stage {
        if depth > MAX_DEPTH {
            return outside(name);
        }
        if let Some(set) = self.pod(name, template) {
            return Stage::from([(name.to_owned(), set)]);
        }
        let mut groups: Vec<Vec<&Value>> = items(&template["steps"])
            .map(|group| items(group).collect())
            .collect();
        groups.extend(levels(&template["dag"]["tasks"]));
        let mut stages = Vec::new();
        for group in groups {
            let mut stage = Stage::new();
            for step in group {
                add(&mut stage, self.step(step, depth));
            }
            stages.push(stage);
        }
        let mut stage = largest(stages);
        limit(&mut stage, &template["parallelism"]);
        stage
    }

    fn step(&mut self, step: &'a Value, depth: usize) -> Stage {
        let name = step["name"].as_str().unwrap_or_default();
        let mut stage = if step["templateRef"].is_object() {
            outside(name)
        } else if step["inline"].is_object() {
            self.template(name, &step["inline"], depth + 1)
        } else {
            self.named(&step["template"], depth)
        };
        let repetitions = repetitions(step).or(count(&self.spec["parallelism"]));
        for set in stage.values_mut() {
            match repetitions {
                Some(times) => set.count = PodCount::Fixed(set.pods().saturating_mul(times)),
                None => {
                    set.gap = Some(Gap::Count(
                        "set spec.parallelism, because only the run decides how often a step repeats",
                    ));
                }
            }
        }
        stage
    }

    /// Returns the pod of a template that has containers.
    fn pod(&self, name: &str, template: &Value) -> Option<PodSet<'static>> {
        let defaults = &self.spec["templateDefaults"];
        let mut containers: Vec<Value> = items(&template["containerSet"]["containers"])
            .cloned()
            .collect();
        for field in ["container", "script"] {
            if let Some(main) = template.get(field) {
                let resources = main.get("resources").or(defaults[field].get("resources"));
                containers.push(json!({"name": "main", "resources": resources}));
            }
        }
        if containers.is_empty() && template["resource"].is_null() && template["data"].is_null() {
            return None;
        }
        containers.extend(items(&template["sidecars"]).cloned());
        let inherited = |field: &str| {
            [template, defaults, self.spec]
                .into_iter()
                .find_map(|level| level.get(field))
        };
        let mut pod = json!({"containers": containers});
        for field in ["initContainers", "nodeSelector", "tolerations", "affinity"] {
            if let Some(value) = inherited(field) {
                pod[field] = value.clone();
            }
        }
        let mut set = PodSet::built(name, 1, json!({"spec": pod}));
        let patches = [&template["podSpecPatch"], &self.spec["podSpecPatch"]];
        if patches
            .into_iter()
            .filter_map(Value::as_str)
            .any(|patch| patch.contains("resources"))
        {
            set.gap = Some(Gap::Count(
                "set the resources in the container, because a podSpecPatch is not read",
            ));
        }
        Some(set)
    }
}

/// Returns how often a step runs side by side, or `None` if only the run tells.
fn repetitions(step: &Value) -> Option<i32> {
    // Argo takes these numbers also as text.
    let number = |value: &Value| count(value).or(value.as_str().and_then(|text| text.parse().ok()));
    if let Some(listed) = step["withItems"].as_array() {
        return listed.len().try_into().ok();
    }
    if let Some(sequence) = step.get("withSequence") {
        if let Some(times) = sequence.get("count") {
            return number(times).map(|times| times.max(0));
        }
        let start = sequence.get("start").map_or(Some(0), number)?;
        let span = number(&sequence["end"])?.abs_diff(start);
        return span.saturating_add(1).try_into().ok();
    }
    if step["withParam"].is_null() {
        Some(1)
    } else {
        None
    }
}

/// Groups the tasks of a DAG by the length of the longest chain that each waits for.
fn levels(tasks: &Value) -> Vec<Vec<&Value>> {
    let mut waiting: Vec<(&Value, Vec<&str>)> = Vec::new();
    for task in items(tasks) {
        let expression = task["depends"].as_str().unwrap_or_default();
        let terms = expression.split(|character: char| {
            !(character.is_ascii_alphanumeric() || "-_".contains(character))
        });
        let listed = items(&task["dependencies"]).filter_map(Value::as_str);
        waiting.push((task, terms.chain(listed).collect()));
    }
    let mut levels = Vec::new();
    while !waiting.is_empty() {
        let unfinished: HashSet<&str> = waiting
            .iter()
            .filter_map(|(task, _)| task["name"].as_str())
            .collect();
        let level: Vec<_> = waiting
            .extract_if(.., |(_, awaited)| {
                awaited.iter().all(|name| !unfinished.contains(name))
            })
            .map(|(task, _)| task)
            .collect();
        // Argo rejects a cycle.
        if level.is_empty() {
            break;
        }
        levels.push(level);
    }
    levels
}

fn add(stage: &mut Stage, more: Stage) {
    for (name, set) in more {
        match stage.get_mut(&name) {
            Some(known) => {
                known.count = PodCount::Fixed(known.pods().saturating_add(set.pods()));
                known.gap = known.gap.or(set.gap);
            }
            None => {
                stage.insert(name, set);
            }
        }
    }
}

/// Returns the extended resources, the CPU and the number of a set's pods, by which sets and stages are compared.
fn weight(set: &PodSet<'_>) -> [Quantity; 3] {
    let pods = set.pods().max(0).unsigned_abs();
    let mut weight = [
        Quantity::ZERO,
        Quantity::ZERO,
        Quantity::from_units(pods.into()),
    ];
    for (resource, amount) in set
        .requirements
        .iter()
        .flat_map(|pod| &pod.resource_request)
    {
        if resource.contains('/') {
            weight[0] += amount.times(pods);
        } else if resource == "cpu" {
            weight[1] += amount.times(pods);
        }
    }
    weight
}

/// Returns the stage that needs the most. What another one leaves unknown may be more, so that is kept.
fn largest(stages: impl IntoIterator<Item = Stage>) -> Stage {
    let stages: Vec<Stage> = stages.into_iter().collect();
    let gap = stages
        .iter()
        .flat_map(Stage::values)
        .find_map(|set| set.gap);
    let total = |stage: &Stage| {
        let mut total = [Quantity::ZERO; 3];
        for set in stage.values() {
            for (sum, part) in total.iter_mut().zip(weight(set)) {
                *sum += part;
            }
        }
        total
    };
    let mut largest = stages.into_iter().max_by_key(total).unwrap_or_default();
    if let Some(set) = largest.values_mut().next() {
        set.gap = set.gap.or(gap);
    }
    largest
}

/// Keeps the heaviest pods of a stage that a `parallelism` allows.
fn limit(stage: &mut Stage, parallelism: &Value) {
    let Some(mut left) = count(parallelism).filter(|most| *most > 0) else {
        return;
    };
    let mut sets: Vec<_> = stage.values_mut().collect();
    sets.sort_by_key(|set| std::cmp::Reverse(weight(set)));
    for set in sets {
        let pods = set.pods().min(left);
        set.count = PodCount::Fixed(pods);
        left -= pods;
    }
}
