//! Lists the pauses of the fleet, and plans a resume: which stops it lifts, which stay, and what it releases.

use std::collections::BTreeMap;

use evenkeel_api::{request::query::Query, status::StatusError};
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_explain::pending::Change;
use evenkeel_shared::{
    pause::{EmergencyStop, PAUSED_ANNOTATION, Pause, Stops},
    verdict::Verdict,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    Reader,
    coverage::{Coverage, version_of},
    pending::{self, Release},
    status::Problem,
    workload::not_found,
};

/// The most clusters that one problem names.
const MAX_NAMES: usize = 10;
const ALL: &str = "all";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResumePlan {
    /// The stops that the resume lifts, each as a sentence with its clusters.
    pub lifted: Vec<String>,
    /// The stops that stay in the clusters which were asked about.
    pub remaining: Vec<String>,
    /// The writes that carry it out.
    pub writes: Vec<StopWrite>,
    pub changes: Vec<Change>,
    pub coverage: Coverage,
    pub version: String,
}

/// A change of one Cluster's annotation. It is void if the annotation no longer has the value `before`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StopWrite {
    pub cluster: String,
    pub before: String,
    pub after: Option<String>,
}

/// The clusters of each stop. An order for many clusters reaches them over some seconds, so the time does not tell stops apart.
#[derive(Default)]
struct Orders(BTreeMap<EmergencyStop, (Option<Timestamp>, Vec<String>)>);

impl Orders {
    fn add(&mut self, stop: &EmergencyStop, cluster: &str) {
        let order = EmergencyStop {
            since: None,
            ..stop.clone()
        };
        let (_, clusters) = self.0.entry(order).or_insert((stop.since, Vec::new()));
        clusters.push(cluster.to_owned());
    }

    fn sentences(&self, reader: &Reader<'_>) -> Vec<String> {
        let sentence = |(stop, (_, clusters)): (&EmergencyStop, &(_, Vec<String>))| {
            let names = name_clusters(reader, clusters);
            let names = if names == ALL { "all clusters" } else { &names };
            format!("{names}: {}", stop.describe())
        };
        self.0.iter().map(sentence).collect()
    }
}

fn name_clusters(reader: &Reader<'_>, names: &[String]) -> String {
    let total = reader.reports.clusters.len();
    let may_read = |name: &String| reader.may("get", &fleet::resource(), "", name);
    if names.len() == total {
        ALL.to_owned()
    } else if names.len() <= MAX_NAMES && names.iter().all(may_read) {
        names.join(",")
    } else {
        format!("{} of {total}", names.len())
    }
}

/// Returns one problem for each order or cause by which clusters are paused. Everyone learns of them, since their edits wait.
pub(crate) fn problems(reader: &Reader<'_>) -> Vec<Problem> {
    let fleet = &reader.reports.clusters;
    let mut problems = Vec::new();
    let mut orders = Orders::default();
    let mut restored = Vec::new();
    for name in fleet.names() {
        match fleet.get(&name).and_then(|cluster| cluster.pause()) {
            Some(Pause::Stop(stops)) => stops.0.iter().for_each(|stop| orders.add(stop, &name)),
            Some(Pause::Restored) => restored.push(name.to_string()),
            Some(pause @ Pause::Unreviewed) if reader.may("list", &fleet::resource(), "", "") => {
                problems.push(Problem::of(
                    "Clusters",
                    &name,
                    Verdict::of_pause(&pause, &name),
                ));
            }
            Some(Pause::Unreviewed) | None => {}
        }
    }
    for (order, (since, clusters)) in orders.0 {
        let is_of_fleet = order.fleet;
        let mut verdict = Verdict::of_pause(&Pause::Stop(Stops(vec![order])), "").since(since);
        if !is_of_fleet
            && clusters.len() <= MAX_NAMES
            && reader.may("list", &fleet::resource(), "", "")
        {
            verdict.next_step = format!(
                "kubectl evenkeel resume {} --dry-run lists what would change",
                clusters.join(" ")
            );
        }
        problems.push(Problem::of(
            "Clusters",
            &name_clusters(reader, &clusters),
            verdict,
        ));
    }
    if !restored.is_empty() {
        let verdict = Verdict::of_pause(&Pause::Restored, "");
        problems.push(Problem::of(
            "Clusters",
            &name_clusters(reader, &restored),
            verdict,
        ));
    }
    problems
}

/// Whose stops a resume lifts. It takes only the first sort that it finds, so that nobody lifts a colleague's stop unawares.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ownership {
    OwnOfFleet,
    Fleet,
    Own,
    Colleague,
}

fn ownership(stop: &EmergencyStop, user: &str) -> Ownership {
    if stop.fleet && stop.user == user {
        Ownership::OwnOfFleet
    } else if stop.fleet {
        Ownership::Fleet
    } else if stop.user == user {
        Ownership::Own
    } else {
        Ownership::Colleague
    }
}

/// Returns the annotations of the paused clusters among the `named` ones, or among all.
fn paused_clusters(
    reader: &Reader<'_>,
    named: &[&str],
) -> Result<BTreeMap<String, String>, StatusError> {
    let fleet = &reader.reports.clusters;
    let annotation = |name: &str| fleet.get(name)?.annotations.get(PAUSED_ANNOTATION).cloned();
    let mut paused = BTreeMap::new();
    if named.is_empty() {
        reader.require_list(&fleet::resource())?;
        for name in fleet.names() {
            paused.extend(annotation(&name).map(|text| (name.to_string(), text)));
        }
    }
    for name in named {
        if !reader.may("get", &fleet::resource(), "", name) {
            return Err(StatusError::forbidden(
                "cluster.karmada.io",
                "clusters",
                name,
                "you may not read it",
            ));
        }
        if fleet.get(name).is_none() {
            return Err(not_found(format!("no paused cluster is named {name}")));
        }
        // After a resume that has failed half way, the same command has to reach the rest.
        paused.extend(annotation(name).map(|text| ((*name).to_owned(), text)));
    }
    if paused.is_empty() && !named.is_empty() {
        return Err(not_found(format!(
            "no paused cluster is named {}",
            named.join(" or ")
        )));
    }
    Ok(paused)
}

/// Plans the resume of the parameter `clusters`, or of the fleet. With `writesOnly`, it does not work out what would change.
pub(crate) fn plan_resume(
    reader: &Reader<'_>,
    query: &Query,
    now: Timestamp,
) -> Result<ResumePlan, StatusError> {
    let named: Vec<_> = query
        .text("clusters")
        .split(',')
        .filter(|name| !name.is_empty())
        .collect();
    let user = reader.user.name.as_str();
    let has_fleet_stop = !reader.reports.clusters.emergency_stops().is_empty();
    let mut lifted = Orders::default();
    let mut remaining = Orders::default();
    let mut writes = Vec::new();
    let paused = paused_clusters(reader, &named)?;
    let all_stops = paused.values().flat_map(|text| Stops::parse(text).0);
    let mut due = all_stops.map(|stop| ownership(&stop, user)).min();
    if named.is_empty() && due == Some(Ownership::Colleague) {
        due = None;
    }
    for (cluster, before) in paused {
        let stops = Stops::parse(&before).0;
        let (ending, staying): (Vec<_>, Vec<_>) = stops
            .into_iter()
            .partition(|stop| Some(ownership(stop, user)) == due);
        for stop in &staying {
            remaining.add(stop, &cluster);
        }
        for stop in &ending {
            lifted.add(stop, &cluster);
        }
        if !ending.is_empty() {
            let after = Stops(staying).encode();
            writes.push(StopWrite {
                cluster,
                before,
                after,
            });
        }
    }

    let fleet = &reader.reports.clusters;
    let written: BTreeMap<_, _> = writes
        .iter()
        .map(|write| (write.cluster.as_str(), &write.after))
        .collect();
    let keeps_fleet_stop = |name: &str| {
        let stops = match written.get(name) {
            Some(after) => after.as_deref().map_or_default(Stops::parse),
            None => fleet.get(name).map_or_default(|cluster| cluster.stops()),
        };
        !stops.of_fleet().is_empty()
    };
    let freed = writes.iter().filter(|write| write.after.is_none());
    let release = Release {
        clusters: freed.map(|write| write.cluster.clone()).collect(),
        ends_fleet_stop: has_fleet_stop && !fleet.names().iter().any(|name| keeps_fleet_stop(name)),
    };
    let (changes, coverage) = if query.flag("writesOnly") {
        (Vec::new(), Coverage::CutShort)
    } else {
        pending::after_resume(reader, &release, now)?
    };
    Ok(ResumePlan {
        lifted: lifted.sentences(reader),
        remaining: remaining.sentences(reader),
        version: version_of(&(&writes, &changes)),
        writes,
        changes,
        coverage,
    })
}
