//! Asks whether the user who writes an object also has a permission that the object implies.

use std::{fmt::Write as _, sync::Arc};

use evenkeel_api::auth::{Attributes, Authorizer, UserInfo, chain};

/// The control plane's chain of authorizers.
pub type Authorizers = Arc<[Arc<dyn Authorizer>]>;

/// A verb on a resource. An empty namespace or name stands for all.
#[derive(Clone, Copy, Debug)]
pub struct Permission<'a> {
    pub verb: &'a str,
    pub group: &'a str,
    pub resource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> Permission<'a> {
    pub fn read_secret(namespace: &'a str, name: &'a str) -> Self {
        Self {
            verb: "get",
            group: "",
            resource: "secrets",
            namespace,
            name,
        }
    }

    pub fn is_granted(&self, authorizers: &Authorizers, user: &UserInfo) -> bool {
        let (resource, subresource) = self.resource.split_once('/').unwrap_or((self.resource, ""));
        let attributes = Attributes {
            verb: self.verb.to_owned(),
            group: self.group.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: self.namespace.to_owned(),
            name: self.name.to_owned(),
            ..Attributes::default()
        };
        chain::authorize(authorizers, user, &attributes).allowed
    }

    /// Fails with a clause that names the missing permission.
    pub fn require(&self, authorizers: &Authorizers, user: &UserInfo) -> Result<(), String> {
        if self.is_granted(authorizers, user) {
            return Ok(());
        }
        let mut clause = format!(
            "user {:?} cannot {} resource {:?}",
            user.name, self.verb, self.resource
        );
        for (label, value) in [
            ("named", self.name),
            ("in API group", self.group),
            ("in the namespace", self.namespace),
        ] {
            if !value.is_empty() {
                // Writing to a `String` cannot fail.
                let _ = write!(clause, " {label} {value:?}");
            }
        }
        if self.namespace.is_empty() {
            clause += " at the cluster scope";
        }
        Err(clause)
    }
}

/// Returns the usual plural of a kind whose CRD is not installed yet.
pub fn guess_plural(kind: &str) -> String {
    let singular = kind.to_lowercase();
    match singular.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies"),
        _ if singular.ends_with(['s', 'x']) => format!("{singular}es"),
        _ => format!("{singular}s"),
    }
}
