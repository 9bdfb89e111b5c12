//! The plan of an upgrade, for a dry run. It asks the clouds and the scheduler, and takes the agents' last reports.

use std::{
    collections::HashMap,
    sync::{Arc, mpsc},
    time::Duration,
};

use evenkeel_control_plane_common::{cache::upgrades, clock};
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::upgrade::{FleetUpgrade, FleetUpgradeStatus};
use evenkeel_upgrade::{
    fleet::Check,
    plan::{self, Inputs, Plan},
};
use futures::StreamExt as _;
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{Inspector, controller::holds_beside, inspector::Task, view::View};

/// How long a dry run waits for its checks.
const TIMEOUT: Duration = Duration::from_secs(8);
const CONCURRENCY: usize = 8;

pub struct Previews {
    inspector: Inspector,
    /// One dry run makes checks at a time.
    running: Arc<Semaphore>,
}

impl Previews {
    pub fn new(inspector: Inspector) -> Self {
        Self {
            inspector,
            running: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns the status that an upgrade would start with. A cluster whose checks did not end in time has no `firstCheckTime`.
    pub fn of(&self, upgrade: &FleetUpgrade) -> FleetUpgradeStatus {
        off_worker_thread(|| {
            let unchecked = self.plan(upgrade, HashMap::new());
            self.plan(upgrade, self.check(Task::all(upgrade, unchecked.checks)))
                .status
        })
    }

    fn plan(&self, upgrade: &FleetUpgrade, checks: HashMap<String, Check>) -> Plan {
        let store = &self.inspector.store;
        plan::plan(Inputs {
            upgrade,
            strategy: upgrades::strategy_of(store, upgrade).as_deref(),
            fleet: &View::new(&self.inspector, checks),
            holds: &holds_beside(upgrade, &upgrades::all(store)),
            now: clock::now(),
        })
    }

    fn check(&self, tasks: Vec<Task>) -> HashMap<String, Check> {
        let Ok(_permit) = self.running.try_acquire() else {
            return HashMap::new();
        };
        let ((sender, results), inspector) = (mpsc::channel(), self.inspector.clone());
        let check = move |task: Task| {
            let (inspector, sender) = (inspector.clone(), sender.clone());
            async move {
                if let Some(check) = inspector.check(&task, Ok(())).await {
                    // The dry run may have been answered.
                    let _ = sender.send((task.cluster, check));
                }
            }
        };
        let _checking = AbortOnDropHandle::new(tokio::spawn(
            futures::stream::iter(tasks).for_each_concurrent(CONCURRENCY, check),
        ));
        let deadline = Instant::now() + TIMEOUT;
        std::iter::from_fn(|| {
            results
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
                .ok()
        })
        .collect()
    }
}
