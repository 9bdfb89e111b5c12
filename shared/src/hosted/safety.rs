//! The part of a HostedCluster's status that lets the sync survive a crash, a restore and an outdated file.

use std::collections::BTreeMap;

use serde_json::Value;

use super::table::{Field, Form, Use};
use crate::wire::wire;

/// The annotation that the controller writes together with adopted values. It holds the token of a [`PendingBase`].
pub const ADOPTION: &str = "hosted.evenkeel.io/adoption";

wire! {
    /// A control plane or a pool that is not as it was requested.
    pub struct UnfinishedPart {
        /// The name of the pool. It is unset for the control plane.
        pub pool: String,
        /// The version that the cloud has accepted.
        pub requested: String,
        /// The version that runs.
        pub running: String,
        /// Whether the cloud reports it as failed.
        pub failed: bool,
    }

    /// A base that takes effect once the spec has been written.
    pub struct PendingBase {
        /// The value that the annotation `hosted.evenkeel.io/adoption` gets with that write.
        pub token: String,
        /// The next `syncedSpec`.
        pub synced_spec: Option<Value>,
    }
}

/// Returns the create-only fields that a config sets, by paths such as `nodePools[blue].vmSize`.
pub fn create_only_values(fields: &[Field], config: &Value) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::new();
    for field in fields {
        let mut descend = |prefix: String, fields: &[Field], inner: &Value| {
            let inner = create_only_values(fields, inner).into_iter();
            values.extend(inner.map(|(path, value)| (format!("{prefix}.{path}"), value)));
        };
        match (field.form, &config[field.name]) {
            (_, Value::Null) => {}
            (Form::Struct(fields), inner) => descend(field.name.to_owned(), fields, inner),
            (_, value) if field.usage == Use::Fixed => {
                values.insert(field.name.to_owned(), value.clone());
            }
            (Form::Keyed(key, fields), Value::Array(items)) => {
                for item in items {
                    let name = item[key].as_str().unwrap_or_default();
                    descend(format!("{}[{name}]", field.name), fields, item);
                }
            }
            _ => {}
        }
    }
    values
}
