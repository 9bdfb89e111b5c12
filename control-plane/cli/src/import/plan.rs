//! Chooses which of Karmada's objects are imported, in which form, and in which order.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use evenkeel_interpreter::builtin::{self, default_account};
use evenkeel_kinds::uncalled_hooks;
use evenkeel_planner::{
    objects::skipped::{KUBE_SYSTEM, SkippedNamespaces},
    observe::imported,
};
use evenkeel_render::{
    overrides::qualified_kind,
    template::{group_of, is_template_kind},
};
use evenkeel_shared::well_known;
use serde_json::{Value, json};

use super::{earlier, server::Resource};

/// The order of creation. A binding precedes its template, so that no policy places the template anew, and whatever shapes a
/// manifest precedes both. A quota comes after them, because it would hold back workloads that run already, and an autoscaler after its quota.
/// The bindings of admission policies come last, because they would deny what is older than they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Namespaces,
    Clusters,
    Rules,
    Bindings,
    Crds,
    Templates,
    Policies,
    Quotas,
    Autoscalers,
    Admission,
}

/// The group, kind, namespace and name of an object.
pub(super) type Identity = [String; 4];

/// An object to create.
pub(super) struct Item {
    pub stage: Stage,
    pub resource: Resource,
    pub object: Value,
    /// The entries of its users' field managers.
    pub managed_fields: Vec<Value>,
    /// The template that a binding is for, or else the object itself.
    pub template: Identity,
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(&self.object))
    }
}

#[derive(Default)]
pub(super) struct Plan {
    /// Sorted by stage.
    pub items: Vec<Item>,
    pub notes: Vec<String>,
    pub left_behind: Vec<String>,
    /// The templates whose binding cannot be imported.
    pub unplaceable: Vec<Identity>,
    /// The webhooks that guard Karmada's own kinds. They would never be called, so nothing is imported.
    pub lost_guards: Vec<String>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn describe(object: &Value) -> String {
    let [_, kind, namespace, name] = identity(object, &object["metadata"]);
    format!(
        "{kind} {}",
        evenkeel_render::text::full_name(&namespace, &name)
    )
}

fn identity(typed: &Value, named: &Value) -> Identity {
    [
        group_of(text(&typed["apiVersion"])),
        text(&typed["kind"]),
        text(&named["namespace"]),
        text(&named["name"]),
    ]
    .map(str::to_owned)
}

/// Returns the storage version of the kind that a CRD defines.
pub(crate) fn defined_resource(crd: &Value) -> Option<Resource> {
    let spec = &crd["spec"];
    let stored = spec["versions"]
        .as_array()?
        .iter()
        .find(|version| version["storage"] == true)?;
    Some(Resource {
        api_version: format!("{}/{}", text(&spec["group"]), text(&stored["name"])),
        kind: text(&spec["names"]["kind"]).to_owned(),
        plural: text(&spec["names"]["plural"]).to_owned(),
    })
}

/// Returns whether a kind holds only what each control plane makes by itself.
pub(super) fn is_transient(resource: &Resource) -> bool {
    matches!(
        (resource.group(), resource.kind.as_str()),
        ("" | "events.k8s.io", "Event" | "Node")
            | ("work.karmada.io", "Work")
            | ("apps.karmada.io", "WorkloadRebalancer")
            | ("certificates.k8s.io", "CertificateSigningRequest")
            | ("networking.k8s.io", "IPAddress" | "ServiceCIDR")
            | ("coordination.k8s.io", _)
    )
}

/// Returns whether an object is a part of Karmada's own installation. One that has a binding is not.
fn is_installation(object: &Value) -> bool {
    let metadata = &object["metadata"];
    let [group, kind, namespace, name] = identity(object, metadata);
    let is_system = |namespace: &str| {
        namespace == KUBE_SYSTEM || SkippedNamespaces::default().contains(namespace)
    };
    is_system(&namespace)
        || metadata["labels"][well_known::SYSTEM_LABEL] == "true"
        || metadata["labels"]["kubernetes.io/bootstrapping"] == "rbac-defaults"
        || match (group.as_str(), kind.as_str()) {
            ("", "Namespace") => name == "default" || is_system(&name),
            ("", "ServiceAccount") => {
                default_account::is(object) && default_account::is_blank(object)
            }
            ("", "ConfigMap") => name == "kube-root-ca.crt",
            ("", "Service" | "Endpoints") | ("discovery.k8s.io", _) => {
                namespace == "default" && name == "kubernetes"
            }
            ("apiextensions.k8s.io", _) => {
                name.ends_with(".karmada.io") || name.ends_with(".multicluster.x-k8s.io")
            }
            ("apiregistration.k8s.io" | "flowcontrol.apiserver.k8s.io", _) => true,
            ("admissionregistration.k8s.io", _) => {
                object["webhooks"].as_array().is_some_and(|hooks| {
                    hooks
                        .iter()
                        .all(|hook| text(&hook["name"]).ends_with(".karmada.io"))
                })
            }
            // Up to 1.11, and in Helm's installations, Karmada's own roles have no label.
            ("rbac.authorization.k8s.io", _) => {
                name.starts_with("system:")
                    || name.starts_with("karmada:agent-")
                    || name.ends_with("cluster-proxy-admin")
            }
            ("scheduling.k8s.io", _) => name.starts_with("system-"),
            _ => false,
        }
}

fn stage(resource: &Resource) -> Stage {
    match (resource.group(), resource.kind.as_str()) {
        ("", "Namespace") => Stage::Namespaces,
        ("cluster.karmada.io", _) => Stage::Clusters,
        ("config.karmada.io", _)
        | ("policy.karmada.io", "OverridePolicy" | "ClusterOverridePolicy") => Stage::Rules,
        ("work.karmada.io", _) => Stage::Bindings,
        ("apiextensions.k8s.io", _) => Stage::Crds,
        ("policy.karmada.io", "FederatedResourceQuota") => Stage::Quotas,
        ("policy.karmada.io", _) => Stage::Policies,
        ("autoscaling.karmada.io", _) => Stage::Autoscalers,
        (_, "ValidatingAdmissionPolicyBinding") => Stage::Admission,
        _ => Stage::Templates,
    }
}

fn remove(object: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(Value::Object(map)) = object.pointer_mut(pointer) {
        map.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

/// Removes what belongs to Karmada's API server and controllers. Returns the entries of the users' field managers.
fn clean(object: &mut Value) -> Vec<Value> {
    let is_users = |entry: &&Value| {
        let manager = text(&entry["manager"]);
        entry["subresource"].is_null()
            && !manager.starts_with("karmada")
            && !manager.starts_with("kube-")
    };
    let managed_fields = object["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(is_users)
        .cloned()
        .collect();
    remove(object, "", &["status"]);
    remove(
        object,
        "/metadata",
        &[
            "uid",
            "resourceVersion",
            "generation",
            "creationTimestamp",
            "managedFields",
            "ownerReferences",
            "selfLink",
        ],
    );
    // No controller here would remove these.
    if let Some(Value::Array(finalizers)) = object.pointer_mut("/metadata/finalizers") {
        finalizers.retain(|name| {
            !text(name).contains("karmada.io/") && !text(name).contains("kubernetes.io/")
        });
    }
    match builtin::kind(object) {
        _ if builtin::batch_job::has_generated_selector(object) => {
            remove(object, "/spec", &["selector"]);
            remove(
                object,
                "/spec/template/metadata/labels",
                &builtin::batch_job::GENERATED_LABELS,
            );
            remove(
                object,
                "/metadata/labels",
                &["controller-uid", "batch.kubernetes.io/controller-uid"],
            );
        }
        Some("Service") if object["spec"]["clusterIP"] != "None" => {
            remove(object, "/spec", &["clusterIP", "clusterIPs"]);
        }
        Some("Secret") if object["type"] == "kubernetes.io/service-account-token" => {
            remove(object, "", &["data"]);
            remove(
                object,
                "/metadata/annotations",
                &["kubernetes.io/service-account.uid"],
            );
        }
        _ => {}
    }
    managed_fields
}

impl Plan {
    /// Makes a Cluster wait for its agent. With Karmada's credentials, both control planes would write to the member at once.
    fn adapt_cluster(&mut self, cluster: &mut Value) {
        if cluster["spec"]["syncMode"] != "Pull" {
            self.notes.push(format!(
                "{} is imported in pull mode, and needs an agent.",
                describe(cluster)
            ));
        }
        cluster["spec"]["syncMode"] = "Pull".into();
        remove(
            cluster,
            "/spec",
            &[
                "secretRef",
                "impersonatorSecretRef",
                "proxyURL",
                "proxyHeader",
                "insecureSkipTLSVerification",
            ],
        );
        if let Some(Value::Array(taints)) = cluster.pointer_mut("/spec/taints") {
            taints.retain(|taint| {
                taint["key"] != well_known::TAINT_NOT_READY
                    && taint["key"] != well_known::TAINT_UNREACHABLE
            });
        }
    }

    /// Compares how both control planes divide a custom resource. Returns false if its clusters would get more replicas here.
    fn check_division(&mut self, binding: &Value, can_divide: bool) -> bool {
        let spec = &binding["spec"];
        let (all, targets) = (
            spec["replicas"].as_i64().unwrap_or(0),
            spec["clusters"].as_array().map_or(&[][..], Vec::as_slice),
        );
        let has_shares = targets
            .iter()
            .any(|target| target["replicas"].as_i64().unwrap_or(0) < all);
        if has_shares && !can_divide {
            self.left_behind.push(format!(
                "{}: Karmada divides it by a bundled script or a webhook. Create a ResourceInterpreterCustomization for {} in Karmada, and import again",
                describe(binding),
                text(&spec["resource"]["kind"])
            ));
            return false;
        }
        if can_divide
            && all == 0
            && targets.len() > 1
            && spec["placement"]["replicaScheduling"]["replicaSchedulingType"] == "Divided"
        {
            self.notes.push(format!("{}: Karmada runs all replicas in each cluster, and Evenkeel will divide them as the policy says.", describe(binding)));
        }
        true
    }

    /// Marks a binding as imported, and keeps what decided its placement.
    fn adapt_binding(&mut self, binding: &mut Value, policies: &BTreeSet<(String, String)>) {
        for task in binding["spec"]["gracefulEvictionTasks"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let cluster = text(&task["fromCluster"]);
            self.left_behind.push(format!("{}: the eviction from {cluster} has not ended; the object there is no longer managed", describe(binding)));
        }
        let annotations = &binding["metadata"]["annotations"];
        let holder = match annotations[well_known::CLUSTER_POLICY_NAME_ANNOTATION].as_str() {
            Some(name) => ("", name),
            None => (
                text(&annotations[well_known::POLICY_NAMESPACE_ANNOTATION]),
                text(&annotations[well_known::POLICY_NAME_ANNOTATION]),
            ),
        };
        if !policies.contains(&(holder.0.to_owned(), holder.1.to_owned())) {
            evenkeel_render::claim_marks::remove(&mut binding["metadata"]);
        }
        let added = [
            (imported::ANNOTATION, json!("karmada")),
            (
                imported::FORMER_UID_ANNOTATION,
                binding["spec"]["resource"]["uid"].clone(),
            ),
            (evenkeel_planner::memory::ANNOTATION, record_of(binding)),
        ];
        for (key, value) in added.into_iter().filter(|(_, value)| value.is_string()) {
            binding["metadata"]["annotations"][key] = value;
        }
        remove(
            binding,
            "/spec",
            &[
                "gracefulEvictionTasks",
                "requiredBy",
                "rescheduleTriggeredAt",
            ],
        );
        remove(binding, "/spec/resource", &["uid", "resourceVersion"]);
    }
}

/// Plans the import of Karmada's `objects` into a control plane that serves `served`.
pub(super) fn plan(mut objects: BTreeMap<Resource, Vec<Value>>, served: &[Resource]) -> Plan {
    for objects in objects.values_mut() {
        objects.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
    }
    let all = || {
        objects
            .iter()
            .flat_map(|(resource, objects)| objects.iter().map(move |object| (resource, object)))
    };
    let bindings = all().filter(|(resource, _)| stage(resource) == Stage::Bindings);
    let bound: BTreeSet<_> = bindings
        .map(|(_, binding)| identity(&binding["spec"]["resource"], &binding["spec"]["resource"]))
        .collect();
    let existing: BTreeSet<_> = all()
        .map(|(_, object)| identity(object, &object["metadata"]))
        .collect();
    let policies = existing.iter().filter(|[group, kind, ..]| {
        group == "policy.karmada.io" && kind.ends_with("PropagationPolicy")
    });
    let policies = policies
        .map(|[.., namespace, name]| (namespace.clone(), name.clone()))
        .collect();
    let mut custom_kinds = BTreeMap::new();
    for (_, crd) in all().filter(|(resource, _)| resource.kind == "CustomResourceDefinition") {
        if let Some(defined) = defined_resource(crd)
            .filter(|_| !is_installation(crd) || bound.contains(&identity(crd, &crd["metadata"])))
        {
            let divides = |(_, one): (&Resource, &Value)| {
                let spec = &one["spec"];
                spec["target"] == json!({"apiVersion": defined.api_version, "kind": defined.kind})
                    && spec["customizations"]["replicaRevision"].is_object()
            };
            let has_scale = crd["spec"]["versions"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|one| one["storage"] == true && one["subresources"]["scale"].is_object());
            custom_kinds.insert(defined.to_string(), has_scale || all().any(divides));
        }
    }

    let mut plan = Plan::default();
    for (resource, objects) in objects {
        for mut object in objects {
            let (stage, own) = (stage(&resource), identity(&object, &object["metadata"]));
            let reference = &object["spec"]["resource"];
            let template = if stage == Stage::Bindings {
                identity(reference, reference)
            } else {
                own.clone()
            };
            // The binding of a dependency follows from the workloads that need it.
            let is_derived = stage == Stage::Bindings
                && (object["spec"]["placement"].is_null() || !existing.contains(&template));
            let is_rule = matches!(stage, Stage::Rules | Stage::Policies);
            if is_derived || (is_installation(&object) && !bound.contains(&template) && !is_rule) {
                continue;
            }
            let kind = qualified_kind(&template[0], &template[1]);
            let is_served = custom_kinds.contains_key(&kind)
                || served.iter().any(|one| one.to_string() == kind);
            if stage == Stage::Bindings {
                if !is_served {
                    continue;
                }
                if let Some(can_divide) = custom_kinds.get(&kind)
                    && !plan.check_division(&object, *can_divide)
                {
                    plan.unplaceable.push(template);
                    continue;
                }
            }
            if !is_served || resource.kind == "ResourceInterpreterWebhookConfiguration" {
                let why = if is_served {
                    "Evenkeel does not call interpreter webhooks"
                } else {
                    "Evenkeel does not serve this kind"
                };
                plan.left_behind
                    .push(format!("{}: {why}", describe(&object)));
                continue;
            }
            if stage == Stage::Bindings && SkippedNamespaces::default().contains(&own[2]) {
                plan.notes.push(format!("{}: its namespace is propagated only if --skipped-propagating-namespaces allows it.", describe(&object)));
            }
            for error in uncalled_hooks::errors(&object) {
                plan.lost_guards
                    .push(format!("{}: {error}", describe(&object)));
            }
            if let Some(note) = earlier::convert(&mut object) {
                plan.notes.push(format!("{} {note}.", describe(&object)));
            }
            if stage != Stage::Bindings && is_template_kind(&own[0], &own[1]) {
                evenkeel_render::claim_marks::remove(&mut object["metadata"]);
            }
            let resource = Resource {
                api_version: text(&object["apiVersion"]).to_owned(),
                ..resource.clone()
            };
            match stage {
                Stage::Clusters => plan.adapt_cluster(&mut object),
                Stage::Bindings => plan.adapt_binding(&mut object, &policies),
                _ if object["metadata"]["ownerReferences"].is_array() => plan
                    .notes
                    .push(format!("{} loses its ownerReferences.", describe(&object))),
                _ => {}
            }
            // Karmada adds the replicas up, and whatever reads the templates expects that.
            if resource.kind.ends_with("PropagationPolicy")
                && object["spec"].is_object()
                && object["spec"]["statusAggregation"].is_null()
            {
                object["spec"]["statusAggregation"] = "Sum".into();
            }
            let mut managed_fields = clean(&mut object);
            managed_fields.retain(|_| !matches!(stage, Stage::Clusters | Stage::Bindings));
            plan.items.push(Item {
                stage,
                resource,
                object,
                managed_fields,
                template,
            });
        }
    }
    plan.items.sort_by_key(|item| item.stage);
    plan
}

/// Returns the planner's record for an imported binding, or `null` if it needs none. The import leaves the status out.
fn record_of(binding: &Value) -> Value {
    let mut tracked = evenkeel_planner::memory::TrackedBinding::default();
    tracked.memory.affinity = binding["status"]["schedulerObservingAffinityName"]
        .as_str()
        .map(str::to_owned);
    json!(tracked)["metadata"]["annotations"][evenkeel_planner::memory::ANNOTATION].take()
}

#[cfg(test)]
mod tests;
