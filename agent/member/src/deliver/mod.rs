//! The Work controller: applies Works to the member, corrects drift, and reports status back to the control plane.
//!
//! A module imports only those below it.
//!
//! | Module | Job |
//! |---|---|
//! | [`controller`] | Watches, downloads, and decides which Work is reconciled when. |
//! | [`preflight`] | Makes the dry runs before a rollout. |
//! | [`reconcile`] | Applies or removes the objects of one Work. |
//! | [`report`] | Builds the status of a Work. |
//! | [`member`] | Sends requests to the member. |
//! | [`store`] | Keeps the Works on disk. |
//! | [`object`] | Reads manifests and live objects. |

mod controller;
mod member;
mod object;
mod offspring;
pub(crate) mod preflight;
mod reconcile;
mod report;
pub mod store;

pub(crate) use self::controller::{
    engine::WorkController, progress::report_backlog, witness::Witness,
};
pub use self::controller::{progress::Progress, work_watch::works_path};
pub(crate) use self::{
    member::rest::RestMapping,
    object::{manifest::ObjectKey, ownership::owning_work},
};
