//! What goes on at one member cluster, whoever looks after it: its agent, or the control plane where there is none. Its nodes and
//! pods are counted, what it serves is known, and what is placed there is brought to it and reported on.
//!
//! - [`member`]: all of it together
//! - [`status`]: what is found out and told
//! - [`deliver`]: brings Works to it
//! - [`watcher`]: list, then watch, for ever
//! - [`client`]: one request, one answer
//!
//! Rules are in files without async; the shells around them read, decide by a rule, and write. Who is asked, and as whom, is for
//! whoever makes the clients.

pub mod backoff;
pub mod client;
pub mod clock;
pub mod deliver;
#[cfg(test)]
mod fake;
mod json;
pub mod member;
pub mod metrics;
mod response;
pub mod status;
pub mod watcher;
