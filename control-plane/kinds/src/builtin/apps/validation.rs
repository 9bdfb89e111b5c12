//! Validates the workload kinds: selectors, pod templates, update strategies and status counts.

use serde_json::{Map, Value};

use crate::{
    builtin::{pod_spec, pod_spec::claim},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, number},
    validation::{at_most_100_percent, is_zero, number_or_percent},
};

/// Validates a workload's counts, selector and pod template. Selector errors name the workload `kind`; template errors name
/// it `template_kind`.
pub(crate) fn common(
    spec: &Value,
    object: &Value,
    kind: &str,
    template_kind: &str,
    errors: &mut FieldErrors,
) {
    let at = FieldPath::Root("spec");
    let counts = ["replicas", "minReadySeconds", "revisionHistoryLimit"];
    errors.none_negative(spec, at, &counts);
    if has_selector(spec, object, kind, "invalid label selector", errors) {
        let at = at.field("template");
        pod_spec::template_rules(&spec["template"], at, errors);
        long_running_pod(
            &spec["template"]["spec"],
            template_kind,
            at.field("spec"),
            errors,
        );
    }
}

/// Requires a selector and returns whether it parses. If it does not, `why` is the error, and callers skip the pod
/// template.
fn has_selector(
    spec: &Value,
    object: &Value,
    kind: &str,
    why: &str,
    errors: &mut FieldErrors,
) -> bool {
    let at = FieldPath::Root("spec.selector");
    if spec["selector"].is_null() {
        errors.required(at, "");
    }
    let is_parsed = pod_spec::validate_selector(object, kind, errors);
    if !is_parsed {
        errors.invalid_as(at, &spec["selector"].to_string(), why);
    }
    is_parsed
}

/// Requires `restartPolicy: Always` and no `activeDeadlineSeconds`. `at` is the path of the pod spec.
pub(crate) fn long_running_pod(
    spec: &Value,
    template_kind: &str,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let policy = &spec["restartPolicy"];
    if policy != "Always" {
        errors.not_supported(at.field("restartPolicy"), as_str(policy), &["Always"]);
    }
    if !spec["activeDeadlineSeconds"].is_null() {
        let why = format!("activeDeadlineSeconds in {template_kind} is not Supported");
        errors.forbidden(at.field("activeDeadlineSeconds"), &why);
    }
}

/// Validates a Deployment's strategy and progress deadline.
pub(crate) fn deployment(spec: &Value, errors: &mut FieldErrors) {
    let spec_at = FieldPath::Root("spec");
    let (strategy, at) = (&spec["strategy"], spec_at.field("strategy"));
    let (rolling, rolling_at) = (&strategy["rollingUpdate"], at.field("rollingUpdate"));
    match as_str(&strategy["type"]) {
        "Recreate" => {
            if !rolling.is_null() {
                let why = "may not be specified when strategy `type` is 'Recreate'";
                errors.forbidden(rolling_at, why);
            }
        }
        "RollingUpdate" => {
            let (unavailable, surge) = (&rolling["maxUnavailable"], &rolling["maxSurge"]);
            let field_path = rolling_at.field("maxUnavailable");
            number_or_percent(unavailable, field_path, errors);
            number_or_percent(surge, rolling_at.field("maxSurge"), errors);
            if is_zero(unavailable) && is_zero(surge) {
                let why = "may not be 0 when `maxSurge` is 0";
                errors.invalid(field_path, unavailable.clone(), why);
            }
            at_most_100_percent(unavailable, field_path, errors);
        }
        _ => errors.not_supported_as(at, &strategy.to_string(), &["Recreate", "RollingUpdate"]),
    }
    let (deadline, field_path) = (
        &spec["progressDeadlineSeconds"],
        spec_at.field("progressDeadlineSeconds"),
    );
    errors.not_negative(field_path, deadline);
    let ready = number(spec, "/minReadySeconds");
    if deadline.as_i64().is_some_and(|deadline| deadline <= ready) {
        let why = "must be greater than minReadySeconds";
        errors.invalid(field_path, deadline.clone(), why);
    }
}

/// Validates a StatefulSet's spec, including its pod template.
pub(crate) fn stateful_set(object: &Value, errors: &mut FieldErrors) {
    let (spec, at) = (&object["spec"], FieldPath::Root("spec"));
    let management = as_str(&spec["podManagementPolicy"]);
    match management {
        "OrderedReady" | "Parallel" => {}
        "" => errors.required(at.field("podManagementPolicy"), ""),
        _ => {
            let why = "must be 'OrderedReady' or 'Parallel'";
            errors.invalid(at.field("podManagementPolicy"), management, why);
        }
    }
    stateful_set_strategy(&spec["updateStrategy"], at.field("updateStrategy"), errors);
    let policy = "persistentVolumeClaimRetentionPolicy";
    for when in ["whenDeleted", "whenScaled"] {
        let known = ["Retain", "Delete"];
        let at = at.field(policy);
        errors.one_of(at.field(when), &spec[policy][when], &known);
    }
    let counts = ["replicas", "minReadySeconds"];
    errors.none_negative(spec, at, &counts);
    errors.not_negative(at.field("ordinals.start"), &spec["ordinals"]["start"]);
    let template_at = at.field("template");
    long_running_pod(
        &spec["template"]["spec"],
        "StatefulSet",
        template_at.field("spec"),
        errors,
    );
    if !has_selector(spec, object, "statefulset", "", errors) {
        return;
    }
    let filled = with_claims(spec);
    pod_spec::template_rules(&filled, template_at, errors);
    // kube-apiserver validates the labels twice.
    errors.labels(template_at.field("labels"), &filled["metadata"]["labels"]);
}

/// Runs the StatefulSet checks that apply only on create.
pub(crate) fn stateful_set_create(spec: &Value, errors: &mut FieldErrors) {
    let at = FieldPath::Root("spec");
    let claims = at.field("volumeClaimTemplates");
    each(&spec["volumeClaimTemplates"], claims, |claim, at| {
        claim::spec(&claim["spec"], at.field("spec"), errors);
    });
    let service = as_str(&spec["serviceName"]);
    if !service.is_empty() {
        errors.dns_label(at.field("serviceName"), service);
    }
}

/// Returns a StatefulSet's pod template as its pods will have it: with a volume for each claim template, and without
/// `hostname` and `subdomain`, which the controller overwrites.
fn with_claims(spec: &Value) -> Value {
    let mut template = spec["template"].clone();
    let Some(pod) = template.get_mut("spec").and_then(Value::as_object_mut) else {
        return template;
    };
    pod.remove("subdomain");
    pod.remove("hostname");
    let claims = list(&spec["volumeClaimTemplates"]);
    if claims.is_empty() {
        return template;
    }
    let names = claims
        .iter()
        .map(|claim| as_str(&claim["metadata"]["name"]));
    let names = names.collect::<std::collections::BTreeSet<_>>();
    let claim_volumes = names.iter().map(|name| {
        let source = Map::from_iter([("claimName".to_owned(), Value::from(*name))]);
        Value::Object(Map::from_iter([
            ("name".to_owned(), Value::from(*name)),
            ("persistentVolumeClaim".to_owned(), source.into()),
        ]))
    });
    let own = pod.get("volumes").map_or_default(list).iter();
    let own = own.filter(|volume| !names.contains(as_str(&volume["name"])));
    let volumes = claim_volumes.chain(own.cloned()).collect::<Vec<_>>();
    pod.insert("volumes".into(), volumes.into());
    template
}

fn stateful_set_strategy(strategy: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (rolling, rolling_at) = (&strategy["rollingUpdate"], at.field("rollingUpdate"));
    match as_str(&strategy["type"]) {
        "OnDelete" => {
            if !rolling.is_null() {
                let why = "only allowed for updateStrategy 'RollingUpdate'";
                errors.invalid_as(rolling_at, &rolling.to_string(), why);
            }
        }
        "RollingUpdate" => {
            errors.not_negative(rolling_at.field("partition"), &rolling["partition"]);
            let (unavailable, at) = (
                &rolling["maxUnavailable"],
                rolling_at.field("maxUnavailable"),
            );
            number_or_percent(unavailable, at, errors);
            if is_zero(unavailable) {
                errors.invalid(at, unavailable.clone(), "cannot be 0");
            }
            at_most_100_percent(unavailable, at, errors);
        }
        "" => errors.required(at, ""),
        _ => {
            let why = "must be 'RollingUpdate' or 'OnDelete'";
            errors.invalid_as(at, &strategy.to_string(), why);
        }
    }
}

/// Validates a DaemonSet's spec, including its pod template.
pub(crate) fn daemon_set(object: &Value, errors: &mut FieldErrors) {
    let (spec, spec_at) = (&object["spec"], FieldPath::Root("spec"));
    let counts = ["minReadySeconds", "revisionHistoryLimit"];
    errors.none_negative(spec, spec_at, &counts);
    // A missing selector is treated as one that matches nothing.
    pod_spec::validate_selector(object, "daemonset", errors);
    let template_at = spec_at.field("template");
    pod_spec::template_rules(&spec["template"], template_at, errors);
    long_running_pod(
        &spec["template"]["spec"],
        "DaemonSet",
        template_at.field("spec"),
        errors,
    );
    let (strategy, at) = (&spec["updateStrategy"], spec_at.field("updateStrategy"));
    match as_str(&strategy["type"]) {
        "OnDelete" => {}
        "RollingUpdate" => {
            let (rolling, at) = (&strategy["rollingUpdate"], at.field("rollingUpdate"));
            let (unavailable, surge) = (&rolling["maxUnavailable"], &rolling["maxSurge"]);
            let (field_path, surge_place) = (at.field("maxUnavailable"), at.field("maxSurge"));
            for (value, field_path) in [(unavailable, field_path), (surge, surge_place)] {
                number_or_percent(value, field_path, errors);
                at_most_100_percent(value, field_path, errors);
            }
            match (is_zero(unavailable), is_zero(surge)) {
                (true, true) => errors.required(field_path, "cannot be 0 when maxSurge is 0"),
                (false, false) => {
                    let why = "may not be set when maxUnavailable is non-zero";
                    errors.invalid(surge_place, surge.clone(), why);
                }
                _ => {}
            }
        }
        _ => errors.not_supported_as(at, &strategy.to_string(), &["RollingUpdate", "OnDelete"]),
    }
}

/// Validates status counts: none is negative, none of `parts` exceeds `replicas`, and available does not exceed ready.
/// `ready_name` is the name of the ready count in the error message.
pub(crate) fn counts(
    object: &Value,
    parts: &[&str],
    others: &[&str],
    ready_name: &str,
    errors: &mut FieldErrors,
) {
    let (status, at) = (&object["status"], FieldPath::Root("status"));
    let always = ["observedGeneration", "replicas", "collisionCount"];
    errors.none_negative(status, at, &always);
    errors.none_negative(status, at, parts);
    errors.none_negative(status, at, others);
    let count = |field: &str| status[field].as_i64().unwrap_or_default();
    for field in parts {
        if count(field) > count("replicas") {
            let why = "cannot be greater than status.replicas";
            errors.invalid(at.field(field), count(field), why);
        }
    }
    if count("availableReplicas") > count("readyReplicas") {
        let why = format!("cannot be greater than {ready_name}");
        errors.invalid(
            at.field("availableReplicas"),
            count("availableReplicas"),
            &why,
        );
    }
}

/// Rejects a decrease of `status.collisionCount`.
pub(crate) fn collision_count(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let count = |object: &Value| number(object, "/status/collisionCount");
    if !old["status"]["collisionCount"].is_null() && count(new) < count(old) {
        let at = FieldPath::Root("status.collisionCount");
        errors.invalid(at, count(new), "cannot be decremented");
    }
}

/// Returns warnings about a new or changed pod template, and about a new object's name if pod names derive from it.
pub(crate) fn warnings(
    new: &Value,
    old: Option<&Value>,
    template: &Value,
    at: FieldPath<'_>,
    names_pods: bool,
) -> Vec<String> {
    let is_named = names_pods && old.is_none();
    let name = is_named.then(|| pod_spec::name_warning(new, "Pod names and hostnames"));
    let mut warnings = name.flatten().into_iter().collect::<Vec<_>>();
    if old.is_none_or(|old| old["spec"] != new["spec"]) {
        warnings.extend(pod_spec::warnings(template, at));
    }
    warnings
}
