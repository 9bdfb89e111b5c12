//! Gives the DNS records that a store has published the store's own mark.
//!
//! 0.4.0 wrote the owner `default` into each DNSZone, so all control planes took each other's names. The controller rewrites a mark that
//! differs from its zone's, so it is enough to record in each GlobalEndpoint which mark it has, and to drop that default.

use evenkeel_shared::traffic::{GROUP, PUBLISHED};
use evenkeel_store::{Key, Resource};
use serde_json::Value;

use crate::{
    MigrationError,
    objects::{Objects, decode, items, take},
};

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    let zones = Resource::new(GROUP, "dnszones");
    let record_mark = |endpoint: &mut Value| {
        let status = &endpoint["status"];
        let zone = status["zone"]
            .as_str()
            .and_then(|name| objects.get(&Key::new(zones.clone(), None, name)));
        if let Some(zone) = zone
            && let Some(owner) = decode(&zone)["spec"]["rfc2136"].get("ownerID")
            && has_published(status)
        {
            endpoint["status"]["ownerID"] = owner.clone();
        }
    };
    objects
        .convert_all(Resource::new(GROUP, "globalendpoints"), record_mark)
        .await?;
    let drop_default = |zone: &mut Value| {
        if zone["spec"]["rfc2136"]["ownerID"] == "default" {
            take(zone, "/spec/rfc2136", "ownerID");
        }
    };
    objects.convert_all(zones.clone(), drop_default).await
}

/// A name that was never confirmed, or that was refused, may have the mark of another control plane.
fn has_published(status: &Value) -> bool {
    let is_foreign = items(&status["conditions"])
        .any(|condition| condition["type"] == PUBLISHED && condition["reason"] == "ForeignRecords");
    status["ttlSeconds"].is_i64() && !is_foreign
}
