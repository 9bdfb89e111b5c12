//! What goes on at one member cluster, whoever looks after it: its agent, or the control plane where there is none. Its nodes and
//! pods are counted, what it serves is known, and what is placed there is brought to it and reported on.
//!
//! - [`site`]: all of it together
//! - [`status`]: what is found out and told
//! - [`deliver`]: brings Works to it
//! - [`follow`]: list, then watch, for ever
//! - [`call`]: one request, one answer
//!
//! Rules are in files without async; the shells around them read, decide by a rule, and write. Who is asked, and as whom, is for
//! whoever makes the clients.

mod answer;
pub mod backoff;
pub mod call;
pub mod clock;
pub mod deliver;
#[cfg(test)]
mod fake;
pub mod follow;
mod json;
pub mod metrics;
pub mod site;
pub mod status;
