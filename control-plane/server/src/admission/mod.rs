//! Admission rules that keep a user within their permissions, and one command from destroying data or from silently doing nothing.

mod agent_upgrade;
mod approvals;
mod authorship;
mod autoscaling;
mod deletion;
mod drains;
mod gates;
mod hosted;
mod interpreter;
mod json;
mod namespace_size;
mod pause;
mod policy;
mod restricted;
mod secret_references;
mod token_secrets;
mod traffic;
mod undelivered;
mod unenforced;
mod upgrade;
mod upgraded_versions;
mod work;

pub(crate) use agent_upgrade::AgentUpgradeChecks;
pub(crate) use approvals::ApprovalGuard;
pub(crate) use authorship::PolicyAuthorship;

pub(crate) use autoscaling::AutoscalerChecks;
pub(crate) use deletion::DeletionProtection;
pub(crate) use drains::HeldDrains;
pub(crate) use gates::GateChecks;
pub(crate) use hosted::HostedPreview;
pub(crate) use interpreter::InterpreterChecks;
pub(crate) use namespace_size::NamespaceLimit;
pub use namespace_size::NamespaceSize;
pub(crate) use pause::ClusterPauses;
pub(crate) use policy::PolicyChecks;
pub(crate) use restricted::RestrictionWarnings;
pub(crate) use secret_references::SecretReferences;
pub(crate) use token_secrets::TokenSecrets;
pub(crate) use traffic::TrafficChecks;
pub(crate) use undelivered::UndeliveredWarnings;
pub(crate) use unenforced::Unenforced;
pub(crate) use upgrade::UpgradeChecks;
pub(crate) use upgraded_versions::UpgradedVersions;
pub(crate) use work::WorkFinalizer;
