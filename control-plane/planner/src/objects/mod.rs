//! What the API objects say that every pass reads: bindings, policies, quotas and restrictions.

pub mod binding;
pub mod lazy;
pub mod policies;
pub mod quota;
pub mod restriction;
pub mod skipped;
