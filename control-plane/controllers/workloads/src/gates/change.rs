//! A running rollout or upgrade, as far as its gates concern it.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_control_plane_common::cache::{rollouts, upgrades};
use evenkeel_shared::{
    binding::ObjectReference,
    gates::{checks::CheckStatus, preflight::PreflightStatus},
    rollout::{ClusterRolloutState, StagedRollout},
    upgrade::{FleetUpgradeStatus, UpgradeState},
};
use evenkeel_stages::{checks::MAX_WATCHED, strategy::Strategy};
use evenkeel_store::{Key, Store};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The cluster has yet to get the change. It is `true` if it runs the stable revision meanwhile.
    Pending(bool),
    /// The change is none in the cluster.
    Unchanged,
    /// The cluster's soak has been running since this time, or stands still.
    Soaking(Option<Timestamp>),
    Passed,
    Other,
}

pub(super) struct Participant {
    pub name: String,
    pub stage: String,
    pub progress: Progress,
    /// The earlier stages whose checks it has too.
    pub stands_in_for: Vec<String>,
    /// The time before which no measurement counts.
    pub came: Option<Timestamp>,
}

pub(super) struct Change {
    /// The stored object.
    pub object: Value,
    /// The template of a rollout.
    pub template: Option<ObjectReference>,
    /// The latest revision of a rollout, and 0 for an upgrade.
    pub revision: i64,
    pub strategy: Arc<Strategy>,
    pub has_opened_stage: bool,
    pub clusters: Vec<Participant>,
    pub checks: Vec<CheckStatus>,
    pub preflight: Vec<PreflightStatus>,
}

impl Change {
    /// Reads a rollout or an upgrade, if it runs and its strategy has gates.
    pub(super) fn read(store: &Store, key: &Key) -> Option<Self> {
        let object: Value = serde_json::from_slice(&store.get(key)?.json).ok()?;
        let change = if [upgrades::resource(), upgrades::agent_resource()].contains(&key.resource) {
            Self::of_upgrade
        } else {
            Self::of_rollout
        };
        change(store, object).filter(|change| change.strategy.has_gates())
    }

    fn of_rollout(store: &Store, object: Value) -> Option<Self> {
        let StagedRollout { spec, status, .. } = StagedRollout::deserialize(&object).ok()?;
        let status = status.filter(evenkeel_shared::rollout::StagedRolloutStatus::is_running)?;
        let clusters = status.clusters.into_iter().map(|one| Participant {
            progress: match one.state {
                Some(ClusterRolloutState::Pending) => {
                    Progress::Pending(one.revision > 0 && one.revision == status.stable_revision)
                }
                Some(ClusterRolloutState::Unchanged) => Progress::Unchanged,
                Some(ClusterRolloutState::Soaking) => {
                    Progress::Soaking(one.since.map(|since| since.0))
                }
                Some(ClusterRolloutState::Updated) => Progress::Passed,
                _ => Progress::Other,
            },
            stands_in_for: one.stands_in_for,
            came: one.soak_start_time.map(|time| time.0),
            name: one.name,
            stage: one.stage,
        });
        Some(Self {
            strategy: rollouts::strategy(store, &spec.strategy_name).ok()??,
            template: Some(spec.resource),
            revision: status.revision,
            has_opened_stage: !status.stages.is_empty(),
            clusters: clusters.collect(),
            checks: status.checks,
            preflight: status.preflight,
            object,
        })
    }

    fn of_upgrade(store: &Store, object: Value) -> Option<Self> {
        let strategy_name = object["spec"]["rolloutStrategyName"]
            .as_str()
            .unwrap_or_default();
        let strategy = upgrades::strategy_named(store, strategy_name)?;
        let status = FleetUpgradeStatus::deserialize(&object["status"])
            .ok()
            .filter(|status| !status.has_ended())?;
        let clusters = status.clusters.into_iter().map(|one| Participant {
            progress: match one.state {
                Some(UpgradeState::Pending | UpgradeState::Blocked) => Progress::Pending(true),
                Some(UpgradeState::Soaking) => Progress::Soaking(one.since.map(|since| since.0)),
                Some(UpgradeState::Upgraded) => Progress::Passed,
                _ => Progress::Other,
            },
            stands_in_for: Vec::new(),
            came: one.return_time.or(one.start_time).map(|time| time.0),
            name: one.name,
            stage: one.stage,
        });
        Some(Self {
            object,
            template: None,
            revision: 0,
            strategy,
            has_opened_stage: true,
            clusters: clusters.collect(),
            checks: status.checks,
            preflight: Vec::new(),
        })
    }

    /// Returns the clusters that have passed, and are not measured any longer.
    pub(super) fn unwatched(&self) -> BTreeSet<&str> {
        let mut unwatched = BTreeSet::new();
        for stage in &self.strategy.stages {
            let passed = self.names(|cluster| {
                cluster.stage == stage.name && cluster.progress == Progress::Passed
            });
            unwatched.extend(passed.into_iter().skip(MAX_WATCHED));
        }
        unwatched
    }

    /// Returns the names of some of the clusters.
    pub(super) fn names(&self, select: impl Fn(&Participant) -> bool) -> Vec<&str> {
        (self.clusters.iter().filter(|one| select(one)))
            .map(|one| one.name.as_str())
            .collect()
    }
}
