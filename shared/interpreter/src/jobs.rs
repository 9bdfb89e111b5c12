//! Says whether an object is a job, which runs until it ends, and how far it is.

use evenkeel_shared::{binding::AggregatedStatusItem, job::JobPhase};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value};

use crate::{
    Interpreter,
    builtin::{self, batch_job, health::has_condition},
    conventions,
    script::{self, Operation, ScriptError},
    table,
};

/// The least time for which the result of a custom resource stays on its template. The clients of these kinds poll for it.
const MIN_RESULT_SECONDS: i64 = 30;
/// The largest field of a status that [`abridged_status`] keeps, and the most that it keeps of all.
const MAX_FIELD_BYTES: usize = 4 << 10;
const MAX_STATUS_BYTES: usize = 12 << 10;

/// Returns whether every object of a kind is a job, whatever it says.
pub fn is_job_kind(group: &str, kind: &str) -> bool {
    table::row_of_kind(group, kind).is_some_and(|row| row.ending.is_some())
}

/// Returns the labels by which pods name a custom resource that is not their owner.
pub fn pod_labels() -> impl Iterator<Item = &'static str> {
    table::pod_labels()
}

/// Returns the one of the [`pod_labels`] that the pods of an object have, with its value.
pub fn pod_label<'a>(object: &'a Value, status: &'a Value) -> Option<(&'static str, &'a str)> {
    let (label, pointer) = table::row(object)?.pod_label?;
    let value = match pointer.strip_prefix("/status") {
        Some(pointer) => status.pointer(pointer),
        None => object.pointer(pointer),
    };
    Some((label, value?.as_str()?))
}

/// Returns the pointer to the field by which a queue starts and stops a job.
pub(crate) fn suspend_pointer(object: &Value) -> &'static str {
    table::ending(object).map_or("/spec/suspend", |ending| ending.suspend)
}

/// Returns whether the spec of a job keeps it from running.
pub fn asks_for_suspension(object: &Value) -> bool {
    object.pointer(suspend_pointer(object)) == Some(&Value::Bool(true))
}

/// Returns whether the controller of a job has confirmed that it is suspended.
pub fn is_suspended(status: &Value) -> bool {
    has_condition(status, "Suspended", "True")
        || status["jobDeploymentStatus"] == "Suspended"
        || status["applicationState"]["state"] == "SUSPENDED"
}

/// Returns a status without its large fields, such as the list of a Workflow's steps. It still shows the phase.
pub fn abridged_status(status: &Value) -> Value {
    let fields = status.as_object().into_iter().flatten();
    let mut by_size: Vec<_> = fields
        .map(|(field, value)| (field.len() + value.to_string().len(), field, value))
        .collect();
    by_size.sort_by_key(|(size, ..)| *size);
    let mut kept = Map::new();
    let mut total = 0;
    for (size, field, value) in by_size {
        total += size;
        if size <= MAX_FIELD_BYTES && total <= MAX_STATUS_BYTES {
            kept.insert(field.clone(), value.clone());
        }
    }
    kept.into()
}

fn decode_phase(results: &[Value]) -> Result<JobPhase, String> {
    const EXPECTED: &str = "Waiting, Running, Succeeded or Failed";
    match script::result(results, 0, EXPECTED)? {
        JobPhase::Other(_) => Err(format!("it must return {EXPECTED}")),
        phase => Ok(phase),
    }
}

impl Interpreter {
    /// Returns the phase of an object with some status, or `None` if it is no job.
    pub fn checked_job_phase(
        &self,
        object: &Value,
        status: &Value,
    ) -> Result<Option<JobPhase>, ScriptError> {
        if self.has_script(Operation::InterpretJobPhase) {
            if status.is_null() {
                return Ok(Some(JobPhase::Waiting));
            }
            let mut observed = object.clone();
            observed["status"] = status.clone();
            let decode = |results: Vec<Value>| decode_phase(&results);
            return self
                .run(Operation::InterpretJobPhase, &[&observed], decode)
                .next()
                .transpose();
        }
        if let Some(row) = table::row(object) {
            return Ok(row.ending.as_ref().map(|ending| ending.phase(status)));
        }
        // A kind with replicas keeps them running.
        if builtin::kind(object).is_some() || self.scale.is_some() || self.is_divided_by_script {
            return Ok(None);
        }
        Ok(conventions::jobs::phase(object, status))
    }

    /// Like [`Self::checked_job_phase`]. While its script fails a job counts as running, so that nothing gives it up as idle.
    pub fn job_phase(&self, object: &Value, status: &Value) -> Option<JobPhase> {
        self.checked_job_phase(object, status)
            .unwrap_or(Some(JobPhase::Running))
    }

    /// Returns whether an object runs until it ends. Some kinds show that only by their end.
    pub fn is_job(&self, object: &Value) -> bool {
        self.has_script(Operation::InterpretJobPhase)
            || self.job_phase(object, &object["status"]).is_some()
    }

    /// Returns whether an object is a job that only works with all its pods in one cluster.
    pub fn is_whole_job(&self, object: &Value) -> bool {
        self.is_job(object) && !batch_job::has_independent_pods(object)
    }

    /// Returns whether an object is a job that has ended, or a Pod that has succeeded.
    pub fn has_finished(&self, object: &Value) -> bool {
        let status = &object["status"];
        match self.job_phase(object, status) {
            Some(phase) => phase.has_ended(),
            None => builtin::kind(object) == Some("Pod") && status["phase"] == "Succeeded",
        }
    }

    /// Returns when an ended job asks to be deleted. `recorded` is the time at which the control plane learned of its end.
    pub fn expiry(&self, template: &Value, recorded: Option<Timestamp>) -> Option<Timestamp> {
        let status = &template["status"];
        let ending = table::ending(template)?;
        let phase = self
            .job_phase(template, status)
            .filter(JobPhase::has_ended)?;
        let mut seconds = ending
            .time_to_live
            .iter()
            .filter(|(_, only)| only.as_ref().is_none_or(|only| *only == phase))
            .find_map(|(pointer, _)| template.pointer(pointer)?.as_i64())?;
        let ended: Timestamp = if batch_job::is_one(template) {
            // The control plane has stamped this condition.
            let time = batch_job::final_condition(status)?["lastTransitionTime"].as_str()?;
            time.parse().ok()?
        } else {
            seconds = seconds.max(MIN_RESULT_SECONDS);
            recorded?
        };
        ended.checked_add(SignedDuration::from_secs(seconds)).ok()
    }

    /// Returns the status of a custom resource that is a job: that of a cluster where it has failed, or else of the one where it is least
    /// far. It is null while that cluster reports none, because the status of an earlier run must not stay.
    pub(crate) fn job_status(&self, template: &Value, items: &[AggregatedStatusItem]) -> Value {
        let rank = |item: &&AggregatedStatusItem| match (&item.job_phase, &item.status) {
            (Some(JobPhase::Failed), _) => 0,
            (Some(JobPhase::Succeeded), _) => 4,
            (Some(JobPhase::Running), _) => 2,
            (_, Some(_)) => 1,
            (_, None) => 3,
        };
        let deciding = items.iter().min_by_key(rank);
        let Some(mut status) = deciding.and_then(|item| item.status.clone()) else {
            // An imported job brings its result along, and may have no Work.
            if self.has_finished(template) {
                return template["status"].clone();
            }
            return Value::Null;
        };
        let observed = if items.iter().all(|item| item.applied) {
            &template["metadata"]["generation"]
        } else {
            &template["status"]["observedGeneration"]
        };
        conventions::status::observe(&mut status, observed.as_i64().unwrap_or(0));
        status
    }
}
