//! Validates Jobs and the job templates of CronJobs.
//!
//! - [`status`]: status updates
//! - `indexes`: completion index lists

mod indexes;
pub mod status;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::{
    builtin::pod_spec,
    field_errors::{Faults, Place, each},
    json::{drop_field, is_true, list, word},
};

/// The labels that tie pods to their Job, by its UID and by its name.
pub const UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];
pub const NAME_LABELS: [&str; 2] = ["batch.kubernetes.io/job-name", "job-name"];

/// Validates a Job's spec, selector and name.
pub fn job(object: &Value, faults: &mut Faults) {
    let (spec, at) = (&object["spec"], Place::Root("spec"));
    self::spec(spec, at, faults);
    selected_pods(object, faults);
    let name = word(&object["metadata"]["name"]);
    let count = spec["completions"].as_i64().unwrap_or_default();
    if spec["completionMode"] == "Indexed" && count > 0 {
        // Each pod's hostname is the Job's name followed by the index.
        let last = format!("{name}-{}", count - 1);
        if !evenkeel_shared::validate::names::dns_label(&last).is_empty() {
            let why = format!("will not able to create pod with invalid DNS label: {last}");
            faults.invalid(Place::Root("metadata.name"), name, &why);
        }
    }
}

/// Validates a CronJob's job template.
pub fn template(template: &Value, at: Place<'_>, faults: &mut Faults) {
    let (spec, at) = (&template["spec"], at.field("spec"));
    self::spec(spec, at, faults);
    if !spec["selector"].is_null() {
        let why = "`selector` will be auto-generated";
        faults.invalid(at.field("selector"), spec["selector"].clone(), why);
    }
    if spec["manualSelector"] == true {
        faults.not_supported(at.field("manualSelector"), true, &["nil", "false"]);
    }
}

fn spec(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let counts = [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ];
    faults.none_negative(spec, at, &counts);
    let (mode, modes) = (&spec["completionMode"], ["NonIndexed", "Indexed"]);
    faults.one_of(at.field("completionMode"), mode, &modes);
    indexes(spec, mode == "Indexed", at, faults);
    let failure = &spec["podFailurePolicy"];
    failure_policy(spec, at.field("podFailurePolicy"), faults);
    let replacement: &[&str] = if failure.is_null() {
        &["Failed", "TerminatingOrFailed"]
    } else {
        &["Failed"]
    };
    if let Some(program) = spec["managedBy"].as_str() {
        const LONGEST: usize = 63;
        let at = at.field("managedBy");
        faults.domain_path(at, program);
        if program.len() > LONGEST {
            faults.too_long(at, LONGEST);
        }
    }
    success_policy(spec, at.field("successPolicy"), faults);
    let policy = &spec["podReplacementPolicy"];
    faults.one_of(at.field("podReplacementPolicy"), policy, replacement);
    let template = at.field("template");
    pod_spec::template_rules(&spec["template"], template, faults);
    let restarts = word(&spec["template"]["spec"]["restartPolicy"]);
    let place = template.field("spec.restartPolicy");
    match restarts {
        "Always" | "" => faults.required(place, "valid values: \"OnFailure\", \"Never\""),
        "OnFailure" if !failure.is_null() => {
            let why = "only \"Never\" is supported when podFailurePolicy is specified";
            faults.invalid(place, restarts, why);
        }
        "OnFailure" | "Never" => {}
        _ => faults.not_supported(place, restarts, &["OnFailure", "Never"]),
    }
}

/// Validates the fields that are specific to Indexed Jobs.
fn indexes(spec: &Value, is_indexed: bool, at: Place<'_>, faults: &mut Faults) {
    const MOST: i64 = 100_000;
    let (per_index, most_failed) = (&spec["backoffLimitPerIndex"], &spec["maxFailedIndexes"]);
    if !most_failed.is_null() && per_index.is_null() {
        let why = "when maxFailedIndexes is specified";
        faults.required(at.field("backoffLimitPerIndex"), why);
    }
    if !is_indexed {
        for field in ["backoffLimitPerIndex", "maxFailedIndexes"] {
            if !spec[field].is_null() {
                let why = "requires indexed completion mode";
                faults.invalid(at.field(field), spec[field].clone(), why);
            }
        }
        return;
    }
    let number = |field: &str| spec[field].as_i64();
    if spec["completions"].is_null() {
        let why = "when completion mode is Indexed";
        faults.required(at.field("completions"), why);
    }
    if let Some(parallel) = number("parallelism").filter(|parallel| *parallel > MOST) {
        let why = format!("must be less than or equal to {MOST} when completion mode is Indexed");
        faults.invalid(at.field("parallelism"), parallel, &why);
    }
    if let (Some(all), Some(failed)) = (number("completions"), most_failed.as_i64())
        && failed > all
    {
        let why = "must be less than or equal to completions";
        faults.invalid(at.field("maxFailedIndexes"), failed, why);
    }
    if let Some(failed) = most_failed.as_i64().filter(|failed| *failed > MOST) {
        let why = format!("must be less than or equal to {MOST}");
        faults.invalid(at.field("maxFailedIndexes"), failed, &why);
    }
    if number("completions").is_some_and(|all| all > MOST) && !per_index.is_null() {
        many_indexes(spec, MOST, at, faults);
    }
}

/// Applies the tighter limits for a Job with more than `many` completions and a backoff limit per index.
fn many_indexes(spec: &Value, many: i64, at: Place<'_>, faults: &mut Faults) {
    const MOST: i64 = 10_000;
    if spec["maxFailedIndexes"].is_null() {
        let why = format!("must be specified when completions is above {many}");
        faults.required(at.field("maxFailedIndexes"), &why);
    }
    for field in ["parallelism", "maxFailedIndexes"] {
        if let Some(count) = spec[field].as_i64().filter(|count| *count > MOST) {
            let why = format!(
                "must be less than or equal to {MOST} when completions are above {many} and used with backoff limit per index"
            );
            faults.invalid(at.field(field), count, &why);
        }
    }
}

/// Validates `successPolicy`.
fn success_policy(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST: usize = 20;
    let policy = &spec["successPolicy"];
    if policy.is_null() {
        return;
    }
    if spec["completionMode"] != "Indexed" {
        let shown = policy.to_string();
        faults.invalid_as(at, &shown, "requires indexed completion mode");
        return;
    }
    let (rules, at) = (&policy["rules"], at.field("rules"));
    match list(rules).len() {
        0 => {
            let why = "at least one rules must be specified when the successPolicy is specified";
            faults.required(at, why);
        }
        count if count > MOST => faults.too_many(at, count, MOST),
        _ => {}
    }
    let all = spec["completions"].as_i64().unwrap_or_default();
    each(rules, at, |rule, at| {
        let (count, indexes) = (&rule["succeededCount"], rule["succeededIndexes"].as_str());
        if count.is_null() && indexes.is_none() {
            let why = "at least one of succeededCount or succeededIndexes must be specified";
            faults.required(at, why);
        }
        let listed = indexes.map(|text| {
            indexes::count(text, all).unwrap_or_else(|why| {
                let why = format!("error parsing succeededIndexes: {why}");
                faults.invalid(at.field("succeededIndexes"), text, &why);
                0
            })
        });
        let at = at.field("succeededCount");
        faults.not_negative(at, count);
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
                faults.invalid(at, count, &why);
            }
        }
    });
}

/// Validates `podFailurePolicy`.
fn failure_policy(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];
    const MOST: usize = 20;
    let (rules, at) = (&spec["podFailurePolicy"]["rules"], at.field("rules"));
    if list(rules).len() > MOST {
        faults.too_many(at, list(rules).len(), MOST);
    }
    each(rules, at, |rule, at| {
        let action = word(&rule["action"]);
        if action.is_empty() {
            let why = "valid values: [\"Count\" \"FailIndex\" \"FailJob\" \"Ignore\"]";
            faults.required(at.field("action"), why);
        } else if action == "FailIndex" && spec["backoffLimitPerIndex"].is_null() {
            let why = "requires the backoffLimitPerIndex to be set";
            faults.invalid(at.field("action"), action, why);
        } else {
            faults.one_of(at.field("action"), &rule["action"], &ACTIONS);
        }
        exit_codes(spec, &rule["onExitCodes"], at.field("onExitCodes"), faults);
        let conditions = at.field("onPodConditions");
        let count = list(&rule["onPodConditions"]).len();
        if count > MOST {
            faults.too_many(conditions, count, MOST);
        }
        each(&rule["onPodConditions"], conditions, |condition, at| {
            faults.qualified_name(at.field("type"), word(&condition["type"]));
            let (status, place) = (&condition["status"], at.field("status"));
            if word(status).is_empty() {
                let why = "valid values: [\"False\" \"True\" \"Unknown\"]";
                faults.required(place, why);
            } else {
                faults.one_of(place, status, &["False", "True", "Unknown"]);
            }
        });
        let by_code = !rule["onExitCodes"].is_null();
        match (by_code, !list(&rule["onPodConditions"]).is_empty()) {
            (true, true) => {
                let why = "specifying both OnExitCodes and OnPodConditions is not supported";
                faults.wrong(at, why);
            }
            (false, false) => {
                let why = "specifying one of OnExitCodes and OnPodConditions is required";
                faults.wrong(at, why);
            }
            _ => {}
        }
    });
}

fn exit_codes(spec: &Value, codes: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST_CODES: usize = 255;
    if codes.is_null() {
        return;
    }
    let operator = &codes["operator"];
    if word(operator).is_empty() {
        let why = "valid values: [\"In\" \"NotIn\"]";
        faults.required(at.field("operator"), why);
    } else {
        faults.one_of(at.field("operator"), operator, &["In", "NotIn"]);
    }
    if let Some(name) = codes["containerName"].as_str() {
        let pod = &spec["template"]["spec"];
        let mut containers = list(&pod["containers"])
            .iter()
            .chain(list(&pod["initContainers"]));
        if !containers.any(|container| container["name"] == name) {
            let why = "must be one of the container or initContainer names in the pod template";
            faults.invalid(at.field("containerName"), name, why);
        }
    }
    let (values, at) = (&codes["values"], at.field("values"));
    match list(values).len() {
        0 => faults.invalid(at, values.clone(), "at least one value is required"),
        count if count > MOST_CODES => faults.too_many(at, count, MOST_CODES),
        _ => {}
    }
    let mut seen = BTreeSet::new();
    each(values, at, |value, at| {
        let code = value.as_i64().unwrap_or_default();
        if operator == "In" && code == 0 {
            faults.invalid(at, code, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            faults.duplicate(at, code);
        }
    });
    if !list(values).is_sorted_by_key(|value| value.as_i64().unwrap_or_default()) {
        faults.invalid(at, values.clone(), "must be ordered");
    }
}

/// Validates the selector, which must be the generated one unless `manualSelector` is set.
fn selected_pods(object: &Value, faults: &mut Faults) {
    let (spec, at) = (&object["spec"], Place::Root("spec"));
    let selector = &spec["selector"];
    if selector.is_null() {
        faults.required(at.field("selector"), "");
    } else if spec["manualSelector"] != true {
        generated(object, at, faults);
    }
    faults.selector(at.field("selector"), selector);
    if pod_spec::matches(selector, &spec["template"]) == Some(false) {
        let labels = &spec["template"]["metadata"]["labels"];
        let why = "`selector` does not match template `labels`";
        faults.invalid(at.field("template.metadata.labels"), labels.clone(), why);
    }
}

/// Checks that the generated selector and labels have the values that the server gives them.
fn generated(object: &Value, at: Place<'_>, faults: &mut Faults) {
    let (spec, metadata) = (&object["spec"], &object["metadata"]);
    let labels = &spec["template"]["metadata"]["labels"];
    let mut expected = Map::new();
    for (names, value) in [(UID_LABELS, "uid"), (NAME_LABELS, "name")] {
        let value = word(&metadata[value]);
        for name in names {
            let why = format!("must be '{value}'");
            let place = at.field("template.metadata.labels");
            match labels[name].as_str() {
                None => faults.required(place.key(name), &why),
                Some(found) if found != value => {
                    faults.invalid(place.key(name), labels.clone(), &why);
                }
                Some(_) => {}
            }
            expected.insert(name.to_owned(), value.into());
        }
    }
    let pod = json!({"metadata": {"labels": expected}});
    if pod_spec::matches(&spec["selector"], &pod) == Some(false) {
        let why = "`selector` not auto-generated";
        faults.invalid_selector(at.field("selector"), &spec["selector"], why);
    }
}

/// Rejects changes to a Job's immutable fields.
pub fn change(new: &Value, old: &Value, faults: &mut Faults) {
    let (stored, at) = (old, Place::Root("spec"));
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
        faults.invalid(at.field("completions"), count, why);
    }
    for field in fixed {
        if new[field] == old[field] {
            continue;
        }
        let (place, why) = (at.field(field), "field is immutable");
        if new[field].is_object() {
            faults.invalid_as(place, &new[field].to_string(), why);
        } else {
            faults.invalid(place, new[field].clone(), why);
        }
    }
    let may_move = waits(stored);
    if fixed_template(new, may_move) != fixed_template(old, may_move) {
        let (template, at) = (&new["template"], at.field("template"));
        let why = "field is immutable";
        if may_move {
            let shown = template["spec"].to_string();
            faults.invalid_as(at.field("spec"), &shown, why);
        } else {
            let shown = template.to_string();
            faults.invalid_as(at, &shown, why);
        }
    }
}

/// Returns whether a Job is suspended and has no active pods left.
fn waits(job: &Value) -> bool {
    let status = &job["status"];
    let is_over = status["startTime"].is_null() || is_true(job, "Suspended");
    job["spec"]["suspend"] == true && is_over && status["active"].as_i64().unwrap_or_default() == 0
}

/// Returns the immutable part of the pod template. A suspended Job's pod metadata, scheduling and resources may change.
fn fixed_template(spec: &Value, may_move: bool) -> Value {
    let mut template = spec["template"].clone();
    if !may_move {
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
            crate::json::each(pod, field).for_each(|container| drop_field(container, "resources"));
        }
    }
    template
}
