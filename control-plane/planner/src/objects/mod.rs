//! What the API objects say that every pass reads: bindings, policies, quotas and restrictions.

pub mod add_on;
pub mod binding;
pub mod exclusions;
pub mod hooks;
pub mod lazy;
pub mod policies;
pub mod quota;
pub mod restriction;
pub mod skipped;
