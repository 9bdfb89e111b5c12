//! The order between policies, which `dependsOn` gives.
//!
//! 1. New content waits in a cluster until the whole chain of policies is current and healthy there.
//! 2. A further copy of a content that runs already waits only until the named policies serve there.
//! 3. What is not known is not ready. The result of a Job outlives the Job.
//! 4. Removal goes in reverse.
//!
//! Each template of a named policy works out its own [`standing`] when it is planned, and publishes that in the [`standings`]. A
//! dependent reads only those, so the cost grows with the templates and not with their pairs.
//!
//! | Question | Module |
//! |---|---|
//! | Which policies depend on which? | [`policies`] |
//! | Does this template serve in a cluster, and is it current? | [`standing`] |
//! | Do all of a policy's? | [`standings`], [`job_results`] |
//! | What does the next content of this template wait for? | `prerequisites` |
//! | For whom does it stay? | `removal` |

pub mod job_results;
pub mod policies;
pub(super) mod prerequisites;
pub(super) mod removal;
pub mod standing;
pub mod standings;
