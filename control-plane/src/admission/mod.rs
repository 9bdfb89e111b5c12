//! Admission rules that keep one command from destroying data or from silently doing nothing.

mod deletion;
mod policy;

pub use deletion::DeletionProtection;
pub use policy::PolicyChecks;
