//! Evaluates all CEL rules of a schema on an object.
//!
//! 1. A transition rule runs only if there is an old value, or if it sets `optionalOldSelf`.
//! 2. Elements of lists without keys have no old value.
//! 3. Ratcheting: rule failures on an unchanged value are ignored.
//! 4. When the cost budget is exhausted, the remaining rules are skipped and the object is rejected.

use std::sync::OnceLock;

use evenkeel_shared::field::{FieldError, FieldErrorKind};
use kube_cel::cel::{Context, ExecutionError, IdedExpr, Value};
use serde_json::Value as Json;

use super::{
    compile::Rule,
    cost, meter,
    types::{Root, Type},
    value,
};
use crate::structural::{Props, check::with_old_items, push_field, push_index};

/// The maximum length in bytes of a `messageExpression` result. A longer one is replaced by the rule's static message.
const MAX_MESSAGE: usize = 5 << 10;

/// Returns the rule violations of an object. `old` is the stored object in an update.
pub(crate) fn object(props: &Props, value: &Json, old: Option<&Json>) -> Vec<FieldError> {
    static CONTEXT: OnceLock<Context<'static>> = OnceLock::new();
    let mut run = RuleEvaluator {
        context: CONTEXT.get_or_init(value::context),
        path: String::new(),
        errors: Vec::new(),
        static_budget: cost::REQUEST_LIMIT,
        runtime_budget: cost::REQUEST_LIMIT,
        stopped: false,
    };
    run.node(props, Root::Yes, value, old);
    for error in &mut run.errors {
        if error.path.is_empty() {
            "<nil>".clone_into(&mut error.path);
        }
    }
    run.errors
}

struct RuleEvaluator {
    context: &'static Context<'static>,
    path: String,
    errors: Vec<FieldError>,
    /// The remaining budget for the upper bounds that are computed before each rule runs.
    static_budget: u64,
    /// The remaining budget for the costs that are metered at run time.
    runtime_budget: u64,
    stopped: bool,
}

impl RuleEvaluator {
    fn node(&mut self, props: &Props, root: Root, value: &Json, old: Option<&Json>) {
        if !props.has_rules || self.stopped || value.is_null() {
            return;
        }
        let errors_before = self.errors.len();
        if !props.rules.is_empty() {
            self.rules(props, root, value, old);
        }
        // Ratcheting (rule 3).
        if old == Some(value) && !self.stopped {
            self.errors.truncate(errors_before);
        }
        match value {
            Json::Object(fields) => {
                for (name, below) in fields {
                    if let Some(props) = props.field(name).filter(|props| props.has_rules) {
                        let length = push_field(&mut self.path, name);
                        let old = old.and_then(|old| old.get(name));
                        self.node(props, Root::No, below, old);
                        self.path.truncate(length);
                    }
                }
            }
            Json::Array(items) => {
                if let Some(below) = props.items.as_deref().filter(|props| props.has_rules) {
                    for (index, (item, old)) in with_old_items(props, items, old).enumerate() {
                        let length = push_index(&mut self.path, index);
                        self.node(below, Root::No, item, old);
                        self.path.truncate(length);
                    }
                }
            }
            _ => {}
        }
    }

    fn rules(&mut self, props: &Props, root: Root, value: &Json, old: Option<&Json>) {
        let type_ = Type::of(props, root);
        let mut context = self.context.new_inner_scope();
        let convert = |value: &Json| value::of(value, &type_, self.context);
        context.add_variable_from_value("self", convert(value));
        let old = old.filter(|old| !old.is_null());
        let mut names = vec![("self", value)];
        names.extend(old.map(|old| ("oldSelf", old)));
        let old = old.map(convert);
        for rule in &props.rules {
            if rule.uses_old {
                match (&old, rule.optional_old) {
                    (Some(old), false) => context.add_variable_from_value("oldSelf", old.clone()),
                    (old, true) => {
                        context.add_variable_from_value("oldSelf", value::optional(old.clone()));
                    }
                    (None, false) => continue,
                }
            }
            let Some(outcome) = self.evaluate(&rule.expr, &names, &context) else {
                self.stopped = true;
                let why = "validation failed due to running out of cost budget, no further validation rules will be run";
                self.report(FieldErrorKind::Invalid, "", value, why);
                return;
            };
            match outcome {
                Ok(Value::Bool(true)) => {}
                Ok(Value::Bool(false)) => self.report_violation(rule, value, &context),
                Ok(_) => self.report_evaluation_error(
                    rule,
                    props,
                    "internal error: the rule did not return a bool",
                ),
                Err(error) => self.report_evaluation_error(rule, props, &error_message(&error)),
            }
        }
    }

    /// Evaluates an expression. Returns `None` if it exceeds the remaining budget.
    fn evaluate(
        &mut self,
        expr: &IdedExpr,
        names: &[(&str, &Json)],
        context: &Context<'_>,
    ) -> Option<Result<Value, ExecutionError>> {
        self.static_budget = self
            .static_budget
            .checked_sub(cost::upper_bound(expr, names))?;
        meter::run(expr, context, &mut self.runtime_budget)
    }

    /// Reports a rule that evaluated to false.
    fn report_violation(&mut self, rule: &Rule, value: &Json, context: &Context<'_>) {
        let message = rule
            .message_expression
            .as_ref()
            .and_then(|expr| self.evaluate(expr, &[("self", value)], context)?.ok())
            .and_then(|message| match message {
                Value::String(text) => Some(text.trim().to_owned()),
                _ => None,
            })
            .filter(|text| !text.is_empty() && !text.contains('\n') && text.len() <= MAX_MESSAGE);
        let detail = message.unwrap_or_else(|| {
            if rule.message.is_empty() {
                format!("failed rule: {}", rule.text)
            } else {
                rule.message.clone()
            }
        });
        let kind = rule.reason.unwrap_or(FieldErrorKind::Invalid);
        self.report(kind, &rule.field_path, value, &detail);
    }

    /// Reports a rule that could not be evaluated.
    fn report_evaluation_error(&mut self, rule: &Rule, props: &Props, error: &str) {
        let shown = if rule.message.is_empty() {
            &rule.text
        } else {
            &rule.message
        };
        let detail = if error.starts_with("no such overload") {
            format!(
                "'{error}': call arguments did not match a supported operator, function or macro signature for rule: {shown}"
            )
        } else {
            format!("{error} evaluating rule: {shown}")
        };
        let type_ = props.type_.map_or("", crate::structural::JsonType::as_str);
        self.errors.push(FieldError::invalid(
            self.path.clone(),
            &type_.into(),
            &detail,
        ));
    }

    /// Reports an error at the current path with `field_path` appended. Only scalar values are printed.
    fn report(&mut self, kind: FieldErrorKind, field_path: &str, value: &Json, detail: &str) {
        let mut path = self.path.clone();
        path.push_str(if path.is_empty() {
            field_path.trim_start_matches('.')
        } else {
            field_path
        });
        let value = (!value.is_object() && !value.is_array()).then_some(value);
        let message = match (kind, value) {
            (FieldErrorKind::Forbidden, _) => format!("Forbidden: {detail}"),
            (FieldErrorKind::Required, _) => format!("Required value: {detail}"),
            (FieldErrorKind::Duplicate, Some(value)) => format!("Duplicate value: {value}"),
            (FieldErrorKind::Duplicate, None) => "Duplicate value".to_owned(),
            (_, Some(value)) => format!("Invalid value: {value}: {detail}"),
            (_, None) => format!("Invalid value: {detail}"),
        };
        self.errors.push(FieldError {
            kind,
            path,
            message,
        });
    }
}

/// Returns cel-go's message for an evaluation error.
pub(super) fn error_message(error: &ExecutionError) -> String {
    match error {
        ExecutionError::NoSuchKey(key) => format!("no such key: {key}"),
        ExecutionError::IndexOutOfBounds(Value::Int(index)) => {
            format!("index out of bounds: {index}")
        }
        ExecutionError::DivisionByZero(_) => "division by zero".to_owned(),
        ExecutionError::RemainderByZero(_) => "modulus by zero".to_owned(),
        ExecutionError::Overflow(..) => "integer overflow".to_owned(),
        ExecutionError::NoSuchOverload
        | ExecutionError::UnsupportedBinaryOperator(..)
        | ExecutionError::UnsupportedUnaryOperator(..)
        | ExecutionError::ValuesNotComparable(..) => "no such overload".to_owned(),
        ExecutionError::FunctionError { message, .. } => message.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::structural::read::read;

    fn error_messages(schema: &Json, value: &Json, old: Option<&Json>) -> Vec<String> {
        let errors = object(&read(schema), value, old);
        errors.iter().map(ToString::to_string).collect()
    }

    fn spec(properties: &Json, rules: &Json) -> Json {
        json!({"type": "object", "properties": {"spec": {
            "type": "object", "properties": properties, "x-kubernetes-validations": rules}}})
    }

    #[test]
    fn an_optional_field_may_be_absent() {
        let properties = json!({"a": {"type": "object", "properties": {"b": {"type": "integer"}}}});
        let schema = spec(&properties, &json!([{"rule": "self.?a.?b.orValue(1) > 0"}]));
        for (value, errors) in [
            (json!({}), 0),
            (json!({"a": {}}), 0),
            (json!({"a": {"b": 2}}), 0),
            (json!({"a": {"b": 0}}), 1),
        ] {
            let found = error_messages(&schema, &json!({"spec": value}), None);
            assert_eq!(found.len(), errors, "{value}: {found:?}");
        }
    }

    #[test]
    fn a_reserved_word_names_a_field_with_and_without_its_escape() {
        let properties = json!({"namespace": {"type": "string"}});
        for rule in ["self.namespace == 'a'", "self.__namespace__ == 'a'"] {
            let schema = spec(&properties, &json!([{"rule": rule}]));
            for (value, errors) in [("a", 0), ("b", 1)] {
                let found = error_messages(&schema, &json!({"spec": {"namespace": value}}), None);
                assert_eq!(found.len(), errors, "{rule}: {found:?}");
            }
        }
    }

    #[test]
    fn violations_have_kube_apiserver_messages() {
        let schema = spec(
            &json!({
                "min": {"type": "integer"}, "max": {"type": "integer"}, "size": {"type": "string"},
                "list": {"type": "array", "items": {"type": "string"}},
                "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                "start": {"type": "string", "format": "date-time"},
                "a-b": {"type": "string", "x-kubernetes-validations": [{"rule": "self.size() < 3"}]}}),
            &json!([
                {"rule": "!has(self.min) || !has(self.max) || self.min <= self.max", "message": "min above max"},
                {"rule": "!has(self.size) || self.size != 'huge'", "messageExpression": "'not ' + self.size",
                    "fieldPath": ".size", "reason": "FieldValueForbidden"},
                {"rule": "!has(self.list) || self.list.all(i, v, v != 'bad' || i == 0)"},
                {"rule": "!has(self.labels) || self.labels.all(k, k.startsWith('x') && self.labels[k] != '')"},
                {"rule": "!has(self.start) || self.start > timestamp('2020-01-01T00:00:00Z')"},
            ]),
        );
        let table = [
            (
                json!({"min": 1, "max": 2, "list": ["bad", "ok"], "labels": {"x1": "y"}, "start": "2021-01-01T00:00:00Z"}),
                vec![],
            ),
            (
                json!({"min": 3, "max": 2}),
                vec!["spec: Invalid value: min above max"],
            ),
            (
                json!({"size": "huge"}),
                vec!["spec.size: Forbidden: not huge"],
            ),
            (
                json!({"list": ["ok", "bad"]}),
                vec![
                    "spec: Invalid value: failed rule: !has(self.list) || self.list.all(i, v, v != 'bad' || i == 0)",
                ],
            ),
            (
                json!({"labels": {"y": "z"}}),
                vec![
                    "spec: Invalid value: failed rule: !has(self.labels) || self.labels.all(k, k.startsWith('x') && self.labels[k] != '')",
                ],
            ),
            (
                json!({"start": "2019-01-01T00:00:00Z", "a-b": "long"}),
                vec![
                    "spec: Invalid value: failed rule: !has(self.start) || self.start > timestamp('2020-01-01T00:00:00Z')",
                    "spec.a-b: Invalid value: \"long\": failed rule: self.size() < 3",
                ],
            ),
        ];
        for (value, want) in table {
            assert_eq!(
                error_messages(&schema, &json!({"spec": value}), None),
                want,
                "{value}"
            );
        }
    }

    #[test]
    fn transition_rules_need_an_old_value() {
        let schema = spec(
            &json!({"fixed": {"type": "string", "x-kubernetes-validations": [{"rule": "self == oldSelf", "message": "fixed"}]},
                "once": {"type": "string", "x-kubernetes-validations": [
                    {"rule": "oldSelf.hasValue() || self == 'new'", "optionalOldSelf": true, "message": "must begin as new"}]},
                "n": {"type": "integer", "x-kubernetes-validations": [{"rule": "self < 5", "message": "small"}]}}),
            &json!([{"rule": "self.absent == 1"}]),
        );
        let object = |spec: Json| json!({"spec": spec});
        let table = [
            (object(json!({"fixed": "a"})), None, vec![]),
            (
                object(json!({"fixed": "b"})),
                Some(object(json!({"fixed": "a"}))),
                vec!["spec.fixed: Invalid value: \"b\": fixed"],
            ),
            (
                object(json!({"fixed": "b"})),
                Some(object(json!({}))),
                vec![],
            ),
            (
                object(json!({"once": "x"})),
                None,
                vec!["spec.once: Invalid value: \"x\": must begin as new"],
            ),
            (
                object(json!({"once": "x"})),
                Some(object(json!({"once": "new"}))),
                vec![],
            ),
            // Ratcheting: an unchanged value may stay invalid.
            (
                object(json!({"n": 7})),
                Some(object(json!({"n": 7, "fixed": "a"}))),
                vec![],
            ),
            (
                object(json!({"n": 8})),
                Some(object(json!({"n": 7}))),
                vec!["spec.n: Invalid value: 8: small"],
            ),
        ];
        for (value, old, want) in table {
            // The rule on `spec` does not compile and is skipped. CRD validation rejects such a rule.
            assert_eq!(
                error_messages(&schema, &value, old.as_ref()),
                want,
                "{value}"
            );
        }
    }

    #[test]
    fn evaluation_errors_fail_the_rule_and_costs_are_bounded() {
        let schema = spec(
            &json!({"n": {"type": "integer"}, "list": {"type": "array", "maxItems": 100, "items": {"type": "integer"}}}),
            &json!([{"rule": "self.n <= 50", "message": "few"}, {"rule": "self.list[3] == 1"}]),
        );
        assert_eq!(
            error_messages(&schema, &json!({"spec": {"list": [1]}}), None),
            [
                "spec: Invalid value: \"object\": no such key: n evaluating rule: few",
                "spec: Invalid value: \"object\": index out of bounds: 3 evaluating rule: self.list[3] == 1",
            ]
        );
        let nested = spec(
            &json!({"list": {"type": "array", "maxItems": 100, "items": {"type": "integer"}}}),
            &json!([{"rule": "self.list.all(a, self.list.all(b, a + b >= 0))"}]),
        );
        let long = |length: usize| json!({"spec": {"list": vec![1; length]}});
        assert_eq!(
            error_messages(&nested, &long(100), None),
            Vec::<String>::new()
        );
        let stopped = error_messages(&nested, &long(2_000), None);
        assert_eq!(
            stopped,
            [
                "spec: Invalid value: validation failed due to running out of cost budget, no further validation rules will be run"
            ]
        );
    }

    fn rule_errors(rule: &str) -> Vec<String> {
        let schema = spec(&json!({"s": {"type": "string"}}), &json!([{"rule": rule}]));
        error_messages(&schema, &json!({"spec": {"s": "ab".repeat(50_000)}}), None)
    }

    #[test]
    fn large_values_are_charged_before_they_are_built() {
        for large in [
            "self.s.replace('', self.s)".to_owned(),
            "self.s.split('').join(self.s)".to_owned(),
            format!("[self.s]{}", ".map(x, x + x + x + x + x)".repeat(4)),
            format!(
                "[self.s]{}",
                ".map(x, optional.of([x, x, x, x, {1: x}]))".repeat(4)
            ),
        ] {
            let errors = rule_errors(&format!("{large}.size() > 0 || true"));
            assert!(
                errors.concat().contains("out of cost budget"),
                "{large}: {errors:?}"
            );
        }
    }

    #[test]
    fn metering_changes_no_result() {
        for holds in [
            "'aaa'.replace('a', 'b', 2) + 'aa'.replace('a', 'c', -1) == 'bbacc'",
            "['a', 'b'].join('-') + ['c', 'd'].join() == 'a-bcd'",
            "[1, 2].map(x, {'k': x + 1}) == [{'k': 2}, {'k': 3}]",
            "[quantity('1k')][0].isLessThan(quantity('1M'))",
            "(self.s + self.s).size() == 200000",
        ] {
            assert_eq!(
                rule_errors(&format!("!({holds})")),
                [format!("spec: Invalid value: failed rule: !({holds})")]
            );
        }
    }
}
