//! ValidatingAdmissionPolicies, evaluated as kube-apiserver does.
//!
//! - [`policy`]: compiles policies and their bindings
//! - [`matching`]: decides which requests they apply to
//! - [`evaluate`]: runs one policy on one request
//! - [`review`]: runs all of them, and applies the bindings' actions
//! - [`enforcer`]: does that for the server's writes, with the stored policies

pub(crate) mod enforcer;
mod evaluate;
mod matching;
mod policy;
mod review;

use serde_json::Value;

pub use self::{
    policy::compile_errors,
    review::{Policies, Verdict},
};
use crate::auth::UserInfo;

pub const GROUP: &str = "admissionregistration.k8s.io";
pub const POLICIES: &str = "validatingadmissionpolicies";
pub const BINDINGS: &str = "validatingadmissionpolicybindings";

/// A write, as policies see it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub user: &'a UserInfo,
    /// `CREATE`, `UPDATE` or `DELETE`.
    pub operation: &'a str,
    pub group: &'a str,
    pub version: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
    /// Empty for a cluster-scoped object.
    pub namespace: &'a str,
    pub name: &'a str,
    /// Null for a deletion.
    pub object: &'a Value,
    /// Null for a creation.
    pub old_object: &'a Value,
    /// The request's `CreateOptions`, `UpdateOptions` or `DeleteOptions`, without their type.
    pub options: &'a Value,
}

impl Request<'_> {
    fn is_for_namespace(&self) -> bool {
        self.group.is_empty() && self.resource == "namespaces"
    }
}

/// The stored objects that policies read besides the request's own.
pub trait Objects {
    /// Returns whether a kind is namespaced, or `None` if it is not served.
    fn is_namespaced(&self, api_version: &str, kind: &str) -> Option<bool>;

    /// Returns the objects of a kind in a namespace, or only the one that has `name` if that is not empty.
    fn find(&self, api_version: &str, kind: &str, namespace: &str, name: &str) -> Vec<Value>;

    /// Returns an object of a request in another version of its resource, or `None` if that version is not served.
    fn in_version(&self, request: &Request<'_>, object: &Value, version: &str) -> Option<Value>;
}
