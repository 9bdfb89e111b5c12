//! Finds the problems of clusters, hosted clusters and certificates.

use std::sync::Arc;

use evenkeel_control_plane_clusters::drain::{
    self,
    progress::{self, Progress, Stage},
};
use evenkeel_control_plane_common::cache::{decoded::DecodedCache, fleet};
use evenkeel_control_plane_identity::{
    pki::{self, Pki},
    registration::cluster_record::EXPIRY_ANNOTATION,
};
use evenkeel_shared::{condition, moves::TAINT_OUT_OF_SERVICE, well_known};
use evenkeel_store::{Object, Resource};
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::Taint,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta},
};
use serde::Deserialize;
use serde_json::Value;

use super::{
    Reader,
    census::bindings,
    status::{Problem, STUCK_SECONDS, Severity, Status},
};

pub(super) const NOT_READY: &str = "NotReady";
/// How long a hosted cluster may differ from its spec without an operation that runs.
const UNSYNCED_SECONDS: i64 = 600;
/// The most objects that the problem of a drain names.
const MAX_BLOCKERS: usize = 5;

/// What is read of a Cluster or a HostedCluster.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Head {
    metadata: ObjectMeta,
    spec: HeadSpec,
    status: HeadStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HeadSpec {
    taints: Vec<Taint>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HeadStatus {
    phase: String,
    conditions: Vec<Condition>,
    conflicts: Vec<Value>,
    held_operations: Vec<Value>,
}

impl Head {
    fn of(object: &Object) -> Self {
        let mut head: Self = serde_json::from_slice(&object.json).unwrap_or_default();
        head.metadata.managed_fields = None;
        head.metadata.name = Some(object.key.name().to_owned());
        head
    }

    fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    fn condition(&self, type_: &str) -> Option<&Condition> {
        condition::find(&self.status.conditions, type_)
    }

    fn is_ready(&self) -> bool {
        self.condition(well_known::READY)
            .is_some_and(|ready| ready.status == "True")
    }
}

pub(super) struct FleetProblems {
    pki: Arc<Pki>,
    clusters: DecodedCache<Head>,
    hosted: DecodedCache<Head>,
}

impl FleetProblems {
    pub(crate) fn new(pki: Arc<Pki>) -> Self {
        Self {
            pki,
            clusters: DecodedCache::default(),
            hosted: DecodedCache::default(),
        }
    }

    /// Returns the problems that a user may see, and counts the clusters in `status`.
    pub(crate) fn list(
        &self,
        reader: &Reader<'_>,
        status: &mut Status,
        now: Timestamp,
    ) -> Vec<Problem> {
        let (store, mut problems) = (&reader.reports.census.store, Vec::new());
        if reader.may("list", &fleet::resource(), "", "") {
            let clusters = self.clusters.all(store, fleet::resource(), Head::of);
            status.clusters = Some(clusters.len());
            status.ready_clusters = Some(clusters.iter().filter(|one| one.is_ready()).count());
            problems.extend(
                clusters
                    .iter()
                    .filter_map(|cluster| of_cluster(cluster, now)),
            );
            problems.extend(
                clusters
                    .iter()
                    .filter_map(|cluster| of_drain(reader, cluster, now)),
            );
            let admin = pki::not_after(&self.pki.admin().certificate).unwrap_or_default();
            let certificates = [
                (
                    "ca",
                    self.pki.ca().not_after(),
                    180,
                    "evenkeel-control-plane ca rotate",
                ),
                (
                    "serving",
                    self.pki.serving_not_after(),
                    14,
                    "Replace the files of --tls-cert, or see the control plane's log",
                ),
                (
                    "admin",
                    admin,
                    7,
                    "See the control plane's log for why admin.kubeconfig is not renewed",
                ),
            ];
            problems.extend(certificates.into_iter().filter_map(
                |(name, expiry, days, next_step)| {
                    expiring(("Certificate", name), expiry, days, next_step, now)
                },
            ));
        }
        let hosted = Resource::new("hosted.evenkeel.io", "hostedclusters");
        if reader.may("list", &hosted, "", "") {
            let hosted = self.hosted.all(store, hosted, Head::of);
            problems.extend(hosted.iter().filter_map(|hosted| of_hosted(hosted, now)));
        }
        problems
    }
}

pub(super) fn not_ready(cluster: &str, message: &str, since: Option<Timestamp>) -> Problem {
    Problem {
        severity: Severity::Critical,
        kind: "Cluster".to_owned(),
        name: cluster.to_owned(),
        state: NOT_READY.to_owned(),
        message: message.to_owned(),
        since,
        next_step: format!("kubectl evenkeel doctor {cluster}"),
        ..Problem::default()
    }
}

fn expiring(
    (kind, name): (&str, &str),
    expiry: Timestamp,
    days: i64,
    next_step: &str,
    now: Timestamp,
) -> Option<Problem> {
    (expiry.duration_since(now).as_hours() < days * 24).then(|| Problem {
        severity: if expiry <= now {
            Severity::Critical
        } else {
            Severity::Warning
        },
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: "CertificateExpires".to_owned(),
        message: format!("The certificate is valid until {expiry}."),
        next_step: next_step.to_owned(),
        ..Problem::default()
    })
}

fn of_cluster(cluster: &Head, now: Timestamp) -> Option<Problem> {
    let name = cluster.name();
    match cluster.condition(well_known::READY) {
        None => Some(Problem {
            severity: Severity::Warning,
            ..not_ready(
                name,
                "The cluster has not reported yet.",
                cluster
                    .metadata
                    .creation_timestamp
                    .as_ref()
                    .map(|time| time.0),
            )
        }),
        Some(ready) if ready.status != "True" => Some(not_ready(
            name,
            &ready.message,
            Some(ready.last_transition_time.0),
        )),
        Some(_) if cluster.spec.taints.iter().any(|taint| taint.key == TAINT_OUT_OF_SERVICE) => Some(Problem {
            kind: "Cluster".to_owned(),
            name: name.to_owned(),
            state: "OutOfService".to_owned(),
            message: "The cluster is Ready, and takes no workloads because it is declared out of service.".to_owned(),
            next_step: format!("Remove its taint {TAINT_OUT_OF_SERVICE} with kubectl edit cluster {name}"),
            ..Problem::default()
        }),
        Some(_) => {
            // An agent renews its certificate more than two days before the expiry.
            let expiry = cluster
                .metadata
                .annotations
                .as_ref()?
                .get(EXPIRY_ANNOTATION)?
                .parse()
                .ok()?;
            expiring(
                ("Cluster", name),
                expiry,
                1,
                "See the agent's log for why it is not renewed",
                now,
            )
        }
    }
}

/// Returns the drain of a Ready cluster, if something cannot leave it or it has lasted too long.
fn of_drain(reader: &Reader<'_>, cluster: &Head, now: Timestamp) -> Option<Problem> {
    let (name, mut taints) = (cluster.name(), cluster.spec.taints.iter());
    let taint = taints.find(|taint| taint.key == well_known::TAINT_DRAIN && cluster.is_ready())?;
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

fn of_hosted(hosted: &Head, now: Timestamp) -> Option<Problem> {
    let (status, name) = (&hosted.status, hosted.name());
    let paths = |items: &[Value]| {
        let open = items.iter().filter(|item| item["confirmed"] != true);
        open.filter_map(|item| item["path"].as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let failing = |type_: &str| hosted.condition(type_).filter(|one| one.status != "True");
    let (synced, held) = (failing("Synced"), paths(&status.held_operations));
    let is_overdue = |synced: &&Condition| {
        hosted
            .condition("Updating")
            .is_none_or(|updating| updating.status != "True")
            && now.as_second() - synced.last_transition_time.0.as_second() >= UNSYNCED_SECONDS
    };
    let describe = format!("kubectl describe hostedcluster {}", super::quoted(name));
    let decide = format!("Decide on its page of the web UI, or see {describe}");
    let (severity, state, message, next_step) = if let Some(credentials) =
        failing("CredentialsValid").filter(|one| one.status == "False")
    {
        (
            Severity::Critical,
            "CredentialsInvalid",
            credentials.message.clone(),
            describe,
        )
    } else if !status.conflicts.is_empty() {
        let message = format!(
            "The spec and the cloud were both edited: {}.",
            paths(&status.conflicts)
        );
        (Severity::Warning, "Conflict", message, decide)
    } else if !held.is_empty() {
        (
            Severity::Warning,
            "OperationHeld",
            format!("These changes wait for a confirmation: {held}."),
            decide,
        )
    } else if status.phase == "Failed" {
        (
            Severity::Critical,
            "Failed",
            synced?.message.clone(),
            describe,
        )
    } else {
        let has_failed =
            |synced: &&Condition| synced.reason.ends_with("Failed") || is_overdue(synced);
        (
            Severity::Warning,
            "NotSynced",
            synced.filter(has_failed)?.message.clone(),
            describe,
        )
    };
    Some(Problem {
        severity,
        kind: "HostedCluster".to_owned(),
        name: name.to_owned(),
        state: state.to_owned(),
        message,
        since: synced.map(|synced| synced.last_transition_time.0),
        next_step,
        ..Problem::default()
    })
}
