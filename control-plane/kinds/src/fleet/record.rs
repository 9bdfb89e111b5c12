//! `work.evenkeel.io/v1alpha1`: what deleted Works have left in the members.

use std::sync::Arc;

use evenkeel_api::kind::Kind;
use evenkeel_shared::record::{GROUP, WorkRecord, WorkRecordSpec};
use serde_json::Value;

use super::{age_column, typed::Typed};
use crate::{
    column::shown,
    json::{items, text},
};

const STRATEGY: Typed<WorkRecordSpec> = Typed {
    default: |_| {},
    validate: |_, _| Vec::new(),
    warn: None,
    status: None,
};

fn format_object(record: &Value) -> Value {
    let kind = text(record, "/spec/object/kind");
    let name = text(record, "/spec/object/name");
    match text(record, "/spec/object/namespace") {
        "" => format!("{kind} {name}").into(),
        namespace => format!("{kind} {namespace}/{name}").into(),
    }
}

pub(super) fn kind() -> Kind {
    Kind {
        columns: vec![
            shown(
                "Object",
                "string",
                "The object of the Work.",
                |record, _| format_object(record),
            ),
            shown(
                "Outcome",
                "string",
                "What has become of the object.",
                |record, _| text(record, "/spec/outcome").into(),
            ),
            shown(
                "Claims",
                "integer",
                "The number of its claims that are left.",
                |record, _| items(record, "/spec/claims").len().into(),
            ),
            age_column(),
        ],
        strategy: Arc::new(STRATEGY),
        ..Kind::new(
            GROUP,
            "v1alpha1",
            WorkRecord::KIND,
            "workrecords",
            "workrecord",
        )
    }
}
