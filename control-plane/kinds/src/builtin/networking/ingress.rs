//! Ingress and IngressClass.

use std::net::IpAddr;

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::Failure,
};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use crate::{
    builtin::{load_balancer, warnings},
    field_errors::{Faults, Place, each},
    json::{child, drop_nothing, fill, list, number, word},
    validation::immutable,
};

pub struct Ingress;

impl Strategy for Ingress {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), Failure> {
        fill(object, "status", json!({"loadBalancer": {}}));
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        const CLASS: &str = "kubernetes.io/ingress.class";
        let (spec, at, mut faults) = (&new["spec"], Place::Root("spec"), Faults::default());
        self::spec(spec, at, &mut faults);
        let annotation = new["metadata"]["annotations"][CLASS].as_str();
        if let (None, Some(annotation), Some(class)) =
            (old, annotation, spec["ingressClassName"].as_str())
            && annotation != class
        {
            let why = "must match `ingressClassName` when both are specified";
            let annotations = Place::Root("annotations");
            faults.invalid(annotations.field(CLASS), annotation, why);
        }
        errors.extend(faults.found());
    }

    fn check_part(&self, _: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        let mut faults = Faults::default();
        load_balancer::of_ingress(new, old, &mut faults);
        errors.extend(faults.found());
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        warnings::ingress(new, old)
    }
}

fn spec(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let (rules, default) = (&spec["rules"], &spec["defaultBackend"]);
    if list(rules).is_empty() && default.is_null() {
        let why = "either `defaultBackend` or `rules` must be specified";
        faults.invalid(at, Value::Null, why);
    }
    if !default.is_null() {
        backend(default, at.field("defaultBackend"), faults);
    }
    each(rules, at.field("rules"), |rule, at| {
        host(word(&rule["host"]), at.field("host"), faults);
        let (http, at) = (&rule["http"], at.field("http"));
        let paths = at.field("paths");
        if !http.is_null() && list(&http["paths"]).is_empty() {
            faults.required(paths, "");
        }
        each(&http["paths"], paths, |path, at| {
            self::path(path, at, faults);
        });
    });
    each(&spec["tls"], at.field("tls"), |tls, at| {
        each(&tls["hosts"], at.field("hosts"), |host, at| {
            host_name(word(host), at, faults);
        });
        let secret = word(&tls["secretName"]);
        if !secret.is_empty() {
            faults.subdomain(at.field("secretName"), secret);
        }
    });
    if let Some(class) = spec["ingressClassName"].as_str() {
        faults.subdomain(at.field("ingressClassName"), class);
    }
}

fn path(path: &Value, at: Place<'_>, faults: &mut Faults) {
    let (type_, text, place) = (
        word(&path["pathType"]),
        word(&path["path"]),
        at.field("path"),
    );
    if path["pathType"].is_null() {
        faults.required(at.field("pathType"), "pathType must be specified");
        return;
    }
    let is_exact = ["Exact", "Prefix"].contains(&type_);
    if !is_exact && type_ != "ImplementationSpecific" {
        let known = ["Exact", "ImplementationSpecific", "Prefix"];
        faults.not_supported(at.field("pathType"), type_, &known);
    } else if !text.starts_with('/') && (is_exact || !text.is_empty()) {
        faults.invalid(place, text, "must be an absolute path");
    }
    if is_exact {
        for part in ["//", "/./", "/../", "%2f", "%2F"] {
            if text.contains(part) {
                faults.invalid(place, text, &format!("must not contain '{part}'"));
            }
        }
        for end in ["/..", "/."] {
            if text.ends_with(end) {
                faults.invalid(place, text, &format!("cannot end with '{end}'"));
            }
        }
    }
    backend(&path["backend"], at.field("backend"), faults);
}

/// Validates a backend, which is either a Service port or a resource.
fn backend(backend: &Value, at: Place<'_>, faults: &mut Faults) {
    let (service, resource) = (&backend["service"], &backend["resource"]);
    match (service.is_null(), resource.is_null()) {
        (true, true) => faults.invalid(at, "", "resource or service backend is required"),
        (false, false) => {
            let why = "cannot set both resource and service backends";
            faults.invalid(at, "", why);
        }
        (true, false) => reference(resource, at.field("resource"), faults),
        (false, true) => {
            let place = at.field("service");
            match word(&service["name"]) {
                "" => faults.required(place.field("name"), ""),
                name => faults.dns_label(place.field("name"), name),
            }
            let port = &service["port"];
            match (word(&port["name"]), number(port, "/number")) {
                ("", 0) => faults.required(at, "port name or number is required"),
                ("", number) => {
                    faults.within(place.field("port.number"), &number.into(), 1, 65535);
                }
                (name, 0) => faults.port_name(place.field("port.name"), name),
                _ => faults.invalid(at, "", "cannot set both port name & port number"),
            }
        }
    }
}

/// Validates a reference to an object by API group, kind and name.
fn reference(reference: &Value, at: Place<'_>, faults: &mut Faults) {
    if let Some(group) = reference["apiGroup"].as_str() {
        faults.subdomain(at.field("apiGroup"), group);
    }
    for field in ["kind", "name"] {
        match word(&reference[field]) {
            "" => faults.required(at.field(field), ""),
            name => faults.spelling(at.field(field), name, names::path_segment(name)),
        }
    }
}

/// Validates a rule's host, which must be a DNS name and not an IP address.
fn host(name: &str, at: Place<'_>, faults: &mut Faults) {
    if name.is_empty() {
        return;
    }
    if name.parse::<IpAddr>().is_ok() {
        faults.invalid(at, name, "must be a DNS name, not an IP address");
    }
    host_name(name, at, faults);
}

/// Validates a DNS name that may start with `*.`.
fn host_name(name: &str, at: Place<'_>, faults: &mut Faults) {
    if !name.contains('*') {
        faults.subdomain(at, name);
        return;
    }
    let rest = name.strip_prefix("*.");
    if rest.is_none_or(|rest| !names::subdomain(rest).is_empty()) {
        let why = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for validation is '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
        faults.invalid(at, name, why);
    }
}

pub struct IngressClass;

impl Strategy for IngressClass {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
        if let Some(parameters) = child(object, "spec").and_then(|spec| spec.get_mut("parameters"))
        {
            fill(parameters, "scope", "Cluster");
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const LONGEST: usize = 250;
        let (spec, at, mut faults) = (&object["spec"], Place::Root("spec"), Faults::default());
        let (controller, place) = (word(&spec["controller"]), at.field("controller"));
        if controller.len() > LONGEST {
            faults.too_long(place, LONGEST);
        }
        faults.domain_path(place, controller);
        let (parameters, at) = (&spec["parameters"], at.field("parameters"));
        if parameters.is_null() {
            return faults.found();
        }
        reference(parameters, at, &mut faults);
        let (namespace, place) = (&parameters["namespace"], at.field("namespace"));
        let known = ["Cluster", "Namespace"];
        faults.one_of(at.field("scope"), &parameters["scope"], &known);
        match (word(&parameters["scope"]), namespace.as_str()) {
            ("Namespace", None) => {
                faults.required(place, "`parameters.scope` is set to 'Namespace'");
            }
            ("Namespace", Some(name)) => faults.dns_label(place, name),
            ("Cluster", Some(_)) => {
                faults.forbidden(place, "`parameters.scope` is set to 'Cluster'");
            }
            _ => {}
        }
        faults.found()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.controller"])
    }
}
