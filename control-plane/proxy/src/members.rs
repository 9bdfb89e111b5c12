//! Sends a request to a member: through its agent's tunnel in pull mode, and directly in push mode.

use std::{collections::HashMap, sync::Arc};

use evenkeel_api::{Server, server::relay::AnsweredBy, status::StatusError};
use evenkeel_control_plane_clusters::push::connection::{
    ConnectionConfig, ConnectionError, Credentials, is_push,
};
use evenkeel_member::proxy::{MemberProxy, stream::ProxyBody};
use evenkeel_shared::{
    cluster::Cluster,
    proxy::{DISABLED, ENABLED, SUPPORT_ANNOTATION},
    well_known,
};
use evenkeel_store::{Key, Resource, Store};
use http::{HeaderValue, Request, header};
use parking_lot::Mutex;
use serde_json::Value;

use super::{Outcome, tunnels::Tunnels, unavailable};

const GROUP: &str = "cluster.karmada.io";

/// An extension of a response: the `Location` header that was taken out of it.
#[derive(Clone)]
pub(crate) struct Location(pub HeaderValue);

/// The client of a push-mode cluster, and what it was built from.
type PushClient = ((ConnectionConfig, Credentials), Arc<MemberProxy>);

pub(crate) struct Members {
    pub tunnels: Tunnels,
    /// By cluster, and by whether the client impersonates.
    push: Mutex<HashMap<(String, bool), PushClient>>,
}

fn read<T: serde::de::DeserializeOwned>(store: &Store, key: &Key) -> Option<T> {
    serde_json::from_slice(&store.get(key)?.json).ok()
}

/// Returns why the agent of a cluster cannot open a tunnel, if that is known without asking it.
fn agent_problem(store: &Store, cluster: &Cluster) -> Option<String> {
    let ready = cluster.condition(well_known::READY);
    // A store that takes no writes cannot record that the agent is back.
    if let Some(unknown) = ready.filter(|ready| ready.status == "Unknown")
        && store.write_failure().is_none()
    {
        return Some(format!(
            "is unreachable: the cluster's state has been Unknown since {}",
            unknown.last_transition_time.0
        ));
    }
    let support = cluster
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(SUPPORT_ANNOTATION));
    let problem = match support.map(String::as_str) {
        Some(ENABLED) => return None,
        Some(DISABLED) => "does not allow the proxy: it runs with --cluster-proxy=false",
        _ if ready.is_none() => "is unreachable: it has never reported a status",
        _ => "is too old for the proxy, or is not Evenkeel's: upgrade it",
    };
    Some(problem.to_owned())
}

impl Members {
    pub(crate) fn new(tunnels: Tunnels) -> Self {
        Self {
            tunnels,
            push: Mutex::default(),
        }
    }

    /// Sends a request whose URI is a path in the member. Without impersonation headers it has the agent's own permissions.
    pub(crate) async fn send(
        &self,
        server: &Arc<Server>,
        name: &str,
        request: Request<ProxyBody>,
    ) -> Outcome {
        let cluster: Cluster = read(
            server.store(),
            &Key::new(Resource::new(GROUP, "clusters"), None, name),
        )
        .ok_or_else(|| StatusError::not_found(GROUP, "clusters", name))?;
        let mut response = if is_push(&cluster.spec) {
            let proxy = self.push_client(
                server.store(),
                &cluster,
                request.headers().contains_key("impersonate-user"),
            );
            proxy
                .map_err(|error| unavailable(format!("cluster {name} is unreachable: {error}")))?
                .forward(request)
                .await
        } else {
            let sent = match agent_problem(server.store(), &cluster) {
                Some(problem) => Err(problem),
                None => self.tunnels.send(server, name, request).await,
            };
            sent.map_err(|problem| unavailable(format!("the agent of cluster {name} {problem}")))?
        };
        // What a member serves must not act in the control plane's origin.
        let headers = response.headers_mut();
        headers.remove(header::SET_COOKIE);
        headers.insert(
            header::CONTENT_SECURITY_POLICY,
            HeaderValue::from_static("sandbox"),
        );
        if let Some(location) = headers.remove(header::LOCATION) {
            response.extensions_mut().insert(Location(location));
        }
        response
            .extensions_mut()
            .insert(AnsweredBy(name.to_owned()));
        Ok(response)
    }

    fn push_client(
        &self,
        store: &Store,
        cluster: &Cluster,
        impersonates: bool,
    ) -> Result<Arc<MemberProxy>, ConnectionError> {
        let config = ConnectionConfig::of(&cluster.spec)?;
        let mut credentials =
            config.credentials(read::<Value>(store, &config.secret()).as_ref())?;
        if let Some(reference) = cluster
            .spec
            .impersonator_secret_ref
            .as_ref()
            .filter(|_| impersonates)
        {
            let impersonator = config.with_secret(&reference.namespace, &reference.name);
            credentials.use_token_of(
                impersonator.credentials(read::<Value>(store, &impersonator.secret()).as_ref())?,
            );
        }
        let (key, source) = (
            (cluster.name().to_owned(), impersonates),
            (config, credentials),
        );
        let mut clients = self.push.lock();
        if let Some((_, proxy)) = clients.get(&key).filter(|(known, _)| *known == source) {
            return Ok(Arc::clone(proxy));
        }
        let proxy = Arc::new(MemberProxy::new(
            cluster.name(),
            source.0.streaming_client(&source.1)?,
        ));
        clients.retain(|(name, _), _| {
            store
                .get(&Key::new(Resource::new(GROUP, "clusters"), None, name))
                .is_some()
        });
        clients.insert(key, (source, Arc::clone(&proxy)));
        Ok(proxy)
    }
}
