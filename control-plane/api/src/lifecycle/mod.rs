//! The controllers that every API server needs, whatever its kinds: namespaces that are deleted lose their content
//! first, and objects whose owners are gone follow them.
//!
//! Whoever assembles a server runs them, in one process of those that share a store.
//!
//! - [`feed`]: changes of all kinds in one stream
//! - [`gc`]: garbage collection by owner references
//! - [`namespace`]: namespace termination

mod feed;
mod gc;
mod namespace;

use std::sync::Arc;

use evenkeel_store::Fence;
use tokio_util::sync::CancellationToken;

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
    let garbage = gc::run(client("system:garbage-collector"));
    let namespaces = namespace::run(client("system:namespace-controller"));
    shutdown
        .run_until_cancelled(futures::future::join(garbage, namespaces))
        .await;
}
