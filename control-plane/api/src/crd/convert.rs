//! Conversion between the versions of a CRD with strategy `None`: the object is only pruned to the target version's schema.
//! With strategy `Webhook` nothing is converted, and `server::unconverted` rejects the requests that would need it.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use super::schemas::VersionSchemas;
use crate::{
    kind::Conversion,
    schema::TypeRef,
    structural::{default, prune},
};

/// The conversion between one served version of a CRD and its other versions.
pub(super) struct CrdConversion {
    /// The `group/version` that is served.
    pub served: String,
    /// The `group/version` that is stored.
    pub storage: String,
    /// The storage version of a CRD with strategy `Webhook`. `storage` then equals `served`.
    pub webhook_storage: Option<String>,
    /// The schemas of all versions, by `group/version`.
    pub all: Arc<BTreeMap<String, Arc<VersionSchemas>>>,
}

impl Conversion for CrdConversion {
    fn storage_version(&self) -> &str {
        &self.storage
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, object: &mut Value) {
        if self.served != self.storage
            && let Some(version) = self.all.get(&self.storage)
        {
            prune::object(object, version.props());
        }
    }

    /// Prunes and defaults a stored object again, because the schema may have changed since it was written.
    fn read(&self, object: &mut Value) {
        let stored_version = object["apiVersion"].as_str().unwrap_or_default().to_owned();
        if let Some(version) = self.all.get(&stored_version) {
            prune::object(object, version.props());
            default::object(object, version.props());
        }
        if stored_version != self.served
            && let Some(version) = self.all.get(&self.served)
        {
            prune::object(object, version.props());
        }
    }

    fn webhook_storage_version(&self) -> Option<&str> {
        self.webhook_storage.as_deref()
    }

    fn merge_schema(&self, api_version: &str) -> Option<TypeRef> {
        let version = self.all.get(api_version)?;
        Some(version.merge())
    }
}
