//! Subresources, such as `status`, `scale` and `pods/log`.

use std::sync::Arc;

use serde_json::Value;

use super::{Kind, RequestContext};
use crate::status::StatusError;

/// A subresource, which has its own path and its own RBAC permissions.
#[derive(Clone)]
pub struct Subresource {
    /// The path segment, such as `status`.
    pub name: &'static str,
    /// The subresource's behaviour.
    pub kind: SubresourceKind,
}

/// The behaviour of a subresource.
#[derive(Clone)]
pub enum SubresourceKind {
    /// `/status`: a write changes only `status`, and a write to the main resource leaves `status` unchanged.
    Status,
    /// `/scale` in `autoscaling/v1` shape.
    Scale {
        /// The JSON pointer to the desired replicas.
        spec_replicas: &'static str,
        /// The JSON pointer to the observed replicas.
        status_replicas: &'static str,
        /// The JSON pointer to the label selector.
        label_selector: Option<&'static str>,
    },
    /// A custom subresource. GET returns the object. A write calls this function: (request body, stored object) -> new object.
    Part(fn(&RequestContext, &Value, &Value) -> Result<Value, StatusError>),
    /// Like `Part`, but supports only PUT.
    PutPart(fn(&RequestContext, &Value, &Value) -> Result<Value, StatusError>),
    /// A subresource that only a kubelet could serve, such as `pods/log`. This server has no kubelet to connect to.
    Elsewhere(&'static ConnectSubresource),
    /// A POST-only subresource that computes a response (`serviceaccounts/token`) or performs an action (`pods/eviction`),
    /// through the handler of the given kind.
    Action(Arc<Kind>),
}

/// A function that looks up a query parameter by name.
pub type Parameters<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A subresource that kube-apiserver would proxy to the node that runs the object.
pub struct ConnectSubresource {
    /// The kind of its options: `PodExecOptions`.
    pub options: &'static str,
    /// The supported RBAC verbs.
    pub verbs: &'static [&'static str],
    /// Validates the options before the object is looked up. The arguments are the object's name and the options.
    pub check: fn(&str, Parameters<'_>) -> Result<(), StatusError>,
    /// Returns the error that explains why the request cannot be served for this object. `Ok` gives an empty response.
    pub refuse: fn(&Value, Parameters<'_>) -> Result<(), StatusError>,
}
