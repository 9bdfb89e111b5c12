//! Plans the next writes for one resource template, in seven passes. Each is a pure function of the results before it, and imports none
//! of the later ones. Before them, [`relations`] adds to the snapshot what follows from other templates. The passes share the [`memory`],
//! the reasons to [`wait`], and the [`permit`] that every deletion needs. docs/architecture.md says in which file a rule lives.
//!
//! | Pass | Question |
//! |---|---|
//! | [`observe`] | What is true? |
//! | [`causes`] | Why should replicas leave? |
//! | [`place`](mod@place) | Where should they end up? |
//! | [`revise`] | Which content may each cluster have? |
//! | [`pace`] | How far may each copy change now? |
//! | [`deliver`] | Which writes follow? |
//! | [`report`] | What do users read? |

#![warn(unreachable_pub)]

pub mod affected;
pub mod causes;
pub mod clock_step;
pub mod deliver;
pub mod eviction_limiter;
pub mod gates;
pub mod hook_runs;
pub mod input;
pub mod memory;
pub mod objects;
pub mod observe;
pub mod output;
pub mod pace;
pub mod permit;
pub mod place;
mod plan;
pub mod quiet;
pub mod relations;
pub mod report;
pub mod reservation;
pub mod revise;
pub mod steady;
pub mod wait;

pub use plan::{decide, dry_run, nominate, plan, with_departures};
