//! `apiregistration.k8s.io/v1`: APIService, as a resource template. The control plane does not proxy to aggregated servers.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, at, condition, drop_empty, fill, number, text},
    status,
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        categories: &["api-extensions"],
        scope: KindScope::Cluster,
        columns: vec![
            shown(
                "Service",
                "string",
                "The reference to the service that hosts this API endpoint.",
                |object, _| match at(object, "/spec/service") {
                    Value::Null => "Local".into(),
                    service => {
                        format!("{}/{}", text(service, "/namespace"), text(service, "/name")).into()
                    }
                },
            ),
            shown(
                "Available",
                "string",
                "Whether this service is available.",
                |object, _| available(object).into(),
            ),
            age(),
        ],
        subresources: vec![status()],
        strategy: Arc::new(ApiService),
        unconditional_update: false,
        rechecked: true,
        ..builtin(
            "apiregistration.k8s.io",
            "v1",
            "APIService",
            "apiservices",
            "apiservice",
        )
    }]
}

fn available(object: &Value) -> String {
    match condition(object, "Available") {
        None => "Unknown".into(),
        Some(current) if text(current, "/status") == "True" => "True".into(),
        Some(current) => format!(
            "{} ({})",
            text(current, "/status"),
            text(current, "/reason")
        ),
    }
}

struct ApiService;

impl Strategy for ApiService {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let service = object.pointer_mut("/spec/service");
        if let Some(service) = service.filter(|service| service.is_object()) {
            fill(service, "port", 443);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const MAX_GROUP_PRIORITY: i64 = 20_000;
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let (group, version) = (as_str(&spec["group"]), as_str(&spec["version"]));
        let name = text(object, "/metadata/name");
        let expected = format!("{version}.{group}");
        if name != expected {
            let why = format!("must be `spec.version+\".\"+spec.group`: \"{expected}\"");
            errors.invalid(FieldPath::Root("metadata.name"), name, &why);
        }
        if !group.is_empty() {
            errors.subdomain(at.field("group"), group);
        }
        if version.is_empty() {
            errors.required(at.field("version"), "");
        } else {
            errors.dns_label(at.field("version"), version);
        }
        for (field, highest) in [
            ("groupPriorityMinimum", MAX_GROUP_PRIORITY),
            ("versionPriority", 1000),
        ] {
            let value = number(spec, &format!("/{field}"));
            if value <= 0 || value > highest {
                let why = format!("must be positive and less than {highest}");
                errors.invalid(at.field(field), value, &why);
            }
        }
        let service = &spec["service"];
        if service.is_null() {
            if !as_str(&spec["caBundle"]).is_empty() {
                let why = "local APIServices may not have a caBundle";
                errors.invalid(at.field("caBundle"), spec["caBundle"].clone(), why);
            }
            if spec["insecureSkipTLSVerify"] == true {
                let why = "local APIServices may not have insecureSkipTLSVerify";
                errors.invalid(at.field("insecureSkipTLSVerify"), true, why);
            }
        } else {
            errors.require_fields(service, at.field("service"), &["namespace", "name"]);
        }
        errors.into_vec()
    }
}
