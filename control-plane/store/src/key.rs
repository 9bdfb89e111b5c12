//! Object keys, and the scopes of lists and watches.

use std::sync::Arc;

pub use evenkeel_shared::key::{Key, Resource};

/// The scope of a list or watch: a whole resource, one namespace of it, or one object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    pub resource: Resource,
    pub namespace: Option<Arc<str>>,
    /// Selects a single object if `namespace` is set or the resource is cluster-scoped. A watch of one object costs nothing
    /// when other objects change.
    pub name: Option<Arc<str>>,
}

impl Scope {
    pub fn all(resource: Resource) -> Self {
        Self {
            resource,
            namespace: None,
            name: None,
        }
    }

    pub fn namespace(resource: Resource, namespace: &str) -> Self {
        Self {
            resource,
            namespace: Some(namespace.into()),
            name: None,
        }
    }

    pub fn object(key: &Key) -> Self {
        Self {
            resource: key.resource.clone(),
            namespace: key.namespace().map(Into::into),
            name: Some(key.name().into()),
        }
    }

    /// Returns whether `key` is in the scope. A name without a namespace matches in every namespace, and cluster-scoped objects.
    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.resource == key.resource
            && self
                .namespace
                .as_deref()
                .is_none_or(|namespace| key.namespace() == Some(namespace))
            && self.name.as_deref().is_none_or(|name| key.name() == name)
    }
}
