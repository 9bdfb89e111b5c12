//! Decides which GlobalEndpoint may have a name.
//!
//! A name that is given up stays with its namespace for a while, so that a team which creates its GlobalEndpoint again does not find it
//! taken. A Lease in `karmada-system` records that, and an administrator hands the name over at once by deleting it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_control_plane_common::clock;
use evenkeel_planner::relations::index::edges::Edges;
use evenkeel_shared::{
    names::SYSTEM_NAMESPACE,
    traffic::{DNSZone, GlobalEndpoint},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use evenkeel_traffic::zone::{self, Refusal};
use jiff::Timestamp;
use k8s_openapi::{api::coordination::v1::Lease, apimachinery::pkg::apis::meta::v1::MicroTime};
use serde_json::json;

use super::read;

const RESERVATION_SECONDS: i32 = 300;
const SWEEP_PERIOD: Duration = Duration::from_mins(1);
/// The starts of the Leases' names. The second one stands for `*.`.
const PREFIXES: [&str; 2] = ["hostname.", "hostname-wildcard."];

/// The DNSZones by their names.
pub(super) type Zones = BTreeMap<String, DNSZone>;

pub(super) struct Names {
    client: Client,
    leases: Arc<Kind>,
    /// The names that each GlobalEndpoint wants or has.
    claims: Edges,
}

fn claim(hostname: &str) -> Key {
    Key::new(Resource::new("", "hostnames"), None, hostname)
}

fn held_name(endpoint: &GlobalEndpoint) -> &str {
    endpoint
        .status
        .as_ref()
        .map_or("", |status| &status.hostname)
}

fn lease_name(hostname: &str) -> String {
    match hostname.strip_prefix("*.") {
        Some(parent) => format!("{}{parent}", PREFIXES[1]),
        None => format!("{}{hostname}", PREFIXES[0]),
    }
}

/// Returns the namespace that has a Lease, and until when, unless that has passed.
fn reservation(lease: Lease) -> Option<(String, Timestamp)> {
    let spec = lease.spec?;
    let end = spec.renew_time?.0.as_second() + i64::from(spec.lease_duration_seconds?);
    let end = Timestamp::from_second(end)
        .ok()
        .filter(|end| *end > clock::now())?;
    Some((spec.holder_identity?, end))
}

impl Names {
    pub(super) fn new(client: Client, leases: Arc<Kind>) -> Self {
        Self {
            client,
            leases,
            claims: Edges::default(),
        }
    }

    fn store(&self) -> &Store {
        self.client.server().store()
    }

    /// Takes a GlobalEndpoint, or its deletion. Returns those that compete for one of its names.
    pub(super) fn see(&self, key: &Key, endpoint: Option<&GlobalEndpoint>) -> BTreeSet<Key> {
        let names: BTreeSet<_> = endpoint
            .iter()
            .flat_map(|endpoint| [endpoint.spec.hostname.as_str(), held_name(endpoint)])
            .filter(|name| !name.is_empty())
            .map(claim)
            .collect();
        let changed = self.claims.set(key, &names);
        changed
            .union(&names)
            .flat_map(|name| self.claims.sources_of(name))
            .collect()
    }

    /// Returns the zone in which a GlobalEndpoint may have its name.
    pub(super) fn zone_for<'a>(
        &self,
        key: &Key,
        endpoint: &GlobalEndpoint,
        zones: &'a Zones,
    ) -> Result<&'a DNSZone, Refusal> {
        match self.zone_without_rivals(endpoint, zones) {
            Ok(_) | Err(Refusal::NoZone) if self.has_rival(key, endpoint, zones) => {
                Err(Refusal::HostnameTaken)
            }
            found => found,
        }
    }

    fn zone_without_rivals<'a>(
        &self,
        endpoint: &GlobalEndpoint,
        zones: &'a Zones,
    ) -> Result<&'a DNSZone, Refusal> {
        let hostname = endpoint.spec.hostname.as_str();
        let current = endpoint.status.as_ref().map_or("", |status| &status.zone);
        let found = zone::find(zones.values(), (endpoint.namespace(), hostname), current);
        if held_name(endpoint) == hostname || !matches!(found, Ok(_) | Err(Refusal::NoZone)) {
            return found;
        }
        let lease = Key::new(
            self.leases.resource(),
            Some(SYSTEM_NAMESPACE),
            &lease_name(hostname),
        );
        let Some((holder, end)) = read(self.store(), &lease).and_then(reservation) else {
            return found;
        };
        let is_holder_barred = matches!(
            zone::find(zones.values(), (&holder, hostname), ""),
            Err(Refusal::NamespaceNotAllowed(_))
        );
        if holder == endpoint.namespace() || is_holder_barred {
            return found;
        }
        Err(Refusal::HostnameReserved(end))
    }

    /// Returns whether another GlobalEndpoint has a better claim to the name: it holds the name, or else it is older.
    fn has_rival(&self, key: &Key, endpoint: &GlobalEndpoint, zones: &Zones) -> bool {
        let name = &endpoint.spec.hostname;
        let rank = |key: &Key, claimant: &GlobalEndpoint| {
            (
                held_name(claimant) != name,
                claimant.metadata.creation_timestamp.clone(),
                key.clone(),
            )
        };
        let others = self.claims.sources_of(&claim(name));
        others.iter().filter(|other| *other != key).any(|other| {
            let Some(rival) = read::<GlobalEndpoint>(self.store(), other) else {
                return false;
            };
            let may_have = rival.spec.hostname == *name
                && rival.metadata.deletion_timestamp.is_none()
                && matches!(
                    self.zone_without_rivals(&rival, zones),
                    Ok(_) | Err(Refusal::NoZone)
                );
            (may_have || held_name(&rival) == name) && rank(other, &rival) < rank(key, endpoint)
        })
    }

    /// Keeps a name for the namespace that is about to give it up.
    pub(super) async fn reserve(&self, hostname: &str, namespace: &str) -> Result<(), StatusError> {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": lease_name(hostname)},
            "spec": {"holderIdentity": namespace, "leaseDurationSeconds": RESERVATION_SECONDS, "renewTime": MicroTime(clock::now())},
        });
        let applied = self
            .client
            .apply(&self.leases, Some(SYSTEM_NAMESPACE), lease, None, true);
        applied.await.map(drop)
    }

    /// Deletes the Leases that have ended, until the task is aborted.
    pub(super) async fn sweep(&self) {
        let scope = Scope::namespace(self.leases.resource(), SYSTEM_NAMESPACE);
        let is_reservation = |name: &str| PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        loop {
            tokio::time::sleep(SWEEP_PERIOD).await;
            let listing = self.store().list(&scope, &ListQuery::default(), &|lease| {
                is_reservation(lease.key.name())
            });
            for stored in listing.map_or_default(|listing| listing.objects) {
                if serde_json::from_slice(&stored.json)
                    .ok()
                    .and_then(reservation)
                    .is_some()
                {
                    continue;
                }
                let unchanged = Preconditions {
                    uid: None,
                    resource_version: Some(stored.revision.0.to_string()),
                };
                let deleted = self.client.delete(
                    &self.leases,
                    Some(SYSTEM_NAMESPACE),
                    stored.key.name(),
                    &unchanged,
                );
                if let Err(failure) = deleted.await {
                    tracing::debug!(error = %failure.message, "failed to delete the Lease of a host name");
                }
            }
        }
    }
}
