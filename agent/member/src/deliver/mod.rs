//! The Work controller: applies Works to the member, corrects drift, and reports status back to the control plane.
//!
//! A module imports only those below it.
//!
//! | Module | Job |
//! |---|---|
//! | [`controller`] | Watches, caches, and decides which Work is reconciled when. |
//! | [`preflight`] | Makes the dry runs before a rollout. |
//! | [`reconcile`] | Applies or removes the objects of one Work. |
//! | [`report`] | Builds the status of a Work. |
//! | [`member`] | Sends requests to the member. |
//! | [`object`] | Reads manifests and live objects. |

mod controller;
mod member;
mod object;
mod offspring;
pub(crate) mod preflight;
mod reconcile;
mod report;

pub use self::controller::engine::works_path;
pub(crate) use self::controller::{engine::WorkController, witness::Witness};
pub(crate) use self::{
    member::rest::RestMapping,
    object::{manifest::ObjectKey, ownership::owning_work},
};
