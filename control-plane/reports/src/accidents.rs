//! Reports what an accident has left: paused clusters, leftovers in members, a second agent, and a store that takes no writes. Also lists
//! what would change when clusters resume or workloads are confirmed.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_workloads::traffic;
use evenkeel_explain::pending;
use evenkeel_planner::{memory::TrackedWork, objects::binding};
use evenkeel_shared::{
    delivery::DUPLICATE_ANNOTATION,
    holdings::{self, Holdings, Leftover},
    moves::{DELETION_ANNOTATION, Deletion},
    names::{self, execution_namespace},
    pause::{CONFIRMATION_CAUSE_ANNOTATION, CONFIRMATION_LABEL, Confirmation, Pause},
    well_known::{BINDING_NAME_ANNOTATION, CLUSTER_BINDING_NAME_ANNOTATION},
};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use jiff::Timestamp;

use crate::{
    Reader, quoted,
    status::{Problem, Severity},
};

/// How long the report of a second agent counts. It is repeated every minute.
const DUPLICATE_SECONDS: i64 = 180;
/// The most clusters that one problem names.
const MAX_NAMES: usize = 10;

fn works() -> Resource {
    Resource::new("work.karmada.io", "works")
}

fn problem(kind: &str, name: &str, state: &str, message: String, next_step: String) -> Problem {
    Problem {
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: state.to_owned(),
        message,
        next_step,
        ..Problem::default()
    }
}

/// Returns the problems that a user may see. Everyone learns of a pause and of a failing store, since their edits wait.
pub(super) fn problems(reader: &Reader<'_>, namespace: &str, now: Timestamp) -> Vec<Problem> {
    let store = &reader.reports.census.store;
    let mut problems = Vec::from_iter(store.write_failure().map(|why| Problem {
        severity: Severity::Critical,
        ..problem(
            "Store",
            "control-plane",
            "NotWritable",
            format!("The store takes no writes: {why}"),
            "Free space on the disk of the data directory, or in etcd".to_owned(),
        )
    }));
    let may_list_clusters = reader.may(
        "list",
        &Resource::new("cluster.karmada.io", "clusters"),
        "",
        "",
    );
    if let Some(repair) = store.repairs().last()
        && reader.may("list", &Resource::new("", "secrets"), "", "")
    {
        problems.push(problem(
            "Store",
            "control-plane",
            "Repaired",
            format!("The stored data was damaged in {repair}, and has been repaired from memory."),
            "Check the disk, or who else writes to etcd. A restart clears this report".to_owned(),
        ));
    }
    problems.extend(super::credentials::problems(reader, namespace));
    problems.extend(pauses(reader, may_list_clusters));
    if may_list_clusters {
        problems.extend(duplicates(reader, now));
    }
    if reader.may("list", &works(), "", "") {
        let mut found = leftovers(reader);
        found.extend(unbound_confirmations(store));
        found.retain(|one| namespace.is_empty() || one.namespace == namespace);
        problems.extend(found);
    }
    problems
}

/// Returns one problem for each order or cause by which clusters are paused.
fn pauses(reader: &Reader<'_>, shows_names: bool) -> Vec<Problem> {
    let (fleet, mut groups) = (&reader.reports.clusters, BTreeMap::new());
    for name in fleet.names() {
        let (state, cause, next_step, since) = match fleet.get(&name).and_then(|one| one.pause()) {
            None => continue,
            Some(Pause::Stop(stop)) => {
                let reason = if stop.reason.is_empty() { String::new() } else { format!(": {}", stop.reason) };
                ("Paused", format!("{} has paused all changes{reason}.", stop.user),
                    "kubectl evenkeel resume --dry-run lists what would change".to_owned(), stop.since)
            }
            Some(Pause::Unreviewed) => ("Unreviewed",
                "The store did not know the cluster, so it has lost its labels and taints, and gets nothing.".to_owned(),
                format!("Label it, and then run kubectl evenkeel uncordon {name}"), None),
            Some(Pause::Restored) => ("Restored",
                "The store has been restored, and nothing changes until the agents have reported what they have.".to_owned(),
                "Wait a minute. kubectl evenkeel doctor checks an agent that does not report".to_owned(), None),
        };
        let group = groups
            .entry((state, cause, next_step))
            .or_insert((since, Vec::new()));
        group.1.push(name.to_string());
    }
    let describe = |((state, cause, next_step), (since, names)): (
        (&str, String, String),
        (_, Vec<String>),
    )| {
        let name = match names.len() {
            count if count == fleet.len() && state != "Unreviewed" => "all".to_owned(),
            count if shows_names && count <= MAX_NAMES => names.join(","),
            count => format!("{count} of {}", fleet.len()),
        };
        Problem {
            since,
            ..problem("Clusters", &name, state, cause, next_step)
        }
    };
    groups
        .into_iter()
        .filter(|((state, ..), _)| shows_names || *state != "Unreviewed")
        .map(describe)
        .collect()
}

fn duplicates(reader: &Reader<'_>, now: Timestamp) -> Vec<Problem> {
    let fleet = &reader.reports.clusters;
    let of_cluster = |name: &str| {
        let seen: Timestamp = fleet
            .get(name)?
            .annotations
            .get(DUPLICATE_ANNOTATION)?
            .parse()
            .ok()?;
        (now.as_second() - seen.as_second() < DUPLICATE_SECONDS).then(|| {
            problem("Cluster", name, "DuplicateAgent",
                "A second agent has the identity of this Cluster, as in a clone of its member. Only the agent that ran first counts.".to_owned(),
                "Stop the second agent, or delete its identity and join its member under another name".to_owned())
        })
    };
    fleet
        .names()
        .iter()
        .filter_map(|name| of_cluster(name))
        .collect()
}

fn leftovers(reader: &Reader<'_>) -> Vec<Problem> {
    let (store, clusters) = (
        &reader.reports.census.store,
        reader.reports.clusters.names(),
    );
    let mut problems = Vec::new();
    for cluster in &clusters {
        let key = Key::new(
            Resource::new("", "configmaps"),
            Some(&execution_namespace(cluster)),
            holdings::CONFIG_MAP,
        );
        let report = store
            .get(&key)
            .and_then(|one| Holdings::of_config_map(&one.json))
            .unwrap_or_default();
        problems.extend(
            report
                .leftovers
                .iter()
                .filter_map(|one| of_leftover(store, cluster, one)),
        );
        problems.extend((report.omitted > 0).then(|| {
            problem(
                "Cluster",
                cluster,
                "Leftover",
                format!(
                    "It has {} more leftovers than its report has room for.",
                    report.omitted
                ),
                "Adopt or delete the listed ones first".to_owned(),
            )
        }));
    }
    problems
}

/// Returns the problem of a leftover, unless a Work has adopted it since the report.
fn of_leftover(store: &Store, cluster: &str, leftover: &Leftover) -> Option<Problem> {
    let work_in = |cluster: &str| {
        let object = store.get(&Key::new(
            works(),
            Some(&execution_namespace(cluster)),
            &leftover.work,
        ))?;
        serde_json::from_slice::<TrackedWork>(&object.json).ok()
    };
    if work_in(cluster).is_some() {
        return None;
    }
    let namespace = Some(leftover.namespace.as_str()).filter(|name| !name.is_empty());
    let name = names::binding_name(&leftover.kind, &leftover.name);
    let bound = (store.get(&Key::new(
        super::census::bindings(&leftover.namespace),
        namespace,
        &name,
    )))
    .and_then(|object| {
        serde_json::from_slice::<evenkeel_planner::memory::TrackedBinding>(&object.json).ok()
    });
    let is_direct = |work: TrackedWork| {
        (work.metadata.annotations.iter().flatten())
            .any(|(key, how)| key == DELETION_ANNOTATION && how == Deletion::Foreground.as_str())
    };
    let rival = bound
        .filter(|one| binding::runs_pods(&one.spec))
        .and_then(|one| {
            (one.object.spec.clusters.into_iter()).find(|target| {
                target.name != cluster
                    && (leftover.kind == "StatefulSet"
                        || work_in(&target.name).is_some_and(is_direct))
            })
        });
    let mut object = quoted(&format!(
        "{}/{}",
        leftover.kind.to_lowercase(),
        leftover.name
    ));
    object.extend(namespace.map(|name| format!(" -n {}", quoted(name))));
    let next_step = format!(
        "To adopt it, place its template in {cluster}. To delete it: kubectl evenkeel delete-leftover {object} --cluster {cluster}"
    );
    let (severity, state, message) = match rival {
        Some(other) => (
            Severity::Critical,
            "SecondInstance",
            format!(
                "{cluster} has a leftover of it that no Work names, and its binding places it in {}.",
                other.name
            ),
        ),
        None => (
            Severity::Warning,
            "Leftover",
            format!("{cluster} has this delivered object, and no Work names it."),
        ),
    };
    Some(Problem {
        severity,
        namespace: leftover.namespace.clone(),
        ..problem(&leftover.kind, &leftover.name, state, message, next_step)
    })
}

fn list_works(
    store: &Store,
    is_wanted: &(dyn Fn(&Object) -> bool + Sync),
) -> Vec<(String, TrackedWork)> {
    let listing = store.list(&Scope::all(works()), &ListQuery::default(), &is_wanted);
    let decode = |object: &Object| {
        let cluster = names::cluster_of_namespace(object.key.namespace()?)?;
        Some((
            cluster.to_owned(),
            serde_json::from_slice(&object.json).ok()?,
        ))
    };
    (listing.iter().flat_map(|all| &all.objects))
        .filter_map(|one| decode(one))
        .collect()
}

fn has_confirmation(work: &Object) -> bool {
    (work.attributes.labels.iter()).any(|(key, _)| &**key == CONFIRMATION_LABEL)
}

/// Returns the Works that await a confirmation, and that no binding shows: those of Namespaces, quotas and users, and deleted ones.
fn unbound_confirmations(store: &Store) -> Vec<Problem> {
    let mut seen = BTreeSet::new();
    let of_work = |(cluster, work): (String, TrackedWork)| {
        let annotations = work.metadata.annotations.as_ref()?;
        let is_bound = [BINDING_NAME_ANNOTATION, CLUSTER_BINDING_NAME_ANNOTATION]
            .iter()
            .any(|key| annotations.contains_key(*key));
        let is_shown = is_bound && work.metadata.deletion_timestamp.is_none();
        let change = pending::Change::of(&cluster, &work);
        (!is_shown
            && Confirmation::of(&work) == Some(Confirmation::Awaited)
            && seen.insert(change.work))
        .then(|| Problem {
            namespace: change.namespace,
            ..problem(
                &change.kind,
                &change.name,
                "AwaitingConfirmation",
                annotations
                    .get(CONFIRMATION_CAUSE_ANNOTATION)
                    .cloned()
                    .unwrap_or_default(),
                "kubectl evenkeel confirm --all --dry-run lists what would change".to_owned(),
            )
        })
    };
    list_works(store, &has_confirmation)
        .into_iter()
        .filter_map(of_work)
        .collect()
}

/// Lists what would change in members and in DNS, deletions and shrinks first: if the paused clusters resumed, or with `confirmed` if all Works
/// were confirmed.
pub(super) fn pending_changes(
    reader: &Reader<'_>,
    confirmed: bool,
    now: Timestamp,
) -> Result<Vec<pending::Change>, StatusError> {
    if !reader.may("list", &works(), "", "") {
        return Err(StatusError::forbidden(
            "work.karmada.io",
            "works",
            "",
            "the list of pending changes needs the right to list all Works",
        ));
    }
    let fleet = &reader.reports.clusters;
    let paused: BTreeSet<_> = (fleet.names().into_iter())
        .filter(|name| fleet.get(name).is_some_and(|one| one.pause().is_some()))
        .collect();
    let resumed = |cluster: &str| !confirmed && paused.contains(cluster);
    let scheduler = reader.scheduler()?;
    let mut changes = scheduler.pending_changes(&resumed, confirmed, now);
    let is_wanted = |work: &Object| {
        if has_confirmation(work) {
            confirmed
        } else {
            work.key
                .namespace()
                .and_then(names::cluster_of_namespace)
                .is_some_and(resumed)
        }
    };
    let stored = list_works(&reader.reports.census.store, &is_wanted);
    changes.extend(
        stored
            .iter()
            .filter_map(|(cluster, work)| pending::of_work(cluster, work)),
    );
    // Of two changes to one Work, the more harmful one is listed.
    changes.sort_by_key(|change| change.effect);
    let mut seen = BTreeSet::new();
    changes.retain(|change| seen.insert((change.cluster.clone(), change.work.clone())));
    if !confirmed {
        let mut records = traffic::pending::changes(&scheduler);
        records.retain(|change| {
            reader.may(
                "get",
                &traffic::endpoints(),
                &change.namespace,
                &change.name,
            )
        });
        changes.extend(records);
    }
    changes.sort_by(|one, other| {
        (one.effect, &one.cluster, &one.work).cmp(&(other.effect, &other.cluster, &other.work))
    });
    Ok(changes)
}
