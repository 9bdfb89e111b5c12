//! The propagation planner: turns resource templates and policies into bindings and Works, and aggregates their status.
//!
//! The crate does no I/O. [`planner::plan`] runs the seven passes for one template and returns the next writes, which the control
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
//! [`namespaces`] propagates a Namespace to the clusters that get its objects, and [`skipped`] lists the namespaces that are
//! never propagated. [`affected`] determines which templates to reconcile after a cluster changes. [`simulation`] runs the
//! scheduler under assumptions, [`reservation`] gives the capacity that a binding holds, and [`history`] records pod templates.

#![warn(unreachable_pub)]

pub mod affected;
pub mod binding;
pub mod brakes;
pub mod claim_marks;
pub mod events;
pub mod eviction_limiter;
pub mod explain;
pub mod former;
pub mod gates;
pub mod history;
pub mod imported;
mod in_sync;
pub mod jobs;
pub mod lazy;
pub mod namespaces;
pub mod overrides;
pub mod placements;
pub mod planner;
pub mod policies;
mod problem;
pub mod quota;
pub mod render_inputs;
pub mod report;
pub mod reservation;
pub mod restriction;
pub mod simulation;
pub mod skipped;
pub mod standing;
mod state;
pub mod status;
pub mod template;
pub mod traffic;
pub mod work;
