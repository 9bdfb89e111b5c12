//! The RBAC authorizer, with kube-apiserver's semantics.
//!
//! - [`rule`]: matching of a single rule
//! - [`index`]: all roles and bindings, compiled by subject
//! - [`escalation`]: the privilege escalation check
//! - [`admission`]: the admission plugin that runs this check
//! - `sync`: keeps the index in sync with the store

pub mod admission;
pub(crate) mod escalation;
pub mod index;
pub mod rule;
mod sync;

#[cfg(test)]
mod property;

use std::sync::Arc;

pub use admission::RbacAdmission;
pub(crate) use index::service_account_user;
pub use index::{Index, Policy};
use parking_lot::RwLock;
pub use rule::PolicyRule;

use super::{Attributes, Authorizer, Decision, Rules, UserInfo};

/// Allows the requests that roles and bindings grant, and has no opinion on others.
#[derive(Debug, Default)]
pub struct Rbac {
    index: RwLock<Arc<Index>>,
}

impl Rbac {
    /// Creates an authorizer that enforces `policy`.
    pub fn new(policy: &Policy) -> Self {
        let rbac = Self::default();
        rbac.set(policy);
        rbac
    }

    /// Replaces the enforced policy.
    pub fn set(&self, policy: &Policy) {
        let index = Arc::new(Index::compile(policy));
        *self.index.write() = index;
    }

    /// Returns the index of the currently enforced policy.
    pub(crate) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.index.read())
    }
}

impl Authorizer for Rbac {
    fn authorize(&self, user: &UserInfo, attributes: &Attributes) -> Decision {
        if self.index().allows(user, attributes) {
            Decision::Allow
        } else {
            Decision::NoOpinion
        }
    }

    fn why_allowed(&self, user: &UserInfo, attributes: &Attributes) -> String {
        self.index()
            .find(user, attributes)
            .map_or_default(index::Grant::describe)
    }

    fn rules(&self, user: &UserInfo, namespace: &str) -> Rules {
        Rules {
            rules: self.index().rules_for(user, namespace),
            incomplete: None,
        }
    }
}
