//! Answers a reconcile's questions about other HostedClusters, about the Cluster of the same name, and about FleetUpgrades.

use std::collections::BTreeMap;

use evenkeel_api::loopback::Preconditions;
use evenkeel_control_plane_common::cache::{fleet, upgrades};
use evenkeel_hosted::{
    operation::Operation,
    provider::Observation,
    reconcile::{Fleet, manager},
    versions,
};
use evenkeel_shared::{
    hosted::Provider,
    moves::{DRAINED, MAINTENANCE_ANNOTATION},
    upgrade::{FleetUpgrade, SpecEdit},
};
use evenkeel_store::{Key, Resource};
use evenkeel_upgrade::{
    gate,
    hosted::{Hosted, edit_of, follows_from},
};
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::Value;

use super::{controller::Controller, install::is_paired, workloads};

/// The fleet as one HostedCluster sees it.
pub(super) struct HostedFleet<'a> {
    pub controller: &'a Controller,
    pub name: &'a str,
    pub provider: Provider,
    pub object: &'a Value,
}

impl HostedFleet<'_> {
    fn read(&self, resource: Resource, name: &str) -> Option<Value> {
        let stored = self.controller.store.get(&Key::new(resource, None, name))?;
        serde_json::from_slice(&stored.json).ok()
    }

    /// Returns the edit from which an operation follows, and its upgrade unless that is deleted.
    fn step_of(&self, operation: &Operation) -> Option<(SpecEdit, Option<FleetUpgrade>)> {
        let edit = edit_of(self.object).filter(|edit| follows_from(operation, edit))?;
        let upgrade = upgrades::get(&self.controller.store, &edit.upgrade)
            .filter(|upgrade| upgrade.metadata.uid.as_ref() == Some(&edit.uid));
        Some((edit, upgrade))
    }

    fn cluster(&self) -> Option<Value> {
        (self.read(fleet::resource(), self.name)).filter(|cluster| is_paired(self.object, cluster))
    }
}

impl Fleet for HostedFleet<'_> {
    fn other_manager(&self, observation: &Observation, claims: bool) -> Option<String> {
        let outranks = |name: &str| {
            let other = self.read(self.controller.kind.resource(), name);
            other.is_some_and(|other| manager::yields_to(self.object, &other, observation))
        };
        let own = (self.name, manager::has_claim(self.object, observation));
        let other = self
            .controller
            .states
            .claim(own, &observation.account, claims, outranks)?;
        Some(other.to_string())
    }

    fn displaced(&self, pools: &BTreeMap<String, u64>) -> Option<String> {
        let cluster = (self.name, self.provider);
        workloads::describe_displaced(&self.controller.store, cluster, pools, |_| true)
    }

    fn is_drained(&self) -> bool {
        self.cluster().is_none_or(|cluster| {
            let metadata = &cluster["metadata"];
            metadata["annotations"][MAINTENANCE_ANNOTATION] == DRAINED
                || metadata["deletionTimestamp"].is_string()
        })
    }

    fn running(&self) -> Option<String> {
        self.cluster()?;
        workloads::describe_running(&self.controller.store, self.name)
    }

    fn repeated_step(&self) -> Option<Operation> {
        let edit = edit_of(self.object).filter(|edit| edit.repeats)?;
        Some(versions::upgrade(self.provider, &edit.pool, &edit.version))
    }

    fn is_step(&self, operation: &Operation) -> bool {
        self.step_of(operation).is_some()
    }

    fn overrides_findings(&self, operation: &Operation) -> bool {
        (self.step_of(operation).and_then(|(_, upgrade)| upgrade))
            .is_some_and(|upgrade| gate::overrides_findings(&upgrade, self.name))
    }

    fn withholds(&self, object: &Value, operation: &Operation) -> Option<String> {
        let ((edit, upgrade), store) = (self.step_of(operation)?, &self.controller.store);
        // A pool that was added to the spec for its step, and deleted in the console, is not created again.
        let is_creation = edit.adds_pool && matches!(operation, Operation::CreatePool { .. });
        match upgrade.filter(|_| !is_creation).zip(Hosted::of(object)) {
            Some((upgrade, hosted)) => gate::closed(
                &upgrade,
                upgrades::strategy_of(store, &upgrade).as_deref(),
                (self.name, &hosted),
                (self.controller.clock)(),
            ),
            None => Some(format!(
                "the step of FleetUpgrade {} is being taken back",
                edit.upgrade
            )),
        }
    }

    fn remove_cluster(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            if self.cluster().is_none() {
                return Ok(());
            }
            let (client, kind) = (&self.controller.client, &self.controller.installer.clusters);
            match client
                .delete(kind, None, self.name, &Preconditions::default())
                .await
            {
                // A Cluster that is protected from deletion stays.
                Err(failure)
                    if ![StatusCode::NOT_FOUND, StatusCode::FORBIDDEN].contains(&failure.code) =>
                {
                    Err(format!("failed to delete the Cluster: {}", failure.message))
                }
                _ => Ok(()),
            }
        })
    }
}
