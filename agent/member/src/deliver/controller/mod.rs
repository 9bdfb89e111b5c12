//! Watches Works and their objects, and decides which Work is reconciled when.
//!
//! | Topic | Module |
//! |---|---|
//! | The loop, and the events of the member | [`engine`], [`observations`] |
//! | What is cached of each Work | [`entries`], [`cached_work`], [`census`] |
//! | Fairness, backoff in a fight, and workloads before what they use | [`queue`], [`fight`], [`order`] |
//! | Emergency stops, and restores of the control plane | [`gate`], [`witness`] |
//! | Objects that no Work names | [`scanner`], [`holdings`], [`record_keeper`] |

pub(crate) mod cached_work;
pub(crate) mod census;
pub(crate) mod engine;
pub(crate) mod entries;
pub(crate) mod fight;
pub(crate) mod gate;
pub(crate) mod holdings;
pub(crate) mod observations;
pub(crate) mod order;
pub(crate) mod queue;
pub(crate) mod record_keeper;
pub(crate) mod scanner;
pub(crate) mod witness;
