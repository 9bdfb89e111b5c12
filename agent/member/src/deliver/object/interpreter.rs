//! Asks the resource interpreter about a Work's objects. The control plane sends the rules of their kind with the Work.

use std::sync::Arc;

use evenkeel_interpreter::{Interpreter, RULES_ANNOTATION, builtin::reflect::ReflectError};
use evenkeel_shared::{
    moves::DESIRED_REPLICAS_FIELD,
    well_known::TEMPLATE_GENERATION_ANNOTATION,
    work::{Health, ObservedContent, Work},
};
use serde_json::Value;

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
fn observe(live: &Value) -> Option<Box<ObservedContent>> {
    let generation = live["metadata"]["annotations"][TEMPLATE_GENERATION_ANNOTATION].as_str();
    let observed = ObservedContent {
        images: Interpreter::images(live),
        template_generation: generation
            .and_then(|text| text.parse().ok())
            .filter(|number| *number > 0),
        revision_digest: String::new(),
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
        let mut result = Interpretation {
            status: None,
            health: Health::Unknown,
            error: None,
            observed: observe(live),
        };
        let mut attempt = || {
            let interpreter = self.interpreter()?;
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
        let is_unready = live["apiVersion"] == "batch/v1" && live["status"]["ready"] == 0;
        if is_unready && let Some(Value::Object(status)) = result.status.as_mut() {
            status.insert("ready".to_owned(), 0.into());
        }
        Interpretation { error, ..result }
    }

    /// Returns a manifest with the values that a `Retain` script takes from the live object, or `None` without such a script.
    pub(crate) fn retained(&self, manifest: &Value, live: &Value) -> Result<Option<Value>, String> {
        self.interpreter()?
            .retained(manifest, live)
            .map_err(|error| error.to_string())
    }
}
