//! Writes one DNSEndpoint for each GlobalEndpoint. It is an ordinary template, which a policy delivers to the member that runs
//! external-dns. external-dns confirms it by its `status.observedGeneration`.

use std::sync::Arc;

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
use evenkeel_store::{Key, Resource, Store};
use evenkeel_traffic::{input::Failure, zone::Output};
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
    scheduler: &'a Scheduler,
    kind: Arc<Kind>,
    zone: &'a DNSZone,
    namespace: &'a str,
}

pub(super) async fn publish(objects: &Objects<'_>, jobs: &[Job]) -> Vec<Outcome> {
    let each: Vec<_> = jobs.iter().map(|job| objects.publish(job)).collect();
    stream::iter(each).buffered(MAX_WRITES).collect().await
}

fn refused(failure: StatusError) -> Failure {
    Failure::Provider(format!(
        "the DNSEndpoint cannot be written: {}",
        { failure }.message
    ))
}

impl<'a> Objects<'a> {
    pub(super) fn new(
        (store, client): (&'a Store, &'a Client),
        scheduler: &'a Scheduler,
        zone: &'a DNSZone,
    ) -> Result<Self, String> {
        let namespace = zone
            .spec
            .external_dns
            .as_ref()
            .map_or("", |one| &one.namespace);
        let kind = client
            .server()
            .registry()
            .table()
            .find_kind("externaldns.k8s.io", "DNSEndpoint")
            .cloned();
        let kind = kind
            .ok_or("the control plane lacks external-dns's CRD dnsendpoints.externaldns.k8s.io")?;
        (store.get(&Key::new(Resource::new("", "namespaces"), None, namespace)))
            .ok_or_else(|| format!("the namespace {namespace} does not exist"))?;
        Ok(Self {
            store,
            client,
            scheduler,
            kind,
            zone,
            namespace,
        })
    }

    async fn publish(
        &self,
        Job {
            endpoint,
            hostname,
            order,
            ..
        }: &Job,
    ) -> Outcome {
        let (namespace, own) = (endpoint.namespace().unwrap_or_default(), endpoint.name());
        let name = Some(format!("{namespace}.{own}")).filter(|name| names::is_valid(name));
        let name =
            name.unwrap_or_else(|| names::unique_name(GROUP, "GlobalEndpoint", namespace, own));
        let (key, owner) = (
            Key::new(self.kind.resource(), Some(self.namespace), &name),
            format!("{namespace}/{own}"),
        );
        let stored: Option<Value> = read(self.store, &key);
        let is_foreign = stored
            .as_ref()
            .is_some_and(|one| one["metadata"]["annotations"][OWNER_ANNOTATION] != owner);
        let spec = order.records.to_dns_endpoint(Output {
            zone: Some(self.zone),
            hostname,
        });
        let unread = Failure::Unread(format!("{}/{name}", self.namespace));
        match stored {
            Some(stored) if order.records.is_empty() && !is_foreign => {
                let preconditions = Preconditions {
                    uid: stored["metadata"]["uid"].as_str().map(str::to_owned),
                    resource_version: None,
                };
                self.client
                    .delete(&self.kind, key.namespace(), &name, &preconditions)
                    .await
                    .map_err(refused)?;
                Err(unread)
            }
            None if order.records.is_empty() => {
                let copies = self.scheduler.copies(&key);
                (copies.works.is_empty() && !copies.is_being_deleted)
                    .then_some(false)
                    .ok_or(unread)
            }
            _ if order.records.is_empty() => Ok(false),
            _ if is_foreign => Err(Failure::Foreign),
            Some(stored) if stored["spec"] == spec => {
                self.is_read(&key, &stored).then_some(false).ok_or(unread)
            }
            _ if !order.may_write => Err(Failure::Differs),
            Some(mut stored) => {
                stored["spec"] = spec;
                self.client
                    .replace(&self.kind, key.namespace(), stored)
                    .await
                    .map_err(refused)?;
                Err(unread)
            }
            None => {
                let zone = format!("{:.63}", self.zone.name());
                let labels = json!({ZONE_LABEL: zone.trim_end_matches(['.', '-'])});
                let object = json!({"metadata": {"name": name, "labels": labels, "annotations": {OWNER_ANNOTATION: owner}}, "spec": spec});
                self.client
                    .add(&self.kind, key.namespace(), object)
                    .await
                    .map_err(refused)?;
                Err(unread)
            }
        }
    }

    /// Returns whether external-dns has read the present spec: in a member, or else in the control plane itself.
    fn is_read(&self, key: &Key, object: &Value) -> bool {
        let works = self.scheduler.copies(key).works;
        if works.is_empty() {
            return object["status"]["observedGeneration"] == object["metadata"]["generation"];
        }
        // The agent, which knows the generation in its member, reports an object as unhealthy until its status has caught up.
        let is_healthy = |work: &Work| {
            (work.status.iter().flat_map(|one| &one.manifest_statuses))
                .all(|one| one.health == Some(Health::Healthy))
        };
        works.values().any(|work| {
            (work.spec.workload.manifests.iter()).all(|manifest| manifest["spec"] == object["spec"])
                && work.is_applied()
                && is_healthy(work)
                && reported_status(work).is_some_and(|status| status["observedGeneration"].is_i64())
        })
    }
}
