//! Interprets a resource template: its replicas and dependencies.

use evenkeel_shared::binding::ReplicaRequirements;
use serde_json::Value;

use crate::{
    Interpreter,
    builtin::{self, dependencies::Dependency, replicas},
    conventions,
    script::{self, Operation, ScriptError},
    table,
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
        if self.is_custom_job(object) {
            return Ok(None);
        }
        if let Some(replicas) = self.scripted_replicas(object)? {
            return Ok(Some(replicas));
        }
        let Some(count) = replicas::replicas(object).or_else(|| self.scaled_replicas(object))
        else {
            return Ok(None);
        };
        let requirements = |pod: &Value| {
            let mut requirements = replicas::pod_requirements(pod);
            self.add_devices(pod, &mut requirements);
            requirements
        };
        let requirements = match table::row(object).and_then(|row| row.replica) {
            Some(of_group) => of_group(object, &requirements),
            None => Self::pod_template(object).and_then(requirements),
        };
        Ok(Some(Replicas {
            count,
            requirements,
        }))
    }

    /// Returns whether an object is a custom resource that ends. Its scale subresource counts workers, which have to meet in one cluster.
    fn is_custom_job(&self, object: &Value) -> bool {
        builtin::kind(object).is_none() && self.is_job(object)
    }

    pub(crate) fn scripted_replicas(
        &self,
        object: &Value,
    ) -> Result<Option<Replicas>, ScriptError> {
        let decode = |results: Vec<Value>| decode_replicas(&results);
        self.run(Operation::GetReplicas, &[object], decode)
            .next()
            .transpose()
    }

    /// Returns the count that the kind's scale subresource names.
    pub(crate) fn scaled_replicas(&self, object: &Value) -> Option<i32> {
        let count = object.pointer(&self.scale.as_ref()?.spec_replicas)?;
        replicas::count(count).filter(|count| *count >= 0)
    }

    /// Returns what in a manifest keeps its replicas or their requests from being counted.
    pub fn uncountable(&self, manifest: &Value) -> Option<String> {
        let sets = match self
            .replicas(manifest)
            .and_then(|_| self.pod_sets(manifest))
        {
            Ok(sets) => sets,
            Err(error) => return Some(error.to_string()),
        };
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
            let built = sets.iter().filter_map(|set| set.template.as_deref());
            let mut templates = Self::pod_templates(manifest).into_iter().chain(built);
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

    /// Returns whether the replicas of an object of this kind can be both read and set, which dividing them needs.
    pub fn can_divide(&self, object: &Value) -> bool {
        if self.is_custom_job(object) {
            return false;
        }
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
            builtin::dependencies::dependencies(object).unwrap_or_else(|| {
                let mut found = conventions::dependencies(object);
                found.extend(table::row(object).map_or_default(|row| row.dependencies(object)));
                found
            })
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
