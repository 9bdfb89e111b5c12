//! Makes the checks that the planner asks for, and keeps their results. A new leader makes them again.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::clock;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    upgrade::{FleetUpgrade, SCAN_ANNOTATION},
    well_known::CONTROL_PLANE_MANAGER,
};
use evenkeel_upgrade::fleet::{Check, CheckRequest};
use parking_lot::Mutex;
use serde_json::json;

use super::{Inspector, inspector::Task};

/// How long an agent has to read its member's gauge. With the other checks, that has to end before the result is too old.
const SCAN_TIMEOUT: Duration = Duration::from_secs(15);
const SCAN_POLL: Duration = Duration::from_millis(250);

/// The UID of an upgrade, and a cluster.
type CheckKey = (String, String);

#[derive(Default)]
struct OfUpgrade {
    due: HashMap<String, Task>,
    results: HashMap<String, Check>,
}

/// The checks of all upgrades, by their UIDs.
#[derive(Default)]
pub(super) struct Checks {
    upgrades: Mutex<HashMap<String, OfUpgrade>>,
    queue: WorkQueue<CheckKey>,
    /// The queue of the planner, which runs when the last check that is due has ended.
    pub planner: WorkQueue<()>,
}

fn uid(upgrade: &FleetUpgrade) -> String {
    upgrade.metadata.uid.clone().unwrap_or_default()
}

impl Checks {
    pub(super) fn results(&self, upgrade: &FleetUpgrade) -> HashMap<String, Check> {
        (self.upgrades.lock().get(&uid(upgrade))).map_or_default(|checks| checks.results.clone())
    }

    /// Replaces the checks that are due for an upgrade.
    pub(super) fn request(&self, upgrade: &FleetUpgrade, requests: BTreeMap<String, CheckRequest>) {
        let keys: Vec<_> = requests
            .keys()
            .map(|cluster| (uid(upgrade), cluster.clone()))
            .collect();
        let tasks = Task::all(upgrade, requests)
            .into_iter()
            .map(|task| (task.cluster.clone(), task));
        self.upgrades.lock().entry(uid(upgrade)).or_default().due = tasks.collect();
        self.queue.add_all(keys);
    }

    /// Forgets the checks of all other upgrades.
    pub(super) fn retain<'a>(&self, upgrades: impl Iterator<Item = &'a FleetUpgrade>) {
        let kept: Vec<_> = upgrades.map(uid).collect();
        self.upgrades.lock().retain(|uid, _| kept.contains(uid));
    }
}

pub(super) struct Controller {
    pub checks: Arc<Checks>,
    pub inspector: Inspector,
    pub client: Client,
    pub clusters: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = CheckKey;
    const NAME: &'static str = "upgrade_checks";
    const CONCURRENCY: usize = 4;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<CheckKey> {
        self.checks.queue.clone()
    }

    /// The planner asks again for a check that has no result.
    async fn reconcile(&self, (uid, cluster): CheckKey) -> ReconcileResult {
        let due = (self.checks.upgrades.lock().get(&uid))
            .and_then(|checks| checks.due.get(&cluster).cloned());
        let Some(due) = due else {
            return ReconcileResult::Done;
        };
        let mut task = due.clone();
        task.request.is_thorough &= self
            .inspector
            .fleet
            .get(&cluster)
            .is_some_and(|cluster| cluster.view.ready);
        let has_reported = self.inspector.report(&cluster).is_some();
        let scan = if task.request.is_thorough && has_reported {
            self.scan(&cluster).await
        } else {
            Ok(())
        };
        let check = self.inspector.check(&task, scan).await;
        if let Some((check, checks)) = check.zip(self.checks.upgrades.lock().get_mut(&uid)) {
            checks.due.retain(|_, task| *task != due);
            checks.results.insert(cluster, check);
            self.checks
                .planner
                .add_all(checks.due.is_empty().then_some(()));
        }
        ReconcileResult::Done
    }
}

impl Controller {
    /// Has a cluster's agent read the gauge again, and waits for its report.
    async fn scan(&self, cluster: &str) -> Result<(), String> {
        let scanned = || self.inspector.report(cluster).map(|report| report.scan);
        let (before, patch) = (
            scanned(),
            json!({"metadata": {"annotations": {SCAN_ANNOTATION: clock::now().to_string()}}}),
        );
        let asked = self
            .client
            .patch_merge(
                &self.clusters,
                None,
                cluster,
                None,
                &patch,
                CONTROL_PLANE_MANAGER,
            )
            .await;
        asked.map_err(|failure| format!("its agent could not be asked: {}", failure.message))?;
        // Another upgrade may ask meanwhile, and its answer is as good.
        let is_answered = || {
            let latest = (self.inspector.fleet.get(cluster))
                .and_then(|cluster| cluster.annotations.get(SCAN_ANNOTATION).cloned());
            latest.is_some() && latest != before && latest == scanned()
        };
        let answer = async {
            while !is_answered() {
                tokio::time::sleep(SCAN_POLL).await;
            }
        };
        (tokio::time::timeout(SCAN_TIMEOUT, answer).await).map_err(|_| {
            format!(
                "its agent did not answer within {} s",
                SCAN_TIMEOUT.as_secs()
            )
        })
    }
}
