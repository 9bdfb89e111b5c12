//! The propagation planner: turns resource templates and policies into bindings and Works, and aggregates their status.
//!
//! The crate does no I/O. [`plan`] runs the seven passes of `planner` for one template and returns the next writes, which the control
//! plane's propagation controller applies. The passes use these modules:
//!
//! - [`template`]: asks `evenkeel_interpreter` about a resource template
//! - [`policies`], [`lazy`]: find the policy that claims it, and when a `Lazy` policy takes effect
//! - [`binding`], [`claim_marks`]: build the ResourceBinding, and name its policy on the template
//! - [`restriction`], [`quota`]: limit the clusters and the resources of a namespace
//! - [`imported`]: keeps a placement that was imported from Karmada
//! - [`jobs`]: assigns the completions of a Job to clusters
//! - [`work`], [`overrides`]: render the Work for each cluster
//! - [`status`]: computes the status of the binding, and the reports from which the interpreter computes the template's
//! - [`events`], [`explain`]: produce Events and PlacementExplanations
//! - `state`, `placements`, `report`, `standing`: sum a template up, record its moves, and say what runs where and how
//!
//! [`plan`], [`failover`] and [`rollout`] name the planner's public items, and `compat` has those that it no longer uses.
//!
//! [`namespaces`] propagates a Namespace to the clusters that get its objects, and [`skipped`] lists the namespaces that are
//! never propagated. [`affected`] determines which templates to reconcile after a cluster changes. [`simulation`] runs the
//! scheduler under assumptions, [`reservation`] gives the capacity that a binding holds, and [`history`] records pod templates.

pub mod affected;
pub mod binding;
mod brakes;
pub mod claim_marks;
mod compat;
pub mod events;
pub mod explain;
pub mod failover;
#[doc(hidden)]
pub mod former;
#[doc(hidden)]
pub mod gates;
pub mod history;
pub mod imported;
mod in_sync;
pub mod jobs;
pub mod lazy;
pub mod namespaces;
pub mod overrides;
#[doc(hidden)]
pub mod placements;
pub mod plan;
mod planner;
pub mod policies;
mod problem;
pub mod quota;
#[doc(hidden)]
pub mod render_inputs;
#[doc(hidden)]
pub mod report;
pub mod reservation;
pub mod restriction;
pub mod rollout;
pub mod simulation;
pub mod skipped;
#[doc(hidden)]
pub mod standing;
mod state;
pub mod status;
pub mod template;
#[doc(hidden)]
pub mod traffic;
pub mod work;
