//! Validates probes and lifecycle hooks.

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::Pod;
use crate::{
    field_errors::{Faults, Place},
    json::{list, number, word},
};

/// Validates the probe in the container field `name`, if it is set.
pub fn probe(name: &str, probe: &Value, at: Place<'_>, faults: &mut Faults) {
    if probe.is_null() {
        return;
    }
    handler(probe, &["exec", "httpGet", "tcpSocket", "grpc"], at, faults);
    let counts = [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ];
    faults.none_negative(probe, at, &counts);
    let grace = &probe["terminationGracePeriodSeconds"];
    let place = at.field("terminationGracePeriodSeconds");
    if grace.as_i64().is_some_and(|grace| grace <= 0) {
        faults.invalid(place, grace.clone(), "must be greater than 0");
    }
    if name == "readinessProbe" {
        if !grace.is_null() {
            let why = "must not be set for readinessProbes";
            faults.invalid(place, grace.clone(), why);
        }
    } else if number(probe, "/successThreshold") != 1 {
        let threshold = number(probe, "/successThreshold");
        faults.invalid(at.field("successThreshold"), threshold, "must be 1");
    }
}

/// Validates the `postStart` and `preStop` hooks and `stopSignal`.
pub fn lifecycle(pod: &Pod<'_>, lifecycle: &Value, at: Place<'_>, faults: &mut Faults) {
    let at = at.field("lifecycle");
    if let Some(signal) = lifecycle["stopSignal"].as_str() {
        let system = word(&pod.spec["os"]["name"]);
        stop_signal(signal, system, at.field("stopSignal"), faults);
    }
    for name in ["postStart", "preStop"] {
        let (hook, at) = (&lifecycle[name], at.field(name));
        if hook.is_null() {
            continue;
        }
        handler(hook, &["exec", "httpGet", "tcpSocket", "sleep"], at, faults);
        let grace = number(pod.spec, "/terminationGracePeriodSeconds");
        let seconds = hook["sleep"]["seconds"].as_i64().unwrap_or_default();
        if !hook["sleep"].is_null() && !(0..=grace).contains(&seconds) {
            let why = format!(
                "must be non-negative and less than terminationGracePeriodSeconds ({grace})"
            );
            faults.invalid(at.field("sleep"), seconds, &why);
        }
    }
}

/// Validates `stopSignal` against the signals of the pod's operating system.
fn stop_signal(signal: &str, system: &str, at: Place<'_>, faults: &mut Faults) {
    const PLAIN: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ RTMIN RTMAX";
    let known = match system {
        "" => {
            let why = "may not be set for containers with empty `spec.os.name`";
            faults.forbidden(at, why);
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
        faults.not_supported(at, signal, &known);
    }
}

/// Requires exactly one of the `known` handler types, and validates it.
fn handler(handler: &Value, known: &[&str], at: Place<'_>, faults: &mut Faults) {
    let mut given = known.iter().filter(|name| !handler[**name].is_null());
    let Some(first) = given.next() else {
        faults.required(at, "must specify a handler type");
        return;
    };
    for other in given {
        faults.forbidden(at.field(other), "may not specify more than 1 handler type");
    }
    let (action, at) = (&handler[*first], at.field(first));
    match *first {
        "exec" if list(&action["command"]).is_empty() => faults.required(at.field("command"), ""),
        "httpGet" => http(action, at, faults),
        "tcpSocket" | "grpc" => faults.port(at.field("port"), &action["port"]),
        _ => {}
    }
}

fn http(get: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(get, at, &["path"]);
    faults.port(at.field("port"), &get["port"]);
    faults.one_of(at.field("scheme"), &get["scheme"], &["HTTP", "HTTPS"]);
    for header in list(&get["httpHeaders"]) {
        let name = word(&header["name"]);
        if let Some(why) = names::header(name) {
            faults.invalid(at.field("httpHeaders"), name, why);
        }
    }
}
