//! Interprets a resource template: its replicas, components and dependencies.

use evenkeel_shared::binding::{Component, ReplicaRequirements};
use serde_json::Value;

use crate::{
    Interpreter,
    builtin::{self, dependencies::Dependency, replicas},
    conventions,
    script::{self, Operation, ScriptError},
};

/// The desired replicas of a workload.
#[derive(Clone, Debug, PartialEq)]
pub struct Replicas {
    pub count: i32,
    /// The requests and node constraints of one replica.
    pub requirements: Option<ReplicaRequirements>,
}

fn decode_replicas(results: &[Value]) -> Result<Replicas, String> {
    let count: f64 = script::result(results, 0, "a number of replicas")?;
    if !(0.0..=f64::from(i32::MAX)).contains(&count) {
        return Err(format!(
            "it must return a number of replicas, and returned {count}"
        ));
    }
    let requirements: Option<ReplicaRequirements> =
        script::result(results, 1, "the requirements of a replica or nil")?;
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the range is checked, and Karmada drops a fraction too"
    )]
    Ok(Replicas {
        count: count as i32,
        requirements,
    })
}

impl Interpreter {
    /// Returns the replicas of an object, or `None` if it has none or they are unknown.
    pub fn replicas(&self, object: &Value) -> Result<Option<Replicas>, ScriptError> {
        if let Some(result) = self
            .run(Operation::GetReplicas, &[object], |results| {
                decode_replicas(&results)
            })
            .next()
        {
            return result.map(Some);
        }
        let count = replicas::replicas(object).or_else(|| {
            let count = object.pointer(&self.scale.as_ref()?.spec_replicas)?;
            replicas::count(count).filter(|count| *count >= 0)
        });
        let requirements = || Self::pod_template(object).and_then(replicas::pod_requirements);
        Ok(count.map(|count| Replicas {
            count,
            requirements: requirements(),
        }))
    }

    /// Returns what in a manifest keeps its replicas or their requests from being counted.
    pub fn uncountable(&self, manifest: &Value) -> Option<String> {
        if let Err(error) = self
            .replicas(manifest)
            .and_then(|_| self.components(manifest))
        {
            return Some(error.to_string());
        }
        let fields: &[&str] = match (builtin::kind(manifest), &self.scale) {
            (Some("Job"), _) => &["/spec/parallelism", "/spec/completions"],
            (Some("CronJob"), _) => &[
                "/spec/jobTemplate/spec/parallelism",
                "/spec/jobTemplate/spec/completions",
            ],
            (Some(_), _) => &["/spec/replicas"],
            (None, Some(scale)) => &[&scale.spec_replicas],
            (None, None) => &[],
        };
        let count = fields.iter().find_map(|field| {
            let value = manifest.pointer(field).filter(|value| !value.is_null())?;
            (replicas::count(value).is_none_or(|count| count < 0))
                .then(|| format!("{field} is {:.100}", value.to_string()))
        });
        count.or_else(|| {
            let mut templates = Self::pod_templates(manifest).into_iter();
            templates.find_map(|template| {
                builtin::resources::pod_resources(&template["spec"]).unreadable
            })
        })
    }

    /// Returns the template of a workload's pods, if it has exactly one.
    pub fn pod_template(object: &Value) -> Option<&Value> {
        replicas::pod_template(object).or_else(|| match conventions::pod_templates(object)[..] {
            [only] => Some(only),
            _ => None,
        })
    }

    /// Returns the images of a workload's containers, without those of its init containers.
    pub fn images(object: &Value) -> Vec<String> {
        let pod = match crate::builtin::kind(object) {
            Some("CronJob") => &object["spec"]["jobTemplate"]["spec"]["template"],
            Some("Pod") => object,
            _ => Self::pod_template(object).unwrap_or(&object["spec"]["template"]),
        };
        let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
        containers
            .filter_map(|container| Some(container["image"].as_str()?.to_owned()))
            .collect()
    }

    /// Returns the templates of all pods that an object runs, also for kinds that are not divided.
    pub fn pod_templates(object: &Value) -> Vec<&Value> {
        replicas::pod_template(object)
            .map_or_else(|| conventions::templates_in_spec(object), |only| vec![only])
    }

    /// Returns the components of a workload with several pod templates. Only a script can name them.
    pub fn components(&self, object: &Value) -> Result<Vec<Component>, ScriptError> {
        let decode = |results: Vec<Value>| match results.first() {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(_) => script::list_result(&results, "a list of components or nil"),
        };
        self.run(Operation::GetComponents, &[object], decode)
            .next()
            .unwrap_or(Ok(Vec::new()))
    }

    /// Returns whether the replicas of an object of this kind can be both read and set, which dividing them needs.
    pub fn can_divide(&self, object: &Value) -> bool {
        let has_script = self.has_script(Operation::GetReplicas);
        replicas::replicas(object).is_some()
            || if has_script {
                self.has_script(Operation::ReviseReplica)
            } else {
                self.scale.is_some()
            }
    }

    /// Sets the replicas of a manifest. It stays unchanged if there is no rule for that.
    pub fn revise_replicas(&self, manifest: &mut Value, count: i32) -> Result<(), ScriptError> {
        let decode = |results: Vec<Value>| script::object_result(&results, manifest);
        let revised = self
            .run(Operation::ReviseReplica, &[manifest, &count.into()], decode)
            .next();
        if let Some(revised) = revised {
            *manifest = revised?;
        } else if replicas::replicas(manifest).is_some() {
            replicas::set_replicas(manifest, count);
        } else if let Some(scale) = &self.scale
            // A script may count other replicas than those of the scale subresource.
            && !self.has_script(Operation::GetReplicas)
            && let Some((parent, field)) = scale.spec_replicas.rsplit_once('/')
            && let Some(Value::Object(parent)) = manifest.pointer_mut(parent)
        {
            parent.insert(field.to_owned(), count.into());
        }
        Ok(())
    }

    /// Returns the objects that an object references, sorted and without duplicates.
    pub fn dependencies(&self, object: &Value) -> Result<Vec<Dependency>, ScriptError> {
        let mut all = if self.has_script(Operation::GetDependencies) {
            let decode = |results: Vec<Value>| {
                let listed: Vec<Dependency> =
                    script::list_result(&results, "a list of dependencies")?;
                listed
                    .iter()
                    .try_for_each(Dependency::validate)
                    .map(|()| listed)
            };
            let lists: Result<Vec<_>, _> = self
                .run(Operation::GetDependencies, &[object], decode)
                .collect();
            lists?.concat()
        } else {
            builtin::dependencies::dependencies(object)
                .unwrap_or_else(|| conventions::dependencies(object))
        };
        all.sort_by(|a, b| {
            (&a.api_version, &a.kind, &a.namespace, &a.name).cmp(&(
                &b.api_version,
                &b.kind,
                &b.namespace,
                &b.name,
            ))
        });
        all.dedup();
        Ok(all)
    }
}
