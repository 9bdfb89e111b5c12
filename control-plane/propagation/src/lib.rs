//! From templates and policies to Works, and from Works' status back to templates.
//!
//! Each stage is a room of its own, and a pure function:
//!
//! - policy: which policy claims a template (`evenkeel_placement::claim`)
//! - [`binding`]: the binding that follows from template and policy
//! - decision: which clusters it goes to (`evenkeel_placement::decision`); [`plan::scheduler`]: what that is asked
//! - [`replicas`]: how many replicas, what one needs, and copies with another number
//! - [`dependencies`]: what a template mentions and cannot do without; [`evenkeel_control_plane::controllers::propagation::dependency_index`]: who needs whom
//! - [`work`]: what each cluster's agent is to apply; [`prune`]: what of a template does not travel
//! - [`jobs`]: which cluster runs which part of a Job, once; [`lazy`]: when a `Lazy` policy takes effect
//! - [`skipped`]: the namespaces that are never propagated
//! - [`overrides`]: how copies differ from cluster to cluster
//! - [`status`]: what a binding shows of its copies; [`aggregate`]: the template's own status from them
//! - [`events`]: what people are told of a decision; [`explain`]: why a workload is where it is
//!
//! [`evenkeel_control_plane::controllers::propagation`] carries it out, with [`policies`] and an [`evenkeel_control_plane::controllers::propagation::index`] of who belongs to whom in memory ([`evenkeel_control_plane::controllers::propagation::policy_cache`]); [`affected`]:
//! whom a change of the fleet concerns.
//!
//! [`evenkeel_control_plane::controllers::propagation::metrics`]: the stages in numbers.
//!
//! [`namespaces`]: a cluster that gets something of a namespace gets the namespace.
//!
//! [`plan`] runs through all of them for one template and says what has to be written next.

pub mod affected;
pub mod aggregate;
pub mod binding;
pub mod dependencies;
pub mod events;
pub mod explain;
pub mod failover;
pub mod jobs;
pub mod lazy;
pub mod namespaces;
pub mod overrides;
pub mod plan;
pub mod policies;
pub mod prune;
pub mod replicas;
pub mod skipped;
pub mod status;
pub mod template;
pub mod work;
