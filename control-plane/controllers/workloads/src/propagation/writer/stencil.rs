//! Checks and encodes a new Work once for all its [twins](evenkeel_planner::deliver::twins).
//!
//! The Work is encoded with random placeholders for its namespace, its ID and its UID. No user can know them, so each occurrence in the
//! JSON is one of ours, and a twin is that JSON with its own values in their places.

use std::sync::Arc;

use evenkeel_api::{controller_write::Operation, object::encode::metadata, status::StatusError};
use evenkeel_planner::{deliver::twins, memory::TrackedWork};
use evenkeel_shared::{
    json::limits::{Extent, MAX_DEPTH},
    names,
};
use evenkeel_store::{Body, Revision};
use memchr::memmem;
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Writer, encode};

const MANIFESTS: &[&str] = &["spec", "workload", "manifests"];

/// The stencil of the last whole Work in a plan, for the twins that follow it.
pub(super) type LastStencil = Option<Result<Arc<Stencil>, StatusError>>;

/// What tells a Work from its twins. Its texts are names and UUIDs, which JSON does not escape.
pub(super) struct Identity {
    namespace: String,
    id: String,
    uid: String,
}

impl Identity {
    fn of(work: &TrackedWork) -> Self {
        Self {
            namespace: work.namespace().to_owned(),
            id: twins::id(work).to_owned(),
            uid: Uuid::new_v4().to_string(),
        }
    }

    fn texts(&self) -> [&str; 3] {
        [&self.namespace, &self.id, &self.uid]
    }
}

/// An encoded Work with placeholders.
pub(super) struct Stencil {
    name: String,
    body: Body,
    placeholders: Identity,
    /// The offset of each placeholder in the JSON, in order, with its index in [`Identity::texts`].
    places: Vec<(usize, usize)>,
}

impl Stencil {
    fn new(name: String, body: Body, placeholders: Identity) -> Self {
        let mut places = Vec::new();
        for (index, text) in placeholders.texts().into_iter().enumerate() {
            places.extend(memmem::find_iter(&body.json, text).map(|offset| (offset, index)));
        }
        places.sort_unstable();
        Self {
            name,
            body,
            placeholders,
            places,
        }
    }

    fn fill(&self, identity: &Identity) -> Body {
        let from = &self.body.json;
        let old = self.placeholders.texts();
        let new = identity.texts();
        let mut json = Vec::with_capacity(from.len() + 128);
        let mut done = 0;
        for &(offset, index) in &self.places {
            json.extend_from_slice(&from[done..offset]);
            json.extend_from_slice(new[index].as_bytes());
            done = offset + old[index].len();
        }
        json.extend_from_slice(&from[done..]);
        let mut attributes = self.body.attributes.clone();
        for (_, value) in &mut attributes.labels {
            if **value == self.placeholders.id {
                *value = identity.id.as_str().into();
            }
        }
        Body {
            json,
            version_at: self.body.version_at,
            attributes,
        }
    }
}

impl Writer {
    /// Returns the stencil of a planned Work, which for a twin is the `last` one, and what to fill in.
    pub(super) fn stencil_for(
        &self,
        work: TrackedWork,
        last: &mut LastStencil,
    ) -> (Result<Arc<Stencil>, StatusError>, Identity) {
        let identity = Identity::of(&work);
        let stencil = match last {
            Some(stencil) if twins::is_abbreviated(&work) => stencil,
            _ => last.insert(self.stencil(work).map(Arc::new)),
        };
        (stencil.clone(), identity)
    }

    /// Checks and encodes a whole Work. The checks read only the type of each manifest, so they run on a stand-in, which costs far less.
    fn stencil(&self, work: TrackedWork) -> Result<Stencil, StatusError> {
        #[derive(Deserialize)]
        struct Stored {
            uid: String,
        }
        let mut work = work.encode();
        let [cluster, id] = [(); 2].map(|()| Uuid::new_v4().to_string());
        let namespace = names::execution_namespace(&cluster);
        twins::set_identity(&mut work, &namespace, &id);
        let manifests = &mut work.spec.workload.manifests;
        let is_within_limits = |manifest: &Value| {
            let extent = Extent::of(manifest);
            extent.depth + MANIFESTS.len() <= MAX_DEPTH && !extent.has_reserved
        };
        let mut unchecked = None;
        if manifests.iter().all(is_within_limits) {
            let json = serde_json::value::to_raw_value(manifests)
                .map_err(|error| StatusError::internal(error.to_string()))?;
            unchecked = Some((MANIFESTS, json));
            for manifest in manifests {
                *manifest = json!({"apiVersion": manifest["apiVersion"], "kind": manifest["kind"]});
            }
        }
        let works = &self.inputs.kinds.works;
        let body = self
            .client
            .prepare(works, Some(&namespace), encode(&work)?, unchecked)?;
        let Stored { uid } =
            metadata(&body.json).ok_or_else(|| StatusError::internal("a new Work has no UID"))?;
        let placeholders = Identity { namespace, id, uid };
        Ok(Stencil::new(work.name().to_owned(), body, placeholders))
    }

    pub(super) async fn create_work(
        &self,
        stencil: &Stencil,
        identity: &Identity,
    ) -> Result<Option<Revision>, StatusError> {
        let create = Operation::CreatePrepared(&stencil.name, stencil.fill(identity));
        let works = &self.inputs.kinds.works;
        self.client
            .write(works, Some(&identity.namespace), create)
            .await
    }
}
