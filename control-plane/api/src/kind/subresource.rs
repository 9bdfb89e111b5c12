//! Parts of objects with paths of their own.

use std::sync::Arc;

use serde_json::Value;

use super::{Kind, RequestContext};
use crate::status::Failure;

/// A part of an object with a path, and rights, of its own.
#[derive(Clone)]
pub struct Subresource {
    /// As the path has it: `status`.
    pub name: &'static str,
    /// What it does.
    pub kind: SubresourceKind,
}

/// What a subresource does.
#[derive(Clone)]
pub enum SubresourceKind {
    /// `/status`: writes take `status` alone, writes to the main resource leave it.
    Status,
    /// `/scale` in `autoscaling/v1` shape.
    Scale {
        /// Where the wanted replicas are, as a JSON pointer.
        spec_replicas: &'static str,
        /// Where the counted replicas are, as a JSON pointer.
        status_replicas: &'static str,
        /// Where the selector is, as a JSON pointer.
        label_selector: Option<&'static str>,
    },
    /// GET reads the object, writes go through this function: (request body, stored object) -> object to store.
    Part(fn(&RequestContext, &Value, &Value) -> Result<Value, Failure>),
    /// The same for PUT alone: there is nothing to read or to patch.
    PutPart(fn(&RequestContext, &Value, &Value) -> Result<Value, Failure>),
    /// What only the machine could answer that runs the object (`pods/log`). None is known here.
    Elsewhere(&'static Elsewhere),
    /// POST answers something computed (`serviceaccounts/token`), or does something (`pods/eviction`): what a kind of
    /// reviews or deeds does.
    Action(Arc<Kind>),
}

/// The value of a query parameter by its name.
pub type Parameters<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A part of an object that is answered where the object runs.
pub struct Elsewhere {
    /// The kind of its options: `PodExecOptions`.
    pub options: &'static str,
    /// What may be asked, in RBAC's words.
    pub verbs: &'static [&'static str],
    /// What is wrong with the options, whether or not there is such an object: (its name, the options).
    pub check: fn(&str, Parameters<'_>) -> Result<(), Failure>,
    /// What keeps the object from answering: (the object, the options). Nothing when the answer is an empty one.
    pub refuse: fn(&Value, Parameters<'_>) -> Result<(), Failure>,
}
