//! Compares the cluster's records with the member, round after round. It drops what is gone or managed again, and it deletes a single
//! writer that a restore of the member has brought back.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_shared::{
    names::execution_namespace,
    record::{MemberObject, Outcome, WorkRecord, WorkRecordSpec},
};
use serde_json::{Value, json};
use tokio::{sync::watch, time::Instant};

use super::gate::Gate;
use crate::{
    client::{ApiClient, RequestError},
    clock,
    deliver::{
        member::rest,
        object::{
            last_apply::LastApply,
            ownership::{belongs_to, is_managed},
            tombstone,
        },
        reconcile::{
            reconciler::Reconciler,
            record::{collection, path},
        },
    },
    metrics::Metrics,
    status::watchers::{ClusterState, DiscoveryState},
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};

/// The time between two requests to the member.
const REQUEST_PAUSE: Duration = Duration::from_millis(100);
/// The least time from one round to the next. It grows with the records, so that the mean load is at most one request a second.
const ROUND_PERIOD: Duration = Duration::from_secs(15);
/// How long a record is kept for its deletion or its mounted claims alone. Otherwise each name that was ever used would leave one.
const RETENTION_SECONDS: i64 = 30 * 24 * 3600;

type Records = BTreeMap<String, WorkRecord>;

struct RecordSink {
    records: watch::Sender<Records>,
    listed: Records,
}

impl Sink<WorkRecord> for RecordSink {
    async fn take(&mut self, event: Event<WorkRecord>) {
        match event {
            Event::Restart => self.listed.clear(),
            Event::Listed(record) => {
                self.listed.insert(record.name().to_owned(), record);
            }
            Event::Synced => {
                self.records.send_replace(std::mem::take(&mut self.listed));
            }
            Event::Changed(record) => self.records.send_modify(|records| {
                records.insert(record.name().to_owned(), record);
            }),
            Event::Deleted(record) => self.records.send_modify(|records| {
                records.remove(record.name());
            }),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch WorkRecords");
    }
}

pub(crate) struct Keeper {
    pub control: ApiClient,
    pub member: ApiClient,
    pub served: watch::Receiver<DiscoveryState>,
    pub cluster: watch::Receiver<ClusterState>,
}

impl Keeper {
    /// Runs until its task is aborted.
    pub(crate) async fn run(self, cluster_name: String, metrics: Metrics) {
        let (records, known) = watch::channel(Records::new());
        let target = WatchTarget {
            path: collection(&execution_namespace(&cluster_name)),
            selector: String::new(),
        };
        let sink = RecordSink {
            records,
            listed: Records::new(),
        };
        tokio::join!(
            list_and_watch(self.control.clone(), target, metrics, sink),
            self.check_in_rounds(known)
        );
    }

    async fn check_in_rounds(&self, mut known: watch::Receiver<Records>) {
        let mut served = self.served.clone();
        while served.wait_for(|served| served.known).await.is_ok()
            && known.wait_for(|records| !records.is_empty()).await.is_ok()
        {
            let started = Instant::now();
            let mut records = Vec::from_iter(known.borrow().values().cloned());
            // A second writer does harm with each second, and a member is most often restored to shortly before.
            records.sort_by_key(|record| {
                std::cmp::Reverse((record.spec.single_writer, record.spec.revision))
            });
            for record in &records {
                if let Err(failure) = self.check(record).await {
                    tracing::debug!(record = record.name(), error = %failure, "failed to check a WorkRecord");
                }
            }
            let requests = records
                .iter()
                .map(|record| request_count(&record.spec))
                .sum();
            tokio::time::sleep_until(started + ROUND_PERIOD.max(Duration::from_secs(requests)))
                .await;
        }
    }

    async fn read(&self, object: &MemberObject) -> Result<Option<Value>, RequestError> {
        tokio::time::sleep(REQUEST_PAUSE).await;
        let catalogue = Arc::clone(&self.served.borrow().catalogue);
        rest::find(&self.member, &catalogue, &object.into()).await
    }

    /// Returns those of some objects that the member has in a state that `counts`.
    async fn existing(
        &self,
        objects: &[MemberObject],
        counts: fn(&Value) -> bool,
    ) -> Result<Vec<MemberObject>, RequestError> {
        let mut existing = Vec::new();
        for object in objects {
            if self.read(object).await?.as_ref().is_some_and(counts) {
                existing.push(object.clone());
            }
        }
        Ok(existing)
    }

    async fn check(&self, record: &WorkRecord) -> Result<(), RequestError> {
        let mut spec = record.spec.clone();
        match self.read(&spec.object).await? {
            None => spec.outcome = Some(Outcome::Deleted),
            Some(live) if belongs_to(&live, record.namespace(), record.name()) => {
                // A later Work has the object, with its claims.
                if tombstone::revision(&live) > spec.revision.unsigned_abs() {
                    return self.delete(record).await;
                }
                if spec.single_writer {
                    self.delete_again(record, &live).await?;
                }
            }
            Some(_) => {}
        }
        let ended_at = spec.ended_at.as_ref().map_or(0, |time| time.0.as_second());
        if clock::now().as_second() - ended_at > RETENTION_SECONDS {
            spec.single_writer = false;
            spec.mounted_claims.clear();
        }
        spec.claims = self
            .existing(&spec.claims, |claim| !is_managed(claim))
            .await?;
        spec.mounted_claims = self.existing(&spec.mounted_claims, |_| true).await?;
        if !spec.is_needed() {
            return self.delete(record).await;
        }
        if spec != record.spec {
            let patch = json!([
                {"op": "test", "path": "/spec/revision", "value": spec.revision},
                {"op": "replace", "path": "/spec", "value": spec},
            ]);
            self.control
                .json_patch(&path(record.namespace(), record.name()), &patch)
                .await?;
        }
        Ok(())
    }

    /// Deletes a record, unless the end of a later Work has replaced it since it was read.
    async fn delete(&self, record: &WorkRecord) -> Result<(), RequestError> {
        let options =
            json!({"preconditions": {"resourceVersion": record.metadata.resource_version}});
        self.control
            .delete(&path(record.namespace(), record.name()), &options)
            .await
    }

    /// Deletes a single writer that is back from before its deletion, as a kubelet that returns ends a pod that was deleted meanwhile.
    async fn delete_again(&self, record: &WorkRecord, live: &Value) -> Result<(), RequestError> {
        let gate = Gate::of(&self.cluster.borrow().cluster);
        // The revisions of another control plane say nothing.
        let is_foreign = LastApply::of(live).is_some_and(|applied| applied.cluster != gate.uid);
        if gate.is_paused || is_foreign {
            return Ok(());
        }
        let reconciler = Reconciler {
            unreported: Vec::new(),
            control: self.control.clone(),
            member: self.member.clone(),
            catalogue: Arc::clone(&self.served.borrow().catalogue),
            may_remove: true,
            may_prune: true,
            diagnose: false,
            cluster_uid: gate.uid,
            is_paused: false,
            namespace: None,
            fight: None,
            awaited_workload: None,
            data_owners: None,
        };
        // A round may take minutes, in which a user may have given the record up.
        let stored: Option<WorkRecord> = self
            .control
            .find(&path(record.namespace(), record.name()))
            .await?;
        if stored.is_none_or(|stored| stored.spec.revision != record.spec.revision) {
            return Ok(());
        }
        // A Work that has returned adopts the object.
        if reconciler
            .find_work(record.namespace(), record.name())
            .await?
            .is_none()
        {
            let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
            tracing::info!(
                record = record.name(),
                "deleting a single writer that a restore of the member has brought back"
            );
            reconciler
                .try_remove_restored(&(&record.spec.object).into(), uid)
                .await;
        }
        Ok(())
    }
}

fn request_count(spec: &WorkRecordSpec) -> u64 {
    1 + (spec.claims.len() + spec.mounted_claims.len()) as u64
}
