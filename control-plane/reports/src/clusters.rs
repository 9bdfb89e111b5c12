//! Lists the clusters that need attention or are in maintenance, and searches among all.

use std::sync::Arc;

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_clusters::drain::{
    self,
    progress::{self, Progress, Stage},
};
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_shared::{
    hosted::HOSTED_PROVIDER,
    verdict::{self, ClusterFacts, Severity, Verdict},
    well_known::TAINT_DRAIN,
};
use evenkeel_store::Object;
use jiff::Timestamp;

use crate::{
    Reader,
    census::bindings,
    certificates,
    next_step::STUCK_SECONDS,
    search::Search,
    status::{MAX_PROBLEMS, Named, Problem, Status},
};

/// The most objects that the problem of a drain names.
const MAX_BLOCKERS: usize = 5;

pub(crate) struct JudgedCluster {
    facts: ClusterFacts,
    verdict: Verdict,
}

impl JudgedCluster {
    fn of(object: &Object) -> Self {
        let mut facts: ClusterFacts = serde_json::from_slice(&object.json).unwrap_or_default();
        facts.metadata.managed_fields = None;
        facts.metadata.name = Some(object.key.name().to_owned());
        Self {
            verdict: facts.verdict(),
            facts,
        }
    }
}

fn all(reader: &Reader<'_>) -> Result<Vec<Arc<JudgedCluster>>, StatusError> {
    reader.require_list(&fleet::resource())?;
    let reports = reader.reports;
    Ok(reports
        .judged_clusters
        .all(&reports.census.store, fleet::resource(), JudgedCluster::of))
}

/// Adds the clusters to a status, if the user may list them.
pub(crate) fn add_to(status: &mut Status, reader: &Reader<'_>, now: Timestamp) {
    let Ok(clusters) = all(reader) else {
        return;
    };
    status.clusters = Some(clusters.len());
    status.ready_clusters = Some(
        clusters
            .iter()
            .filter(|cluster| cluster.facts.is_ready())
            .count(),
    );
    for cluster in &clusters {
        let JudgedCluster { facts, verdict } = &**cluster;
        *status
            .cluster_states
            .entry(verdict.state.clone())
            .or_default() += 1;
        // A pause is one problem, however many clusters it holds.
        let is_paused = [verdict::PAUSED, verdict::UNREVIEWED, verdict::RESTORED]
            .contains(&verdict.state.as_str());
        if verdict.severity.needs_attention() && !is_paused {
            status
                .problems
                .push(Problem::of("Cluster", facts.name(), verdict.clone()));
        } else if verdict.severity == Severity::Notice && status.maintenance.len() < MAX_PROBLEMS {
            status.maintenance.push(Named {
                name: facts.name().to_owned(),
                verdict: verdict.clone(),
            });
        }
        status.problems.extend(certificates::of_agent(facts, now));
        status.problems.extend(of_drain(reader, facts, now));
    }
    status
        .problems
        .extend(certificates::of_control_plane(&reader.reports.pki, now));
}

/// Returns the names of the clusters that match a search.
pub(crate) fn find(reader: &Reader<'_>, search: &Search) -> Result<Vec<String>, StatusError> {
    let mut names = Vec::new();
    for cluster in all(reader)? {
        let JudgedCluster { facts, verdict } = &*cluster;
        let cloud = facts.annotation(HOSTED_PROVIDER).unwrap_or_default();
        let mut words = vec![
            facts.name(),
            &facts.spec.region,
            &facts.spec.provider,
            cloud,
        ];
        let labels = facts.metadata.labels.as_ref();
        words.extend(
            labels
                .iter()
                .flat_map(|all| all.values())
                .map(String::as_str),
        );
        let label = |key: &str| Some(labels?.get(key)?.as_str());
        if search.matches_state(&verdict.state, verdict.severity.needs_attention())
            && search.matches_text(&words.join(" "), label)
        {
            names.push(facts.name().to_owned());
        }
    }
    Ok(names)
}

/// Returns the drain of a Ready cluster, if something cannot leave it or it has lasted too long.
fn of_drain(reader: &Reader<'_>, cluster: &ClusterFacts, now: Timestamp) -> Option<Problem> {
    if !cluster.is_ready() {
        return None;
    }
    let name = cluster.name();
    let taint = cluster.taint(TAINT_DRAIN)?;
    let since = taint.time_added.as_ref().map(|time| time.0);
    let is_overdue =
        since.is_some_and(|since| now.as_second() - since.as_second() >= STUCK_SECONDS);
    let objects = progress::of_cluster(
        (name, taint.value.as_deref()),
        drain::bindings_in(&reader.reports.census.store, name)?,
    );
    let mut causes = std::collections::BTreeMap::<_, Vec<_>>::new();
    for (object, progress) in &objects {
        match progress {
            Progress::Leaving(stage, state) if is_overdue || *stage == Stage::Blocked => {
                causes.entry(state).or_default().push(&**object);
            }
            _ => {}
        }
    }
    let total: usize = causes.values().map(Vec::len).sum();
    let (state, named) = causes
        .into_iter()
        .max_by_key(|(_, objects)| objects.len())?;
    let mut message = format!("The drain waits for {total} object(s).");
    if reader.may("list", &bindings("any"), "", "") {
        let more = Some(named.len().saturating_sub(MAX_BLOCKERS)).filter(|more| *more > 0);
        let names = named[..named.len().min(MAX_BLOCKERS)].join(", ");
        message = format!(
            "{message} {names}{}: {}.",
            more.map_or_default(|more| format!(" and {more} more")),
            state.trim_end_matches('.')
        );
    }
    (total > 0).then(|| Problem {
        kind: "Cluster".to_owned(),
        name: name.to_owned(),
        state: "DrainBlocked".to_owned(),
        message,
        since,
        next_step: format!("kubectl evenkeel drain {name} --dry-run shows what waits. Give it a place elsewhere, or uncordon"),
        ..Problem::default()
    })
}
