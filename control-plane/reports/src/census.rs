//! The state of every template. A binding is decoded once for each change, and only on a request.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{
    kind::{Conversion, Registry},
    object::encode::without_managed_fields,
    schema::TypeRef,
    server::TableSourceFn,
};
use evenkeel_control_plane_common::{cache::decoded::DecodedCache, clock};
use evenkeel_planner::objects::{binding, skipped::SkippedNamespaces};
use evenkeel_render::{template::group_of, text};
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::{
    binding::ResourceBinding, condition, confirmed, job::JobPhase, moves::AWAITS_FENCE,
    state::WorkloadState, well_known,
};
use evenkeel_store::{ListQuery, Object, Resource, Scope, Store};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use crate::services::PlacedPods;

/// The kinds of which an object without a binding is a problem.
pub(super) const WORKLOAD_KINDS: [(&str, &str); 5] = [
    ("apps", "DaemonSet"),
    ("apps", "Deployment"),
    ("apps", "StatefulSet"),
    ("batch", "CronJob"),
    ("batch", "Job"),
];
/// The age at which a workload lacks a policy. A chart creates its policy a moment later.
const UNSELECTED_SECONDS: i64 = 10;
pub(super) const NO_POLICY: &str = "No policy has claimed it, so it runs in no cluster.";

pub(super) const LOST_POLICY: &str =
    "Its policy is gone. It stays in its clusters, and neither fails over nor moves.";

/// The state of one template.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Summary {
    pub group: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// The name of its binding, if it has one.
    pub binding: String,
    /// The policy that has claimed it, as `namespace/name` or as the name of a ClusterPropagationPolicy.
    pub policy: String,
    pub state: WorkloadState,
    /// How far it is, if it is a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_phase: Option<JobPhase>,
    pub message: String,
    /// When it entered the state.
    pub since: Option<Timestamp>,
    /// Those of its clusters that are not Ready.
    pub stale_clusters: Vec<String>,
    /// Whether it is a workload that stays placed although no policy claims it any longer.
    #[serde(skip)]
    pub has_lost_policy: bool,
    /// A wait that only a person, or the return of a cluster, ends.
    #[serde(skip)]
    pub awaited: Option<Awaited>,
    /// Whether a confirmation would end one of its waits.
    #[serde(skip)]
    pub is_confirmable: bool,
}

/// A wait that may last for good.
#[derive(Clone, Debug)]
pub struct Awaited {
    pub reason: String,
    pub cluster: String,
}

impl Summary {
    pub(super) fn of(binding: &ResourceBinding) -> Self {
        let (resource, deleted) = (&binding.spec.resource, &binding.metadata.deletion_timestamp);
        let status = binding.status.as_ref();
        let ready =
            status.and_then(|status| condition::find(&status.conditions, well_known::READY));
        let state =
            WorkloadState::of_binding(ready.map_or("", |ready| &ready.reason), deleted.is_some());
        let ready = ready.filter(|_| state != WorkloadState::Deleting);
        let since = ready
            .map(|ready| &ready.last_transition_time)
            .or(deleted.as_ref());
        let items = status
            .into_iter()
            .flat_map(|status| &status.aggregated_status);
        Self {
            group: group_of(&resource.api_version).to_owned(),
            kind: resource.kind.clone(),
            namespace: resource.namespace.clone(),
            name: resource.name.clone(),
            binding: binding.name().to_owned(),
            policy: binding::claiming_policy(binding)
                .map_or_default(|(namespace, name)| text::full_name(namespace, name)),
            state,
            job_phase: status.and_then(|status| status.job_phase.clone()),
            message: ready.map_or_default(|ready| ready.message.clone()),
            since: since.map(|time| time.0),
            awaited: status
                .iter()
                .flat_map(|status| &status.waits)
                // Every move waits for its traffic. The GlobalEndpoint reports one that waits too long.
                .filter(|wait| wait.reason != confirmed::TRAFFIC)
                .find(|wait| wait.reason == AWAITS_FENCE || confirmed::is_confirmable(&wait.reason))
                .map(|wait| Awaited {
                    reason: wait.reason.clone(),
                    cluster: wait.cluster_name.clone(),
                }),
            is_confirmable: status
                .iter()
                .flat_map(|status| &status.waits)
                .any(|wait| confirmed::is_confirmable(&wait.reason)),
            has_lost_policy: binding::claiming_policy(binding).is_none()
                && binding.spec.placement.is_some()
                && binding::runs_pods(&binding.spec),
            stale_clusters: (items.filter(|item| item.stale))
                .map(|item| item.cluster_name.clone())
                .collect(),
        }
    }

    /// Returns the template as the commands take it, such as `deployment/web -n shop`.
    pub fn arguments(&self) -> String {
        let name = super::quoted(&format!("{}/{}", self.kind.to_lowercase(), self.name));
        match self.namespace.as_str() {
            "" => name,
            namespace => format!("{name} -n {namespace}"),
        }
    }
}

/// Returns the store's resource for ResourceBindings, or for ClusterResourceBindings if the namespace is empty.
pub(super) fn bindings(namespace: &str) -> Resource {
    let plural = if namespace.is_empty() {
        "clusterresourcebindings"
    } else {
        "resourcebindings"
    };
    Resource::new("work.karmada.io", plural)
}

pub struct Census {
    pub(super) store: Store,
    pub(super) registry: Arc<Registry>,
    pub(super) skipped: SkippedNamespaces,
    /// ResourceBindings and ClusterResourceBindings.
    decoded: [DecodedCache<Summary>; 2],
}

impl Census {
    pub fn new(store: Store, registry: Arc<Registry>, skipped: SkippedNamespaces) -> Self {
        Self {
            store,
            registry,
            skipped,
            decoded: Default::default(),
        }
    }

    fn bound(&self) -> Vec<Arc<Summary>> {
        let decode = |object: &Object| {
            let json = without_managed_fields(&object.json);
            Summary::of(&serde_json::from_slice(&json).unwrap_or_default())
        };
        let resources = [bindings("any"), bindings("")].into_iter();
        (resources.zip(&self.decoded))
            .flat_map(|(resource, cache)| cache.all(&self.store, resource, decode))
            .collect()
    }

    /// Returns every template with a binding, every workload without one, and every Service without one that selects placed pods.
    pub(super) fn all(&self, now: Timestamp) -> Vec<Arc<Summary>> {
        #[derive(Deserialize)]
        struct Head {
            metadata: ObjectMeta,
        }
        let (mut all, mut unbound, table) = (self.bound(), Vec::new(), self.registry.table());
        let known: HashSet<_> = (all.iter())
            .map(|one| (&*one.group, &*one.kind, &*one.namespace, &*one.name))
            .collect();
        let mut pods = PlacedPods::default();
        let is_placed = |kind: &str, namespace: &str, name: &str| {
            known.contains(&("apps", kind, namespace, name))
        };
        for kind in WORKLOAD_KINDS
            .iter()
            .chain(&[("", "Service")])
            .filter_map(|(group, kind)| table.find_kind(group, kind))
        {
            let lacks_binding = |object: &Object| {
                let namespace = object.key.namespace().unwrap_or_default();
                !known.contains(&(kind.group, kind.kind, namespace, object.key.name()))
                    && !self.skipped.contains(namespace)
            };
            let listing = self.store.list(
                &Scope::all(kind.resource()),
                &ListQuery::default(),
                &lacks_binding,
            );
            unbound.extend(
                listing
                    .iter()
                    .flat_map(|listing| &listing.objects)
                    .filter(|object| {
                        kind.kind != "Service"
                            || pods.are_selected_by(&object.json, &self.store, is_placed)
                    })
                    .filter_map(|object| {
                        let Head { metadata } = serde_json::from_slice(&object.json).ok()?;
                        let created = metadata.creation_timestamp?.0;
                        let is_due = now.as_second() - created.as_second() >= UNSELECTED_SECONDS;
                        (is_due && metadata.deletion_timestamp.is_none()).then(|| {
                            Arc::new(Summary {
                                group: kind.group.to_owned(),
                                kind: kind.kind.to_owned(),
                                namespace: metadata.namespace.unwrap_or_default(),
                                name: metadata.name.unwrap_or_default(),
                                state: WorkloadState::NoPolicy,
                                message: NO_POLICY.to_owned(),
                                since: Some(created),
                                ..Summary::default()
                            })
                        })
                    }),
            );
        }
        all.append(&mut unbound);
        all
    }
}

/// The gauge `evenkeel_workloads`.
pub struct Gauges(pub Arc<Census>);

impl std::fmt::Debug for Gauges {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Gauges")
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let all = off_worker_thread(|| self.0.all(clock::now()));
        // The series exists in an empty fleet too.
        let mut counts = BTreeMap::from([(("", WorkloadState::Healthy), 0_i64)]);
        for one in &all {
            *counts.entry((&one.namespace, one.state)).or_default() += 1;
        }
        let help = "Resource templates with a binding, and workloads and their Services without a policy, by namespace and state";
        let mut family =
            encoder.encode_descriptor("evenkeel_workloads", help, None, MetricType::Gauge)?;
        for ((namespace, state), count) in counts {
            let labels = [
                ("workload_namespace", namespace),
                ("state", &state.to_string()),
            ];
            ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// Adds `status.matched` to the policies of one table.
struct WithMatches {
    census: Arc<Census>,
    /// The templates of each policy, and when they were counted. A watch counts again.
    counts: Mutex<Option<(Instant, HashMap<String, usize>)>>,
}

impl Conversion for WithMatches {
    fn storage_version(&self) -> &'static str {
        "policy.karmada.io/v1alpha1"
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, policy: &mut Value) {
        let mut counts = self.counts.lock();
        counts.take_if(|(counted, _)| counted.elapsed() > Duration::from_secs(1));
        let (_, counts) = counts.get_or_insert_with(|| {
            let mut counts = HashMap::<String, usize>::new();
            for one in off_worker_thread(|| self.census.bound()) {
                *counts.entry(one.policy.clone()).or_default() += 1;
            }
            (Instant::now(), counts)
        });
        let field = |name: &str| policy["metadata"][name].as_str().unwrap_or_default();
        let name = text::full_name(field("namespace"), field("name"));
        policy["status"]["matched"] = counts.get(&name).copied().unwrap_or(0).into();
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns the table source of propagation policies, which leaves all other kinds to `others`.
pub fn table_source(census: Arc<Census>, others: TableSourceFn) -> TableSourceFn {
    Arc::new(move |kind| {
        if kind.group != "policy.karmada.io" || !kind.plural.ends_with("propagationpolicies") {
            return others(kind);
        }
        Some(Arc::new(WithMatches {
            census: Arc::clone(&census),
            counts: Mutex::default(),
        }))
    })
}
