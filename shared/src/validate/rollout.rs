//! Validation of RolloutStrategies and RolloutApprovals.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{names::dns_label, to_json, unsupported_value};
use crate::{
    field::FieldError,
    rollout::{
        self, FailureAction, REMAINING_STAGE, RolloutApprovalSpec, RolloutStage,
        RolloutStrategySpec,
    },
    selector::LabelSelector,
    upgrade::ApprovedKind,
};

/// The maximum number of stages in a strategy.
const MAX_STAGES: usize = 31;
const DURATION: &str = "must be a duration in seconds, minutes or hours, such as 30s, 10m or 1h30m";

/// Validates a RolloutStrategy.
pub fn rollout_strategy(spec: &RolloutStrategySpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    match spec.stages.len() {
        0 => errors.push(FieldError::required("spec.stages", "")),
        count if count > MAX_STAGES => {
            return vec![FieldError::too_many("spec.stages", count, MAX_STAGES)];
        }
        _ => {}
    }
    let mut names = BTreeSet::new();
    for (i, one) in spec.stages.iter().enumerate() {
        let path = format!("spec.stages[{i}]");
        if !one.name.is_empty() && !names.insert(&one.name) {
            errors.push(FieldError::duplicate(
                format!("{path}.name"),
                &to_json(&one.name),
            ));
        }
        errors.extend(stage(one, &path));
    }
    let deadline = &spec.progress_deadline;
    let problem = match rollout::seconds(deadline) {
        None if !deadline.is_empty() => Some(DURATION),
        Some(0) => Some("must be greater than 0"),
        _ => None,
    };
    errors.extend(
        problem.map(|why| FieldError::invalid("spec.progressDeadline", &to_json(deadline), why)),
    );
    if spec.max_failures < 0 {
        errors.push(FieldError::invalid(
            "spec.maxFailures",
            &spec.max_failures.into(),
            "must be greater than or equal to 0",
        ));
    }
    if let Some(action) = spec.on_failure.as_ref().filter(|action| !action.is_known()) {
        errors.push(FieldError::not_supported(
            "spec.onFailure",
            &to_json(action),
            FailureAction::KNOWN,
        ));
    }
    errors
}

fn stage(stage: &RolloutStage, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let at = |field: &str| format!("{path}.{field}");
    let invalid_name = |why: &str| FieldError::invalid(at("name"), &to_json(&stage.name), why);
    match stage.name.as_str() {
        "" => errors.push(FieldError::required(at("name"), "")),
        REMAINING_STAGE => errors.push(invalid_name(
            "is reserved for the clusters that no stage selects",
        )),
        name => errors.extend(dns_label(name).iter().map(|why| invalid_name(why))),
    }
    match stage
        .label_selector
        .as_ref()
        .map(|selector| (selector, LabelSelector::of(selector)))
    {
        None => errors.push(FieldError::required(
            at("labelSelector"),
            "use {} to select all clusters",
        )),
        Some((selector, Err(error))) => {
            errors.push(FieldError::invalid(
                at("labelSelector"),
                &to_json(selector),
                &error.to_string(),
            ));
        }
        Some(_) => {}
    }
    if !stage.soak.is_empty() && rollout::seconds(&stage.soak).is_none() {
        errors.push(FieldError::invalid(
            at("soak"),
            &to_json(&stage.soak),
            DURATION,
        ));
    }
    let is_valid = match &stage.max_concurrency {
        None => true,
        Some(IntOrString::Int(count)) => *count > 0,
        Some(IntOrString::String(text)) => rollout::percent(text).is_some(),
    };
    if !is_valid {
        let why = "must be a number greater than 0, or a percentage from 1% to 100%";
        errors.push(FieldError::invalid(
            at("maxConcurrency"),
            &to_json(&stage.max_concurrency),
            why,
        ));
    }
    errors
}

/// Validates a RolloutApproval.
pub fn rollout_approval(spec: &RolloutApprovalSpec) -> Vec<FieldError> {
    let has_revisions = !spec
        .rollout_kind
        .as_ref()
        .is_some_and(ApprovedKind::is_upgrade);
    let fields = [
        ("spec.rolloutName", spec.rollout_name.is_empty()),
        ("spec.revision", spec.revision == 0 && has_revisions),
        ("spec.stage", spec.stage.is_empty()),
    ];
    let missing = fields.into_iter().filter(|(_, is_missing)| *is_missing);
    let mut errors: Vec<_> = missing
        .map(|(path, _)| FieldError::required(path, ""))
        .collect();
    errors.extend(unsupported_value(
        spec.rollout_kind.as_ref(),
        "spec.rolloutKind",
    ));
    errors
}
