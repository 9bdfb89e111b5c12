//! `policy/v1`: PodDisruptionBudget, as a resource template.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, NameRule, RequestContext, Strategy},
    status::Failure,
};
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use super::conditions::conditions;
use crate::{
    builtin,
    column::{age, shown},
    field_errors::{Faults, Place},
    json::{drop_nothing, fill, number},
    print, status,
    validation::{not_more_than_all, number_or_percent},
};

pub fn kinds() -> Vec<Kind> {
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
        drop_nothing(object);
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), Failure> {
        let status = json!({"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0});
        fill(object, "status", status);
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut faults) = (&object["spec"], Place::Root("spec"), Faults::default());
        if !spec["minAvailable"].is_null() && !spec["maxUnavailable"].is_null() {
            let why = "minAvailable and maxUnavailable cannot be both set";
            faults.invalid_as(at, &spec.to_string(), why);
        }
        for field in ["minAvailable", "maxUnavailable"] {
            number_or_percent(&spec[field], at.field(field), &mut faults);
            not_more_than_all(&spec[field], at.field(field), &mut faults);
        }
        faults.selector(at.field("selector"), &spec["selector"]);
        let policies = ["AlwaysAllow", "IfHealthyBudget"];
        let policy = &spec["unhealthyPodEvictionPolicy"];
        faults.one_of(at.field("unhealthyPodEvictionPolicy"), policy, &policies);
        faults.found()
    }

    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        let counts = [
            "disruptionsAllowed",
            "currentHealthy",
            "desiredHealthy",
            "expectedPods",
        ];
        let (status, at, mut faults) = (&new["status"], Place::Root("status"), Faults::default());
        conditions(&status["conditions"], at.field("conditions"), &mut faults);
        faults.none_negative(status, at, &counts);
        errors.extend(faults.found());
    }
}
