//! Kubernetes upgrades in a history: their steps, their objects, and the time windows that they share with rollouts.

use std::ops::Range;

use evenkeel_hosted::plan::pool_version_field;
use evenkeel_shared::hosted::Provider;
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Action, Cluster, Crash, Program, Setting, Setup, Step, Time};

/// The minor version of all clusters at the start.
pub const FIRST_MINOR: u64 = 33;
pub const POOLS: [&str; 2] = ["a", "b"];
/// The minutes of a history in which the stage after the canary may start a change.
const WINDOWS: [Range<Time>; 4] = [0..2, 4..5, 7..8, 10..1000];
/// When the last window opens.
pub const LAST_OPENING: Time = WINDOWS[3].start * 60;
/// A history starts at midnight in UTC, which is this many minutes after midnight in the windows' time zone.
const ZONE: (&str, Time) = ("Asia/Kolkata", 330);

/// The spec of the FleetUpgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    pub minor: u64,
    pub evacuate: bool,
    pub paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeStep {
    Create(Upgrade),
    /// Approves the canary's stage, or else the one after it.
    Approve {
        canary: bool,
    },
    Pause(bool),
    StopEvacuating,
    Delete,
    /// Confirms every block that the status lists.
    Confirm,
    /// Applies the first file of a HostedCluster again, with its old versions.
    Reapply(Cluster),
    Console(Cluster, ConsoleEdit),
}

/// What happens in a cloud without the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsoleEdit {
    Tag,
    /// Raises the control plane to the next minor version, up to this one.
    Upgrade(u64),
    DeletePool,
    FailNextOperation,
    /// Takes a pool that runs the control plane's version, or else the control plane, back by one minor version.
    RollBack,
    /// The cloud refuses changes for a while, with `Retry-After`.
    Throttle,
}

pub fn is_window_open(now: Time) -> bool {
    WINDOWS
        .iter()
        .any(|window| window.contains(&now.div_euclid(60)))
}

/// Gives a stage the windows.
pub fn add_windows(stage: &mut Value) {
    let clock = |minute: Time| {
        format!(
            "{:02}:{:02}",
            (minute + ZONE.1) / 60,
            (minute + ZONE.1) % 60
        )
    };
    stage["windows"] = (WINDOWS
        .iter()
        .map(|window| json!({"startTime": clock(window.start), "endTime": clock(window.end)})))
    .collect();
    stage["timeZone"] = ZONE.0.into();
}

/// Returns whether a cluster has a HostedCluster. The others are upgraded by their owners.
pub fn is_hosted(cluster: Cluster) -> bool {
    cluster.0 != 3
}

/// Returns whether the file of a HostedCluster lists its pools.
fn lists_pools(cluster: Cluster) -> bool {
    cluster.0 % 2 == 1
}

/// Returns the first file of a HostedCluster. The clouds take turns, and the size of the fleet decides which has the canary.
pub fn hosted_cluster(setup: &Setup, cluster: Cluster) -> Value {
    let (name, version) = (cluster.to_string(), format!("1.{FIRST_MINOR}"));
    let (provider, mut config) = match (cluster.0 + setup.clusters.len()) % 3 {
        0 => (
            Provider::Aks,
            json!({"clusterName": name, "resourceGroup": "fleet", "resourceLocation": "westeurope"}),
        ),
        1 => (
            Provider::Eks,
            json!({"displayName": name, "region": "eu-west-1"}),
        ),
        _ => (
            Provider::Gke,
            json!({"clusterName": name, "projectID": "fleet-project", "region": "europe-west1"}),
        ),
    };
    config["imported"] = true.into();
    config["kubernetesVersion"] = version.clone().into();
    config[tags_field(provider)] = json!({"team": "a"});
    if lists_pools(cluster) {
        config[provider.pools_field()] = POOLS.map(|name| pool(provider, name, &version)).into();
    }
    json!({"apiVersion": "hosted.evenkeel.io/v1alpha1", "kind": "HostedCluster", "metadata": {"name": name}, "spec": {provider.config_field(): config}})
}

pub fn pool(provider: Provider, name: &str, version: &str) -> Value {
    json!({provider.pool_name_field(): name, pool_version_field(provider): version})
}

pub fn tags_field(provider: Provider) -> &'static str {
    if provider == Provider::Gke {
        "labels"
    } else {
        "tags"
    }
}

pub fn strategy() -> Value {
    let mut production = json!({"name": "production", "labelSelector": {}, "maxConcurrency": 2, "requireApproval": true});
    add_windows(&mut production);
    json!({
        "apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "RolloutStrategy", "metadata": {"name": "upgrades"},
        "spec": {"progressDeadline": "60s", "stages": [{"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}, "soak": "10s"}, production]},
    })
}

/// Adds the steps of an upgrade at random places. Only the upgrade drains clusters then, so that the checker knows who has.
pub(super) fn add_steps(random: &mut StdRng, setup: &mut Setup, steps: &mut Vec<Step>) {
    use UpgradeStep::{Approve, Confirm, Console, Create, Delete, Pause, Reapply, StopEvacuating};
    setup.rehearsal = None;
    setup
        .settings
        .retain(|one| ![Setting::ForcedDrains, Setting::OutOfService].contains(one));
    let minor = FIRST_MINOR + random.random_range(1..=2);
    let create = Create(Upgrade {
        minor,
        evacuate: random.random_ratio(2, 3),
        paused: false,
    });
    let mut added = vec![create, Approve { canary: true }];
    for _ in 0..random.random_range(8..14) {
        let cluster = Cluster(random.random_range(0..setup.clusters.len()));
        let lost_pool = if lists_pools(cluster) {
            ConsoleEdit::Tag
        } else {
            ConsoleEdit::DeletePool
        };
        let choices: [&[UpgradeStep]; 15] = [
            &[Approve { canary: false }],
            &[Approve { canary: false }, Confirm],
            &[Confirm],
            &[Confirm, Reapply(cluster)],
            &[Pause(true), Pause(false)],
            &[Pause(true), StopEvacuating, Pause(false)],
            &[Delete, create, Approve { canary: true }],
            &[Reapply(cluster)],
            &[Console(cluster, ConsoleEdit::Tag)],
            &[Console(cluster, ConsoleEdit::Upgrade(minor))],
            &[Console(cluster, lost_pool)],
            &[Console(cluster, ConsoleEdit::FailNextOperation)],
            &[Console(cluster, ConsoleEdit::Throttle)],
            &[Console(cluster, ConsoleEdit::RollBack)],
            &[
                Console(Cluster::CANARY, ConsoleEdit::RollBack),
                Approve { canary: false },
            ],
        ];
        added.extend(*choices.choose(random).expect("a choice"));
    }
    steps.retain(|step| {
        !matches!(
            step.action,
            Action::Drain(_) | Action::Uncordon(_) | Action::OutOfService(_)
        )
    });
    let first = steps
        .iter()
        .position(|step| step.wait > 0)
        .unwrap_or(steps.len());
    let mut places: Vec<_> = (0..added.len())
        .map(|index| {
            if index < 2 {
                first
            } else {
                random.random_range(first..=steps.len())
            }
        })
        .collect();
    places.sort_unstable();
    for (index, (place, step)) in places.into_iter().zip(added).enumerate().rev() {
        let wait = if index == 0 {
            30
        } else {
            random.random_range(0..15)
        };
        steps.insert(
            place,
            Step {
                wait,
                action: Action::Upgrade(step),
            },
        );
        if random.random_ratio(1, 5) {
            let crash = Crash {
                after_writes: random.random_range(0..12),
                downtime: *[1, 5, 15].choose(random).expect("a choice"),
            };
            steps.insert(
                place,
                Step {
                    wait: 0,
                    action: Action::Crash(Program::ControlPlane, crash),
                },
            );
        }
    }
}

impl UpgradeStep {
    /// Takes the step on the spec of the upgrade, and returns whether it is possible.
    pub(super) fn apply(self, upgrade: &mut Option<Upgrade>) -> bool {
        match (self, upgrade.as_mut()) {
            (Self::Create(created), None) => *upgrade = Some(created),
            (Self::Delete, Some(_)) => *upgrade = None,
            (Self::Pause(paused), Some(upgrade)) => upgrade.paused = paused,
            (Self::StopEvacuating, Some(upgrade)) => upgrade.evacuate = false,
            (Self::Approve { .. } | Self::Confirm, Some(_)) | (Self::Console(..), _) => {}
            (Self::Reapply(cluster), _) => return is_hosted(cluster),
            _ => return false,
        }
        true
    }
}
