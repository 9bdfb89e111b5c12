//! Versions of one kind without a webhook: the same object, cut to what each version's schema knows.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use crate::{
    kind::Conversion,
    schema::TypeRef,
    structural::{Props, default, prune},
};

/// What is known of one version.
pub(super) struct Version {
    pub props: Arc<Props>,
    pub schema: TypeRef,
}

/// All versions of a definition, seen from one of them.
pub(super) struct Versions {
    /// `group/version` of the one that is served.
    pub own: String,
    /// Of the one that is stored.
    pub storage: String,
    /// By `group/version`.
    pub all: Arc<BTreeMap<String, Version>>,
}

impl Conversion for Versions {
    fn storage_version(&self) -> &str {
        &self.storage
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, object: &mut Value) {
        if self.own != self.storage
            && let Some(version) = self.all.get(&self.storage)
        {
            prune::object(object, &version.props);
        }
    }

    /// The schema may have changed since the object was written.
    fn read(&self, object: &mut Value) {
        let written = object["apiVersion"].as_str().unwrap_or_default().to_owned();
        if let Some(version) = self.all.get(&written) {
            prune::object(object, &version.props);
            default::object(object, &version.props);
        }
        if written != self.own
            && let Some(version) = self.all.get(&self.own)
        {
            prune::object(object, &version.props);
        }
    }

    fn merge_schema(&self, api_version: &str) -> Option<TypeRef> {
        let version = self.all.get(api_version)?;
        Some(version.schema.clone())
    }
}
