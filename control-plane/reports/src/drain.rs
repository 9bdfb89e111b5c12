//! The plan of a drain: what would become of each object in a cluster, of its claims, and of the workloads that it would preempt.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use evenkeel_api::{Server, object::encode::without_managed_fields, status::StatusError};
use evenkeel_control_plane_clusters::drain::{
    self,
    progress::{self, Progress, Stage},
};
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_interpreter::Interpreter;
use evenkeel_planner::{
    input::preemption::PREEMPTED, objects::binding, observe::policy::purge_mode,
};
use evenkeel_render::{template::group_of, text::full_name};
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    moves::{DRAIN_FORCE, DRAIN_LEAVE_DATA, REPLACEMENT_BLOCKED},
    policy::PurgeMode,
    simulation::{PlacementSimulationStatus, SimulatedWorkload},
    traffic::TrafficEffect,
    well_known::{NO_EXECUTE, NO_SCHEDULE, TAINT_DRAIN, TAINT_UNSCHEDULABLE},
};
use evenkeel_store::Key;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    Reader,
    census::bindings,
    coverage::{Coverage, version_of},
};

const BLOCKS: &str = "would block the drain";
/// The replicas whose claims a row names.
const MAX_NAMED_REPLICAS: i32 = 20;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DrainPlan {
    /// What blocks the drain, then the other workloads, and then the objects without pods.
    pub rows: Vec<Row>,
    pub traffic: Vec<TrafficEffect>,
    pub notes: Vec<String>,
    pub coverage: Coverage,
    pub version: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Row {
    /// Such as `Deployment shop/web`.
    pub object: String,
    /// The shares that change, as in `paris 2 → 0`.
    pub replicas: Vec<String>,
    /// The PersistentVolumeClaims that stay in the cluster when the workload leaves.
    pub claims: Vec<String>,
    pub plan: String,
    /// Whether it leaves only after a confirmation, because it holds data in the cluster.
    pub holds_data: bool,
    /// Whether the drain would not end because of it.
    pub blocks: bool,
}

/// Says what a drain would do to one object that is in the cluster. With `is_direct`, the object does not wait for its replacement.
fn describe(effect: &SimulatedWorkload, cluster: &str, is_forced: bool, is_direct: bool) -> String {
    let SimulatedWorkload {
        before,
        after,
        message,
        ..
    } = effect;
    let is_blocked = effect.reason == REPLACEMENT_BLOCKED;
    let stays = after.iter().any(|target| target.name == cluster);
    // Its own placement has left the cluster, and only its dependents name that.
    if stays && effect.reason.is_empty() && message.is_empty() {
        return "would leave after the objects that need it".to_owned();
    }
    if stays || (is_blocked && (!is_forced || effect.needs_user)) {
        return format!("{BLOCKS}: {message}");
    }
    if is_blocked {
        return format!("would be deleted without a replacement: {message}");
    }
    let gains = |target: &&TargetCluster| {
        before
            .iter()
            .all(|had| had.name != target.name || had.replicas < target.replicas)
    };
    let gaining: Vec<_> = after
        .iter()
        .filter(gains)
        .map(|target| target.name.as_str())
        .collect();
    match (gaining.join(", "), effect.unplaced_replicas) {
        (none, _) if none.is_empty() => format!(
            "would be deleted without a replacement, and stay in {} other cluster(s)",
            after.len()
        ),
        (gaining, 0) if message.is_empty() => format!("would move to {gaining}"),
        (gaining, 0) => format!("would move to {gaining}. {message}"),
        _ if effect.reason == "InsufficientCapacity" && !is_forced && !is_direct => {
            format!("{BLOCKS}: {message}")
        }
        (gaining, unplaced) => {
            format!("would move to {gaining}, and lose {unplaced} replica(s): {message}")
        }
    }
}

fn describe_unchanged(progress: Progress) -> String {
    match progress {
        Progress::Stays(why) => format!("would stay, because {why}"),
        Progress::Follows => "would leave after the workloads that may need it".to_owned(),
        Progress::Leaving(Stage::NotEvicted, _) => {
            format!("{BLOCKS}: it cannot be scheduled again")
        }
        Progress::Leaving(Stage::Underway, state) => {
            format!("is leaving already: {state}")
        }
        Progress::Leaving(Stage::Tolerated | Stage::Unconfirmed | Stage::Blocked, state) => {
            format!("{BLOCKS}: {state}")
        }
    }
}

fn shares(effect: &SimulatedWorkload) -> Vec<String> {
    let mut shares = BTreeMap::<&str, [i32; 2]>::new();
    for (side, targets) in [&effect.before, &effect.after].into_iter().enumerate() {
        for target in targets {
            shares.entry(&target.name).or_default()[side] = target.replicas;
        }
    }
    let changed = shares.into_iter().filter(|(_, [from, to])| from != to);
    changed
        .map(|(name, [from, to])| format!("{name} {from} → {to}"))
        .collect()
}

/// Returns the claims that a workload with some replicas uses. The volumes of an ephemeral one go with its pods.
fn claims(template: &Value, replicas: i32) -> Vec<String> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let pod = Interpreter::pod_template(template).unwrap_or(&template["spec"]["template"]);
    let pods = [
        pod,
        &template["spec"]["jobTemplate"]["spec"]["template"],
        template,
    ];
    let volumes = pods
        .into_iter()
        .flat_map(|pod| items(&pod["spec"]["volumes"]));
    let mut names: Vec<_> = volumes
        .filter_map(|one| {
            Some(
                one["persistentVolumeClaim"]["claimName"]
                    .as_str()?
                    .to_owned(),
            )
        })
        .collect();
    let (set, first) = (
        template["metadata"]["name"].as_str().unwrap_or_default(),
        template["spec"]["ordinals"]["start"].as_i64().unwrap_or(0),
    );
    for claim in items(&template["spec"]["volumeClaimTemplates"]) {
        let name = claim["metadata"]["name"].as_str().unwrap_or_default();
        names.extend(
            (0..replicas.min(MAX_NAMED_REPLICAS))
                .map(|index| format!("{name}-{set}-{}", first.saturating_add(index.into()))),
        );
    }
    names.extend((replicas > MAX_NAMED_REPLICAS && !names.is_empty()).then(|| "…".to_owned()));
    names.dedup();
    names
}

/// Simulates the Cluster with the taints of a drain, within the user's rights. Returns the result, and the value of the drain's taint.
async fn simulate(
    (reader, server): (&Reader<'_>, &Arc<Server>),
    cluster: &str,
    is_forced: bool,
) -> Result<(PlacementSimulationStatus, Option<String>), StatusError> {
    const GROUP: &str = "cluster.karmada.io";
    if !reader.may("get", &fleet::resource(), "", cluster) {
        return Err(StatusError::forbidden(
            GROUP,
            "clusters",
            cluster,
            "you may not read it",
        ));
    }
    let stored = server
        .store()
        .get(&Key::new(fleet::resource(), None, cluster));
    let object = stored
        .and_then(|one| serde_json::from_slice::<Value>(&without_managed_fields(&one.json)).ok());
    let mut object = object.ok_or_else(|| StatusError::not_found(GROUP, "clusters", cluster))?;
    let mut taints = object["spec"]["taints"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    for (key, effect) in [
        (TAINT_UNSCHEDULABLE, NO_SCHEDULE),
        (TAINT_DRAIN, NO_EXECUTE),
    ] {
        if !taints
            .iter()
            .any(|one| one["key"] == key && one["effect"] == effect)
        {
            taints.push(json!({"key": key, "effect": effect}));
        }
    }
    let value = taints
        .iter_mut()
        .find(|one| one["key"] == TAINT_DRAIN)
        .and_then(|taint| {
            // The plan shows what a confirmation would lead to.
            if is_forced {
                taint["value"] = DRAIN_FORCE.into();
            } else if taint["value"] != DRAIN_FORCE {
                taint["value"] = DRAIN_LEAVE_DATA.into();
            }
            taint["value"].as_str().map(str::to_owned)
        });
    (
        object["spec"]["taints"],
        object["metadata"]["resourceVersion"],
    ) = (taints.into(), Value::Null);
    let body = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": {"apply": [object]}});
    let failed = |error: &dyn std::fmt::Display| {
        StatusError::internal(format!("failed to simulate the drain: {error}"))
    };
    let request = Request::post("/apis/placement.evenkeel.io/v1alpha1/placementsimulations")
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body.to_string())))
        .map_err(|error| failed(&error))?;
    let (head, body) = server
        .answer_as(Arc::new(reader.user.clone()), request)
        .await
        .into_parts();
    let bytes = body
        .collect()
        .await
        .map_err(|error| failed(&error))?
        .to_bytes();
    let answer: Value = serde_json::from_slice(&bytes).map_err(|error| failed(&error))?;
    if !head.status.is_success() {
        return Err(StatusError::new(
            head.status,
            "",
            answer["message"].as_str().unwrap_or_default(),
        ));
    }
    Ok((
        Deserialize::deserialize(&answer["status"]).map_err(|error| failed(&error))?,
        value,
    ))
}

impl Reader<'_> {
    /// Returns the claims of a binding's workload in a cluster, if the user may read its template.
    fn claims_of(&self, one: &ResourceBinding, cluster: &str) -> Option<Vec<String>> {
        let (census, resource) = (&self.reports.census, &one.spec.resource);
        let kind = census
            .registry
            .table()
            .find_kind(group_of(&resource.api_version), &resource.kind)?
            .resource();
        let is_readable = self.may("get", &kind, &resource.namespace, &resource.name);
        let key = Key::new(
            kind,
            Some(&*resource.namespace).filter(|name| !name.is_empty()),
            &resource.name,
        );
        let template =
            serde_json::from_slice(&census.store.get(&key).filter(|_| is_readable)?.json).ok()?;
        Some(claims(
            &template,
            binding::share(&one.spec.clusters, cluster),
        ))
    }
}

pub(super) async fn plan(
    reader: &Reader<'_>,
    server: &Arc<Server>,
    cluster: &str,
    is_forced: bool,
) -> Result<DrainPlan, StatusError> {
    let (simulated, value) = simulate((reader, server), cluster, is_forced).await?;
    let mut plan = evenkeel_runtime::off_worker_thread(|| {
        tabulate(reader, (cluster, value.as_deref()), &simulated, is_forced)
    });
    let is_withdrawn = |one: &TrafficEffect| one.after.iter().all(|share| share.cluster != cluster);
    plan.notes.extend(simulated.traffic.iter().any(is_withdrawn).then(|| {
        if is_forced {
            "A forced drain does not wait for DNS, so requests fail until resolvers have forgotten the cluster."
        } else {
            "The pods behind a name stay until the cluster has been withdrawn from it, and its TTL has passed."
        }
        .to_owned()
    }));
    Ok(DrainPlan {
        traffic: simulated.traffic,
        ..plan
    })
}

fn tabulate(
    reader: &Reader<'_>,
    drain @ (cluster, _): progress::Drain<'_>,
    simulated: &PlacementSimulationStatus,
    is_forced: bool,
) -> DrainPlan {
    let mut all = drain::bindings_in(&reader.reports.census.store, cluster).unwrap_or_default();
    let needed = progress::needed(drain, &all);
    all.retain(|one| {
        reader.may(
            "get",
            &bindings(one.namespace()),
            one.namespace(),
            one.name(),
        )
    });
    let known: BTreeMap<_, _> = all
        .iter()
        .map(|one| (progress::description(one), one))
        .collect();
    let row = |object: &str, plan: String| {
        (
            object.to_owned(),
            Row {
                object: object.to_owned(),
                blocks: plan.contains(BLOCKS),
                plan,
                ..Row::default()
            },
        )
    };
    let unchanged = progress::of_cluster(drain, all.clone()).into_iter();
    // The simulation leaves an object without pods where its dependents were.
    let settle = |name: &str, progress| match progress {
        Progress::Leaving(Stage::NotEvicted, _) if !binding::runs_pods(&known[name].spec) => {
            Progress::Follows
        }
        progress => progress,
    };
    let mut rows: BTreeMap<_, _> = unchanged
        .map(|(name, progress)| row(&name, describe_unchanged(settle(&name, progress))))
        .collect();
    let is_in = |targets: &[TargetCluster]| targets.iter().any(|target| target.name == cluster);
    for effect in
        (simulated.workloads.iter()).filter(|one| is_in(&one.before) || one.reason == PREEMPTED)
    {
        let resource = &effect.resource;
        let name = format!(
            "{} {}",
            resource.kind,
            full_name(&resource.namespace, &resource.name)
        );
        let bound = known.get(&name);
        let plan = if !is_in(&effect.before) {
            format!("would be preempted: {}", effect.message)
        } else if needed.contains(&name) && effect.reason.is_empty() {
            format!("would stay, because {}", progress::NEEDED)
        } else if resource.kind == "PersistentVolumeClaim" {
            "would stay behind with its data; a new cluster gets an empty one".to_owned()
        } else if effect.reason.is_empty()
            && effect.after.iter().all(|one| effect.before.contains(one))
            && bound.is_some_and(|one| binding::only_serves_pods(&one.spec))
        {
            describe_unchanged(Progress::Follows)
        } else {
            describe(
                effect,
                cluster,
                is_forced,
                bound.is_some_and(|one| purge_mode(&one.spec) == PurgeMode::Directly),
            )
        };
        let claims = bound
            .filter(|_| !is_in(&effect.after))
            .and_then(|one| reader.claims_of(one, cluster));
        let holds_data = !is_in(&effect.after)
            && bound.is_some_and(|one| progress::is_held_by_data(one, cluster));
        let plan = if holds_data && !is_forced {
            format!("holds data that would stay behind. After a confirmation, it {plan}")
        } else {
            plan
        };
        rows.insert(
            name.clone(),
            Row {
                replicas: shares(effect),
                claims: claims.unwrap_or_default(),
                holds_data,
                ..row(&name, plan).1
            },
        );
    }
    let mut rows: Vec<_> = rows.into_values().collect();
    rows.sort_by_key(|row| {
        let has_no_pods = known
            .get(&row.object)
            .is_some_and(|bound| !binding::runs_pods(&bound.spec));
        (!row.blocks, has_no_pods)
    });
    let notes = [
        (
            reader
                .reports
                .clusters
                .get(cluster)
                .is_some_and(|one| !one.view.ready),
            "The cluster is not Ready. Nothing is deleted there, and the drain does not end, until it returns.",
        ),
        (
            !is_forced && rows.iter().any(|row| row.holds_data),
            "What holds data leaves only after a confirmation: answer the drain's question, or pass --leave-data.",
        ),
        (
            rows.iter().any(|row| !row.claims.is_empty()),
            "Claims keep their data in the cluster, as do those that an earlier scale-down has left. The replacements start with empty volumes.",
        ),
        (
            simulated.partial,
            "You may not read all workloads, so this plan is incomplete.",
        ),
    ];
    let notes = notes
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, note)| note.to_owned());
    // Replicas come and go with an autoscaler, and change nothing about what the user decides.
    let decided: Vec<_> = rows
        .iter()
        .map(|row| {
            (
                &row.object,
                row.holds_data,
                row.blocks,
                row.plan.split(':').next(),
            )
        })
        .collect();
    DrainPlan {
        version: version_of(&decided),
        coverage: Coverage::of(!simulated.partial, false),
        rows,
        traffic: Vec::new(),
        notes: notes.collect(),
    }
}
