//! The identity of the user who makes a request.

use std::collections::BTreeMap;

/// An authenticated identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserInfo {
    /// The user name, for instance `system:serviceaccount:ns:name`.
    pub name: String,
    /// Distinguishes users who had the same name at different times. It is empty if the authenticator provides none.
    pub uid: String,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// Additional attributes from the authenticator, by key.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// Returns whether the user belongs to a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|member| member == group)
    }
}
