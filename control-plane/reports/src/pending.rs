//! Lists what would change in members, in clouds and in DNS, if clusters resumed or Works were confirmed.

use std::collections::BTreeSet;

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::cache::upgrades;
use evenkeel_control_plane_workloads::traffic;
use evenkeel_explain::pending::{self, Change, Effect};
use evenkeel_hosted::reconcile::{Consequence, pending_operations};
use evenkeel_shared::{names, upgrade::FleetUpgrade};
use evenkeel_store::{ListQuery, Object, Scope};
use jiff::Timestamp;

use crate::{
    Reader,
    accidents::{has_confirmation, list_works, works},
    coverage::Coverage,
    hosted,
};

/// What a resume releases.
pub(crate) struct Release {
    /// The clusters that are left without a stop.
    pub clusters: BTreeSet<String>,
    /// Whether the last stop of the whole fleet ends, which also holds the HostedClusters that have no Cluster.
    pub ends_fleet_stop: bool,
}

/// Returns the changes of the Works, if some clusters resumed or if all Works were confirmed.
fn of_works(
    reader: &Reader<'_>,
    resumed: &BTreeSet<String>,
    is_confirmed: bool,
    now: Timestamp,
) -> Result<Vec<Change>, StatusError> {
    let is_resumed = |cluster: &str| resumed.contains(cluster);
    let mut changes = reader
        .scheduler()?
        .pending_changes(resumed, is_confirmed, now);
    let is_wanted = |work: &Object| {
        if has_confirmation(work) {
            return is_confirmed;
        }
        work.key
            .namespace()
            .and_then(names::cluster_of_namespace)
            .is_some_and(is_resumed)
    };
    for (cluster, work) in list_works(&reader.reports.census.store, &is_wanted) {
        changes.extend(pending::of_work(&cluster, &work));
    }
    // Of two changes to one Work, the more harmful one is listed.
    changes.sort_by_key(|change| change.effect);
    let mut seen = BTreeSet::new();
    changes.retain(|change| seen.insert((change.cluster.clone(), change.work.clone())));
    Ok(changes)
}

fn of_clouds(reader: &Reader<'_>, release: &Release, now: Timestamp) -> Vec<Change> {
    let is_released = |object: &Object| {
        let name = object.key.name();
        release.clusters.contains(name)
            || (release.ends_fleet_stop && reader.reports.clusters.get(name).is_none())
    };
    let store = &reader.reports.census.store;
    let listing = store.list(
        &Scope::all(hosted::resource()),
        &ListQuery::default(),
        &is_released,
    );
    let mut changes = Vec::new();
    for object in listing.map_or_default(|listing| listing.objects) {
        let hosted = serde_json::from_slice(&object.json).unwrap_or_default();
        for (consequence, detail) in pending_operations(&hosted, now) {
            let effect = match consequence {
                Consequence::Deletes => Effect::Delete,
                Consequence::Shrinks => Effect::Shrink,
                Consequence::Creates => Effect::Create,
                Consequence::Changes(_) => Effect::Update,
            };
            changes.push(of_cluster(
                effect,
                object.key.name(),
                "HostedCluster",
                detail,
            ));
        }
    }
    changes
}

fn of_upgrades(reader: &Reader<'_>, release: &Release) -> Vec<Change> {
    let mut changes = Vec::new();
    for upgrade in crate::upgrades::unfinished(reader) {
        let stopped = crate::upgrades::stopped_clusters(&reader.reports.clusters, &upgrade);
        if upgrade.spec.paused
            || stopped.is_empty()
            || !stopped.iter().all(|name| release.clusters.contains(*name))
        {
            continue;
        }
        for cluster in upgrade.status.iter().flat_map(|status| &status.clusters) {
            if cluster.steps.is_empty() {
                continue;
            }
            let detail = format!(
                "would go on, and in stage {} reach: {}",
                cluster.stage,
                cluster.steps.join(", ")
            );
            changes.push(Change {
                name: upgrade.name().to_owned(),
                ..of_cluster(Effect::Update, &cluster.name, FleetUpgrade::KIND, detail)
            });
        }
    }
    changes
}

fn of_cluster(effect: Effect, cluster: &str, kind: &str, detail: String) -> Change {
    Change {
        effect,
        cluster: cluster.to_owned(),
        kind: kind.to_owned(),
        name: cluster.to_owned(),
        detail,
        ..Change::default()
    }
}

/// Returns the changes that a resume releases, deletions and shrinks first, as far as the user may read them.
pub(crate) fn after_resume(
    reader: &Reader<'_>,
    release: &Release,
    now: Timestamp,
) -> Result<(Vec<Change>, Coverage), StatusError> {
    let may_list = |resource| reader.may("list", &resource, "", "");
    let mut changes = of_upgrades(reader, release);
    if may_list(works()) {
        changes.extend(of_works(reader, &release.clusters, false, now)?);
    }
    if may_list(hosted::resource()) {
        changes.extend(of_clouds(reader, release, now));
    }
    if may_list(traffic::endpoints()) {
        let mut records = traffic::pending::changes(&*reader.scheduler()?);
        records
            .retain(|change| release.ends_fleet_stop || release.clusters.contains(&change.cluster));
        changes.extend(records);
    }
    for name in &release.clusters {
        if reader
            .reports
            .clusters
            .get(name)
            .is_some_and(|cluster| cluster.terminating)
        {
            changes.push(of_cluster(
                Effect::Delete,
                name,
                "Cluster",
                "its removal would go on".to_owned(),
            ));
        }
    }
    changes.sort();
    let may_read_all = [works(), hosted::resource(), traffic::endpoints()]
        .into_iter()
        .all(may_list)
        && reader.may("get", &upgrades::resource(), "", "");
    Ok((changes, Coverage::of(may_read_all, false)))
}

/// Returns the changes that a confirmation of all Works releases, deletions and shrinks first.
pub(crate) fn after_confirmation(
    reader: &Reader<'_>,
    now: Timestamp,
) -> Result<Vec<Change>, StatusError> {
    reader.require_list(&works())?;
    let mut changes = of_works(reader, &BTreeSet::new(), true, now)?;
    changes.sort();
    Ok(changes)
}
