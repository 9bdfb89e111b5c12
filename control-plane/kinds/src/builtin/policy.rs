//! `policy/v1`: PodDisruptionBudget, as a resource template.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, NameRule, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use super::conditions::conditions;
use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath},
    json::{drop_empty, fill, number},
    print, status,
    validation::{at_most_100_percent, number_or_percent},
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        short_names: &["pdb"],
        columns: vec![
            shown(
                "Min Available",
                "string",
                "The minimum number of pods that must be available.",
                |object, _| print::scalar(object, "/spec/minAvailable", "N/A").into(),
            ),
            shown(
                "Max Unavailable",
                "string",
                "The maximum number of pods that may be unavailable.",
                |object, _| print::scalar(object, "/spec/maxUnavailable", "N/A").into(),
            ),
            shown(
                "Allowed Disruptions",
                "integer",
                "Calculated number of pods that may be disrupted at this time.",
                |object, _| number(object, "/status/disruptionsAllowed").into(),
            ),
            age(),
        ],
        subresources: vec![status()],
        strategy: Arc::new(Budget),
        generation: true,
        names: NameRule::PathSegment,
        ..builtin(
            "policy",
            "v1",
            "PodDisruptionBudget",
            "poddisruptionbudgets",
            "poddisruptionbudget",
        )
    }]
}

struct Budget;

impl Strategy for Budget {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        let status = json!({"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0});
        fill(object, "status", status);
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        if !spec["minAvailable"].is_null() && !spec["maxUnavailable"].is_null() {
            let why = "minAvailable and maxUnavailable cannot be both set";
            errors.invalid_as(at, &spec.to_string(), why);
        }
        for field in ["minAvailable", "maxUnavailable"] {
            number_or_percent(&spec[field], at.field(field), &mut errors);
            at_most_100_percent(&spec[field], at.field(field), &mut errors);
        }
        errors.selector(at.field("selector"), &spec["selector"]);
        let policies = ["AlwaysAllow", "IfHealthyBudget"];
        let policy = &spec["unhealthyPodEvictionPolicy"];
        errors.one_of(at.field("unhealthyPodEvictionPolicy"), policy, &policies);
        errors.into_vec()
    }

    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        let counts = [
            "disruptionsAllowed",
            "currentHealthy",
            "desiredHealthy",
            "expectedPods",
        ];
        let (status, at, mut faults) = (
            &new["status"],
            FieldPath::Root("status"),
            FieldErrors::default(),
        );
        conditions(&status["conditions"], at.field("conditions"), &mut faults);
        faults.none_negative(status, at, &counts);
        errors.extend(faults.into_vec());
    }
}
