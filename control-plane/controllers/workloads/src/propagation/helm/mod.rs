//! Keeps the install hooks of Helm's releases, and runs them in the clusters that get a release later.
//!
//! [`index`] follows the bindings, [`keep`] takes the hooks into our [record](records), and the planner says what a cluster is to run next.

mod index;
mod keep;
mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::{
    hook_runs::{Installation, Progress},
    memory::TrackedWork,
    objects::{
        binding::is_placed_in,
        hooks::{KeptHooks, ReleaseId},
    },
    observe::holds,
    relations::Source as _,
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue, off_worker_thread};
use evenkeel_shared::names;
use evenkeel_store::{Event, Key, Object};
use serde_json::json;

use self::{index::Member, records::HelmRecord};
pub(super) use self::{index::Releases, records::KeptHooksCache};
use super::{Scheduler, decode};

/// How often a release is looked at while a cluster runs its hooks, and while all that wait are failed, held or away.
const RUNNING_PERIOD: Duration = Duration::from_millis(500);
const WAITING_PERIOD: Duration = Duration::from_secs(5);

type Members = BTreeMap<Key, Arc<Member>>;

pub struct Controller {
    scheduler: Arc<Scheduler>,
    client: Client,
}

/// The writes to Works that follow the record's, each with its cluster.
#[derive(Default)]
struct Writes {
    created: Vec<(String, TrackedWork)>,
    deleted: Vec<(String, String)>,
    again_after: Option<Duration>,
}

impl Writes {
    fn look_again(&mut self, after: Duration) {
        self.again_after = Some(self.again_after.map_or(after, |known| known.min(after)));
    }
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ReleaseId;
    const NAME: &'static str = "helm_hooks";
    const CONCURRENCY: usize = 4;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<ReleaseId> {
        let queue = self.scheduler.releases.queue.clone();
        let changed = queue.clone();
        let secret_changed =
            move |event: &Event| changed.add_all(records::release_of(&event.object));
        runtime.watch(records::secrets(), secret_changed).await;
        queue
    }

    async fn reconcile(&self, release: ReleaseId) -> ReconcileResult {
        // A release whose objects are not all known yet would seem to have left its clusters.
        if !self.scheduler.is_synced() {
            return ReconcileResult::RequeueAfter(RUNNING_PERIOD);
        }
        match self.reconcile_release(&release).await {
            Ok(None) => ReconcileResult::Done,
            Ok(Some(after)) => ReconcileResult::RequeueAfter(after),
            Err(failure) => {
                tracing::warn!(?release, error = %failure.message, "failed to run the hooks of a Helm release");
                ReconcileResult::Failed
            }
        }
    }
}

impl Controller {
    pub fn new(scheduler: Arc<Scheduler>, client: Client) -> Self {
        Self { scheduler, client }
    }

    async fn reconcile_release(
        &self,
        release: &ReleaseId,
    ) -> Result<Option<Duration>, StatusError> {
        let Scheduler {
            inputs, releases, ..
        } = &*self.scheduler;
        let store = &inputs.store;
        let stored = store.get(&records::own_key(release));
        let before = stored
            .as_deref()
            .and_then(records::decode)
            .unwrap_or_else(|| KeptHooks {
                release: release.clone(),
                ..KeptHooks::default()
            });
        let mut kept = before.clone();
        let record = HelmRecord::latest(store, release);
        let status = record.as_ref().map_or("uninstalled", HelmRecord::status);
        releases.set_pending(release, status.starts_with("pending"));
        let mut taken = Vec::new();
        if let Some(record) = &record {
            let sightings = releases.sightings_since(record.0.created);
            // A revision without any hook drops those that are kept.
            let is_new = stored
                .as_ref()
                .is_some_and(|stored| stored.revision < record.0.revision);
            if is_new || !sightings.is_empty() {
                let author = index::author_of(store, &record.0);
                taken = off_worker_thread(|| {
                    keep::keep_hooks(&mut kept, record, author.as_deref(), &sightings)
                });
            }
        } else {
            kept.hooks.clear();
            kept.former.clear();
        }
        if stored.is_none() && kept.hooks.is_empty() {
            return Ok(None);
        }
        let members = releases.members(release);
        let writes = self.plan(&mut kept, &members, status);
        // The record comes first. A hook's Work is the only other evidence that it has run, and no Work may exist unknown to the record.
        self.store_record(&kept, &before, stored.as_deref()).await?;
        releases.forget_sightings(&taken);
        if kept.hooks != before.hooks || kept.failed != before.failed {
            self.scheduler.queue.add_all(members.into_keys());
        }
        self.write_works(&writes).await?;
        Ok(writes.again_after)
    }

    /// Advances the hooks in each cluster that has the release or a Work of a hook.
    fn plan(&self, kept: &mut KeptHooks, members: &Members, status: &str) -> Writes {
        let inputs = &self.scheduler.inputs;
        let wanted: BTreeSet<&String> = members
            .values()
            .flat_map(|member| &member.clusters)
            .collect();
        let mut writes = Writes::default();
        for cluster in kept.installed_in.clone() {
            if wanted.contains(&cluster) {
                continue;
            }
            // A cluster that is chosen again before its objects have gone has lost nothing.
            if members.keys().any(|key| inputs.has_work(key, &cluster)) {
                writes.look_again(WAITING_PERIOD);
                continue;
            }
            kept.installed_in.remove(&cluster);
            for ran_in in kept
                .hooks
                .iter_mut()
                .flat_map(|hook| hook.ran_in.values_mut())
            {
                ran_in.remove(&cluster);
            }
        }
        kept.installed_in.extend(wanted.iter().copied().cloned());
        let before = kept.clone();
        let hooks = before.claimed(|info| inputs.policies_for(info));
        let clusters: BTreeSet<&String> = before
            .works
            .keys()
            .chain(before.failed.keys())
            .chain(wanted.iter().copied())
            .collect();
        for name in clusters {
            let work =
                |work: &str| decode(&inputs.store.get(&inputs.work_key(name, work))?.json).ok();
            let mut existing = kept.works.remove(name).unwrap_or_default();
            existing.retain(|work| inputs.store.get(&inputs.work_key(name, work)).is_some());
            kept.failed.remove(name);
            let Some(cluster) = inputs.cluster(name) else {
                continue;
            };
            let mut progress = Progress {
                is_done: true,
                ..Progress::default()
            };
            if wanted.contains(name) && status != "uninstalling" {
                let installation = Installation {
                    source: inputs,
                    release: &before.release,
                    hooks: &hooks,
                    cluster: &cluster,
                    work: &work,
                    existing: &existing,
                    is_upgrading: matches!(status, "pending-upgrade" | "pending-rollback"),
                    is_applied: &|| self.is_applied(members, &cluster),
                    restrictions: &|namespace| inputs.restrictions_of(namespace),
                };
                progress = installation.advance();
            }
            self.follow(&cluster, progress, existing, kept, &mut writes);
        }
        writes
    }

    /// Records what has happened in a cluster, and adds its next writes.
    fn follow(
        &self,
        cluster: &ClusterView,
        progress: Progress,
        mut works: BTreeSet<String>,
        kept: &mut KeptHooks,
        writes: &mut Writes,
    ) {
        let name = &cluster.name;
        let is_held = holds::of_cluster(cluster).is_some();
        if !progress.is_done || !works.is_empty() {
            let is_running = cluster.ready && !is_held && progress.failure.is_none();
            writes.look_again(if is_running {
                RUNNING_PERIOD
            } else {
                WAITING_PERIOD
            });
        }
        if let Some((phase, completed)) = progress.completed {
            let hook = kept
                .hooks
                .iter_mut()
                .find(|hook| TemplateInfo::of(&hook.template) == completed);
            if let Some(ran_in) = hook.and_then(|hook| hook.ran_in.get_mut(&phase)) {
                ran_in.insert(name.clone());
            }
        }
        kept.failed
            .extend(progress.failure.map(|why| (name.clone(), why)));
        if !is_held {
            let unneeded = works.difference(&progress.needed);
            writes
                .deleted
                .extend(unneeded.map(|work| (name.clone(), work.clone())));
            if let Some(work) = progress.to_create
                && self.has_namespace(name, &work)
            {
                works.insert(work.name().to_owned());
                writes.created.push((name.clone(), work));
            }
        }
        if !works.is_empty() {
            kept.works.insert(name.clone(), works);
        }
    }

    /// Returns whether the release's Namespace is on its way to a cluster, or the hook needs none. Without its Work, the agent would create
    /// the namespace without its labels.
    fn has_namespace(&self, cluster: &str, work: &TrackedWork) -> bool {
        let namespace = work.spec.workload.manifests[0]["metadata"]["namespace"].as_str();
        let is_placed = |name: &&str| {
            self.scheduler
                .inputs
                .clusters_of_namespace(name)
                .is_ok_and(|clusters| clusters.contains(cluster))
        };
        let Some(namespace) = namespace else {
            return true;
        };
        let lacking = self
            .scheduler
            .inputs
            .without_namespace(namespace, BTreeSet::from([cluster]));
        lacking.is_empty() || !is_placed(&namespace)
    }

    /// Returns whether a cluster has applied all that it gets of a release. The bindings follow a new cluster one by one, so one that does
    /// not name it yet counts too.
    fn is_applied(&self, members: &Members, cluster: &ClusterView) -> bool {
        members.iter().all(|(key, member)| {
            let is_coming = member
                .everywhere
                .as_ref()
                .is_some_and(|placement| is_placed_in(placement, cluster))
                && cluster.serves(&member.resource.api_version, &member.resource.kind);
            if !is_coming && !member.clusters.contains(&cluster.name) {
                return true;
            }
            let work = self.scheduler.inputs.work(key, &cluster.name);
            work.is_some_and(|work| work.is_applied())
        })
    }

    async fn store_record(
        &self,
        kept: &KeptHooks,
        before: &KeptHooks,
        stored: Option<&Object>,
    ) -> Result<(), StatusError> {
        let secrets = &self.scheduler.inputs.kinds.secrets;
        let namespace = Some(names::SYSTEM_NAMESPACE);
        match stored {
            Some(stored)
                if kept.hooks.is_empty() && kept.former.is_empty() && kept.works.is_empty() =>
            {
                self.client
                    .delete(
                        secrets,
                        namespace,
                        stored.key.name(),
                        &Preconditions::default(),
                    )
                    .await
            }
            Some(_) if kept == before => Ok(()),
            Some(_) => {
                self.client
                    .replace(secrets, namespace, records::encode(kept, stored))
                    .await
            }
            None => {
                self.client
                    .add(secrets, namespace, records::encode(kept, None))
                    .await
            }
        }
    }

    async fn write_works(&self, writes: &Writes) -> Result<(), StatusError> {
        let works = &self.scheduler.inputs.kinds.works;
        for (cluster, name) in &writes.deleted {
            let namespace = names::execution_namespace(cluster);
            match self
                .client
                .delete(works, Some(&namespace), name, &Preconditions::default())
                .await
            {
                Err(failure) if failure.reason != "NotFound" => return Err(failure),
                _ => {}
            }
        }
        for (cluster, work) in &writes.created {
            let namespace = names::execution_namespace(cluster);
            self.client
                .add(works, Some(&namespace), json!(work))
                .await?;
        }
        Ok(())
    }
}
