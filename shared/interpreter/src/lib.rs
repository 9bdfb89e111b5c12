//! The resource interpreter: the one place that knows what a kind means.
//!
//! [`Interpreter`] answers each question from the first source that has a rule for it:
//!
//! 1. the Lua [`script`] of a ResourceInterpreterCustomization, which runs in a sandbox (`lua`);
//! 2. the [`builtin`] rules and the `table` of batch kinds, by group and kind;
//! 3. the `conventions` that most custom resources follow: the scale subresource, embedded pod templates, and conditions.
//!
//! A script that fails is an error, and does not fall through to the next source. The control plane asks about templates
//! (`template`) and their status (`aggregation`), and the agent about the objects in its member (`member`).

#![warn(unreachable_pub)]

mod aggregation;
pub mod builtin;
mod conventions;
mod devices;
pub mod drift;
pub mod jobs;
mod lua;
mod member;
mod members_fields;
pub mod pod_sets;
pub mod script;
mod table;
mod template;

use std::{collections::HashMap, sync::Arc};

use evenkeel_shared::work::Work;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::script::{Operation, Script, ScriptError};
pub use self::{
    aggregation::{Aggregation, Report},
    members_fields::Written,
    template::Replicas,
};

pub use self::conventions::health::rejection;

/// On a Work: the part of its kind's [`Interpreter`] that the agent needs, as JSON. Built-in rules need none.
pub const RULES_ANNOTATION: &str = "interpreter.evenkeel.io/rules";

/// The JSON pointers of a kind's scale subresource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Scale {
    pub spec_replicas: String,
    pub status_replicas: String,
}

/// The results of a script, by its index and its arguments.
type Results = HashMap<(usize, String), Result<Vec<Value>, ScriptError>>;

/// The interpreter of one kind, for the duration of one reconcile. The default one has only the built-in rules.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Interpreter {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    scripts: Vec<Script>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scale: Option<Scale>,
    /// Whether the kind has a status subresource.
    has_status: bool,
    /// Whether a script sets the kind's replicas. The agent is told only this of that script.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_divided_by_script: bool,
    #[serde(skip)]
    claim_templates: Arc<devices::ClaimTemplates>,
    /// The time that scripts see.
    #[serde(skip)]
    now: Timestamp,
    /// A template that goes to a thousand clusters has only a few distinct manifests, and each is interpreted once.
    #[serde(skip)]
    results: Arc<Mutex<Results>>,
}

impl Interpreter {
    /// Creates the interpreter of a kind from its scripts and its subresources. Of two scripts for one operation the first
    /// applies, except that the dependencies of all are united.
    pub fn new(
        scripts: Vec<Script>,
        scale: Option<Scale>,
        has_status: bool,
        now: Timestamp,
    ) -> Self {
        Self {
            is_divided_by_script: scripts
                .iter()
                .any(|script| script.operation == Operation::ReviseReplica),
            scripts,
            scale,
            has_status,
            now,
            ..Self::default()
        }
    }

    /// Returns whether an object is a custom resource whose CRD has a status subresource.
    pub fn expects_status(&self, object: &Value) -> bool {
        self.has_status && builtin::kind(object).is_none()
    }

    /// Returns the value of [`RULES_ANNOTATION`] for a Work with this manifest, or `None` if the agent needs nothing.
    pub fn agent_rules(&self, manifest: &Value) -> Option<String> {
        let scripts = self
            .scripts
            .iter()
            .filter(|script| script.operation.runs_in_agent());
        let is_custom = builtin::kind(manifest).is_none();
        let mut rules = Self::new(
            scripts.cloned().collect(),
            self.scale.clone().filter(|_| is_custom),
            self.has_status && is_custom,
            self.now,
        );
        rules.is_divided_by_script = self.is_divided_by_script && is_custom && self.scale.is_none();
        let is_needed = !rules.scripts.is_empty()
            || rules.scale.is_some()
            || rules.has_status
            || rules.is_divided_by_script;
        is_needed.then(|| serde_json::json!(rules).to_string())
    }

    /// Decodes the value of [`RULES_ANNOTATION`].
    pub fn from_agent_rules(rules: Option<&str>, now: Timestamp) -> Result<Self, String> {
        let decoded = rules.map_or_else(|| Ok(Self::default()), serde_json::from_str);
        let decoded = decoded.map_err(|error| {
            format!("failed to decode the annotation {RULES_ANNOTATION}: {error}")
        })?;
        Ok(Self { now, ..decoded })
    }

    /// Returns the part of its kind's interpreter that a Work carries. Rules that cannot be decoded are the agent's to report.
    pub fn of_work(work: &Work) -> Self {
        let annotations = work.metadata.annotations.as_ref();
        let rules = annotations.and_then(|all| all.get(RULES_ANNOTATION));
        Self::from_agent_rules(rules.map(String::as_str), Timestamp::UNIX_EPOCH).unwrap_or_default()
    }

    /// Returns whether a script implements an operation.
    pub fn has_script(&self, operation: Operation) -> bool {
        self.scripts
            .iter()
            .any(|script| script.operation == operation)
    }

    /// Returns whether a script has been stopped for exceeding a limit.
    pub fn exceeded_limit(&self) -> bool {
        self.results
            .lock()
            .values()
            .any(|result| result.as_ref().is_err_and(|error| error.exceeded_limit))
    }

    /// Runs the scripts of an operation one by one, as the iterator is consumed. `decode` checks the values that each returns.
    fn run<'a, T>(
        &'a self,
        operation: Operation,
        arguments: &'a [&'a Value],
        decode: impl Fn(Vec<Value>) -> Result<T, String> + 'a,
    ) -> impl Iterator<Item = Result<T, ScriptError>> + 'a {
        let scripts = self.scripts.iter().enumerate();
        scripts
            .filter(move |(_, script)| script.operation == operation)
            .map(move |(index, script)| {
                let key = (index, serde_json::json!(arguments).to_string());
                let mut results = self.results.lock();
                let returned = results
                    .entry(key)
                    .or_insert_with(|| script.call(arguments, self.now))
                    .clone()?;
                decode(returned).map_err(|why| script.error(&why))
            })
    }
}
