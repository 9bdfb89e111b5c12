//! Drains Clusters and edits HostedClusters as the stored statuses say. What no upgrade asks for any longer is taken back, so an
//! upgrade needs no finalizer.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_api::{object::encode, status::StatusError};
use evenkeel_control_plane_common::{
    cache::{fleet, upgrades},
    clock,
    maintenance::Drainer,
};
use evenkeel_planner::input::failover::DRAIN_FOR_UPGRADE;
use evenkeel_shared::{
    upgrade::{
        ClusterUpgrade, EDIT_ANNOTATION, FleetUpgrade, TAINTS_ANNOTATION, UpgradeState as State,
    },
    well_known::CONTROL_PLANE_MANAGER,
};
use evenkeel_store::{ListQuery, Scope};
use evenkeel_upgrade::{
    edit,
    fleet::{Fleet as _, Member},
    gate,
    hosted::Hosted,
};
use http::StatusCode;
use serde_json::Value;

use super::{
    controller::Controller,
    view::{View, hosted_clusters, read},
};
use crate::hosted::cluster_sync;

const DRAINER: Drainer = Drainer {
    annotation: TAINTS_ANNOTATION,
    value: Some(DRAIN_FOR_UPGRADE),
};

type Holder<'a> = Option<(&'a FleetUpgrade, &'a ClusterUpgrade)>;

impl Controller {
    /// Returns whether any cluster is held, or still has a taint or an edit of an upgrade.
    pub(crate) async fn actuate(&self, all: &[FleetUpgrade]) -> bool {
        let mut holders = BTreeMap::new();
        for upgrade in all {
            let entries = upgrade.status.iter().flat_map(|status| &status.clusters);
            let held = entries.filter(|entry| {
                entry.drained
                    || matches!(
                        entry.state,
                        Some(State::Draining | State::Upgrading | State::Failed)
                    )
            });
            holders.extend(held.map(|entry| (entry.name.clone(), (upgrade, entry))));
        }
        let mut names = self.marked_clusters();
        names.extend(holders.keys().cloned());
        for name in &names {
            match self.actuate_cluster(name, holders.get(name).copied()).await {
                Err(failure)
                    if ![StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&failure.code) =>
                {
                    tracing::warn!(cluster = name, error = %failure.message, "failed to carry out a step of a FleetUpgrade");
                }
                _ => {}
            }
        }
        !names.is_empty()
    }

    /// Returns the clusters that have a taint or an edit of an upgrade.
    fn marked_clusters(&self) -> BTreeSet<String> {
        let (store, fleet) = (&self.inspector.store, &self.inspector.fleet);
        let tainted = (fleet.names().into_iter()).filter(|name| {
            fleet
                .get(name)
                .is_some_and(|cluster| cluster.annotations.contains_key(TAINTS_ANNOTATION))
        });
        let hosted = store.list(
            &Scope::all(hosted_clusters()),
            &ListQuery::default(),
            &|_| true,
        );
        let edited = (hosted.iter().flat_map(|listing| &listing.objects)).filter(|object| {
            encode::metadata::<Value>(&object.json)
                .is_some_and(|metadata| metadata["annotations"][EDIT_ANNOTATION].is_string())
        });
        (tainted.map(|name| name.to_string()))
            .chain(edited.map(|object| object.key.name().to_owned()))
            .collect()
    }

    async fn actuate_cluster(&self, name: &str, holder: Holder<'_>) -> Result<(), StatusError> {
        let store = &self.inspector.store;
        let object: Value = read(store, hosted_clusters(), name).unwrap_or_default();
        let (hosted, cluster) = (
            Hosted::of(&object),
            read::<Value>(store, fleet::resource(), name),
        );
        // Workloads do not return into the last operation of a deleted upgrade, or into a cluster that is drained for its deletion.
        let is_unsafe = (holder.is_none()
            && hosted.as_ref().is_some_and(|hosted| hosted.edit.is_some()))
            || (cluster.as_ref())
                .is_some_and(|cluster| cluster_sync::DRAINER.added(cluster).is_some());
        let patch = cluster.and_then(|cluster| match holder {
            Some((_, entry)) if entry.drained => DRAINER.drain(&cluster),
            _ => DRAINER.release(&cluster).filter(|_| !is_unsafe),
        });
        if let Some(patch) = patch {
            self.client
                .patch_merge(
                    &self.clusters,
                    None,
                    name,
                    None,
                    &patch,
                    CONTROL_PLANE_MANAGER,
                )
                .await?;
            return Ok(());
        }
        let holder = holder
            .zip(hosted)
            .filter(|((_, entry), _)| !entry.provider.is_empty())
            .map(|((upgrade, entry), hosted)| {
                let closed = gate::closed(
                    upgrade,
                    upgrades::strategy_of(store, upgrade).as_deref(),
                    (name, &hosted),
                    clock::now(),
                );
                let member = View::new(&self.inspector, HashMap::new()).member(name);
                let is_prepared = |member: Member| !entry.drained || member.is_drained;
                (upgrade, closed.is_none() && member.is_some_and(is_prepared))
            });
        if let Some(next) = edit::next(&object, holder) {
            self.client.put_as_is(&self.hosted, None, next).await?;
        }
        Ok(())
    }
}
