//! The scripts of ResourceInterpreterCustomizations, and their validation.

use evenkeel_shared::{
    customization::{CustomizationRules, CustomizationSpec, ResourceInterpreterCustomization},
    field::FieldError,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::lua;

/// The maximum size of a script. Four scripts must fit into the annotations of a Work, also after JSON has escaped them.
const MAX_SCRIPT_BYTES: usize = 32 << 10;
/// The maximum length of the message of a script's error.
const MAX_MESSAGE_BYTES: usize = 1024;

/// A question that a script answers. Each is named after the Lua function that implements it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    GetReplicas,
    GetComponents,
    ReviseReplica,
    GetDependencies,
    AggregateStatus,
    Retain,
    ReflectStatus,
    InterpretHealth,
    InterpretJobPhase,
}

impl Operation {
    /// Returns the name of the Lua function.
    pub fn function(self) -> String {
        format!("{self:?}")
    }

    /// Returns whether the operation needs the object in the member cluster.
    pub(crate) fn runs_in_agent(self) -> bool {
        matches!(
            self,
            Self::Retain | Self::ReflectStatus | Self::InterpretHealth | Self::InterpretJobPhase
        )
    }
}

/// Returns the operation, the field path and the source of each script.
pub fn sources(rules: &CustomizationRules) -> impl Iterator<Item = (Operation, String, &str)> {
    let all = [
        (
            Operation::GetReplicas,
            "replicaResource",
            &rules.replica_resource,
        ),
        (
            Operation::GetComponents,
            "componentResource",
            &rules.component_resource,
        ),
        (
            Operation::ReviseReplica,
            "replicaRevision",
            &rules.replica_revision,
        ),
        (
            Operation::GetDependencies,
            "dependencyInterpretation",
            &rules.dependency_interpretation,
        ),
        (
            Operation::AggregateStatus,
            "statusAggregation",
            &rules.status_aggregation,
        ),
        (Operation::Retain, "retention", &rules.retention),
        (
            Operation::ReflectStatus,
            "statusReflection",
            &rules.status_reflection,
        ),
        (
            Operation::InterpretHealth,
            "healthInterpretation",
            &rules.health_interpretation,
        ),
        (
            Operation::InterpretJobPhase,
            "jobPhaseInterpretation",
            &rules.job_phase_interpretation,
        ),
    ];
    all.into_iter().filter_map(|(operation, field, rule)| {
        let source = rule
            .as_ref()
            .map(|rule| rule.lua_script.as_str())
            .filter(|source| !source.is_empty())?;
        Some((
            operation,
            format!("spec.customizations.{field}.luaScript"),
            source,
        ))
    })
}

/// Validates a customization: each script must compile, and must define the function of its operation.
pub fn validate(spec: &CustomizationSpec) -> Vec<FieldError> {
    let target = [
        ("apiVersion", &spec.target.api_version),
        ("kind", &spec.target.kind),
    ];
    let missing = target.into_iter().filter(|(_, value)| value.is_empty());
    let mut errors: Vec<_> = missing
        .map(|(field, _)| FieldError::required(format!("spec.target.{field}"), ""))
        .collect();
    for (operation, path, source) in sources(&spec.customizations) {
        let problem = if source.len() > MAX_SCRIPT_BYTES {
            Some(format!("may not be more than {MAX_SCRIPT_BYTES} bytes"))
        } else {
            lua::check(source, &operation.function())
                .err()
                .map(|failure| truncated(&failure.message))
        };
        errors.extend(problem.map(|why| FieldError::invalid(path, &"<script>".into(), &why)));
    }
    errors
}

/// The script of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    pub operation: Operation,
    /// The name of the ResourceInterpreterCustomization.
    pub customization: String,
    pub source: String,
}

/// A script failed, exceeded a limit, or returned a value of the wrong shape.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{function} of ResourceInterpreterCustomization {customization} failed: {message}")]
pub struct ScriptError {
    function: String,
    customization: String,
    message: String,
    pub(crate) exceeded_limit: bool,
}

fn truncated(message: &str) -> String {
    message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned()
}

impl Script {
    /// Returns the scripts of a customization.
    pub fn all_of(customization: &ResourceInterpreterCustomization) -> impl Iterator<Item = Self> {
        sources(&customization.spec.customizations).map(|(operation, _, source)| Self {
            operation,
            customization: customization.name().to_owned(),
            source: source.to_owned(),
        })
    }

    /// Calls the script's function in a new sandbox, and returns its first two results.
    pub fn call(&self, arguments: &[&Value], now: Timestamp) -> Result<Vec<Value>, ScriptError> {
        let call = || lua::call(&self.source, &self.operation.function(), arguments, now);
        evenkeel_shared::costly::run(call).map_err(|failure| ScriptError {
            exceeded_limit: failure.exceeded_limit,
            ..self.error(&failure.message)
        })
    }

    pub(crate) fn error(&self, message: &str) -> ScriptError {
        ScriptError {
            function: self.operation.function(),
            customization: self.customization.clone(),
            message: truncated(message),
            exceeded_limit: false,
        }
    }
}

/// Decodes the result at `index`, which is described as `expected` if it has another shape.
pub(crate) fn result<T: serde::de::DeserializeOwned>(
    results: &[Value],
    index: usize,
    expected: &str,
) -> Result<T, String> {
    let value = results.get(index).unwrap_or(&Value::Null);
    // The decoder's message may quote a Secret's data, so only the type is named for a value that is not a table.
    T::deserialize(value).map_err(|error| match value {
        Value::Array(_) | Value::Object(_) => format!("it must return {expected}: {error}"),
        Value::Null => format!("it must return {expected}, and returned nil"),
        Value::Bool(_) => format!("it must return {expected}, and returned a boolean"),
        Value::Number(number) => format!("it must return {expected}, and returned {number}"),
        Value::String(_) => format!("it must return {expected}, and returned a string"),
    })
}

/// Decodes the first result as a list. An empty table may be either a list or a map.
pub(crate) fn list_result<T: serde::de::DeserializeOwned>(
    results: &[Value],
    expected: &str,
) -> Result<Vec<T>, String> {
    match results.first() {
        Some(Value::Object(fields)) if fields.is_empty() => Ok(Vec::new()),
        _ => result(results, 0, expected),
    }
}

/// Returns the first result if it is the object `original`. A script must not turn a manifest into another object.
pub(crate) fn object_result(results: &[Value], original: &Value) -> Result<Value, String> {
    let object = Value::Object(result(results, 0, "the object")?);
    let identity = [
        "/apiVersion",
        "/kind",
        "/metadata/namespace",
        "/metadata/name",
    ];
    match identity
        .iter()
        .find(|pointer| object.pointer(pointer) != original.pointer(pointer))
    {
        Some(pointer) => Err(format!(
            "it may not change {}",
            pointer[1..].replace('/', ".")
        )),
        None => Ok(object),
    }
}
