//! Reconciles one Work. [`run`] chooses among the steps, and all are methods of the [`reconciler`].
//!
//! | Step | Module |
//! |---|---|
//! | Whether and how a manifest is applied | [`apply`], [`mod@write`], [`job`] |
//! | What becomes of an object whose Work is deleted | [`removal_decision`], [`removal`], [`record`] |
//! | A Work that is held | [`suspended`] |

pub(crate) mod apply;
pub(crate) mod job;
pub(crate) mod reconciler;
pub(crate) mod record;
pub(crate) mod removal;
pub(crate) mod removal_decision;
pub(crate) mod run;
pub(crate) mod suspended;
#[cfg(test)]
mod tests;
pub(crate) mod write;
