//! Pure functions of manifests and of live objects.
//!
//! | Topic | Module |
//! |---|---|
//! | Keys, tracking metadata and kinds | [`manifest`], [`aliases`], [`workload`], [`interpreter`] |
//! | Who owns an object or a field | [`ownership`], [`tombstone`], [`conflict`], [`managed_fields`] |
//! | Drift | [`last_apply`], [`projection`], [`lost_field`] |
//! | Manifests that server-side apply rejects | [`displaced`], [`duplicate_keys`], [`emptied`] |

pub(crate) mod aliases;
pub(crate) mod conflict;
pub(crate) mod displaced;
pub(crate) mod duplicate_keys;
pub(crate) mod emptied;
pub(crate) mod interpreter;
pub(crate) mod last_apply;
pub(crate) mod lost_field;
pub(crate) mod managed_fields;
pub(crate) mod manifest;
pub(crate) mod ownership;
pub(crate) mod projection;
pub(crate) mod tombstone;
pub(crate) mod versions;
pub(crate) mod workload;
