//! `apiregistration.k8s.io/v1`: APIService, as a resource template. The control plane does not proxy to aggregated servers.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{Faults, Place},
    json::{at, condition, drop_nothing, fill, number, text, word},
    status,
};

pub fn kinds() -> Vec<Kind> {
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
        strategy: Arc::new(Service),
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
        Some(told) if text(told, "/status") == "True" => "True".into(),
        Some(told) => format!("{} ({})", text(told, "/status"), text(told, "/reason")),
    }
}

struct Service;

impl Strategy for Service {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
        let service = object.pointer_mut("/spec/service");
        if let Some(service) = service.filter(|service| service.is_object()) {
            fill(service, "port", 443);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const HIGHEST: i64 = 20_000;
        let (spec, at, mut faults) = (&object["spec"], Place::Root("spec"), Faults::default());
        let (group, version) = (word(&spec["group"]), word(&spec["version"]));
        let name = text(object, "/metadata/name");
        let wanted = format!("{version}.{group}");
        if name != wanted {
            let why = format!("must be `spec.version+\".\"+spec.group`: \"{wanted}\"");
            faults.invalid(Place::Root("metadata.name"), name, &why);
        }
        if !group.is_empty() {
            faults.subdomain(at.field("group"), group);
        }
        if version.is_empty() {
            faults.required(at.field("version"), "");
        } else {
            faults.dns_label(at.field("version"), version);
        }
        for (field, highest) in [("groupPriorityMinimum", HIGHEST), ("versionPriority", 1000)] {
            let value = number(spec, &format!("/{field}"));
            if value <= 0 || value > highest {
                let why = format!("must be positive and less than {highest}");
                faults.invalid(at.field(field), value, &why);
            }
        }
        let service = &spec["service"];
        if service.is_null() {
            if !word(&spec["caBundle"]).is_empty() {
                let why = "local APIServices may not have a caBundle";
                faults.invalid(at.field("caBundle"), spec["caBundle"].clone(), why);
            }
            if spec["insecureSkipTLSVerify"] == true {
                let why = "local APIServices may not have insecureSkipTLSVerify";
                faults.invalid(at.field("insecureSkipTLSVerify"), true, why);
            }
        } else {
            faults.needed(service, at.field("service"), &["namespace", "name"]);
        }
        faults.found()
    }
}
