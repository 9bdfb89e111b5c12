//! The schema of one version of a CRD. It stays compressed until it is needed, because most CRDs of a fleet have no objects here.

use std::sync::OnceLock;

use crate::{
    openapi::Packed,
    schema::TypeRef,
    structural::{Props, read},
};

pub(super) struct VersionSchemas {
    /// The `openAPIV3Schema`.
    pub text: Packed,
    props: OnceLock<Props>,
    merge: OnceLock<TypeRef>,
}

impl VersionSchemas {
    pub(super) fn new(text: &str) -> Self {
        Self {
            text: Packed::pack(text.as_bytes()),
            props: OnceLock::new(),
            merge: OnceLock::new(),
        }
    }

    /// Returns the schema for pruning, defaulting and validation.
    pub(super) fn props(&self) -> &Props {
        self.props.get_or_init(|| read::read(&self.text.value()))
    }

    /// Returns the schema for server-side apply.
    pub(super) fn merge(&self) -> TypeRef {
        let build = || TypeRef::structural(&self.text.value());
        self.merge.get_or_init(build).clone()
    }
}
