//! Watches Works and their objects, and decides which Work is reconciled when.
//!
//! | Topic | Module |
//! |---|---|
//! | The loop, and the start and the end of a reconcile | [`engine`], [`reconciles`], [`progress`] |
//! | The Works of the control plane | [`work_watch`], [`arrivals`], [`backlog`], [`downloader`] |
//! | The objects of the member | [`object_watches`], [`observations`], [`effect`] |
//! | What stays in memory of each Work | [`entries`], [`summary`], [`census`] |
//! | Fairness, backoff in a fight, and workloads before what they use | [`queue`], [`fight`], [`order`] |
//! | Emergency stops, and restores of the control plane | [`gate`], [`witness`] |
//! | Objects that no Work names | [`scanner`], [`holdings`], [`record_keeper`] |

pub(crate) mod arrivals;
pub(crate) mod backlog;
pub(crate) mod census;
pub(crate) mod downloader;
pub(crate) mod effect;
pub(crate) mod engine;
pub(crate) mod entries;
pub(crate) mod fight;
pub(crate) mod gate;
pub(crate) mod holdings;
pub(crate) mod object_watches;
pub(crate) mod observations;
pub(crate) mod order;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod reconciles;
pub(crate) mod record_keeper;
pub(crate) mod scanner;
pub(crate) mod summary;
pub(crate) mod witness;
pub(crate) mod work_watch;
