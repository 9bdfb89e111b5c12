//! The Work controller: applies Works to the member, corrects drift, and reports status back to the control plane.
//!
//! [`engine`] watches all Works ([`entries`]) and their objects, and runs [`reconcile`] for one Work at a time. A reconcile
//! calls [`apply`] for each manifest, [`removal`] for what the Work no longer names, and writes the status ([`status`]).
//!
//! | topic | module |
//! |---|---|
//! | Object keys, tracking metadata and apply order | [`manifest`] |
//! | Object and field ownership | [`ownership`], [`conflict`], [`managed_fields`] |
//! | Fields that the member controls | [`interpreter`], [`autoscaler`] |
//! | Manifests that server-side apply rejects | [`mod@write`], [`displaced`], [`duplicate_keys`], [`emptied`] |
//! | Keeping the volumes of a workload that moves | [`claims`], [`shrink`], [`finalizers`] |
//! | Deleting workloads before what they use | [`order`] |
//! | Waiting for the pods of a deleted workload | [`survivors`] |
//! | Running a Job only once | [`job`] |
//! | Keeping many and large Works | [`cached_work`], [`abridged`], [`census`] |
//! | Drift detection | [`observations`], [`projection`], [`lost_field`], [`fight`] |
//! | Applying only what differs, and all of that | [`record`], [`aliases`] |
//! | Fairness, and Namespaces before their workloads | [`queue`], [`namespace`] |
//! | Emergency stops, restores, and objects that no Work names | [`gate`], [`witness`], [`suspended`], [`holdings`], [`scanner`] |
//! | Dry runs before a rollout | [`preflight`] |
//! | Status reporting | [`interpreter`], [`diagnosis`], [`redact`], [`suspended`] |

mod abridged;
mod aliases;
mod apply;
mod autoscaler;
mod cached_work;
mod census;
mod claims;
mod conflict;
mod diagnosis;
mod displaced;
mod duplicate_keys;
mod emptied;
mod engine;
mod entries;
mod fight;
mod finalizers;
mod gate;
mod holdings;
mod interpreter;
mod job;
mod lost_field;
mod managed_fields;
mod manifest;
mod member;
mod namespace;
mod observations;
mod order;
mod ownership;
pub(crate) mod preflight;
mod projection;
mod queue;
mod reconcile;
mod record;
mod records;
mod redact;
mod removal;
mod removal_decision;
mod scanner;
mod shrink;
mod status;
mod survivors;
mod suspended;
#[cfg(test)]
mod tests;
mod tombstone;
mod witness;
mod write;

pub(crate) use engine::WorkController;
pub use engine::works_path;
pub(crate) use witness::Witness;
