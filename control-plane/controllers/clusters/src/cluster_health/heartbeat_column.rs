//! Supplies the last heartbeat for `kubectl get clusters -o wide`. It is not stored in the Cluster, where it would cost a write each.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use evenkeel_api::{kind::Conversion, schema::TypeRef, server::TableSourceFn};
use evenkeel_control_plane_common::clock;
use evenkeel_shared::cluster::Cluster;
use evenkeel_store::Store;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::Value;

use super::{checkpoint, heartbeats::Heartbeats};

struct WithHeartbeat {
    store: Store,
    heartbeats: Arc<Heartbeats>,
    /// The leader's checkpoint, encoded and decoded. It covers the agents of other replicas, and those that stopped long ago.
    checkpoint: Mutex<(Bytes, BTreeMap<String, Timestamp>)>,
}

impl WithHeartbeat {
    fn last_heartbeat(&self, cluster: &str) -> Option<Timestamp> {
        let stored = self.store.state(checkpoint::NAME).unwrap_or_default();
        let mut known = self.checkpoint.lock();
        // The old bytes are kept, so that new ones never have their address.
        if known.0.as_ptr() != stored.as_ptr() {
            *known = (stored.clone(), checkpoint::decode(&stored));
        }
        let received = self
            .heartbeats
            .age(cluster)
            .and_then(|age| clock::now().checked_sub(age).ok());
        received.max(known.1.get(cluster).copied())
    }
}

impl Conversion for WithHeartbeat {
    fn storage_version(&self) -> &str {
        Cluster::API_VERSION
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, cluster: &mut Value) {
        if let Some(time) = cluster["metadata"]["name"]
            .as_str()
            .and_then(|name| self.last_heartbeat(name))
        {
            cluster["status"]["lastHeartbeatTime"] = time.to_string().into();
        }
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns the table source that adds `status.lastHeartbeatTime` to Clusters.
pub fn source(store: Store, heartbeats: Arc<Heartbeats>) -> TableSourceFn {
    let conversion = Arc::new(WithHeartbeat {
        store,
        heartbeats,
        checkpoint: Mutex::default(),
    });
    Arc::new(move |kind| {
        ((kind.group, kind.kind) == ("cluster.karmada.io", Cluster::KIND))
            .then(|| Arc::clone(&conversion) as _)
    })
}
