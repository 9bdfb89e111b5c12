//! Asks the resource interpreter about a Work's objects. The control plane sends the rules of their kind with the Work.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use evenkeel_interpreter::{
    Interpreter, RULES_ANNOTATION, Written,
    builtin::{batch_job, reflect::ReflectError},
};
use evenkeel_shared::{
    job::JobPhase,
    moves::DESIRED_REPLICAS_FIELD,
    well_known::TEMPLATE_GENERATION_ANNOTATION,
    work::{Health, ObservedContent, Work},
};
use serde_json::Value;

use super::last_apply::LastApply;
use crate::clock;

/// The rules of a Work, as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules(Option<Arc<str>>);

/// What the interpreter says about a live object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Interpretation {
    pub status: Option<Value>,
    pub health: Health,
    /// The failure of a script. The health is then Unknown.
    pub error: Option<String>,
    pub observed: Option<Box<ObservedContent>>,
}

/// Returns the version of a live object, or `None` for one that has neither images nor generations.
fn observe(live: &Value, pods: BTreeMap<String, i32>) -> Option<Box<ObservedContent>> {
    let generation = live["metadata"]["annotations"][TEMPLATE_GENERATION_ANNOTATION].as_str();
    let observed = ObservedContent {
        images: Interpreter::images(live),
        template_generation: generation
            .and_then(|text| text.parse().ok())
            .filter(|number| *number > 0),
        revision_digest: String::new(),
        pods,
    };
    if observed == ObservedContent::default() {
        return None;
    }
    Some(Box::new(observed))
}

impl Rules {
    pub(crate) fn of(work: &Work) -> Self {
        let rules = work
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(RULES_ANNOTATION));
        Self(rules.map(|text| text.as_str().into()))
    }

    pub(crate) fn text(&self) -> Option<&str> {
        self.0.as_deref()
    }

    fn interpreter(&self) -> Result<Interpreter, String> {
        Interpreter::from_agent_rules(self.0.as_deref(), clock::now())
    }

    /// Returns the status and the health of a live object.
    pub(crate) fn interpret(&self, live: &Value) -> Interpretation {
        let interpreter = self.interpreter();
        let pods = interpreter
            .as_ref()
            .map_or_default(|interpreter| interpreter.custom_pod_counts(live));
        let mut result = Interpretation {
            status: None,
            health: Health::Unknown,
            error: None,
            observed: observe(live, pods),
        };
        let attempt = || {
            let interpreter = interpreter?;
            match interpreter.reflect_status(live) {
                Ok(status) => result.status = status,
                Err(ReflectError::Script(error)) => return Err(error.to_string()),
                Err(error) => {
                    tracing::debug!(%error, "failed to extract object status");
                    return Ok(());
                }
            }
            result.health = interpreter
                .health(live)
                .map_err(|error| error.to_string())?;
            Ok(())
        };
        let error = attempt().err();
        let counts = live["apiVersion"] == "apps/v1" && live["spec"]["replicas"].is_i64();
        if counts && let Some(Value::Object(status)) = result.status.as_mut() {
            status.insert(
                DESIRED_REPLICAS_FIELD.to_owned(),
                live["spec"]["replicas"].clone(),
            );
        }
        // The interpreter leaves a zero out, and the control plane would take that for an agent that does not count Ready pods.
        let is_unready = batch_job::is_one(live) && live["status"]["ready"] == 0;
        if is_unready && let Some(Value::Object(status)) = result.status.as_mut() {
            status.insert("ready".to_owned(), 0.into());
        }
        Interpretation { error, ..result }
    }

    /// Returns the phase of an object with some status, or `None` if it is no job. The error is that of a script.
    pub(crate) fn job_phase(
        &self,
        object: &Value,
        status: Option<&Value>,
    ) -> Result<Option<JobPhase>, String> {
        self.interpreter()?
            .checked_job_phase(object, status.unwrap_or(&Value::Null))
            .map_err(|error| error.to_string())
    }

    pub(crate) fn is_job(&self, object: &Value) -> bool {
        self.interpreter()
            .is_ok_and(|interpreter| interpreter.is_job(object))
    }

    /// Returns whether an object is a job, and a status shows its end.
    pub(crate) fn has_ended(&self, object: &Value, status: Option<&Value>) -> bool {
        matches!(self.job_phase(object, status), Ok(Some(phase)) if phase.has_ended())
    }

    pub(crate) fn written(&self, manifest: &Value) -> Option<Written> {
        self.interpreter().ok()?.written(manifest)
    }

    /// Returns a manifest with the fields that the member has set within its lists.
    pub(crate) fn with_members_fields<'a>(
        &self,
        manifest: &'a Value,
        live: &Value,
    ) -> Cow<'a, Value> {
        match (
            self.interpreter(),
            LastApply::written_to(live, manifest, self),
        ) {
            (Ok(interpreter), Some(written)) => {
                interpreter.with_members_fields(manifest, live, &written)
            }
            _ => Cow::Borrowed(manifest),
        }
    }

    /// Returns a manifest with the values that are the member's, or `None` if there are none and no `Retain` script looks for any.
    pub(crate) fn retained(&self, manifest: &Value, live: &Value) -> Result<Option<Value>, String> {
        let completed = self.with_members_fields(manifest, live);
        let scripted = self.interpreter()?.retained(&completed, live);
        Ok(
            match (scripted.map_err(|error| error.to_string())?, completed) {
                (Some(retained), _) | (None, Cow::Owned(retained)) => Some(retained),
                (None, Cow::Borrowed(_)) => None,
            },
        )
    }
}
