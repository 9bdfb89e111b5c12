//! From templates and policies to Works, and from Works' status back to templates.
//!
//! Each stage is a room of its own, and a pure function:
//!
//! - policy: which policy claims a template (`evenkeel_placement::claim`)
//! - [`binding`]: the binding that follows from template and policy
//! - decision: which clusters it goes to (`evenkeel_placement::decision`); [`question`]: what that is asked
//! - [`replicas`]: how many replicas, what one needs, and copies with another number
//! - [`dependencies`]: what a template mentions and cannot do without; [`needs`]: who needs whom
//! - [`work`]: what each cluster's agent is to apply; [`prune`]: what of a template does not travel
//! - [`jobs`]: which cluster runs which part of a Job, once; [`lazy`]: when a `Lazy` policy takes effect
//! - [`skipped`]: the namespaces that are never propagated
//! - [`overrides`]: how copies differ from cluster to cluster
//! - [`status`]: what a binding shows of its copies; [`aggregate`]: the template's own status from them
//! - [`news`]: what people are told of a decision; [`explain`]: why a workload is where it is
//!
//! [`controller`] carries it out, with [`policies`] and an [`index`] of who belongs to whom in memory ([`known`]); [`reach`]:
//! whom a change of the fleet concerns.
//!
//! [`metrics`]: the stages in numbers.
//!
//! [`namespaces`]: a cluster that gets something of a namespace gets the namespace.
//!
//! [`decide`] runs through all of them for one template and says what has to be written next.

pub mod aggregate;
pub mod binding;
pub mod controller;
pub mod decide;
pub mod dependencies;
pub mod explain;
pub mod index;
pub mod jobs;
pub mod known;
pub mod lazy;
pub mod metrics;
pub mod namespaces;
pub mod needs;
pub mod news;
pub mod overrides;
pub mod policies;
pub mod prune;
pub mod question;
pub mod reach;
pub mod replicas;
pub mod skipped;
pub mod status;
pub mod template;
pub mod work;
