//! The [WorkRecords](evenkeel_shared::record) of a cluster. [`mod@write`] leaves one at the end of a Work, and [`keeper`] keeps it true.

pub(super) mod keeper;
mod write;

use evenkeel_shared::record::{MemberObject, WorkRecord};

use super::manifest::ObjectKey;
use crate::watcher::escape;

fn collection(namespace: &str) -> String {
    format!(
        "/apis/{}/namespaces/{namespace}/workrecords",
        WorkRecord::API_VERSION
    )
}

fn path(namespace: &str, name: &str) -> String {
    format!("{}/{}", collection(namespace), escape(name))
}

impl From<ObjectKey> for MemberObject {
    fn from(key: ObjectKey) -> Self {
        Self {
            api_version: key.api_version,
            kind: key.kind,
            namespace: key.namespace,
            name: key.name,
        }
    }
}

impl From<&MemberObject> for ObjectKey {
    fn from(object: &MemberObject) -> Self {
        Self {
            api_version: object.api_version.clone(),
            kind: object.kind.clone(),
            namespace: object.namespace.clone(),
            name: object.name.clone(),
        }
    }
}
