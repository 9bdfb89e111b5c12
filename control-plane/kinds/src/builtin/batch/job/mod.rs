//! Validates Jobs and the job templates of CronJobs.
//!
//! - [`status`]: status updates
//! - `indexes`: completion index lists

mod indexes;
pub(super) mod status;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::{
    builtin::pod_spec,
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, drop_field, is_true, list},
};

/// The labels that tie pods to their Job, by its UID and by its name.
pub(crate) const UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];
pub(crate) const NAME_LABELS: [&str; 2] = ["batch.kubernetes.io/job-name", "job-name"];

/// Validates a Job's spec, selector and name.
pub(super) fn job(object: &Value, errors: &mut FieldErrors) {
    let (spec, at) = (&object["spec"], FieldPath::Root("spec"));
    self::spec(spec, at, errors);
    validate_selector(object, errors);
    let name = as_str(&object["metadata"]["name"]);
    let count = spec["completions"].as_i64().unwrap_or_default();
    if spec["completionMode"] == "Indexed" && count > 0 {
        // Each pod's hostname is the Job's name followed by the index.
        let last = format!("{name}-{}", count - 1);
        if !evenkeel_shared::validate::names::dns_label(&last).is_empty() {
            let why = format!("will not able to create pod with invalid DNS label: {last}");
            errors.invalid(FieldPath::Root("metadata.name"), name, &why);
        }
    }
}

/// Validates a CronJob's job template.
pub(super) fn template(template: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (spec, at) = (&template["spec"], at.field("spec"));
    self::spec(spec, at, errors);
    if !spec["selector"].is_null() {
        let why = "`selector` will be auto-generated";
        errors.invalid(at.field("selector"), spec["selector"].clone(), why);
    }
    if spec["manualSelector"] == true {
        errors.not_supported(at.field("manualSelector"), true, &["nil", "false"]);
    }
}

fn spec(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let counts = [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ];
    errors.none_negative(spec, at, &counts);
    let (mode, modes) = (&spec["completionMode"], ["NonIndexed", "Indexed"]);
    errors.one_of(at.field("completionMode"), mode, &modes);
    indexes(spec, mode == "Indexed", at, errors);
    let failure = &spec["podFailurePolicy"];
    failure_policy(spec, at.field("podFailurePolicy"), errors);
    let replacement: &[&str] = if failure.is_null() {
        &["Failed", "TerminatingOrFailed"]
    } else {
        &["Failed"]
    };
    if let Some(controller) = spec["managedBy"].as_str() {
        const MAX_MANAGED_BY_LEN: usize = 63;
        let at = at.field("managedBy");
        errors.domain_path(at, controller);
        if controller.len() > MAX_MANAGED_BY_LEN {
            errors.too_long(at, MAX_MANAGED_BY_LEN);
        }
    }
    success_policy(spec, at.field("successPolicy"), errors);
    let policy = &spec["podReplacementPolicy"];
    errors.one_of(at.field("podReplacementPolicy"), policy, replacement);
    let template = at.field("template");
    pod_spec::template_rules(&spec["template"], template, errors);
    let restarts = as_str(&spec["template"]["spec"]["restartPolicy"]);
    let field_path = template.field("spec.restartPolicy");
    match restarts {
        "Always" | "" => errors.required(field_path, "valid values: \"OnFailure\", \"Never\""),
        "OnFailure" if !failure.is_null() => {
            let why = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.invalid(field_path, restarts, why);
        }
        "OnFailure" | "Never" => {}
        _ => errors.not_supported(field_path, restarts, &["OnFailure", "Never"]),
    }
}

/// Validates the fields that are specific to Indexed Jobs.
fn indexes(spec: &Value, is_indexed: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_INDEXED: i64 = 100_000;
    let (per_index, max_failed) = (&spec["backoffLimitPerIndex"], &spec["maxFailedIndexes"]);
    if !max_failed.is_null() && per_index.is_null() {
        let why = "when maxFailedIndexes is specified";
        errors.required(at.field("backoffLimitPerIndex"), why);
    }
    if !is_indexed {
        for field in ["backoffLimitPerIndex", "maxFailedIndexes"] {
            if !spec[field].is_null() {
                let why = "requires indexed completion mode";
                errors.invalid(at.field(field), spec[field].clone(), why);
            }
        }
        return;
    }
    let number = |field: &str| spec[field].as_i64();
    if spec["completions"].is_null() {
        let why = "when completion mode is Indexed";
        errors.required(at.field("completions"), why);
    }
    if let Some(parallel) = number("parallelism").filter(|parallel| *parallel > MAX_INDEXED) {
        let why =
            format!("must be less than or equal to {MAX_INDEXED} when completion mode is Indexed");
        errors.invalid(at.field("parallelism"), parallel, &why);
    }
    if let (Some(all), Some(failed)) = (number("completions"), max_failed.as_i64())
        && failed > all
    {
        let why = "must be less than or equal to completions";
        errors.invalid(at.field("maxFailedIndexes"), failed, why);
    }
    if let Some(failed) = max_failed.as_i64().filter(|failed| *failed > MAX_INDEXED) {
        let why = format!("must be less than or equal to {MAX_INDEXED}");
        errors.invalid(at.field("maxFailedIndexes"), failed, &why);
    }
    if number("completions").is_some_and(|all| all > MAX_INDEXED) && !per_index.is_null() {
        many_indexes(spec, MAX_INDEXED, at, errors);
    }
}

/// Applies the tighter limits for a Job with more than `many` completions and a backoff limit per index.
fn many_indexes(spec: &Value, many: i64, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_PER_INDEX: i64 = 10_000;
    if spec["maxFailedIndexes"].is_null() {
        let why = format!("must be specified when completions is above {many}");
        errors.required(at.field("maxFailedIndexes"), &why);
    }
    for field in ["parallelism", "maxFailedIndexes"] {
        if let Some(count) = spec[field].as_i64().filter(|count| *count > MAX_PER_INDEX) {
            let why = format!(
                "must be less than or equal to {MAX_PER_INDEX} when completions are above {many} and used with backoff limit per index"
            );
            errors.invalid(at.field(field), count, &why);
        }
    }
}

/// Validates `successPolicy`.
fn success_policy(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_RULES: usize = 20;
    let policy = &spec["successPolicy"];
    if policy.is_null() {
        return;
    }
    if spec["completionMode"] != "Indexed" {
        let shown = policy.to_string();
        errors.invalid_as(at, &shown, "requires indexed completion mode");
        return;
    }
    let (rules, at) = (&policy["rules"], at.field("rules"));
    match list(rules).len() {
        0 => {
            let why = "at least one rules must be specified when the successPolicy is specified";
            errors.required(at, why);
        }
        count if count > MAX_RULES => errors.too_many(at, count, MAX_RULES),
        _ => {}
    }
    let all = spec["completions"].as_i64().unwrap_or_default();
    each(rules, at, |rule, at| {
        let (count, indexes) = (&rule["succeededCount"], rule["succeededIndexes"].as_str());
        if count.is_null() && indexes.is_none() {
            let why = "at least one of succeededCount or succeededIndexes must be specified";
            errors.required(at, why);
        }
        let listed = indexes.map(|text| {
            indexes::count(text, all).unwrap_or_else(|why| {
                let why = format!("error parsing succeededIndexes: {why}");
                errors.invalid(at.field("succeededIndexes"), text, &why);
                0
            })
        });
        let at = at.field("succeededCount");
        errors.not_negative(at, count);
        let limits = [
            (Some(all), "the number of specified completions"),
            (
                listed,
                "the number of indexes in the specified succeededIndexes field",
            ),
        ];
        for (most, what) in limits {
            if let (Some(count), Some(most)) = (count.as_i64(), most)
                && count > most
            {
                let why = format!("must be less than or equal to {most} ({what})");
                errors.invalid(at, count, &why);
            }
        }
    });
}

/// Validates `podFailurePolicy`.
fn failure_policy(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];
    const MAX_RULES: usize = 20;
    let (rules, at) = (&spec["podFailurePolicy"]["rules"], at.field("rules"));
    if list(rules).len() > MAX_RULES {
        errors.too_many(at, list(rules).len(), MAX_RULES);
    }
    each(rules, at, |rule, at| {
        let action = as_str(&rule["action"]);
        if action.is_empty() {
            let why = "valid values: [\"Count\" \"FailIndex\" \"FailJob\" \"Ignore\"]";
            errors.required(at.field("action"), why);
        } else if action == "FailIndex" && spec["backoffLimitPerIndex"].is_null() {
            let why = "requires the backoffLimitPerIndex to be set";
            errors.invalid(at.field("action"), action, why);
        } else {
            errors.one_of(at.field("action"), &rule["action"], &ACTIONS);
        }
        exit_codes(spec, &rule["onExitCodes"], at.field("onExitCodes"), errors);
        let conditions = at.field("onPodConditions");
        let count = list(&rule["onPodConditions"]).len();
        if count > MAX_RULES {
            errors.too_many(conditions, count, MAX_RULES);
        }
        each(&rule["onPodConditions"], conditions, |condition, at| {
            errors.qualified_name(at.field("type"), as_str(&condition["type"]));
            let (status, field_path) = (&condition["status"], at.field("status"));
            if as_str(status).is_empty() {
                let why = "valid values: [\"False\" \"True\" \"Unknown\"]";
                errors.required(field_path, why);
            } else {
                errors.one_of(field_path, status, &["False", "True", "Unknown"]);
            }
        });
        let by_code = !rule["onExitCodes"].is_null();
        match (by_code, !list(&rule["onPodConditions"]).is_empty()) {
            (true, true) => {
                let why = "specifying both OnExitCodes and OnPodConditions is not supported";
                errors.invalid_omitted(at, why);
            }
            (false, false) => {
                let why = "specifying one of OnExitCodes and OnPodConditions is required";
                errors.invalid_omitted(at, why);
            }
            _ => {}
        }
    });
}

fn exit_codes(spec: &Value, codes: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_EXIT_CODES: usize = 255;
    if codes.is_null() {
        return;
    }
    let operator = &codes["operator"];
    if as_str(operator).is_empty() {
        let why = "valid values: [\"In\" \"NotIn\"]";
        errors.required(at.field("operator"), why);
    } else {
        errors.one_of(at.field("operator"), operator, &["In", "NotIn"]);
    }
    if let Some(name) = codes["containerName"].as_str() {
        let pod = &spec["template"]["spec"];
        let mut containers = list(&pod["containers"])
            .iter()
            .chain(list(&pod["initContainers"]));
        if !containers.any(|container| container["name"] == name) {
            let why = "must be one of the container or initContainer names in the pod template";
            errors.invalid(at.field("containerName"), name, why);
        }
    }
    let (values, at) = (&codes["values"], at.field("values"));
    match list(values).len() {
        0 => errors.invalid(at, values.clone(), "at least one value is required"),
        count if count > MAX_EXIT_CODES => errors.too_many(at, count, MAX_EXIT_CODES),
        _ => {}
    }
    let mut seen = BTreeSet::new();
    each(values, at, |value, at| {
        let code = value.as_i64().unwrap_or_default();
        if operator == "In" && code == 0 {
            errors.invalid(at, code, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            errors.duplicate(at, code);
        }
    });
    if !list(values).is_sorted_by_key(|value| value.as_i64().unwrap_or_default()) {
        errors.invalid(at, values.clone(), "must be ordered");
    }
}

/// Validates the selector, which must be the generated one unless `manualSelector` is set.
fn validate_selector(object: &Value, errors: &mut FieldErrors) {
    let (spec, at) = (&object["spec"], FieldPath::Root("spec"));
    let selector = &spec["selector"];
    if selector.is_null() {
        errors.required(at.field("selector"), "");
    } else if spec["manualSelector"] != true {
        validate_generated(object, at, errors);
    }
    errors.selector(at.field("selector"), selector);
    if pod_spec::matches(selector, &spec["template"]) == Some(false) {
        let labels = &spec["template"]["metadata"]["labels"];
        let why = "`selector` does not match template `labels`";
        errors.invalid(at.field("template.metadata.labels"), labels.clone(), why);
    }
}

/// Checks that the generated selector and labels have the values that the server gives them.
fn validate_generated(object: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (spec, metadata) = (&object["spec"], &object["metadata"]);
    let labels = &spec["template"]["metadata"]["labels"];
    let mut expected = Map::new();
    for (names, value) in [(UID_LABELS, "uid"), (NAME_LABELS, "name")] {
        let value = as_str(&metadata[value]);
        for name in names {
            let why = format!("must be '{value}'");
            let field_path = at.field("template.metadata.labels");
            match labels[name].as_str() {
                None => errors.required(field_path.key(name), &why),
                Some(found) if found != value => {
                    errors.invalid(field_path.key(name), labels.clone(), &why);
                }
                Some(_) => {}
            }
            expected.insert(name.to_owned(), value.into());
        }
    }
    let pod = json!({"metadata": {"labels": expected}});
    if pod_spec::matches(&spec["selector"], &pod) == Some(false) {
        let why = "`selector` not auto-generated";
        errors.invalid_as(at.field("selector"), &spec["selector"].to_string(), why);
    }
}

/// Rejects changes to a Job's immutable fields.
pub(crate) fn validate_update(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let (stored, at) = (old, FieldPath::Root("spec"));
    let (new, old) = (&new["spec"], &old["spec"]);
    let mut fixed = vec![
        "selector",
        "completionMode",
        "podFailurePolicy",
        "backoffLimitPerIndex",
        "managedBy",
        "successPolicy",
    ];
    if new["completionMode"] != "Indexed" {
        fixed.push("completions");
    } else if new["completions"] != old["completions"]
        && new["completions"] != new["parallelism"]
        && !new["completions"].is_null()
    {
        let why = "can only be modified in tandem with spec.parallelism";
        let count = new["completions"].clone();
        errors.invalid(at.field("completions"), count, why);
    }
    for field in fixed {
        if new[field] == old[field] {
            continue;
        }
        let (field_path, why) = (at.field(field), "field is immutable");
        if new[field].is_object() {
            errors.invalid_as(field_path, &new[field].to_string(), why);
        } else {
            errors.invalid(field_path, new[field].clone(), why);
        }
    }
    let is_suspended = is_fully_suspended(stored);
    if immutable_template(new, is_suspended) != immutable_template(old, is_suspended) {
        let (template, at) = (&new["template"], at.field("template"));
        let why = "field is immutable";
        if is_suspended {
            let shown = template["spec"].to_string();
            errors.invalid_as(at.field("spec"), &shown, why);
        } else {
            let shown = template.to_string();
            errors.invalid_as(at, &shown, why);
        }
    }
}

/// Returns whether a Job is suspended and has no active pods left.
fn is_fully_suspended(job: &Value) -> bool {
    let status = &job["status"];
    let is_over = status["startTime"].is_null() || is_true(job, "Suspended");
    job["spec"]["suspend"] == true && is_over && status["active"].as_i64().unwrap_or_default() == 0
}

/// Returns the immutable part of the pod template. A suspended Job's pod metadata, scheduling and resources may change.
fn immutable_template(spec: &Value, is_suspended: bool) -> Value {
    let mut template = spec["template"].clone();
    if !is_suspended {
        return template;
    }
    drop_field(&mut template, "metadata");
    if let Some(pod) = template.get_mut("spec") {
        for field in ["nodeSelector", "tolerations", "schedulingGates"] {
            drop_field(pod, field);
        }
        if let Some(affinity) = pod.get_mut("affinity") {
            drop_field(affinity, "nodeAffinity");
            if *affinity == json!({}) {
                drop_field(pod, "affinity");
            }
        }
        for field in ["containers", "initContainers"] {
            crate::json::each_mut(pod, field)
                .for_each(|container| drop_field(container, "resources"));
        }
    }
    template
}
