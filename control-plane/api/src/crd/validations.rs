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
        compile::{Problem, Rule},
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
    let place = Place {
        root: true,
        count: Some(1),
        without_old: None,
    };
    let mut costs = Costs::default();
    node(schema, props, path, &place, &mut costs, errors);
    costs.tell(path, errors);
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
        place: &Place,
        errors: &mut Vec<FieldError>,
    ) {
        let count = place.count.unwrap_or_else(|| estimate::cardinality(props));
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
                let why = compile::too_dear(&format!("estimated {field} cost"), cost, RULE_LIMIT);
                errors.push(FieldError::forbidden(path.clone(), &why));
            }
            self.rules.push((cost, path));
        }
    }

    fn tell(mut self, path: &str, errors: &mut Vec<FieldError>) {
        const NAMED: usize = 4;
        let all = self.rules.iter();
        let all = all.fold(0_u64, |sum, (cost, _)| sum.saturating_add(*cost));
        if all <= SCHEMA_LIMIT {
            return;
        }
        self.rules.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        // Name only the rules that cost at least a hundredth of the limit.
        self.rules.retain(|(cost, _)| *cost >= SCHEMA_LIMIT / 100);
        for (_, rule) in self.rules.into_iter().take(NAMED) {
            errors.push(FieldError::forbidden(rule, why));
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        let why = compile::too_dear(what, all, SCHEMA_LIMIT);
        errors.push(FieldError::forbidden(path, &why));
    }
}

/// The position of a node in a schema.
#[derive(Clone)]
struct Place {
    root: bool,
    /// The maximum number of values of this node in one object, or `None` if an enclosing list or map is unbounded.
    count: Option<u64>,
    /// The path of the outermost enclosing list without keys. Its items cannot be matched with old ones, so `oldSelf` is invalid.
    without_old: Option<String>,
}

fn node(
    schema: &Value,
    props: &Props,
    path: &str,
    place: &Place,
    costs: &mut Costs,
    errors: &mut Vec<FieldError>,
) {
    for (index, rule) in items(schema, &format!("/{FIELD}")).iter().enumerate() {
        one(
            rule,
            props,
            &format!("{path}.{FIELD}[{index}]"),
            place,
            costs,
            errors,
        );
    }
    let checks = props.checks.as_deref();
    let times = |bound: Option<u64>| Some(place.count?.saturating_mul(bound?));
    let below = Place {
        root: false,
        ..place.clone()
    };
    for (name, property) in &props.properties {
        let path = format!("{path}.properties[{name}]");
        let schema = &schema["properties"][name];
        node(schema, property, &path, &below, costs, errors);
    }
    if let Additional::Schema(values) = &props.additional {
        let path = format!("{path}.additionalProperties");
        let place = Place {
            count: times(checks.and_then(|checks| checks.max_properties)),
            ..below.clone()
        };
        node(
            &schema["additionalProperties"],
            values,
            &path,
            &place,
            costs,
            errors,
        );
    }
    if let Some(element) = &props.items {
        let without_old = match props.list {
            ListKind::Map(_) => below.without_old.clone(),
            _ => below.without_old.clone().or_else(|| Some(path.to_owned())),
        };
        let place = Place {
            root: false,
            count: times(checks.and_then(|checks| checks.max_items)),
            without_old,
        };
        node(
            &schema["items"],
            element,
            &format!("{path}.items"),
            &place,
            costs,
            errors,
        );
    }
}

fn one(
    rule: &Value,
    props: &Props,
    path: &str,
    place: &Place,
    costs: &mut Costs,
    errors: &mut Vec<FieldError>,
) {
    let mark = errors.len();
    texts(rule, path, errors);
    let field_path = text(rule, "/fieldPath");
    if !field_path.is_empty() && !leads_somewhere(field_path, props) {
        errors.push(FieldError::invalid(
            format!("{path}.fieldPath"),
            &field_path.into(),
            "must be a valid path",
        ));
    }
    if errors.len() > mark {
        return;
    }
    let compiled = compile::rule(rule, props, place.root);
    let (field, why) = match compiled {
        Ok(compiled) => {
            costs.add(&compiled, props, path, place, errors);
            if let Some(list) = place.without_old.as_deref().filter(|_| compiled.uses_old) {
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
        Err(Problem::Rule(why)) => ("rule", why),
        Err(Problem::MessageExpression(why)) => ("messageExpression", why),
    };
    errors.push(FieldError {
        kind: FieldErrorKind::Invalid,
        path: format!("{path}.{field}"),
        message: format!("Invalid value: {}: {why}", compile::shown(rule)),
    });
}

/// Validates the fields of a rule without compiling its expressions.
fn texts(rule: &Value, path: &str, errors: &mut Vec<FieldError>) {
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
    let made = text(rule, "/messageExpression");
    if !made.is_empty() && made.trim().is_empty() {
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
fn leads_somewhere(path: &str, props: &Props) -> bool {
    let parsed = JsonPath::parse(path).ok();
    let fields = parsed.as_ref().and_then(JsonPath::fields);
    let mut place = Some(props);
    for field in fields.iter().flatten() {
        place = place.and_then(|place| place.field(field));
    }
    path.starts_with(['.', '[']) && fields.is_some() && place.is_some()
}
