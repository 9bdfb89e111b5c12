//! Runs the agent's code inside the control plane for a push-mode cluster. It reaches the member with the cluster's credentials,
//! and the control plane with the permissions of that cluster's agent.

use std::{convert::Infallible, sync::Arc, time::Duration};

use evenkeel_api::{Server, auth::UserInfo};
use evenkeel_member::{
    client::ApiClient,
    deliver::store::WorkStore,
    member::{MemberRuntime, StatusSource},
    metrics::Metrics,
    status::watchers::{ClusterState, update_if_newer},
};
use evenkeel_shared::{cluster::Cluster, identity};
use http::Request;
use kube::client::Body;
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// The timeouts of requests to the control plane and to the member.
const CONTROL_DEADLINE: Duration = Duration::from_secs(15);
const MEMBER_DEADLINE: Duration = Duration::from_secs(30);
/// How long the caches of a newly connected member are expected to take to fill.
const WARM_UP: Duration = Duration::from_secs(30);

/// An in-process agent for one cluster. It runs until it is dropped.
pub(crate) struct EmbeddedAgent {
    pub status_source: StatusSource,
    cluster_state: watch::Sender<ClusterState>,
    ready: watch::Sender<bool>,
    since: Instant,
    _tasks: JoinSet<()>,
}

impl EmbeddedAgent {
    /// Starts the agent's tasks. `member` is a client of the cluster's API server.
    pub(super) fn start(
        server: &Arc<Server>,
        cluster: &Cluster,
        member: kube::Client,
        period: Duration,
        metrics: Metrics,
    ) -> Self {
        let name = cluster.name().to_owned();
        let (cluster_state, known) = watch::channel(ClusterState {
            cluster: Arc::new(cluster.clone()),
            removed: false,
        });
        let (ready, is_ready) = watch::channel(false);
        let runtime = MemberRuntime {
            control: ApiClient::new(control(server, &name), CONTROL_DEADLINE),
            member: ApiClient::new(member, MEMBER_DEADLINE),
            cluster: name,
            standing: known,
            ready: is_ready,
            topology_keys: Vec::new(),
            period,
            metrics,
            memory: watch::Sender::default(),
            store: WorkStore::default(),
            progress: watch::Sender::default(),
        };
        let mut tasks = JoinSet::new();
        Self {
            status_source: runtime.open(&mut tasks),
            cluster_state,
            ready,
            since: Instant::now(),
            _tasks: tasks,
        }
    }

    /// Returns whether the agent started recently and has not yet collected the member's full status.
    pub(crate) fn is_warming_up(&self) -> bool {
        !self.status_source.is_complete() && self.since.elapsed() < WARM_UP
    }

    /// Passes the latest Cluster object to the agent's tasks.
    pub(super) fn set_cluster(&self, cluster: Cluster) {
        let is_ready = cluster.is_ready();
        self.cluster_state
            .send_if_modified(|cluster_state| update_if_newer(cluster_state, cluster));
        self.ready
            .send_if_modified(|known| std::mem::replace(known, is_ready) != is_ready);
    }
}

/// Returns an in-process client of the control plane that has exactly the permissions of the cluster's agent.
fn control(server: &Arc<Server>, cluster: &str) -> kube::Client {
    let user = Arc::new(UserInfo {
        name: identity::agent_user(cluster),
        groups: vec![identity::AGENTS_GROUP.to_owned()],
        ..UserInfo::default()
    });
    let server = Arc::clone(server);
    let service = tower::service_fn(move |request: Request<Body>| {
        let (server, user) = (Arc::clone(&server), Arc::clone(&user));
        async move { Ok::<_, Infallible>(server.answer_as(user, request).await) }
    });
    kube::Client::new(service, "default")
}
