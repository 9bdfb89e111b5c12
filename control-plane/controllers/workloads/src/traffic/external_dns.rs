//! Writes one DNSEndpoint for each GlobalEndpoint. It is an ordinary template, which a policy delivers to the member that runs
//! external-dns. external-dns sets its `status.observedGeneration` before it writes anything, so that confirms no record.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_planner::observe::reports::reported_status;
use evenkeel_shared::{
    names,
    traffic::{DNSZone, GROUP},
    work::{Health, Work},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use evenkeel_traffic::{evidence::Failure, zone::Output};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::{
    orders::{Job, Outcome},
    read,
};
use crate::propagation::Scheduler;

/// On a DNSEndpoint: the namespace and the name of its GlobalEndpoint.
const OWNER_ANNOTATION: &str = "traffic.evenkeel.io/owner";
/// On a DNSEndpoint: the name of its DNSZone, by which a policy can select it.
const ZONE_LABEL: &str = "traffic.evenkeel.io/zone";
/// The writes that share a commit.
const MAX_WRITES: usize = 64;

/// The DNSEndpoints of one zone.
pub(super) struct Objects<'a> {
    store: &'a Store,
    client: &'a Client,
    kind: Arc<Kind>,
    zone: &'a DNSZone,
    namespace: &'a str,
}

fn refused(failure: &StatusError) -> Failure {
    Failure::Provider(format!(
        "the DNSEndpoint cannot be written: {}",
        failure.message
    ))
}

fn owner_of(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][OWNER_ANNOTATION].as_str()
}

impl<'a> Objects<'a> {
    pub(super) fn new(client: &'a Client, zone: &'a DNSZone) -> Result<Self, String> {
        let store = client.server().store();
        let namespace = zone
            .spec
            .external_dns
            .as_ref()
            .map_or("", |output| &output.namespace);
        let table = client.server().registry().table();
        let Some(kind) = table.find_kind("externaldns.k8s.io", "DNSEndpoint") else {
            return Err(
                "the control plane lacks external-dns's CRD dnsendpoints.externaldns.k8s.io"
                    .to_owned(),
            );
        };
        if store
            .get(&Key::new(Resource::new("", "namespaces"), None, namespace))
            .is_none()
        {
            return Err(format!("the namespace {namespace} does not exist"));
        }
        Ok(Self {
            store,
            client,
            kind: Arc::clone(kind),
            zone,
            namespace,
        })
    }

    fn zone_label(&self) -> String {
        format!("{:.63}", self.zone.name())
            .trim_end_matches(['.', '-'])
            .to_owned()
    }

    /// Returns the name and the GlobalEndpoint of each DNSEndpoint that was written for the zone.
    pub(super) fn marked_names(&self) -> BTreeSet<(String, String)> {
        let scope = Scope::namespace(self.kind.resource(), self.namespace);
        let listing = self.store.list(&scope, &ListQuery::default(), &|_| true);
        let mut marked = BTreeSet::new();
        for stored in listing.map_or_default(|listing| listing.objects) {
            let object: Value = serde_json::from_slice(&stored.json).unwrap_or_default();
            if object["metadata"]["labels"][ZONE_LABEL] == self.zone_label()
                && let Some(owner) = owner_of(&object)
                && let Some(hostname) = object["spec"]["endpoints"][0]["dnsName"].as_str()
            {
                marked.insert((hostname.to_owned(), owner.to_owned()));
            }
        }
        marked
    }

    pub(super) async fn publish(&self, scheduler: &Scheduler, jobs: &[Job]) -> Vec<Outcome> {
        let each: Vec<_> = jobs.iter().map(|job| self.write(scheduler, job)).collect();
        stream::iter(each)
            .buffered(MAX_WRITES)
            .map(Outcome::from)
            .collect()
            .await
    }

    /// Succeeds if the rest is up to external-dns's provider.
    async fn write(&self, scheduler: &Scheduler, job: &Job) -> Result<(), Failure> {
        let namespace = job.endpoint.namespace().unwrap_or_default();
        let mut name = format!("{namespace}.{}", job.endpoint.name());
        if !names::is_valid(&name) {
            name = names::unique_name(GROUP, "GlobalEndpoint", namespace, job.endpoint.name());
        }
        let key = Key::new(self.kind.resource(), Some(self.namespace), &name);
        let owner = &*job.endpoint.path;
        let stored: Option<Value> = read(self.store, &key);
        let is_foreign = stored
            .as_ref()
            .is_some_and(|object| owner_of(object) != Some(owner));
        if job.order.records.is_empty() {
            if let Some(stored) = stored.filter(|_| !is_foreign) {
                let preconditions = Preconditions {
                    uid: stored["metadata"]["uid"].as_str().map(str::to_owned),
                    resource_version: None,
                };
                let deleted =
                    self.client
                        .delete(&self.kind, key.namespace(), &name, &preconditions);
                deleted.await.map_err(|failure| refused(&failure))?;
            }
            return Ok(());
        }
        if is_foreign {
            return Err(Failure::Foreign);
        }
        if !job.order.may_write {
            return Ok(());
        }
        let spec = job.order.records.to_dns_endpoint(Output {
            zone: Some(self.zone),
            hostname: &job.hostname,
        });
        let written = match stored {
            Some(stored) if stored["spec"] == spec && is_read(scheduler, &key, &stored) => {
                return Ok(());
            }
            Some(stored) if stored["spec"] == spec => Ok(()),
            Some(mut stored) => {
                stored["spec"] = spec;
                self.client
                    .replace(&self.kind, key.namespace(), stored)
                    .await
            }
            None => {
                let metadata = json!({"name": name, "labels": {ZONE_LABEL: self.zone_label()}, "annotations": {OWNER_ANNOTATION: owner}});
                let object = json!({"metadata": metadata, "spec": spec});
                self.client.add(&self.kind, key.namespace(), object).await
            }
        };
        written.map_err(|failure| refused(&failure))?;
        Err(Failure::Unread(key.path.to_string()))
    }
}

/// Returns whether external-dns has read the present spec: in a member, or else in the control plane itself.
fn is_read(scheduler: &Scheduler, key: &Key, object: &Value) -> bool {
    let works = scheduler.live_works(key);
    if works.is_empty() {
        return object["status"]["observedGeneration"] == object["metadata"]["generation"];
    }
    // The agent, which knows the generation in its member, reports an object as unhealthy until its status has caught up.
    let is_healthy = |work: &Work| {
        let mut statuses = work
            .status
            .iter()
            .flat_map(|status| &status.manifest_statuses);
        statuses.all(|status| status.health == Some(Health::Healthy))
    };
    works.values().any(|work| {
        work.spec
            .workload
            .manifests
            .iter()
            .all(|manifest| manifest["spec"] == object["spec"])
            && work.is_applied()
            && is_healthy(work)
            && reported_status(work).is_some_and(|status| status["observedGeneration"].is_i64())
    })
}
