//! A HostedCluster's versions and operations, and the steps that take it to a version.

use std::fmt;

use evenkeel_hosted::{
    merge::{is_auto_provisioned, is_switch_on},
    operation::Operation,
    plan::pool_version_field,
};
use evenkeel_shared::{
    hosted::Provider,
    upgrade::{EDIT_ANNOTATION, SpecEdit, minor},
};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;

/// What an upgrade needs of a HostedCluster.
#[derive(Clone, Debug)]
pub struct Hosted {
    pub provider: Provider,
    /// The version of the control plane, as the cloud reports it. It is empty until the cluster has been synced.
    pub version: String,
    pub pools: Vec<Pool>,
    /// Whether the pools change with the control plane, as on a channel of AKS.
    upgrades_together: bool,
    /// Whether an operation is running, or has yet to reach the base of the merge.
    pub is_operating: bool,
    /// Whether the spec has been compared with the cloud, and the cloud is doing nothing.
    pub is_idle: bool,
    pub is_deleting: bool,
    /// The message of the condition Synced, unless that is True.
    pub unsynced: Option<String>,
    /// Whether that message is about a fault that the cloud reports.
    pub is_unhealthy: bool,
    /// The message of the condition Updating, if that is True.
    pub updating: Option<String>,
    pub failures: Vec<Failure>,
    pub edit: Option<SpecEdit>,
    pub restore_time: Option<Timestamp>,
}

/// A node pool that the cloud does not provision by itself.
#[derive(Clone, Debug)]
pub struct Pool {
    pub name: String,
    pub version: String,
    pub has_custom_image: bool,
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub token: String,
    pub operation: Operation,
    pub message: String,
}

/// One cloud operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The pool, or an empty string for the control plane.
    pub pool: String,
    pub version: String,
    includes_pools: bool,
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minor = minor(&self.version).unwrap_or_default();
        match (self.pool.as_str(), self.includes_pools) {
            ("", false) => write!(formatter, "control plane to 1.{minor}"),
            ("", true) => write!(formatter, "control plane and pools to 1.{minor}"),
            (pool, _) => write!(formatter, "pool {pool} to 1.{minor}"),
        }
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the edit that a HostedCluster has from an upgrade.
pub fn edit_of(object: &Value) -> Option<SpecEdit> {
    serde_json::from_str(object["metadata"]["annotations"][EDIT_ANNOTATION].as_str()?).ok()
}

/// Returns whether an operation follows from an edit. So does the creation of its pool, if that has been deleted in the console.
pub fn follows_from(operation: &Operation, edit: &SpecEdit) -> bool {
    match operation {
        Operation::Upgrade { version } => edit.pool.is_empty() && *version == edit.version,
        Operation::UpdatePool { name, changes, .. } => {
            *name == edit.pool
                && changes
                    .iter()
                    .any(|change| change.to.as_ref().is_some_and(|to| *to == edit.version))
        }
        Operation::CreatePool { name, .. } => *name == edit.pool,
        _ => false,
    }
}

fn pool_of(provider: Provider, pool: &Value) -> Pool {
    // EKS reports no GPU setting for an AMI that a user's launch template names.
    let has_own_template = !text(&pool["launchTemplate"]["id"]).is_empty() && pool["gpu"].is_null();
    Pool {
        name: text(&pool[provider.pool_name_field()]).to_owned(),
        version: text(&pool[pool_version_field(provider)]).to_owned(),
        has_custom_image: provider == Provider::Eks
            && (has_own_template || !text(&pool["imageId"]).is_empty()),
    }
}

pub(crate) fn failure_of(record: &Value) -> Option<Failure> {
    let operation = (record["outcome"] == "Failed")
        .then(|| Operation::deserialize(&record["request"]).ok())??;
    Some(Failure {
        token: text(&record["token"]).to_owned(),
        operation,
        message: text(&record["failure"]).to_owned(),
    })
}

impl Hosted {
    pub fn of(object: &Value) -> Option<Self> {
        let (provider, _) = Provider::of(&object["spec"])?;
        let (status, operation) = (&object["status"], &object["status"]["operation"]);
        let in_cloud = &status[provider.status_field()];
        let upstream = if in_cloud["syncedSpec"].is_object() {
            &in_cloud["upstreamSpec"]
        } else {
            &Value::Null
        };
        let condition = |type_: &str| {
            items(&status["conditions"])
                .find(|one| one["type"] == type_)
                .unwrap_or(&Value::Null)
        };
        let (synced, updating) = (condition("Synced"), condition("Updating"));
        let is_operating = match text(&operation["outcome"]) {
            "" => operation.is_object(),
            outcome => outcome == "Succeeded" && operation["settled"] != true,
        };
        let pools =
            items(&upstream[provider.pools_field()]).filter(|pool| !is_auto_provisioned(pool));
        Some(Self {
            provider,
            version: text(&upstream["kubernetesVersion"]).to_owned(),
            pools: pools.map(|pool| pool_of(provider, pool)).collect(),
            upgrades_together: provider == Provider::Aks
                && is_switch_on(&upstream["upgradeChannel"]),
            is_operating,
            is_idle: !is_operating
                && !upstream.is_null()
                && updating["status"] != "True"
                && status["pendingBase"].is_null()
                && ["Active", "Failed"].contains(&text(&status["phase"]))
                && status["observedGeneration"] == object["metadata"]["generation"],
            is_deleting: object["metadata"]["deletionTimestamp"].is_string(),
            unsynced: (synced["status"] != "True").then(|| text(&synced["message"]).to_owned()),
            is_unhealthy: ["FailedInCloud", "Unhealthy"].contains(&text(&synced["reason"])),
            updating: (updating["status"] == "True").then(|| text(&updating["message"]).to_owned()),
            failures: items(&status["failedOperations"])
                .chain([operation])
                .filter_map(failure_of)
                .collect(),
            edit: edit_of(object),
            restore_time: text(&status["restoreTime"]).parse().ok(),
        })
    }

    /// Returns the version of a pool, or of the control plane if `pool` is empty.
    pub(crate) fn version_of(&self, pool: &str) -> Option<&str> {
        let found = self.pools.iter().find(|one| one.name == pool);
        if pool.is_empty() {
            Some(&self.version)
        } else {
            found.map(|pool| pool.version.as_str())
        }
    }

    /// Returns the steps to a minor version, or `None` until the cluster has been synced.
    ///
    /// The control plane rises by one minor version at a time, and the pools follow each time. A pool that is behind at the start
    /// goes first, so no cloud's limit on the skew is ever reached.
    pub fn steps(&self, target: u64) -> Option<Vec<Step>> {
        let current = minor(&self.version)?;
        let pools = self.pools.iter().filter(|pool| !pool.has_custom_image);
        let (mut steps, first) = (Vec::new(), current.min(target));
        for next in first..=target {
            let step = |pool: &str, version| Step {
                pool: pool.to_owned(),
                version,
                includes_pools: self.upgrades_together,
            };
            if next > first {
                steps.push(step("", format!("1.{next}")));
                if self.upgrades_together {
                    continue;
                }
            }
            // In GKE, a minor version stands for its latest patch, which may be ahead of the control plane.
            let is_exact = self.provider == Provider::Gke && next == current;
            let version = || {
                if is_exact {
                    self.version.clone()
                } else {
                    format!("1.{next}")
                }
            };
            let behind = pools
                .clone()
                .filter(|pool| minor(&pool.version).is_some_and(|own| own < next));
            steps.extend(behind.map(|pool| step(&pool.name, version())));
        }
        Some(steps)
    }

    /// Returns whether the cloud has the version of an edit. AKS also shows the version of an operation that has failed.
    pub(crate) fn has_reached(&self, edit: &SpecEdit) -> bool {
        self.version_of(&edit.pool).and_then(minor) >= minor(&edit.version)
            && !(self.is_unhealthy && self.failure_of(edit).is_some())
    }

    fn failure_of(&self, edit: &SpecEdit) -> Option<&Failure> {
        (self.failures.iter()).rfind(|one| {
            follows_from(&one.operation, edit) && !edit.earlier_failures.contains(&one.token)
        })
    }

    /// Returns the failure of the step that the upgrade with this UID waits for.
    pub(crate) fn failure(&self, uid: &str) -> Option<&Failure> {
        self.failure_of(
            self.edit
                .as_ref()
                .filter(|edit| edit.uid == uid && !self.has_reached(edit))?,
        )
    }
}
