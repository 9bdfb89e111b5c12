//! Interprets an object in a member cluster: its health, the status to report, and the values to retain.

use evenkeel_shared::{job::JobPhase, work::Health};
use serde_json::Value;

use crate::{
    Interpreter,
    builtin::{self, reflect},
    conventions,
    script::{self, Operation, ScriptError},
};

impl Interpreter {
    /// Returns the health of an object. A kind with a status subresource is Unknown until its controller reports a status.
    pub fn health(&self, live: &Value) -> Result<Health, ScriptError> {
        let as_health = |is_healthy| {
            if is_healthy {
                Health::Healthy
            } else {
                Health::Unhealthy
            }
        };
        let is_awaited = self.has_status && !conventions::health::is_reported(live);
        let job_phase = self.checked_job_phase(live, &live["status"])?;
        let decode =
            |results: Vec<Value>| script::result(&results, 0, "true or false").map(as_health);
        match self.run(Operation::InterpretHealth, &[live], decode).next() {
            // Many scripts index the status without checking that it exists.
            Some(Err(error)) if is_awaited && !error.exceeded_limit => Ok(Health::Unknown),
            Some(result) => result,
            None if is_awaited => Ok(Health::Unknown),
            // A job that waits may be in a queue. Pods that cannot run are for the agent's diagnosis to find.
            None if job_phase.is_some() => Ok(as_health(job_phase != Some(JobPhase::Failed))),
            None => Ok(builtin::health::is_healthy(live).map_or_else(
                || conventions::health::health(live, self.scale.as_ref()),
                as_health,
            )),
        }
    }

    /// Returns the status to report for an object, or `None` if there is none.
    pub fn reflect_status(&self, live: &Value) -> Result<Option<Value>, reflect::ReflectError> {
        let decode = |results: Vec<Value>| {
            script::result(&results, 0, "the status as a table").map(Value::Object)
        };
        match self.run(Operation::ReflectStatus, &[live], decode).next() {
            Some(Err(error)) if live["status"].is_null() && !error.exceeded_limit => Ok(None),
            Some(result) => Ok(Some(result?)),
            None => reflect::reflect(live),
        }
    }

    /// Returns a manifest with the values that a `Retain` script takes from the live object, or `None` without such a script.
    /// [`builtin::retention`] applies in either case.
    pub fn retained(&self, manifest: &Value, live: &Value) -> Result<Option<Value>, ScriptError> {
        let decode = |results: Vec<Value>| script::object_result(&results, manifest);
        self.run(Operation::Retain, &[manifest, live], decode)
            .next()
            .transpose()
    }
}
