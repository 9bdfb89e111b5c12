//! Validates probes and lifecycle hooks.

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::PodContext;
use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, list, number},
};

/// Validates the probe in the container field `name`, if it is set.
pub(super) fn probe(name: &str, probe: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if probe.is_null() {
        return;
    }
    handler(probe, &["exec", "httpGet", "tcpSocket", "grpc"], at, errors);
    let counts = [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ];
    errors.none_negative(probe, at, &counts);
    let grace = &probe["terminationGracePeriodSeconds"];
    let field_path = at.field("terminationGracePeriodSeconds");
    if grace.as_i64().is_some_and(|grace| grace <= 0) {
        errors.invalid(field_path, grace.clone(), "must be greater than 0");
    }
    if name == "readinessProbe" {
        if !grace.is_null() {
            let why = "must not be set for readinessProbes";
            errors.invalid(field_path, grace.clone(), why);
        }
    } else if number(probe, "/successThreshold") != 1 {
        let threshold = number(probe, "/successThreshold");
        errors.invalid(at.field("successThreshold"), threshold, "must be 1");
    }
}

/// Validates the `postStart` and `preStop` hooks and `stopSignal`.
pub(super) fn lifecycle(
    pod: &PodContext<'_>,
    lifecycle: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let at = at.field("lifecycle");
    if let Some(signal) = lifecycle["stopSignal"].as_str() {
        let system = as_str(&pod.spec["os"]["name"]);
        stop_signal(signal, system, at.field("stopSignal"), errors);
    }
    for name in ["postStart", "preStop"] {
        let (hook, at) = (&lifecycle[name], at.field(name));
        if hook.is_null() {
            continue;
        }
        handler(hook, &["exec", "httpGet", "tcpSocket", "sleep"], at, errors);
        let grace = number(pod.spec, "/terminationGracePeriodSeconds");
        let seconds = hook["sleep"]["seconds"].as_i64().unwrap_or_default();
        if !hook["sleep"].is_null() && !(0..=grace).contains(&seconds) {
            let why = format!(
                "must be non-negative and less than terminationGracePeriodSeconds ({grace})"
            );
            errors.invalid(at.field("sleep"), seconds, &why);
        }
    }
}

/// Validates `stopSignal` against the signals of the pod's operating system.
fn stop_signal(signal: &str, system: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const PLAIN: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ RTMIN RTMAX";
    let known = match system {
        "" => {
            let why = "may not be set for containers with empty `spec.os.name`";
            errors.forbidden(at, why);
            return;
        }
        "windows" => vec!["SIGKILL".to_owned(), "SIGTERM".to_owned()],
        _ => {
            let after = (1..=15).map(|number| format!("SIGRTMIN+{number}"));
            let before = (1..=14).map(|number| format!("SIGRTMAX-{number}"));
            let plain = PLAIN.split(' ').map(|name| format!("SIG{name}"));
            let mut known = plain.chain(after).chain(before).collect::<Vec<_>>();
            known.sort_unstable();
            known
        }
    };
    if !known.iter().any(|name| name == signal) {
        let known = known.iter().map(String::as_str).collect::<Vec<_>>();
        errors.not_supported(at, signal, &known);
    }
}

/// Requires exactly one of the `known` handler types, and validates it.
fn handler(handler: &Value, known: &[&str], at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut given = known.iter().filter(|name| !handler[**name].is_null());
    let Some(first) = given.next() else {
        errors.required(at, "must specify a handler type");
        return;
    };
    for other in given {
        errors.forbidden(at.field(other), "may not specify more than 1 handler type");
    }
    let (action, at) = (&handler[*first], at.field(first));
    match *first {
        "exec" if list(&action["command"]).is_empty() => errors.required(at.field("command"), ""),
        "httpGet" => http(action, at, errors),
        "tcpSocket" | "grpc" => errors.port(at.field("port"), &action["port"]),
        _ => {}
    }
}

fn http(get: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(get, at, &["path"]);
    errors.port(at.field("port"), &get["port"]);
    errors.one_of(at.field("scheme"), &get["scheme"], &["HTTP", "HTTPS"]);
    for header in list(&get["httpHeaders"]) {
        let name = as_str(&header["name"]);
        if let Some(why) = names::header(name) {
            errors.invalid(at.field("httpHeaders"), name, why);
        }
    }
}
