//! A HostedCluster's versions and operations.

use evenkeel_hosted::{
    merge::{is_auto_provisioned, is_switch_on},
    operation::Operation,
    plan::pool_version_field,
};
use evenkeel_shared::{
    hosted::{Provider, safety::UnfinishedPart},
    upgrade::{EDIT_ANNOTATION, SpecEdit, minor},
};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;

use crate::edit::VersionField;

pub(crate) const CONTROL_PLANE: &str = "control plane";

/// What an upgrade needs of a HostedCluster.
#[derive(Clone, Debug)]
pub struct Hosted {
    pub provider: Provider,
    /// Its versions are empty until the cluster has been synced.
    pub control_plane: Part,
    /// The node pools that the cloud does not provision by itself.
    pub pools: Vec<Part>,
    /// Whether the pools change with the control plane, as on a channel of AKS.
    pub(crate) upgrades_together: bool,
    /// Whether an operation is running, or has yet to reach the base of the merge.
    pub is_operating: bool,
    /// Whether the spec has been compared with the cloud, and the cloud is doing nothing.
    pub is_idle: bool,
    pub is_deleting: bool,
    /// The message of the condition Synced, unless that is True.
    pub unsynced: Option<String>,
    /// Whether that message is about a fault that the cloud reports.
    pub is_unhealthy: bool,
    /// Whether it is about a request that the cloud has not carried out.
    pub is_refused: bool,
    /// The message of the condition Updating, if that is True.
    pub updating: Option<String>,
    /// Whether that operation takes longer than it should.
    pub is_overdue: bool,
    /// The paths of the changes that wait for a confirmation.
    pub held: Vec<String>,
    pub failures: Vec<Failure>,
    pub edit: Option<SpecEdit>,
    pub restore_time: Option<Timestamp>,
}

/// A control plane or a node pool.
#[derive(Clone, Debug)]
pub struct Part {
    /// The name of the pool, or an empty string for the control plane.
    pub name: String,
    /// The version in the spec, if that has one.
    pub desired: String,
    /// The version that the cloud has accepted. AKS shows it at once, and keeps it if the operation fails.
    pub requested: String,
    pub running: String,
    /// Whether AKS reports it as failed. It may then show even the running version as the new one.
    pub has_failed: bool,
    pub has_custom_image: bool,
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub token: String,
    pub operation: Operation,
    pub message: String,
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

impl Part {
    /// Reads a pool of a HostedCluster's `upstream`, or without one its control plane.
    fn of(provider: Provider, object: &Value, upstream: &Value, pool: Option<&Value>) -> Self {
        let name = pool.map_or("", |pool| text(&pool[provider.pool_name_field()]));
        let field = VersionField(provider, name);
        let requested = pool.map_or_else(
            || field.get(upstream),
            |pool| text(&pool[pool_version_field(provider)]),
        );
        let unfinished = (items(&object["status"]["unfinished"]))
            .filter_map(|one| UnfinishedPart::deserialize(one).ok())
            .find(|one| one.pool == name);
        // EKS reports no GPU setting for an AMI that a user's launch template names.
        let has_own_image = |pool: &Value| {
            (!text(&pool["launchTemplate"]["id"]).is_empty() && pool["gpu"].is_null())
                || !text(&pool["imageId"]).is_empty()
        };
        Self {
            name: name.to_owned(),
            desired: field
                .get(&object["spec"][provider.config_field()])
                .to_owned(),
            requested: requested.to_owned(),
            has_failed: provider == Provider::Aks
                && unfinished.as_ref().is_some_and(|one| one.failed),
            running: unfinished.map_or_else(|| requested.to_owned(), |one| one.running),
            has_custom_image: provider == Provider::Eks && pool.is_some_and(has_own_image),
        }
    }

    pub(crate) fn title(&self) -> String {
        match self.name.as_str() {
            "" => CONTROL_PLANE.to_owned(),
            name => format!("pool {name}"),
        }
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
            control_plane: Part::of(provider, object, upstream, None),
            pools: pools
                .map(|pool| Part::of(provider, object, upstream, Some(pool)))
                .collect(),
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
            is_refused: ["Retrying", "PushFailed"].contains(&text(&synced["reason"])),
            updating: (updating["status"] == "True").then(|| text(&updating["message"]).to_owned()),
            is_overdue: updating["reason"] == "Overdue",
            held: (items(&status["heldOperations"]).filter(|one| one["confirmed"] != true))
                .map(|one| text(&one["path"]).to_owned())
                .collect(),
            failures: items(&status["failedOperations"])
                .chain([operation])
                .filter_map(failure_of)
                .collect(),
            edit: edit_of(object),
            restore_time: text(&status["restoreTime"]).parse().ok(),
        })
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> + Clone {
        [&self.control_plane].into_iter().chain(&self.pools)
    }

    /// Returns a pool, or the control plane if `pool` is empty.
    pub(crate) fn part(&self, pool: &str) -> Option<&Part> {
        self.parts().find(|one| one.name == pool)
    }

    pub(crate) fn version_of(&self, pool: &str) -> Option<&str> {
        self.part(pool).map(|one| one.requested.as_str())
    }

    /// Returns whether the version of an edit runs.
    pub(crate) fn has_reached(&self, edit: &SpecEdit) -> bool {
        (self.part(&edit.pool))
            .is_some_and(|one| minor(&one.running) >= minor(&edit.version) && !one.has_failed)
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
