//! What the agent knows and reports of a Work: its [`applied`] objects, the [`diagnosis`] of their pods, and its [`status`].

pub(crate) mod applied;
pub(crate) mod diagnosis;
pub(crate) mod namespace;
pub(crate) mod pods;
pub(crate) mod redact;
pub(crate) mod status;
