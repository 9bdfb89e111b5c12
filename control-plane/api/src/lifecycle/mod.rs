//! The controllers that every API server needs, whatever its kinds: namespaces that are deleted lose their content
//! first, and objects whose owners are gone follow them.
//!
//! Whoever assembles a server runs them, in one process of those that share a store.
//!
//! - [`graph`]: the dependents of each owner, over all kinds
//! - [`gc`]: garbage collection by owner references
//! - [`namespace`]: namespace termination

mod gc;
mod graph;
mod namespace;

use std::sync::Arc;

use evenkeel_store::Fence;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    auth::{MASTERS, UserInfo},
    loopback::Client,
    server::Server,
};

/// Who owns the fields that these controllers write: the name that tools know for it.
const MANAGER: &str = "kube-controller-manager";

/// Runs the controllers until `shutdown`. `leader`: of the process that acts for all that share the store.
pub async fn run(server: Arc<Server>, leader: Option<Fence>, shutdown: CancellationToken) {
    let client = |name: &str| {
        let user = UserInfo {
            name: name.to_owned(),
            groups: vec![MASTERS.to_owned()],
            ..UserInfo::default()
        };
        Client::new(Arc::clone(&server), Arc::new(user))
            .as_manager(MANAGER)
            .leading(leader.clone())
    };
    let runtime = server.runtime(TaskTracker::new(), shutdown.child_token());
    runtime.spawn(gc::Collector::new(client("system:garbage-collector")));
    runtime.spawn(namespace::Terminator(client("system:namespace-controller")));
    runtime.join().await;
}
