//! The controllers that every API server needs: the namespace controller, which empties terminating namespaces, and the garbage
//! collector, which deletes objects whose owners are gone.
//!
//! The program that embeds the server must run them, in only one of the replicas that share a store.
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

/// The field manager of these controllers' writes. Tools know it by this name from Kubernetes.
const FIELD_MANAGER: &str = "kube-controller-manager";

/// Runs the controllers until `shutdown`. If `leader` is given, their writes succeed only during that leadership term.
pub async fn run(server: Arc<Server>, leader: Option<Fence>, shutdown: CancellationToken) {
    let client = |name: &str| {
        let user = UserInfo {
            name: name.to_owned(),
            groups: vec![MASTERS.to_owned()],
            ..UserInfo::default()
        };
        Client::new(Arc::clone(&server), Arc::new(user))
            .as_manager(FIELD_MANAGER)
            .leading(leader.clone())
    };
    let runtime = server.runtime(TaskTracker::new(), shutdown.child_token());
    runtime.spawn(gc::GarbageCollector::new(client(
        "system:garbage-collector",
    )));
    runtime.spawn(namespace::NamespaceController(client(
        "system:namespace-controller",
    )));
    runtime.join().await;
}
