//! Renders what the objects of a Preflight would send to each cluster.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{auth::UserInfo, kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{clock, permission::Permission};
use evenkeel_planner::{
    gates::{self, Manifests, Undeliverable},
    objects::policies::Policy,
};
use evenkeel_render::overrides::Policy as OverridePolicy;
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::{gates::order::PolicyOrder, json::limits::Extent, policy::PropagationPolicy};
use evenkeel_store::Key;
use serde::Deserialize as _;
use serde_json::Value;

use super::{Assumptions, SIMULATION, Simulations, assumptions, decode, get, run};
use crate::propagation::inputs::policy_cache::CachedPolicy as _;

/// The most dry runs of one request.
const MAX_MANIFESTS: usize = 20_000;
/// The most memory that their manifests may take.
const MAX_MANIFEST_BYTES: usize = 512 << 20;

/// Returns whether an object is a CRD that serves the kind of another, in its version.
fn defines(definition: &Value, object: &Value) -> bool {
    let spec = &definition["spec"];
    let group = spec["group"].as_str().unwrap_or_default();
    let mut versions = spec["versions"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|version| version["name"].as_str());
    definition["kind"] == "CustomResourceDefinition"
        && spec["names"]["kind"] == object["kind"]
        && versions.any(|version| object["apiVersion"] == format!("{group}/{version}"))
}

/// Returns the `dependsOn` of a propagation policy. The dry run of one policy does not see the others that come with it.
fn order_of(kind: &Kind, object: &Value) -> Option<PolicyOrder> {
    if !Policy::resources().contains(&kind.resource()) {
        return None;
    }
    let policy = PropagationPolicy::deserialize(object).ok()?;
    Some(PolicyOrder {
        namespace: policy.metadata.namespace.unwrap_or_default(),
        name: policy.metadata.name?,
        depends_on: policy
            .spec
            .depends_on
            .into_iter()
            .map(|other| other.name)
            .collect(),
    })
}

/// One template in one cluster. The cluster is empty if the object would reach none.
pub struct Rendered {
    pub object: String,
    pub cluster: String,
    pub manifests: Manifests,
}

impl Rendered {
    fn nowhere(object: String, why: &str) -> Self {
        Self {
            object,
            cluster: String::new(),
            manifests: Err(Undeliverable::Forbidden(why.to_owned())),
        }
    }
}

impl Simulations {
    /// Returns the manifests of the templates that some objects are or affect. The user has to be allowed to apply the objects, and sees
    /// only the templates that they may read. The first value counts against the user's limit until it is dropped.
    pub async fn render(
        &self,
        client: &Client,
        user: &UserInfo,
        objects: Vec<Value>,
    ) -> Result<(impl Send + use<>, Vec<Rendered>), StatusError> {
        let ticket = self.admit_user(user)?;
        let table = client.server().registry().table();
        let mut rendered = Vec::new();
        let mut completed = Vec::new();
        let definitions: Vec<_> = objects
            .iter()
            .filter(|object| object["kind"] == "CustomResourceDefinition")
            .cloned()
            .collect();
        for object in objects {
            let text = |pointer| {
                object
                    .pointer(pointer)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            let title = format!("{} {}", text("/kind"), text("/metadata/name"));
            let has_definition = definitions
                .iter()
                .any(|definition| defines(definition, &object));
            match table.kinds.iter().find(|kind| {
                kind.kind == text("/kind") && kind.api_version() == text("/apiVersion")
            }) {
                None if !has_definition => {
                    return Err(StatusError::bad_request(format!(
                        "{title}: no kind {:?} is served in {:?}, and no CRD among the objects defines it",
                        text("/kind"),
                        text("/apiVersion")
                    )));
                }
                None => rendered.push(Rendered::nowhere(
                    title,
                    "the control plane does not serve its kind yet",
                )),
                Some(kind) if !assumptions::is_supported(kind) || kind.kind == "Cluster" => {}
                Some(_) => match self.complete_anew(client, user, &title, object).await {
                    Err(failure)
                        if matches!(failure.code.as_u16(), 400 | 422) && has_definition =>
                    {
                        rendered.push(Rendered::nowhere(
                            title,
                            &format!("its CRD has yet to change: {}", failure.message),
                        ));
                    }
                    done => completed.push(done?),
                },
            }
        }
        let mut relabelled = BTreeSet::new();
        for (kind, object) in &completed {
            let text = |field: &str| object["metadata"][field].as_str();
            let key = Key::new(
                kind.resource(),
                text("namespace"),
                text("name").unwrap_or_default(),
            );
            let reading = get(&key.resource, key.namespace(), key.name());
            let stored = client.server().store().get(&key);
            if kind.kind == "Namespace"
                && let Some(stored) = stored.as_ref()
            {
                let stored: Value = decode(&stored.json)?;
                let mut labels = object["metadata"]["labels"]
                    .as_object()
                    .into_iter()
                    .flatten();
                if labels.any(|(name, value)| stored["metadata"]["labels"][name] != *value) {
                    relabelled.insert(key.name().to_owned());
                }
            }
            let writing = match stored {
                Some(_) => Permission {
                    verb: "patch",
                    ..reading
                },
                None => Permission {
                    verb: "create",
                    name: "",
                    ..reading
                },
            };
            writing
                .require(&self.0.authorizers, user)
                .map_err(|why| StatusError::forbidden(kind.group, kind.plural, key.name(), &why))?;
        }
        let (permit, scheduler) = self.start_running().await?;
        let orders: Vec<_> = completed
            .iter()
            .filter_map(|(kind, object)| order_of(kind, object))
            .collect();
        if let Some(order) = scheduler.inputs.relations.order.in_cycle(&orders) {
            return Err(StatusError::bad_request(format!(
                "the dependsOn of the policy {} closes a cycle",
                order.name
            )));
        }
        off_worker_thread(|| {
            let _held = permit;
            let mut assumed = Assumptions::new(&scheduler);
            for (kind, object) in completed {
                if OverridePolicy::resources().contains(&kind.resource()) {
                    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
                    let selectors =
                        Vec::deserialize(&object["spec"]["resourceSelectors"]).unwrap_or_default();
                    let mut bound = scheduler.inputs.index.bound();
                    bound.retain(|key| {
                        selectors.is_empty()
                            && (namespace.is_empty() || key.namespace() == Some(namespace))
                    });
                    assumed.affected.extend(
                        bound
                            .into_iter()
                            .chain(scheduler.inputs.selected_by(namespace, &selectors)),
                    );
                }
                assumed.assume(&scheduler, &kind, object)?;
            }
            let given: BTreeSet<_> = assumed.overlay.objects.keys().cloned().collect();
            let mut wanted = assumed.affected.clone();
            wanted.retain(|key| self.may_get(user, &key.resource, key.namespace(), key.name()));
            let (inputs, bindings) = run::bindings(&scheduler, &mut assumed, SIMULATION)?;
            let mut bytes = 0;
            for key in wanted {
                let kind: Arc<_> = inputs.served(&key.resource)?;
                let object = format!("{} {}", kind.kind, key.name());
                let subject = inputs.subject(&kind, &key)?;
                if key
                    .namespace()
                    .is_some_and(|name| relabelled.contains(name))
                {
                    rendered.push(Rendered::nowhere(object, "its namespace gets other labels, which no dry run can assume; apply those first"));
                    continue;
                }
                let (mut snapshot, _) = inputs.snapshot(&subject)?;
                // The dry run is of the selector that a Service gets in the end.
                snapshot.pod_labels = None;
                let all = bindings
                    .get(&key)
                    .or(snapshot.binding.as_ref())
                    .map(|binding| gates::manifests_of_template(&snapshot, binding, clock::now()));
                let all = all.unwrap_or_default();
                if all.is_empty() && given.contains(&key) && kind.kind != "Namespace" {
                    rendered.push(Rendered::nowhere(
                        object.clone(),
                        "no policy selects it, or its policy fits no cluster",
                    ));
                }
                bytes += all
                    .values()
                    .flatten()
                    .flatten()
                    .map(|manifest| Extent::of(manifest).weight())
                    .sum::<usize>();
                rendered.extend(all.into_iter().map(|(cluster, manifests)| Rendered {
                    object: object.clone(),
                    cluster,
                    manifests,
                }));
                if rendered.len() > MAX_MANIFESTS || bytes > MAX_MANIFEST_BYTES {
                    return Err(StatusError::bad_request(format!(
                        "spec.apply: the objects lead to more than {MAX_MANIFESTS} dry runs, or {} MiB of them; send fewer",
                        MAX_MANIFEST_BYTES >> 20
                    )));
                }
            }
            Ok((ticket, rendered))
        })
    }
}
