//! Measures the checks of the clusters that have a change, and dry-runs a revision in the clusters that have yet to get it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_api::{loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::{rollouts, upgrades},
    clock,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue, off_worker_thread};
use evenkeel_shared::{
    gates::preflight::{PreflightResult, PreflightStatus},
    substitution::Variable,
};
use evenkeel_stages::{
    checks::{self, Check},
    query::{self, Values},
};
use evenkeel_store::{Key, ListQuery, Scope, Store};
use futures::{StreamExt as _, future::join_all, stream};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::json;

use super::{
    change::{Change, Participant, Progress},
    dry_run,
    exchange::Exchange,
    providers::Providers,
};
use crate::propagation::Scheduler;

/// The time after which a dry run that was not accepted is made again.
const PREFLIGHT_PERIOD: Duration = Duration::from_secs(30);
/// The time after which a cluster that is not Ready, or a template that cannot be read, is looked at again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The clusters that one preflight asks at a time.
const MAX_DRY_RUNS: usize = 256;
/// The attempts to write a status that its planner writes too.
const MAX_ATTEMPTS: usize = 20;

pub(super) struct Controller {
    pub store: Store,
    pub client: Client,
    pub scheduler: Arc<Scheduler>,
    pub exchange: Arc<Exchange>,
    pub providers: Providers,
}

/// The answer to one check in one cluster.
type Measured<'a> = (&'a Check, &'a str, Result<String, String>);

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "gates";
    // A reconcile mostly waits for answers.
    const CONCURRENCY: usize = 512;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let queue = WorkQueue::default();
        let resources = [
            rollouts::rollouts(true),
            rollouts::rollouts(false),
            upgrades::resource(),
            upgrades::agent_resource(),
        ];
        for resource in resources.clone() {
            let queue = queue.clone();
            runtime
                .watch(resource, move |event| queue.add(event.object.key.clone()))
                .await;
        }
        let (store, changes) = (self.store.clone(), queue.clone());
        let strategy_changed = move |event: &evenkeel_store::Event| {
            let strategy = rollouts::strategy(&store, event.object.key.name())
                .ok()
                .flatten();
            for resource in resources
                .iter()
                .filter(|_| strategy.as_ref().is_some_and(|one| one.has_gates()))
            {
                let all = store.list(
                    &Scope::all(resource.clone()),
                    &ListQuery::default(),
                    &|_| true,
                );
                changes.add_all(
                    all.iter()
                        .flat_map(|all| &all.objects)
                        .map(|one| one.key.clone()),
                );
            }
        };
        runtime
            .watch(rollouts::strategies(), strategy_changed)
            .await;
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        let Some(change) = Change::read(&self.store, &key) else {
            return ReconcileResult::Done;
        };
        let ((measured, next), (tried, retry)) = if change.has_opened_stage {
            (self.measure(&change).await, (Vec::new(), None))
        } else {
            ((Vec::new(), None), Box::pin(self.preflight(&change)).await)
        };
        let is_news =
            !measured.is_empty() || tried.iter().any(|one| !change.preflight.contains(one));
        if is_news
            && let Err(failure) = Box::pin(self.record(&key, &change, &measured, &tried)).await
        {
            tracing::warn!(error = %failure.message, "failed to record what the gates have found");
            return ReconcileResult::Failed;
        }
        next.or(retry)
            .map_or(ReconcileResult::Done, ReconcileResult::RequeueAfter)
    }
}

impl Controller {
    /// Measures the checks that are due. Also returns the time until the next of the others.
    async fn measure<'a>(&self, change: &'a Change) -> (Vec<Measured<'a>>, Option<Duration>) {
        let now = clock::now();
        let unwatched = change.unwatched();
        let mut due = Vec::new();
        let mut waits = Vec::new();
        for cluster in &change.clusters {
            let since = match cluster.progress {
                Progress::Soaking(since) => since,
                // A check that is added or edited after the soak is measured at once.
                Progress::Passed if !unwatched.contains(cluster.name.as_str()) => {
                    Some(Timestamp::UNIX_EPOCH)
                }
                _ => continue,
            };
            let is_ready = self
                .exchange
                .fleet
                .get(&cluster.name)
                .is_some_and(|summary| summary.view.ready);
            for check in change
                .strategy
                .checks_of(&cluster.stage, &cluster.stands_in_for)
            {
                match check.due_in(&change.checks, (&cluster.name, change.revision), since, now) {
                    // The metrics of a dead cluster say nothing about the change.
                    Some(0) if !is_ready => waits.push(RETRY_DELAY),
                    Some(0) => due.push((check, cluster)),
                    left => waits.extend(left.map(|left| Duration::from_secs(left.unsigned_abs()))),
                }
            }
        }
        if !due.is_empty()
            && change
                .template
                .as_ref()
                .is_some_and(|one| !self.scheduler.runs_pods(one))
        {
            return (Vec::new(), None);
        }
        let answers = due.into_iter().map(|(check, cluster)| async move {
            (
                check,
                cluster.name.as_str(),
                self.ask(change, check, cluster).await,
            )
        });
        let answers: Vec<_> = answers.collect();
        (join_all(answers).await, waits.into_iter().min())
    }

    /// Returns the value of a check in one cluster, or why there is none.
    async fn ask(
        &self,
        change: &Change,
        check: &Check,
        cluster: &Participant,
    ) -> Result<String, String> {
        let query = self.query(change, check, cluster)?;
        let sample = self
            .providers
            .query(
                (&self.store, &self.exchange),
                &check.spec.provider,
                &cluster.name,
                query,
            )
            .await?;
        checks::value_of(sample, cluster.came, clock::now())
    }

    /// Returns the query of a check about one cluster.
    fn query(
        &self,
        change: &Change,
        check: &Check,
        cluster: &Participant,
    ) -> Result<String, String> {
        let summary = self.exchange.fleet.get(&cluster.name);
        let value = |variable: Variable<'_>| {
            let (view, annotations) = summary.as_ref().map(|one| (&one.view, &one.annotations))?;
            match variable {
                Variable::Name => Some(&view.name),
                Variable::Region => Some(&view.region),
                Variable::Provider => Some(&view.provider),
                Variable::Label(key) => view.labels.get(key),
                Variable::Annotation(key) => annotations.get(key),
            }
            .cloned()
        };
        let values = Values {
            workload: change
                .template
                .as_ref()
                .map(|one| (&*one.namespace, &*one.name)),
            cluster: &value,
            stage: &change.names(|one| {
                one.stage == cluster.stage
                    && matches!(one.progress, Progress::Soaking(_) | Progress::Passed)
            }),
            stable: &change
                .names(|one| matches!(one.progress, Progress::Pending(true) | Progress::Unchanged)),
        };
        query::render(&check.spec.query, &values)
    }

    /// Makes the dry runs that have not been accepted yet. Also returns when to make them again.
    async fn preflight(&self, change: &Change) -> (Vec<PreflightStatus>, Option<Duration>) {
        let known: BTreeMap<_, _> = (change.preflight.iter())
            .filter(|one| one.revision == change.revision)
            .map(|one| (one.cluster.as_str(), one))
            .collect();
        let has_said = |name: &str, result| {
            known
                .get(name)
                .is_some_and(|one| one.result == Some(result))
        };
        let open = change.names(|one| {
            matches!(one.progress, Progress::Pending(_))
                && !has_said(&one.name, PreflightResult::Accepted)
        });
        let Some(template) = (change.template.as_ref())
            .filter(|_| change.strategy.has_preflight && !open.is_empty())
        else {
            return (Vec::new(), None);
        };
        let open: Vec<_> = open.into_iter().map(str::to_owned).collect();
        let manifests = off_worker_thread(|| {
            self.scheduler
                .manifests_of_revision(template, change.revision, &open)
        });
        let delay = if manifests.len() < open.len() {
            RETRY_DELAY
        } else {
            PREFLIGHT_PERIOD
        };
        let dry_runs = manifests
            .into_iter()
            .map(|(cluster, manifests)| async move {
                let findings = dry_run(
                    manifests,
                    |_, _| false,
                    |question| self.exchange.ask(&cluster, question),
                )
                .await;
                let worst = findings
                    .into_iter()
                    .rev()
                    .max_by_key(|one| one.result.clone())
                    .unwrap_or_default();
                let is_named = !worst.object.is_empty() && !worst.message.is_empty();
                PreflightStatus {
                    message: if is_named {
                        format!("{}: {}", worst.object, worst.message)
                    } else {
                        worst.message
                    },
                    cluster,
                    revision: change.revision,
                    result: worst.result,
                }
            });
        let dry_runs: Vec<_> = dry_runs.collect();
        let mut tried: Vec<_> = stream::iter(dry_runs)
            .buffer_unordered(MAX_DRY_RUNS)
            .collect()
            .await;
        // A member that cannot answer has not taken its rejection back.
        tried.retain(|one| {
            one.result != Some(PreflightResult::Unchecked)
                || !has_said(&one.cluster, PreflightResult::Rejected)
        });
        (tried, Some(delay))
    }

    /// Adds the findings about a change to its status, unless another has taken its place.
    async fn record(
        &self,
        key: &Key,
        asked: &Change,
        measured: &[Measured<'_>],
        tried: &[PreflightStatus],
    ) -> Result<(), StatusError> {
        let table = self.client.server().registry().table();
        let kind = (table.find_resource(&key.resource)).ok_or_else(StatusError::unknown_path)?;
        let is_same = |change: &Change| {
            change.revision == asked.revision
                && change.object["metadata"]["uid"] == asked.object["metadata"]["uid"]
        };
        let mut attempts = 1;
        while let Some(mut change) = Change::read(&self.store, key).filter(is_same) {
            let mut records = std::mem::take(&mut change.checks);
            let mut answers = std::mem::take(&mut change.preflight);
            for (check, cluster, answer) in measured {
                check.record(
                    &mut records,
                    (cluster, change.revision),
                    answer.as_deref().map_err(String::as_str),
                    clock::now(),
                );
            }
            let unwatched = change.unwatched();
            records.retain(|record| !unwatched.contains(record.cluster.as_str()));
            checks::trim(&mut records);
            answers.retain(|known| tried.iter().all(|one| one.cluster != known.cluster));
            answers.extend_from_slice(tried);
            answers.sort_by(|a, b| a.cluster.cmp(&b.cluster));
            change.object["status"]["checks"] = json!(records);
            let written = if change.template.is_some() {
                change.object["status"]["preflight"] = json!(answers);
                self.client
                    .replace(kind, key.namespace(), change.object)
                    .await
            } else {
                self.client.replace_status(kind, None, change.object).await
            };
            match written {
                Err(failure) if failure.code == StatusCode::CONFLICT && attempts < MAX_ATTEMPTS => {
                    attempts += 1;
                }
                written => return written,
            }
        }
        Ok(())
    }
}
