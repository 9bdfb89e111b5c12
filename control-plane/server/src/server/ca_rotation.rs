//! Rotates the CA while serving.
//!
//! 1. `rotate` generates a new CA, which signs from then on. Both CAs are trusted, and clients of either accept the server.
//! 2. Agents read the new bundle and renew their certificates. `status` lists the clusters that have not.
//! 3. `retire` stops accepting the certificates of the old CA.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_api::{auth::UserInfo, server::NonResourceHandler, status::StatusError};
use evenkeel_control_plane_common::admin_route::{Operation, internal, json_response};
use evenkeel_control_plane_common::{cache::fleet, clock};
use evenkeel_control_plane_identity::{
    pki::{Pki, ca_files::StoredCa, shared_ca},
    registration::cluster_record::ClusterRecord,
};
use evenkeel_runtime::Runtime;
use evenkeel_store::{ListQuery, Scope, Store};
use futures::future::BoxFuture;
use http::{Response, StatusCode, request::Parts};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// How often a replica checks whether another one has changed the CA.
const PERIOD: Duration = Duration::from_millis(250);

/// A step of a rotation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CaRequest {
    Status,
    Rotate,
    Retire { force: bool },
}

/// The state of the CA.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CaStatus {
    pub pin: String,
    pub not_after: Timestamp,
    /// Whether another CA is trusted too.
    pub is_rotating: bool,
    /// The clusters whose agent has no certificate from the signing CA yet.
    pub pending: Vec<String>,
}

/// Carries out the steps of a rotation, and follows those of other replicas.
#[derive(Clone)]
pub struct CaRotation {
    store: Store,
    pki: Arc<Pki>,
    /// The shared CA as it was last loaded. The lock also serializes changes.
    loaded: Arc<tokio::sync::Mutex<Option<Bytes>>>,
}

fn conflict(message: impl Into<String>) -> StatusError {
    StatusError::new(StatusCode::CONFLICT, "Conflict", message)
}

impl CaRotation {
    pub(crate) fn new(store: Store, pki: Arc<Pki>) -> Self {
        Self {
            store,
            pki,
            loaded: Arc::default(),
        }
    }

    /// Follows the CA in a shared store until the runtime stops.
    pub(crate) fn start(&self, runtime: &Runtime) {
        if self.store.is_shared() {
            let this = self.clone();
            runtime.spawn_task(super::periodic::repeat(
                "load the CA that replicas share",
                PERIOD,
                move || {
                    let this = this.clone();
                    async move {
                        this.sync(&mut *this.loaded.lock().await)
                            .await
                            .map_err(|failure| failure.message)
                    }
                },
            ));
        }
    }

    /// Brings the data directory, the store and the served certificates to the newest CA, unless the store's is `loaded` already.
    async fn sync(&self, loaded: &mut Option<Bytes>) -> Result<(), StatusError> {
        let shared = self.store.state(shared_ca::STATE_KEY);
        let Some(directory) = self
            .pki
            .generated_ca_directory()
            .filter(|_| loaded.is_none() || *loaded != shared)
        else {
            return Ok(());
        };
        shared_ca::ensure(&self.store, directory, clock::now())
            .await
            .map_err(internal)?;
        self.pki.reload_ca(clock::now()).map_err(internal)?;
        *loaded = shared;
        Ok(())
    }

    fn status(&self) -> CaStatus {
        let authority = self.pki.authority();
        let (pin, is_rotating) = (authority.ca.pin().to_owned(), !authority.others.is_empty());
        let listing = self.store.list(
            &Scope::all(fleet::resource()),
            &ListQuery::default(),
            &|_| is_rotating,
        );
        let is_pending =
            |record: ClusterRecord| record.is_registered && record.ca_pin.as_ref() != Some(&pin);
        let clusters = listing.into_iter().flat_map(|listing| listing.objects);
        let pending = clusters.filter(|cluster| ClusterRecord::of(cluster).is_some_and(is_pending));
        CaStatus {
            pending: pending
                .map(|cluster| cluster.key.name().to_owned())
                .collect(),
            not_after: authority.ca.not_after(),
            is_rotating,
            pin,
        }
    }

    async fn change(
        &self,
        next: impl FnOnce(StoredCa) -> Result<StoredCa, StatusError>,
    ) -> Result<(), StatusError> {
        let directory = self.pki.generated_ca_directory().ok_or_else(|| {
            conflict("the CA comes from --ca-cert, and is rotated with --extra-ca-cert")
        })?;
        let mut loaded = self.loaded.lock().await;
        self.store.catch_up().await.map_err(internal)?;
        self.sync(&mut loaded).await?;
        let current = StoredCa::read(directory)
            .map_err(internal)?
            .ok_or_else(|| internal("pki/ca.crt is missing"))?;
        let next = next(current)?;
        self.store
            .set_state(shared_ca::STATE_KEY, next.encode().into())
            .await
            .map_err(internal)?;
        next.write(directory).map_err(internal)?;
        *loaded = None;
        self.sync(&mut loaded).await
    }

    fn rotated(&self, current: &StoredCa) -> Result<StoredCa, StatusError> {
        if current.previous.is_some() {
            return Err(conflict(
                "a rotation is in progress: finish it with `ca retire` first",
            ));
        }
        current
            .rotated(&self.pki.ca(), clock::now())
            .map_err(internal)
    }

    fn retired(&self, mut current: StoredCa, force: bool) -> Result<StoredCa, StatusError> {
        if current.previous.take().is_none() {
            return Err(conflict(
                "no rotation is in progress: start one with `ca rotate`",
            ));
        }
        let pending = self.status().pending;
        if let Some(first) = pending.first().filter(|_| !force) {
            return Err(conflict(format!(
                "{} cluster(s), such as {first}, still have a certificate of the old CA: wait, or use --force and join them again",
                pending.len()
            )));
        }
        Ok(current)
    }
}

impl Operation for CaRotation {
    type Request = CaRequest;
    const PATH: &'static str = "/evenkeel/ca";
    const ACTION: &'static str = "rotate the CA";

    async fn run(&self, _: &UserInfo, request: CaRequest) -> Result<Value, StatusError> {
        match request {
            CaRequest::Status => {}
            CaRequest::Rotate => self.change(|current| self.rotated(&current)).await?,
            CaRequest::Retire { force } => {
                self.change(|current| self.retired(current, force)).await?;
            }
        }
        Ok(json!(self.status()))
    }
}

/// Serves the trusted CAs to agents. They do not use cluster-info for this, because a cluster-wide `edit` may write that.
pub(crate) struct CaBundleRoute(pub Arc<Pki>);

impl NonResourceHandler for CaBundleRoute {
    fn answer(&self, _: Arc<UserInfo>, request: Parts, _: Bytes) -> BoxFuture<'_, Response<Bytes>> {
        let pem = self.0.ca_pem();
        let known = evenkeel_shared::identity::known_bundle_query(&pem);
        let bundle = if request.uri.query() == Some(&known) {
            json!({})
        } else {
            json!({"certificates": pem})
        };
        Box::pin(std::future::ready(json_response(Ok(bundle))))
    }
}
