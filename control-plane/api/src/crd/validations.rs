//! Validation of the CEL rules in a CRD's schema (`x-kubernetes-validations`).

use evenkeel_shared::{
    field::{FieldError, FieldErrorKind},
    json::path::JsonPath,
};
use serde_json::Value;

use super::{items, text};
use crate::structural::{
    Additional, ListKind, Props,
    cel::{
        compile,
        compile::{CompileError, Rule},
        estimate,
        estimate::{RULE_LIMIT, SCHEMA_LIMIT},
    },
};

const FIELD: &str = "x-kubernetes-validations";
/// The values that a rule's `reason` may have, sorted.
const REASONS: [&str; 4] = [
    "FieldValueDuplicate",
    "FieldValueForbidden",
    "FieldValueInvalid",
    "FieldValueRequired",
];

/// Validates the rules of a schema and of its subschemas.
pub(super) fn check(schema: &Value, props: &Props, path: &str, errors: &mut Vec<FieldError>) {
    let position = RulePosition {
        root: true,
        cardinality: Some(1),
        uncorrelatable_list: None,
    };
    let mut costs = Costs::default();
    check_node(schema, props, path, &position, &mut costs, errors);
    costs.report_total(path, errors);
}

/// The estimated costs of a schema's expressions, each with its path.
#[derive(Default)]
struct Costs {
    rules: Vec<(u64, String)>,
}

impl Costs {
    /// Adds the expressions of a rule, and reports those that are too expensive by themselves.
    fn add(
        &mut self,
        rule: &Rule,
        props: &Props,
        path: &str,
        position: &RulePosition,
        errors: &mut Vec<FieldError>,
    ) {
        let count = position
            .cardinality
            .unwrap_or_else(|| estimate::cardinality(props));
        let message = rule
            .message_expression
            .iter()
            .map(|expr| ("messageExpression", expr, 1));
        for (field, expr, count) in [("rule", &rule.expr, count)].into_iter().chain(message) {
            let (cost, path) = (
                estimate::cost(expr, props).saturating_mul(count),
                format!("{path}.{field}"),
            );
            if cost > RULE_LIMIT {
                let why = compile::over_budget_message(
                    &format!("estimated {field} cost"),
                    cost,
                    RULE_LIMIT,
                );
                errors.push(FieldError::forbidden(path.clone(), &why));
            }
            self.rules.push((cost, path));
        }
    }

    fn report_total(mut self, path: &str, errors: &mut Vec<FieldError>) {
        const MAX_REPORTED_RULES: usize = 4;
        let all = self.rules.iter();
        let all = all.fold(0_u64, |sum, (cost, _)| sum.saturating_add(*cost));
        if all <= SCHEMA_LIMIT {
            return;
        }
        self.rules.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        // Name only the rules that cost at least a hundredth of the limit.
        self.rules.retain(|(cost, _)| *cost >= SCHEMA_LIMIT / 100);
        for (_, rule) in self.rules.into_iter().take(MAX_REPORTED_RULES) {
            errors.push(FieldError::forbidden(rule, why));
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        let why = compile::over_budget_message(what, all, SCHEMA_LIMIT);
        errors.push(FieldError::forbidden(path, &why));
    }
}

/// The position of a node in a schema.
#[derive(Clone)]
struct RulePosition {
    root: bool,
    /// The maximum number of values of this node in one object, or `None` if an enclosing list or map is unbounded.
    cardinality: Option<u64>,
    /// The path of the outermost enclosing list without keys. Its items cannot be matched with old ones, so `oldSelf` is invalid.
    uncorrelatable_list: Option<String>,
}

fn check_node(
    schema: &Value,
    props: &Props,
    path: &str,
    position: &RulePosition,
    costs: &mut Costs,
    errors: &mut Vec<FieldError>,
) {
    for (index, rule) in items(schema, &format!("/{FIELD}")).iter().enumerate() {
        check_rule(
            rule,
            props,
            &format!("{path}.{FIELD}[{index}]"),
            position,
            costs,
            errors,
        );
    }
    let checks = props.checks.as_deref();
    let times = |bound: Option<u64>| Some(position.cardinality?.saturating_mul(bound?));
    let below = RulePosition {
        root: false,
        ..position.clone()
    };
    for (name, property) in &props.properties {
        let path = format!("{path}.properties[{name}]");
        let schema = &schema["properties"][name];
        check_node(schema, property, &path, &below, costs, errors);
    }
    if let Additional::Schema(values) = &props.additional {
        let path = format!("{path}.additionalProperties");
        let position = RulePosition {
            cardinality: times(checks.and_then(|checks| checks.max_properties)),
            ..below.clone()
        };
        check_node(
            &schema["additionalProperties"],
            values,
            &path,
            &position,
            costs,
            errors,
        );
    }
    if let Some(element) = &props.items {
        let uncorrelatable_list = match props.list {
            ListKind::Map(_) => below.uncorrelatable_list.clone(),
            _ => below
                .uncorrelatable_list
                .clone()
                .or_else(|| Some(path.to_owned())),
        };
        let position = RulePosition {
            root: false,
            cardinality: times(checks.and_then(|checks| checks.max_items)),
            uncorrelatable_list,
        };
        check_node(
            &schema["items"],
            element,
            &format!("{path}.items"),
            &position,
            costs,
            errors,
        );
    }
}

fn check_rule(
    rule: &Value,
    props: &Props,
    path: &str,
    position: &RulePosition,
    costs: &mut Costs,
    errors: &mut Vec<FieldError>,
) {
    let errors_before = errors.len();
    check_rule_fields(rule, path, errors);
    let field_path = text(rule, "/fieldPath");
    if !field_path.is_empty() && !is_valid_field_path(field_path, props) {
        errors.push(FieldError::invalid(
            format!("{path}.fieldPath"),
            &field_path.into(),
            "must be a valid path",
        ));
    }
    if errors.len() > errors_before {
        return;
    }
    let compiled = compile::rule(rule, props, position.root);
    let (field, why) = match compiled {
        Ok(compiled) => {
            costs.add(&compiled, props, path, position, errors);
            if let Some(list) = position
                .uncorrelatable_list
                .as_deref()
                .filter(|_| compiled.uses_old)
            {
                errors.push(FieldError::invalid(
                    format!("{path}.rule"),
                    &rule["rule"],
                    &format!(
                        "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                    ),
                ));
            }
            return;
        }
        Err(CompileError::Rule(why)) => ("rule", why),
        Err(CompileError::MessageExpression(why)) => ("messageExpression", why),
    };
    errors.push(FieldError {
        kind: FieldErrorKind::Invalid,
        path: format!("{path}.{field}"),
        message: format!("Invalid value: {}: {why}", compile::format_rule(rule)),
    });
}

/// Validates the fields of a rule without compiling its expressions.
fn check_rule_fields(rule: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let (condition, message) = (text(rule, "/rule"), text(rule, "/message"));
    let has_line_breaks = |text: &str| text.trim().contains(['\n', '\r']);
    let at = |field: &str| format!("{path}.{field}");
    if condition.trim().is_empty() {
        errors.push(FieldError::required(at("rule"), "rule is not specified"));
    }
    if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(
            at("message"),
            &message.into(),
            "must be non-empty if specified",
        ));
    } else if has_line_breaks(message) {
        errors.push(FieldError::invalid(
            at("message"),
            &message.into(),
            "must not contain line breaks",
        ));
    } else if has_line_breaks(condition) && message.trim().is_empty() {
        errors.push(FieldError::required(
            at("message"),
            "message must be specified if rule contains line breaks",
        ));
    }
    let message_expression = text(rule, "/messageExpression");
    if !message_expression.is_empty() && message_expression.trim().is_empty() {
        errors.push(FieldError::required(
            at("messageExpression"),
            "messageExpression must be non-empty if specified",
        ));
    }
    if let Some(reason) = rule["reason"].as_str()
        && !REASONS.contains(&reason)
    {
        errors.push(FieldError::not_supported(
            at("reason"),
            &reason.into(),
            &REASONS,
        ));
    }
    let field_path = text(rule, "/fieldPath");
    if has_line_breaks(field_path) {
        errors.push(FieldError::invalid(
            at("fieldPath"),
            &field_path.into(),
            "must not contain line breaks",
        ));
    }
}

/// Returns whether a `fieldPath` names a field of the schema.
fn is_valid_field_path(path: &str, props: &Props) -> bool {
    let parsed = JsonPath::parse(path).ok();
    let fields = parsed.as_ref().and_then(JsonPath::fields);
    let mut current = Some(props);
    for field in fields.iter().flatten() {
        current = current.and_then(|current| current.field(field));
    }
    path.starts_with(['.', '[']) && fields.is_some() && current.is_some()
}
