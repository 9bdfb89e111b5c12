//! The console API: out-of-band changes, as users make them in a provider's web console, and inspection for tests.
//!
//! | request | what it does |
//! |---|---|
//! | `GET /console/log` | returns all requests so far |
//! | `GET /console/clusters/NAME` | returns the full state of a cluster, at any provider |
//! | `POST /console/clusters/NAME` | applies an [`Edit`] |
//! | `POST /console/clusters/NAME/finish` | completes the cluster's running operations |
//! | `POST /console/faults` | injects a [`super::Fault`] into the next matching requests |
//! | `POST /console/google-keys/EMAIL` | creates a service account key |

use std::{collections::BTreeMap, time::Duration};

use http::Method;
use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    CloudState,
    call::{CloudRequest, CloudResponse, HandlerResult},
};

/// An out-of-band change to a cluster, as made in the provider's web console.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Edit {
    /// The node pool or node group to edit, or `None` for the cluster.
    pub pool: Option<String>,
    /// New values by JSON pointer. A null removes the field.
    pub set: BTreeMap<String, Value>,
    /// How long clients see the edit as a running operation.
    pub seconds: u64,
}

impl Edit {
    pub(super) fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

impl CloudState {
    pub(super) fn state(&mut self, name: &str, now: Timestamp) -> Option<Value> {
        let state = self.eks.state(name, now);
        let state = state.or_else(|| self.aks.state(name, now));
        state.or_else(|| self.gke.state(name, now))
    }

    pub(super) fn edit(
        &mut self,
        name: &str,
        edit: &Edit,
        now: Timestamp,
    ) -> Result<(), &'static str> {
        match () {
            () if self.eks.state(name, now).is_some() => self.eks.edit(name, edit, now),
            () if self.aks.state(name, now).is_some() => self.aks.edit(name, edit, now),
            () => self.gke.edit(name, edit, now),
        }
    }

    pub(super) fn finish(&mut self, name: &str, now: Timestamp) -> Result<(), &'static str> {
        match () {
            () if self.eks.state(name, now).is_some() => self.eks.finish(name, now),
            () if self.aks.state(name, now).is_some() => self.aks.finish(name, now),
            () => self.gke.finish(name, now),
        }
    }
}

fn read<T: DeserializeOwned>(call: &CloudRequest) -> Result<T, CloudResponse> {
    let body = serde_json::from_slice(&call.body);
    body.map_err(|error| CloudResponse::error(400, "BadRequest", &error.to_string()))
}

pub(super) fn handle(call: &CloudRequest, world: &mut CloudState, now: Timestamp) -> HandlerResult {
    let parts = call.parts.iter().map(String::as_str).collect::<Vec<_>>();
    let none = |why: &str| CloudResponse::error(404, "NotFound", why);
    match (&call.method, &parts[1..]) {
        (&Method::GET, ["log"]) => Ok(CloudResponse::json(&json!(world.log))),
        (&Method::POST, ["faults"]) => {
            world.faults.add(read(call)?);
            Ok(CloudResponse::json(&json!({})))
        }
        (&Method::GET, ["clusters", name]) => {
            let state = world.state(name, now);
            state
                .map(|state| CloudResponse::json(&state))
                .ok_or_else(|| none("no such cluster"))
        }
        (&Method::POST, ["clusters", name]) => {
            let edited = world.edit(name, &read(call)?, now);
            edited.map_err(none)?;
            Ok(CloudResponse::json(&json!({})))
        }
        (&Method::POST, ["clusters", name, "finish"]) => {
            world.finish(name, now).map_err(none)?;
            Ok(CloudResponse::json(&json!({})))
        }
        (&Method::POST, ["google-keys", email]) => {
            let key = world.gke.accounts.key(email);
            key.map(|key| CloudResponse::json(&key))
                .ok_or_else(|| CloudResponse::error(500, "Internal", "failed to generate a key"))
        }
        _ => Err(none("no such console endpoint")),
    }
}
