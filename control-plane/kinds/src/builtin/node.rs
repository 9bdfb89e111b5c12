//! `node.k8s.io/v1`: RuntimeClass, as a resource template.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use super::{
    pod_spec::{resource, scheduling},
    warnings,
};
use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, drop_empty, text},
    validation::immutable,
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        scope: KindScope::Cluster,
        columns: vec![
            shown("Handler", "string", "", |object, _| {
                text(object, "/handler").into()
            }),
            age(),
        ],
        strategy: Arc::new(RuntimeClass),
        create_on_update: true,
        rechecked: true,
        ..builtin(
            "node.k8s.io",
            "v1",
            "RuntimeClass",
            "runtimeclasses",
            "runtimeclass",
        )
    }]
}

struct RuntimeClass;

impl Strategy for RuntimeClass {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        match text(object, "/handler") {
            "" => errors.required(FieldPath::Root("handler"), ""),
            handler => errors.dns_label(FieldPath::Root("handler"), handler),
        }
        let overhead = &object["overhead"]["podFixed"];
        resource::overhead(overhead, FieldPath::Root("overhead"), &mut errors);
        let (nodes, at) = (&object["scheduling"], FieldPath::Root("scheduling"));
        errors.labels(at.field("nodeSelector"), &nodes["nodeSelector"]);
        let (tolerations, at) = (&nodes["tolerations"], at.field("tolerations"));
        scheduling::tolerations(tolerations, at, &mut errors);
        let mut seen = BTreeSet::new();
        each(tolerations, at, |toleration, at| {
            let key = ["key", "operator", "value", "effect"].map(|part| as_str(&toleration[part]));
            if !seen.insert(key) {
                errors.duplicate_as(at, &toleration.to_string());
            }
        });
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["handler"])
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::runtime_class(new)
    }
}
