//! `scheduling.k8s.io/v1`: PriorityClass.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath},
    json::{at, drop_empty, fill, number, text},
    print,
    validation::immutable,
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        short_names: &["pc"],
        scope: KindScope::Cluster,
        columns: vec![
            shown(
                "Value",
                "integer",
                "value represents the integer value of this priority class. This is the actual priority that pods receive when they have the name of this class in their pod spec.",
                |object, _| number(object, "/value").into(),
            ),
            shown(
                "Global-Default",
                "boolean",
                "globalDefault specifies whether this PriorityClass should be considered as the default priority for pods that do not have any priority class. Only one PriorityClass can be marked as `globalDefault`. However, if more than one PriorityClasses exists with their `globalDefault` field set to true, the smallest value of such global default PriorityClasses will be used as the default priority.",
                |object, _| (at(object, "/globalDefault") == true).into(),
            ),
            age(),
            shown(
                "PreemptionPolicy",
                "string",
                "preemptionPolicy is the Policy for preempting pods with lower priority. One of Never, PreemptLowerPriority. Defaults to PreemptLowerPriority if unset.",
                |object, _| print::scalar(object, "/preemptionPolicy", print::NONE).into(),
            ),
        ],
        strategy: Arc::new(PriorityClass),
        generation: true,
        unconditional_update: true,
        ..builtin(
            "scheduling.k8s.io",
            "v1",
            "PriorityClass",
            "priorityclasses",
            "priorityclass",
        )
    }]
}

/// The highest user-defined priority. Higher values are reserved for the system classes.
const MAX_USER_PRIORITY: i64 = 1_000_000_000;

/// The system classes. They are accepted with their standard values, so that they can be propagated.
const SYSTEM_CLASSES: [(&str, i64); 2] = [
    ("system-cluster-critical", 2 * MAX_USER_PRIORITY),
    ("system-node-critical", 2 * MAX_USER_PRIORITY + 1000),
];

/// Checks that a class with the `system-` prefix equals one of the system classes.
fn check_system_class(object: &Value, name: &str, value: i64) -> Result<(), String> {
    let Some((_, known)) = SYSTEM_CLASSES.iter().find(|(known, _)| *known == name) else {
        return Err(format!("{name} is not a known system priority class"));
    };
    if value != *known {
        return Err(format!("value of {name} PriorityClass must be {known}"));
    }
    if object["globalDefault"] == true {
        return Err(format!(
            "globalDefault of {name} PriorityClass must be false"
        ));
    }
    Ok(())
}

struct PriorityClass;

impl Strategy for PriorityClass {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        fill(object, "preemptionPolicy", "PreemptLowerPriority");
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (name, value) = (text(object, "/metadata/name"), number(object, "/value"));
        let wrong = if name.starts_with("system-") {
            check_system_class(object, name, value).err().map(|why| {
                FieldError::forbidden(
                    "metadata.name",
                    &format!("priority class names with 'system-' prefix are reserved for system use only. error: {why}"),
                )
            })
        } else {
            (value > MAX_USER_PRIORITY).then(|| {
                FieldError::forbidden(
                    "value",
                    &format!(
                        "maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}"
                    ),
                )
            })
        };
        let mut errors = FieldErrors::default();
        let policies = ["PreemptLowerPriority", "Never"];
        let policy = &object["preemptionPolicy"];
        errors.one_of(FieldPath::Root("preemptionPolicy"), policy, &policies);
        wrong.into_iter().chain(errors.into_vec()).collect()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = immutable(new, old, &["preemptionPolicy"]);
        if number(new, "/value") != number(old, "/value") {
            let why = "may not be changed in an update.";
            errors.push(FieldError::forbidden("value", why));
        }
        errors
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        errors.extend(match old {
            None => self.validate(new),
            Some(old) => self.validate_update(new, old),
        });
    }
}
