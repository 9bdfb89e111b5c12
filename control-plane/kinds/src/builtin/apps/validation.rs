//! Validates the workload kinds: selectors, pod templates, update strategies and status counts.

use serde_json::{Map, Value};

use crate::{
    builtin::{pod_spec, pod_spec::claim},
    field_errors::{Faults, Place, each},
    json::{list, number, word},
    validation::{is_none, not_more_than_all, number_or_percent},
};

/// Validates a workload's counts, selector and pod template. Selector errors name the workload `kind`; template errors name
/// it `template_kind`.
pub fn common(spec: &Value, object: &Value, kind: &str, called: &str, faults: &mut Faults) {
    let at = Place::Root("spec");
    let counts = ["replicas", "minReadySeconds", "revisionHistoryLimit"];
    faults.none_negative(spec, at, &counts);
    if has_selector(spec, object, kind, "invalid label selector", faults) {
        let at = at.field("template");
        pod_spec::template_rules(&spec["template"], at, faults);
        endless(&spec["template"]["spec"], called, at.field("spec"), faults);
    }
}

/// Requires a selector and returns whether it parses. If it does not, `why` is the error, and callers skip the pod
/// template.
fn has_selector(spec: &Value, object: &Value, kind: &str, why: &str, faults: &mut Faults) -> bool {
    let at = Place::Root("spec.selector");
    if spec["selector"].is_null() {
        faults.required(at, "");
    }
    let is_read = pod_spec::selected(object, kind, faults);
    if !is_read {
        faults.invalid_selector(at, &spec["selector"], why);
    }
    is_read
}

/// Requires `restartPolicy: Always` and no `activeDeadlineSeconds`. `at` is the path of the pod spec.
pub fn endless(spec: &Value, called: &str, at: Place<'_>, faults: &mut Faults) {
    let policy = &spec["restartPolicy"];
    if policy != "Always" {
        faults.not_supported(at.field("restartPolicy"), word(policy), &["Always"]);
    }
    if !spec["activeDeadlineSeconds"].is_null() {
        let why = format!("activeDeadlineSeconds in {called} is not Supported");
        faults.forbidden(at.field("activeDeadlineSeconds"), &why);
    }
}

/// Validates a Deployment's strategy and progress deadline.
pub fn deployment(spec: &Value, faults: &mut Faults) {
    let spec_at = Place::Root("spec");
    let (strategy, at) = (&spec["strategy"], spec_at.field("strategy"));
    let (rolling, rolling_at) = (&strategy["rollingUpdate"], at.field("rollingUpdate"));
    match word(&strategy["type"]) {
        "Recreate" => {
            if !rolling.is_null() {
                let why = "may not be specified when strategy `type` is 'Recreate'";
                faults.forbidden(rolling_at, why);
            }
        }
        "RollingUpdate" => {
            let (unavailable, surge) = (&rolling["maxUnavailable"], &rolling["maxSurge"]);
            let place = rolling_at.field("maxUnavailable");
            number_or_percent(unavailable, place, faults);
            number_or_percent(surge, rolling_at.field("maxSurge"), faults);
            if is_none(unavailable) && is_none(surge) {
                let why = "may not be 0 when `maxSurge` is 0";
                faults.invalid(place, unavailable.clone(), why);
            }
            not_more_than_all(unavailable, place, faults);
        }
        _ => faults.not_supported_as(at, &strategy.to_string(), &["Recreate", "RollingUpdate"]),
    }
    let (deadline, place) = (
        &spec["progressDeadlineSeconds"],
        spec_at.field("progressDeadlineSeconds"),
    );
    faults.not_negative(place, deadline);
    let ready = number(spec, "/minReadySeconds");
    if deadline.as_i64().is_some_and(|deadline| deadline <= ready) {
        let why = "must be greater than minReadySeconds";
        faults.invalid(place, deadline.clone(), why);
    }
}

/// Validates a StatefulSet's spec, including its pod template.
pub fn stateful_set(object: &Value, faults: &mut Faults) {
    let (spec, at) = (&object["spec"], Place::Root("spec"));
    let management = word(&spec["podManagementPolicy"]);
    match management {
        "OrderedReady" | "Parallel" => {}
        "" => faults.required(at.field("podManagementPolicy"), ""),
        _ => {
            let why = "must be 'OrderedReady' or 'Parallel'";
            faults.invalid(at.field("podManagementPolicy"), management, why);
        }
    }
    ordered_update(&spec["updateStrategy"], at.field("updateStrategy"), faults);
    let policy = "persistentVolumeClaimRetentionPolicy";
    for when in ["whenDeleted", "whenScaled"] {
        let known = ["Retain", "Delete"];
        let at = at.field(policy);
        faults.one_of(at.field(when), &spec[policy][when], &known);
    }
    let counts = ["replicas", "minReadySeconds"];
    faults.none_negative(spec, at, &counts);
    faults.not_negative(at.field("ordinals.start"), &spec["ordinals"]["start"]);
    let template_at = at.field("template");
    endless(
        &spec["template"]["spec"],
        "StatefulSet",
        template_at.field("spec"),
        faults,
    );
    if !has_selector(spec, object, "statefulset", "", faults) {
        return;
    }
    let filled = with_claims(spec);
    pod_spec::template_rules(&filled, template_at, faults);
    // kube-apiserver validates the labels twice.
    faults.labels(template_at.field("labels"), &filled["metadata"]["labels"]);
}

/// Runs the StatefulSet checks that apply only on create.
pub fn new_stateful_set(spec: &Value, faults: &mut Faults) {
    let at = Place::Root("spec");
    let claims = at.field("volumeClaimTemplates");
    each(&spec["volumeClaimTemplates"], claims, |claim, at| {
        claim::spec(&claim["spec"], at.field("spec"), faults);
    });
    let service = word(&spec["serviceName"]);
    if !service.is_empty() {
        faults.dns_label(at.field("serviceName"), service);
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
    let names = claims.iter().map(|claim| word(&claim["metadata"]["name"]));
    let names = names.collect::<std::collections::BTreeSet<_>>();
    let made = names.iter().map(|name| {
        let source = Map::from_iter([("claimName".to_owned(), Value::from(*name))]);
        Value::Object(Map::from_iter([
            ("name".to_owned(), Value::from(*name)),
            ("persistentVolumeClaim".to_owned(), source.into()),
        ]))
    });
    let own = pod.get("volumes").map(list).unwrap_or_default().iter();
    let own = own.filter(|volume| !names.contains(word(&volume["name"])));
    let volumes = made.chain(own.cloned()).collect::<Vec<_>>();
    pod.insert("volumes".into(), volumes.into());
    template
}

fn ordered_update(strategy: &Value, at: Place<'_>, faults: &mut Faults) {
    let (rolling, rolling_at) = (&strategy["rollingUpdate"], at.field("rollingUpdate"));
    match word(&strategy["type"]) {
        "OnDelete" => {
            if !rolling.is_null() {
                let why = "only allowed for updateStrategy 'RollingUpdate'";
                faults.invalid_as(rolling_at, &rolling.to_string(), why);
            }
        }
        "RollingUpdate" => {
            faults.not_negative(rolling_at.field("partition"), &rolling["partition"]);
            let (unavailable, at) = (
                &rolling["maxUnavailable"],
                rolling_at.field("maxUnavailable"),
            );
            number_or_percent(unavailable, at, faults);
            if is_none(unavailable) {
                faults.invalid(at, unavailable.clone(), "cannot be 0");
            }
            not_more_than_all(unavailable, at, faults);
        }
        "" => faults.required(at, ""),
        _ => {
            let why = "must be 'RollingUpdate' or 'OnDelete'";
            faults.invalid_as(at, &strategy.to_string(), why);
        }
    }
}

/// Validates a DaemonSet's spec, including its pod template.
pub fn daemon_set(object: &Value, faults: &mut Faults) {
    let (spec, spec_at) = (&object["spec"], Place::Root("spec"));
    let counts = ["minReadySeconds", "revisionHistoryLimit"];
    faults.none_negative(spec, spec_at, &counts);
    // A missing selector is treated as one that matches nothing.
    pod_spec::selected(object, "daemonset", faults);
    let template_at = spec_at.field("template");
    pod_spec::template_rules(&spec["template"], template_at, faults);
    endless(
        &spec["template"]["spec"],
        "DaemonSet",
        template_at.field("spec"),
        faults,
    );
    let (strategy, at) = (&spec["updateStrategy"], spec_at.field("updateStrategy"));
    match word(&strategy["type"]) {
        "OnDelete" => {}
        "RollingUpdate" => {
            let (rolling, at) = (&strategy["rollingUpdate"], at.field("rollingUpdate"));
            let (unavailable, surge) = (&rolling["maxUnavailable"], &rolling["maxSurge"]);
            let (place, surge_place) = (at.field("maxUnavailable"), at.field("maxSurge"));
            for (value, place) in [(unavailable, place), (surge, surge_place)] {
                number_or_percent(value, place, faults);
                not_more_than_all(value, place, faults);
            }
            match (is_none(unavailable), is_none(surge)) {
                (true, true) => faults.required(place, "cannot be 0 when maxSurge is 0"),
                (false, false) => {
                    let why = "may not be set when maxUnavailable is non-zero";
                    faults.invalid(surge_place, surge.clone(), why);
                }
                _ => {}
            }
        }
        _ => faults.not_supported_as(at, &strategy.to_string(), &["RollingUpdate", "OnDelete"]),
    }
}

/// Validates status counts: none is negative, none of `parts` exceeds `replicas`, and available does not exceed ready.
/// `ready_name` is the name of the ready count in the error message.
pub fn counts(object: &Value, parts: &[&str], others: &[&str], among: &str, faults: &mut Faults) {
    let (status, at) = (&object["status"], Place::Root("status"));
    let always = ["observedGeneration", "replicas", "collisionCount"];
    faults.none_negative(status, at, &always);
    faults.none_negative(status, at, parts);
    faults.none_negative(status, at, others);
    let count = |field: &str| status[field].as_i64().unwrap_or_default();
    for field in parts {
        if count(field) > count("replicas") {
            let why = "cannot be greater than status.replicas";
            faults.invalid(at.field(field), count(field), why);
        }
    }
    if count("availableReplicas") > count("readyReplicas") {
        let why = format!("cannot be greater than {among}");
        faults.invalid(
            at.field("availableReplicas"),
            count("availableReplicas"),
            &why,
        );
    }
}

/// Rejects a decrease of `status.collisionCount`.
pub fn collisions(new: &Value, old: &Value, faults: &mut Faults) {
    let count = |object: &Value| number(object, "/status/collisionCount");
    if !old["status"]["collisionCount"].is_null() && count(new) < count(old) {
        let at = Place::Root("status.collisionCount");
        faults.invalid(at, count(new), "cannot be decremented");
    }
}

/// Returns warnings about a new or changed pod template, and about a new object's name if pod names derive from it.
pub fn warnings(
    new: &Value,
    old: Option<&Value>,
    template: &Value,
    at: Place<'_>,
    names_pods: bool,
) -> Vec<String> {
    let is_named = names_pods && old.is_none();
    let name = is_named.then(|| pod_spec::of_name(new, "Pod names and hostnames"));
    let mut warnings = name.flatten().into_iter().collect::<Vec<_>>();
    if old.is_none_or(|old| old["spec"] != new["spec"]) {
        warnings.extend(pod_spec::warnings(template, at));
    }
    warnings
}
