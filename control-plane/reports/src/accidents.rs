//! Reports what an accident has left: leftovers in members, Works that await a confirmation, a second agent, and a store that takes no
//! writes.

use std::collections::BTreeSet;

use evenkeel_explain::pending;
use evenkeel_planner::{memory::TrackedWork, objects::binding};
use evenkeel_shared::{
    delivery::DUPLICATE_ANNOTATION,
    holdings::{self, Holdings, Leftover},
    moves::{DELETION_ANNOTATION, Deletion},
    names::{self, execution_namespace},
    pause::{CONFIRMATION_CAUSE_ANNOTATION, CONFIRMATION_LABEL, Confirmation},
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

pub(super) fn works() -> Resource {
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

/// Returns the problems that a user may see. Everyone learns of a failing store, since their edits wait.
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

pub(super) fn list_works(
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

pub(super) fn has_confirmation(work: &Object) -> bool {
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
