//! Finds where an earlier template of the same name has left its orphan or its data. Placed anew, the workload would start a second
//! time beside its orphan, or on empty volumes.

use evenkeel_render::work;
use evenkeel_shared::record::Outcome;

use super::subject::Subject;
use crate::{
    input::{Home, Snapshot},
    memory::ByCluster,
    objects::binding,
    observe::data::has_claims,
};

/// Returns the homes of a template that runs nowhere: those with an orphan first, and then those that it has left last.
pub(super) fn find(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> Vec<Home> {
    let is_placed = snapshot
        .binding
        .as_ref()
        .is_some_and(|binding| binding::is_placed(binding));
    let has_live_work = snapshot
        .works
        .values()
        .any(|work| work.metadata.deletion_timestamp.is_none());
    if snapshot.claim.is_none() || (is_placed && has_live_work) {
        return Vec::new();
    }
    let mut homes = ByCluster::new();
    for (cluster, record) in subject.source.records(subject.key) {
        let has_orphan = record.outcome == Some(Outcome::Orphaned);
        if has_orphan || record.has_data() {
            let home = Home {
                cluster: cluster.clone(),
                replicas: record.replicas.unwrap_or(0),
                has_orphan,
                left_at: record.ended_at.map_or(subject.now, |time| time.0),
            };
            homes.insert(cluster, home);
        }
    }
    // An agent writes the record at the very end of a Work. Until then, or while its cluster is away, the Work says the same.
    for (cluster, work) in &snapshot.works {
        let has_orphan = work.spec.preserve_resources_on_deletion;
        if has_orphan || work.spec.workload.manifests.first().is_some_and(has_claims) {
            let home = Home {
                cluster: cluster.clone(),
                replicas: work::replicas(work)
                    .and_then(|count| count.try_into().ok())
                    .unwrap_or(0),
                has_orphan,
                left_at: work
                    .metadata
                    .deletion_timestamp
                    .as_ref()
                    .map_or(subject.now, |time| time.0),
            };
            homes.insert(cluster.clone(), home);
        }
    }
    let mut homes = Vec::from_iter(homes.into_values());
    homes.sort_by_key(|home| std::cmp::Reverse((home.has_orphan, home.left_at)));
    homes
}
