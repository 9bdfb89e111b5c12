//! The identity of the user who makes a request.

use std::collections::BTreeMap;

/// An authenticated identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserInfo {
    /// The user name, for instance `system:serviceaccount:ns:name`.
    pub name: String,
    /// Tells namesakes apart over time; empty where there is none.
    pub uid: String,
    /// Whom the user belongs to.
    pub groups: Vec<String>,
    /// Whatever else an authenticator tells, by key.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// Whether the user belongs to a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|member| member == group)
    }
}
