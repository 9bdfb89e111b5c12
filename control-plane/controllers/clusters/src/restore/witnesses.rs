//! Takes the [testimony](evenkeel_shared::witness) of agents, and pauses every Cluster when the store turns out to have gone back.

use std::{
    collections::HashSet,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use evenkeel_api::{
    auth::UserInfo, loopback::Client, server::NonResourceHandler, status::StatusError,
};
use evenkeel_control_plane_common::{
    admin_route::{internal, json_response},
    cache::fleet,
    clock,
    kinds::Kinds,
};
use evenkeel_shared::{
    identity::agent_cluster,
    names::execution_namespace,
    pause::{RESTORED_ANNOTATION, backup_revision},
    witness::{Receipt, Testimony},
};
use evenkeel_store::{Key, Object, Revision, Scope, Store, timeline::Restore};
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture};
use http::{Response, StatusCode, request::Parts};
use serde_json::{Value, json};

use super::{CONCURRENT_WRITES, annotate, keepsake::Keepsakes, list};

/// The state blob with the [`Restore::noticed`] for which all Clusters have been marked.
const MARKED: &str = "restore/marked";

/// The endpoint for testimonies. Every replica serves it.
pub struct Witnesses {
    pub keepsakes: Keepsakes,
    writer: OnceLock<(Client, Kinds)>,
    /// The clusters whose testimony has paused the fleet since the start. A store goes back only with a start, so an agent that lies
    /// can do that once. The lock also keeps an answer back until all Clusters are marked.
    believed: tokio::sync::Mutex<HashSet<String>>,
}

impl Witnesses {
    pub fn new(keepsakes: Keepsakes) -> Self {
        Self {
            keepsakes,
            writer: OnceLock::new(),
            believed: tokio::sync::Mutex::default(),
        }
    }

    /// Marks the Clusters if the start has found a restore. It must be called before the control plane serves.
    pub async fn start(&self, client: Client, kinds: Kinds) -> Result<(), StatusError> {
        self.writer.get_or_init(|| (client, kinds));
        self.mark_clusters().await
    }

    fn store(&self) -> &Store {
        &self.keepsakes.store
    }

    async fn hear(&self, user: &UserInfo, body: &[u8]) -> Result<Value, StatusError> {
        let Some(cluster) = agent_cluster(&user.name, &user.groups) else {
            let message = "only the agent of a cluster can be a witness";
            return Err(StatusError::new(
                StatusCode::FORBIDDEN,
                "Forbidden",
                message,
            ));
        };
        let testimony: Testimony = serde_json::from_slice(body)
            .map_err(|error| StatusError::bad_request(format!("invalid testimony: {error}")))?;
        // Another replica may have handed out a revision that this one has yet to see.
        self.store().catch_up().await.map_err(internal)?;
        let store_id = self.keepsakes.store_id();
        let is_about_this_store = testimony.store.is_empty() || testimony.store == store_id;
        let revisions = testimony.revisions.iter().copied().map(Revision);
        let lost = revisions.filter(|seen| self.store().has_lost(*seen)).max();

        let mut believed = self.believed.lock().await;
        if let Some(lost) = lost
            && is_about_this_store
            && self.store().has_lost(lost)
            && !believed.contains(cluster)
        {
            tracing::warn!(cluster, revision = %lost, "an agent has seen a revision that the store lacks");
            self.store()
                .notice_loss(lost, clock::now_micros())
                .await
                .map_err(internal)?;
            believed.insert(cluster.to_owned());
        }
        self.mark_clusters().await?;
        drop(believed);

        let kept = self.keepsakes.current();
        let keepsake_version = self.keepsakes.version(&kept);
        let is_new = keepsake_version != testimony.keepsake_version;
        Ok(json!(Receipt {
            store: store_id,
            keepsake: is_new.then(|| self.keepsakes.seal(kept)),
            keepsake_version,
        }))
    }

    /// Marks all Clusters for the last restore, unless that has been done.
    async fn mark_clusters(&self) -> Result<(), StatusError> {
        let store = self.store();
        let Some(restore) = store.timeline().restore else {
            return Ok(());
        };
        let noticed = restore.noticed.to_string();
        if store.state(MARKED).is_some_and(|marked| marked == noticed) {
            return Ok(());
        }
        let (client, kinds) = self
            .writer
            .get()
            .ok_or_else(|| internal("the control plane is starting"))?;
        let mut clusters = list(store, &Scope::all(fleet::resource()));
        clusters.retain(|cluster| can_report(store, kinds, cluster.key.name()));
        tracing::warn!(
            clusters = clusters.len(),
            "the store has been restored, so each cluster is paused until its agent has reported what it has"
        );
        let marks: Vec<_> = clusters
            .into_iter()
            .map(|cluster| mark(client, kinds, cluster, restore))
            .collect();
        let written = futures::stream::iter(marks).buffer_unordered(CONCURRENT_WRITES);
        written.try_collect::<()>().await?;
        store
            .set_state(MARKED, noticed.into())
            .await
            .map_err(internal)
    }
}

/// The agent of a cluster whose Works are all being deleted could not store its report. It deletes nothing that is newer than its Work.
fn can_report(store: &Store, kinds: &Kinds, cluster: &str) -> bool {
    let key = Key::new(
        kinds.namespaces.resource(),
        None,
        &execution_namespace(cluster),
    );
    let namespace = store
        .get(&key)
        .and_then(|stored| serde_json::from_slice::<Value>(&stored.json).ok());
    namespace.is_some_and(|namespace| namespace["metadata"]["deletionTimestamp"].is_null())
}

async fn mark(
    client: &Client,
    kinds: &Kinds,
    cluster: Arc<Object>,
    restore: Restore,
) -> Result<(), StatusError> {
    let object = serde_json::from_slice::<Value>(&cluster.json).unwrap_or_default();
    // A backup of a store that was still being checked lacks what the first backup lacked.
    let earlier = object["metadata"]["annotations"][RESTORED_ANNOTATION].as_str();
    let backup = earlier
        .map_or(restore.backup, backup_revision)
        .min(restore.backup);
    let value = format!("{backup}/{}", restore.noticed);
    annotate(
        client,
        &kinds.clusters,
        cluster.key.name(),
        RESTORED_ANNOTATION,
        Some(&value),
    )
    .await
}

impl NonResourceHandler for Witnesses {
    fn answer(&self, user: Arc<UserInfo>, _: Parts, body: Bytes) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move { json_response(self.hear(&user, &body).await) })
    }
}
