//! The reduced forms of objects that the pages list and watch, with `?view=summary` or `?view=detail`.

use std::sync::Arc;

use evenkeel_api::{
    kind::Conversion,
    schema::TypeRef,
    server::{TableSourceFn, ViewFn},
};
use evenkeel_control_plane_reports::listing::binding_summary;
use evenkeel_shared::verdict::ClusterFacts;
use serde::Deserialize as _;
use serde_json::{Value, json};

const COMMON: &str = "/apiVersion /kind /metadata/name /metadata/namespace /metadata/resourceVersion /metadata/deletionTimestamp";
const CLUSTER: &str = "/verdict /metadata/labels /metadata/annotations/hosted.evenkeel.io~1provider /spec/syncMode /spec/provider /spec/region \
    /spec/zone /spec/zones /spec/taints /status/kubernetesVersion /status/lastHeartbeatTime /status/conditions /status/nodeSummary \
    /status/resourceSummary/allocatable/cpu /status/resourceSummary/allocatable/memory /status/resourceSummary/allocated/cpu \
    /status/resourceSummary/allocated/memory";
const CLUSTER_DETAIL: &str = "/metadata/annotations /status/resourceSummary/allocatable/pods /status/resourceSummary/allocated/pods";
const BINDING: &str = "/spec/resource /spec/replicas /status/conditions /summary";
const BINDING_DETAIL: &str = "/status/aggregatedStatus";
const HOSTED: &str = "\
    /spec/aksConfig/resourceLocation /spec/eksConfig/region /spec/gkeConfig/region /spec/gkeConfig/zone /status/phase \
    /status/aksStatus/upstreamSpec/kubernetesVersion /status/eksStatus/upstreamSpec/kubernetesVersion \
    /status/gkeStatus/upstreamSpec/kubernetesVersion";

#[derive(Clone, Copy)]
enum Subject {
    Cluster,
    Binding,
    Hosted,
}

struct View {
    subject: Subject,
    is_detail: bool,
    api_version: String,
    /// The conversion that adds what is not stored.
    source: Option<Arc<dyn Conversion>>,
    /// The cluster whose share of a binding is asked for.
    cluster: String,
    quoted_cluster: Option<String>,
}

impl Conversion for View {
    fn storage_version(&self) -> &str {
        &self.api_version
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    /// A binding that does not name a cluster has no share in it. The page leaves out the few others that lack one.
    fn required_text(&self) -> Option<&str> {
        self.quoted_cluster.as_deref()
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, object: &mut Value) {
        if let Some(source) = &self.source {
            source.read(object);
        }
        let (pointers, detail) = match self.subject {
            Subject::Cluster => {
                object["verdict"] = json!(
                    ClusterFacts::deserialize(&*object)
                        .unwrap_or_default()
                        .verdict()
                );
                if !self.is_detail
                    && let Some(Value::Array(conditions)) = object.pointer_mut("/status/conditions")
                {
                    conditions.retain(|condition| condition["type"] == "Ready");
                }
                (CLUSTER, CLUSTER_DETAIL)
            }
            Subject::Binding => {
                object["summary"] = binding_summary(object, &self.cluster);
                (BINDING, BINDING_DETAIL)
            }
            Subject::Hosted => (HOSTED, ""),
        };
        let mut reduced = json!({"spec": {}});
        for pointer in [COMMON, pointers, if self.is_detail { detail } else { "" }]
            .into_iter()
            .flat_map(str::split_whitespace)
        {
            if let Some(value) = object.pointer(pointer) {
                let place = pointer
                    .split('/')
                    .skip(1)
                    .fold(&mut reduced, |parent, name| {
                        &mut parent[name.replace("~1", "/")]
                    });
                *place = value.clone();
            }
        }
        *object = reduced;
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns the views. `unstored` adds the last heartbeat to Clusters.
pub(crate) fn of(unstored: TableSourceFn) -> ViewFn {
    Arc::new(move |kind, query| {
        let view = query
            .get("view")
            .filter(|view| ["summary", "detail"].contains(view))?;
        let subject = match (kind.group, kind.plural) {
            ("cluster.karmada.io", "clusters") => Subject::Cluster,
            ("work.karmada.io", "resourcebindings" | "clusterresourcebindings")
                if kind.conversion.is_none() =>
            {
                Subject::Binding
            }
            ("hosted.evenkeel.io", "hostedclusters") => Subject::Hosted,
            _ => return None,
        };
        Some(Arc::new(View {
            subject,
            is_detail: view == "detail",
            api_version: kind.api_version(),
            source: unstored(kind),
            cluster: query.text("cluster").to_owned(),
            quoted_cluster: query.get("cluster").map(|name| json!(name).to_string()),
        }))
    })
}
