//! Ingress and IngressClass.

use std::net::IpAddr;

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use crate::{
    builtin::{load_balancer, warnings},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, child, drop_empty, fill, list, number},
    validation::immutable,
};

pub(super) struct Ingress;

impl Strategy for Ingress {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(object, "status", json!({"loadBalancer": {}}));
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        const CLASS: &str = "kubernetes.io/ingress.class";
        let (spec, at, mut faults) = (
            &new["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        self::spec(spec, at, &mut faults);
        let annotation = new["metadata"]["annotations"][CLASS].as_str();
        if let (None, Some(annotation), Some(class)) =
            (old, annotation, spec["ingressClassName"].as_str())
            && annotation != class
        {
            let why = "must match `ingressClassName` when both are specified";
            let annotations = FieldPath::Root("annotations");
            faults.invalid(annotations.field(CLASS), annotation, why);
        }
        errors.extend(faults.into_vec());
    }

    fn check_part(&self, _: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        load_balancer::validate_ingress_status(new, old, &mut faults);
        errors.extend(faults.into_vec());
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        warnings::ingress(new, old)
    }
}

fn spec(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (rules, default) = (&spec["rules"], &spec["defaultBackend"]);
    if list(rules).is_empty() && default.is_null() {
        let why = "either `defaultBackend` or `rules` must be specified";
        errors.invalid(at, Value::Null, why);
    }
    if !default.is_null() {
        backend(default, at.field("defaultBackend"), errors);
    }
    each(rules, at.field("rules"), |rule, at| {
        host(as_str(&rule["host"]), at.field("host"), errors);
        let (http, at) = (&rule["http"], at.field("http"));
        let paths = at.field("paths");
        if !http.is_null() && list(&http["paths"]).is_empty() {
            errors.required(paths, "");
        }
        each(&http["paths"], paths, |path, at| {
            self::path(path, at, errors);
        });
    });
    each(&spec["tls"], at.field("tls"), |tls, at| {
        each(&tls["hosts"], at.field("hosts"), |host, at| {
            host_name(as_str(host), at, errors);
        });
        let secret = as_str(&tls["secretName"]);
        if !secret.is_empty() {
            errors.subdomain(at.field("secretName"), secret);
        }
    });
    if let Some(class) = spec["ingressClassName"].as_str() {
        errors.subdomain(at.field("ingressClassName"), class);
    }
}

fn path(path: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (type_, text, field_path) = (
        as_str(&path["pathType"]),
        as_str(&path["path"]),
        at.field("path"),
    );
    if path["pathType"].is_null() {
        errors.required(at.field("pathType"), "pathType must be specified");
        return;
    }
    let is_exact = ["Exact", "Prefix"].contains(&type_);
    if !is_exact && type_ != "ImplementationSpecific" {
        let known = ["Exact", "ImplementationSpecific", "Prefix"];
        errors.not_supported(at.field("pathType"), type_, &known);
    } else if !text.starts_with('/') && (is_exact || !text.is_empty()) {
        errors.invalid(field_path, text, "must be an absolute path");
    }
    if is_exact {
        for part in ["//", "/./", "/../", "%2f", "%2F"] {
            if text.contains(part) {
                errors.invalid(field_path, text, &format!("must not contain '{part}'"));
            }
        }
        for end in ["/..", "/."] {
            if text.ends_with(end) {
                errors.invalid(field_path, text, &format!("cannot end with '{end}'"));
            }
        }
    }
    backend(&path["backend"], at.field("backend"), errors);
}

/// Validates a backend, which is either a Service port or a resource.
fn backend(backend: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (service, resource) = (&backend["service"], &backend["resource"]);
    match (service.is_null(), resource.is_null()) {
        (true, true) => errors.invalid(at, "", "resource or service backend is required"),
        (false, false) => {
            let why = "cannot set both resource and service backends";
            errors.invalid(at, "", why);
        }
        (true, false) => reference(resource, at.field("resource"), errors),
        (false, true) => {
            let field_path = at.field("service");
            match as_str(&service["name"]) {
                "" => errors.required(field_path.field("name"), ""),
                name => errors.dns_label(field_path.field("name"), name),
            }
            let port = &service["port"];
            match (as_str(&port["name"]), number(port, "/number")) {
                ("", 0) => errors.required(at, "port name or number is required"),
                ("", number) => {
                    errors.in_range(field_path.field("port.number"), &number.into(), 1, 65535);
                }
                (name, 0) => errors.port_name(field_path.field("port.name"), name),
                _ => errors.invalid(at, "", "cannot set both port name & port number"),
            }
        }
    }
}

/// Validates a reference to an object by API group, kind and name.
fn reference(reference: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if let Some(group) = reference["apiGroup"].as_str() {
        errors.subdomain(at.field("apiGroup"), group);
    }
    for field in ["kind", "name"] {
        match as_str(&reference[field]) {
            "" => errors.required(at.field(field), ""),
            name => errors.invalid_each(at.field(field), name, names::path_segment(name)),
        }
    }
}

/// Validates a rule's host, which must be a DNS name and not an IP address.
fn host(name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if name.is_empty() {
        return;
    }
    if name.parse::<IpAddr>().is_ok() {
        errors.invalid(at, name, "must be a DNS name, not an IP address");
    }
    host_name(name, at, errors);
}

/// Validates a DNS name that may start with `*.`.
fn host_name(name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if !name.contains('*') {
        errors.subdomain(at, name);
        return;
    }
    let rest = name.strip_prefix("*.");
    if rest.is_none_or(|rest| !names::subdomain(rest).is_empty()) {
        let why = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for validation is '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
        errors.invalid(at, name, why);
    }
}

pub(super) struct IngressClass;

impl Strategy for IngressClass {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(parameters) = child(object, "spec").and_then(|spec| spec.get_mut("parameters"))
        {
            fill(parameters, "scope", "Cluster");
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const MAX_CONTROLLER_LEN: usize = 250;
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let (controller, field_path) = (as_str(&spec["controller"]), at.field("controller"));
        if controller.len() > MAX_CONTROLLER_LEN {
            errors.too_long(field_path, MAX_CONTROLLER_LEN);
        }
        errors.domain_path(field_path, controller);
        let (parameters, at) = (&spec["parameters"], at.field("parameters"));
        if parameters.is_null() {
            return errors.into_vec();
        }
        reference(parameters, at, &mut errors);
        let (namespace, field_path) = (&parameters["namespace"], at.field("namespace"));
        let known = ["Cluster", "Namespace"];
        errors.one_of(at.field("scope"), &parameters["scope"], &known);
        match (as_str(&parameters["scope"]), namespace.as_str()) {
            ("Namespace", None) => {
                errors.required(field_path, "`parameters.scope` is set to 'Namespace'");
            }
            ("Namespace", Some(name)) => errors.dns_label(field_path, name),
            ("Cluster", Some(_)) => {
                errors.forbidden(field_path, "`parameters.scope` is set to 'Cluster'");
            }
            _ => {}
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.controller"])
    }
}
