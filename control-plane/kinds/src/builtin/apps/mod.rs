//! `apps/v1`: Deployment, StatefulSet, DaemonSet, ReplicaSet and ControllerRevision, as resource templates.

pub(crate) mod validation;

use std::sync::Arc;

use evenkeel_api::{
    kind::{Column, Kind, RequestContext, Strategy, Subresource, SubresourceKind},
    status::StatusError,
};
use evenkeel_shared::{field::FieldError, json::parse::Path};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::pod_spec;
use crate::{
    builtin,
    column::{CONTAINERS, IMAGES, age, shown, wide},
    field_errors,
    field_errors::{FieldErrors, FieldPath},
    json::{at, child, drop_empty, each_mut, fill, items, number, text},
    print, status,
    validation::immutable,
};

pub(crate) fn kinds() -> Vec<Kind> {
    let workload = |kind, plural, singular, short: &'static [&'static str], columns| Kind {
        short_names: short,
        categories: &["all"],
        columns,
        generation: true,
        unconditional_update: true,
        ..builtin("apps", "v1", kind, plural, singular)
    };
    vec![
        Kind {
            generation: false,
            unconditional_update: true,
            strategy: Arc::new(ControllerRevision),
            columns: vec![
                shown(
                    "Controller",
                    "string",
                    "Controller of the object",
                    |object, _| controller(object).into(),
                ),
                shown(
                    "Revision",
                    "string",
                    "Revision indicates the revision of the state represented by Data.",
                    |object, _| number(object, "/revision").into(),
                ),
                age(),
            ],
            ..builtin(
                "apps",
                "v1",
                "ControllerRevision",
                "controllerrevisions",
                "controllerrevision",
            )
        },
        Kind {
            subresources: vec![status()],
            strategy: Arc::new(DaemonSet),
            ..workload(
                "DaemonSet",
                "daemonsets",
                "daemonset",
                &["ds"],
                daemon_set_columns(),
            )
        },
        Kind {
            subresources: vec![status(), scale(Some("/spec/selector"))],
            strategy: Arc::new(Deployment),
            ..workload(
                "Deployment",
                "deployments",
                "deployment",
                &["deploy"],
                deployment_columns(),
            )
        },
        Kind {
            subresources: vec![status(), scale(Some("/spec/selector"))],
            strategy: Arc::new(ReplicaSet),
            ..workload(
                "ReplicaSet",
                "replicasets",
                "replicaset",
                &["rs"],
                replica_set_columns(),
            )
        },
        Kind {
            subresources: vec![status(), scale(Some("/spec/selector"))],
            strategy: Arc::new(StatefulSet),
            ..workload(
                "StatefulSet",
                "statefulsets",
                "statefulset",
                &["sts"],
                stateful_set_columns(),
            )
        },
    ]
}

/// Returns the scale subresource. `label_selector` is the JSON pointer of the selector that it reports as a string.
pub(crate) fn scale(label_selector: Option<&'static str>) -> Subresource {
    Subresource {
        name: "scale",
        kind: SubresourceKind::Scale {
            spec_replicas: "/spec/replicas",
            status_replicas: "/status/replicas",
            label_selector,
        },
    }
}

fn controller(object: &Value) -> String {
    items(object, "/metadata/ownerReferences")
        .iter()
        .find(|owner| owner["controller"] == true)
        .map_or_else(
            || print::NONE.into(),
            |owner| {
                let api_version = crate::json::text(owner, "/apiVersion");
                let group = api_version.split_once('/').map_or("", |(group, _)| group);
                let kind = crate::json::text(owner, "/kind").to_lowercase();
                let name = crate::json::text(owner, "/name");
                if group.is_empty() {
                    format!("{kind}/{name}")
                } else {
                    format!("{kind}.{group}/{name}")
                }
            },
        )
}

/// Prints the container names of the pod template.
pub(crate) fn containers(object: &Value, _: Timestamp) -> Value {
    print::join_field(items(object, "/spec/template/spec/containers"), "/name").into()
}

/// Prints the container images of the pod template.
pub(crate) fn images(object: &Value, _: Timestamp) -> Value {
    print::join_field(items(object, "/spec/template/spec/containers"), "/image").into()
}

/// Prints the workload's selector.
pub(crate) fn selector(object: &Value, _: Timestamp) -> Value {
    print::selector(object, "/spec/selector").into()
}

fn ready(object: &Value, _: Timestamp) -> Value {
    let ready = number(object, "/status/readyReplicas");
    format!("{ready}/{}", number(object, "/spec/replicas")).into()
}

fn deployment_columns() -> Vec<Column> {
    vec![
        shown(
            "Ready",
            "string",
            "Number of the pod with ready state",
            ready,
        ),
        shown(
            "Up-to-date",
            "string",
            "Total number of non-terminating pods targeted by this deployment that have the desired template spec.",
            |object, _| number(object, "/status/updatedReplicas").into(),
        ),
        shown(
            "Available",
            "string",
            "Total number of available non-terminating pods (ready for at least minReadySeconds) targeted by this deployment.",
            |object, _| number(object, "/status/availableReplicas").into(),
        ),
        age(),
        wide("Containers", "string", CONTAINERS, containers),
        wide("Images", "string", IMAGES, images),
        wide(
            "Selector",
            "string",
            "Label selector for pods. Existing ReplicaSets whose pods are selected by this will be the ones affected by this deployment. It must match the pod template's labels.",
            selector,
        ),
    ]
}

fn stateful_set_columns() -> Vec<Column> {
    vec![
        shown(
            "Ready",
            "string",
            "Number of the pod with ready state",
            ready,
        ),
        age(),
        wide("Containers", "string", CONTAINERS, containers),
        wide("Images", "string", IMAGES, images),
    ]
}

fn daemon_set_columns() -> Vec<Column> {
    vec![
        shown(
            "Desired",
            "integer",
            "The total number of nodes that should be running the daemon pod (including nodes correctly running the daemon pod). More info: https://kubernetes.io/docs/concepts/workloads/controllers/daemonset/",
            |object, _| number(object, "/status/desiredNumberScheduled").into(),
        ),
        shown(
            "Current",
            "integer",
            "The number of nodes that are running at least 1 daemon pod and are supposed to run the daemon pod. More info: https://kubernetes.io/docs/concepts/workloads/controllers/daemonset/",
            |object, _| number(object, "/status/currentNumberScheduled").into(),
        ),
        shown(
            "Ready",
            "integer",
            "numberReady is the number of nodes that should be running the daemon pod and have one or more of the daemon pod running with a Ready Condition.",
            |object, _| number(object, "/status/numberReady").into(),
        ),
        shown(
            "Up-to-date",
            "integer",
            "The total number of nodes that are running updated daemon pod",
            |object, _| number(object, "/status/updatedNumberScheduled").into(),
        ),
        shown(
            "Available",
            "integer",
            "The number of nodes that should be running the daemon pod and have one or more of the daemon pod running and available (ready for at least spec.minReadySeconds)",
            |object, _| number(object, "/status/numberAvailable").into(),
        ),
        shown(
            "Node Selector",
            "string",
            "NodeSelector is a selector which must be true for the pod to fit on a node. Selector which must match a node's labels for the pod to be scheduled on that node. More info: https://kubernetes.io/docs/concepts/configuration/assign-pod-node/",
            |object, _| print::labels(object, "/spec/template/spec/nodeSelector").into(),
        ),
        age(),
        wide("Containers", "string", CONTAINERS, containers),
        wide("Images", "string", IMAGES, images),
        wide(
            "Selector",
            "string",
            "A label query over pods that are managed by the daemon set. Must match in order to be controlled. It must match the pod template's labels. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors",
            selector,
        ),
    ]
}

fn replica_set_columns() -> Vec<Column> {
    vec![
        shown(
            "Desired",
            "integer",
            "Replicas is the number of desired pods. This is a pointer to distinguish between explicit zero and unspecified. Defaults to 1. More info: https://kubernetes.io/docs/concepts/workloads/controllers/replicaset",
            |object, _| number(object, "/spec/replicas").into(),
        ),
        shown(
            "Current",
            "integer",
            "Replicas is the most recently observed number of non-terminating pods. More info: https://kubernetes.io/docs/concepts/workloads/controllers/replicaset",
            |object, _| number(object, "/status/replicas").into(),
        ),
        shown(
            "Ready",
            "integer",
            "The number of non-terminating pods targeted by this ReplicaSet with a Ready Condition.",
            |object, _| number(object, "/status/readyReplicas").into(),
        ),
        age(),
        wide("Containers", "string", CONTAINERS, containers),
        wide("Images", "string", IMAGES, images),
        wide(
            "Selector",
            "string",
            "Selector is a label query over pods that should match the replica count. Label keys and values that must match in order to be controlled by this replica set. It must match the pod template's labels. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors",
            selector,
        ),
    ]
}

/// Defaults an update strategy to `RollingUpdate` and, for that type only, its `rollingUpdate` parameters to `parts`.
fn rolling(spec: &mut Value, field: &str, parts: &[(&str, Value)]) {
    let Some(strategy) = child(spec, field) else {
        return;
    };
    fill(strategy, "type", "RollingUpdate");
    if strategy["type"] == "RollingUpdate"
        && let Some(rolling) = child(strategy, "rollingUpdate")
    {
        for (name, value) in parts {
            fill(rolling, name, value.clone());
        }
    }
}

struct ControllerRevision;

impl Strategy for ControllerRevision {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        if object["data"].is_null() {
            errors.required(FieldPath::Root("data"), "data is mandatory");
        } else if !object["data"].is_object() {
            errors.required(FieldPath::Root("data"), "data must be a valid JSON object");
        }
        errors.not_negative(FieldPath::Root("revision"), &object["revision"]);
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["data"])
    }
}

fn validate_collision_count(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = FieldErrors::default();
    validation::collision_count(new, old, &mut errors);
    errors.into_vec()
}

/// Validates a write to a subresource. A write to the status leaves the stored spec unchanged, so only the status is validated.
fn check_part(
    strategy: &dyn Strategy,
    validate_status: fn(&Value, &mut FieldErrors),
    part: &str,
    (new, old): (&Value, &Value),
    errors: &mut Vec<FieldError>,
) {
    if part != "status" {
        return strategy.check(new, Some(old), errors);
    }
    let mut faults = FieldErrors::default();
    validate_status(new, &mut faults);
    errors.extend(faults.into_vec());
}

struct Deployment;

impl Deployment {
    fn validate_status(object: &Value, errors: &mut FieldErrors) {
        let parts = ["updatedReplicas", "readyReplicas", "availableReplicas"];
        let others = ["unavailableReplicas", "terminatingReplicas"];
        validation::counts(object, &parts, &others, "readyReplicas", errors);
    }
}

impl Strategy for Deployment {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "replicas", 1);
        rolling(
            spec,
            "strategy",
            &[("maxUnavailable", json!("25%")), ("maxSurge", json!("25%"))],
        );
        fill(spec, "revisionHistoryLimit", 10);
        fill(spec, "progressDeadlineSeconds", 600);
        pod_spec::template(spec);
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(object, "status", json!({}));
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, mut errors) = (&object["spec"], FieldErrors::default());
        validation::common(spec, object, "deployment", "ReplicaSet", &mut errors);
        validation::deployment(spec, &mut errors);
        Self::validate_status(object, &mut errors);
        errors.into_vec()
    }

    fn independent_fields(&self) -> &'static [Path] {
        &[&["spec"]]
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        check_part(self, Self::validate_status, part, (new, old), errors);
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.selector"])
    }

    fn check_reported(&self, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        errors.extend(validate_collision_count(new, old));
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["template"];
        validation::warnings(new, old, template, FieldPath::Root("spec.template"), true)
    }

    fn kept_by_status(&self) -> &'static [&'static str] {
        &["labels"]
    }

    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        // The control plane's claim marks would otherwise start a rollout.
        fn annotations(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
            let all = at(object, "/metadata/annotations")
                .as_object()
                .into_iter()
                .flatten();
            all.filter(|(key, _)| {
                !evenkeel_shared::well_known::POLICY_ANNOTATIONS.contains(&key.as_str())
            })
        }
        new["spec"] != old["spec"] || !annotations(new).eq(annotations(old))
    }
}

struct ReplicaSet;

impl ReplicaSet {
    fn validate_status(object: &Value, errors: &mut FieldErrors) {
        let parts = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
        let others = ["terminatingReplicas"];
        validation::counts(object, &parts, &others, "readyReplicas", errors);
    }
}

impl Strategy for ReplicaSet {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec") {
            fill(spec, "replicas", 1);
            pod_spec::template(spec);
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(object, "status", json!({"replicas": 0}));
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, mut errors) = (&object["spec"], FieldErrors::default());
        validation::common(spec, object, "deployment", "ReplicaSet", &mut errors);
        Self::validate_status(object, &mut errors);
        errors.into_vec()
    }

    fn independent_fields(&self) -> &'static [Path] {
        &[&["spec"]]
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        check_part(self, Self::validate_status, part, (new, old), errors);
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["template"];
        validation::warnings(new, old, template, FieldPath::Root("spec.template"), true)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.selector"])
    }
}

struct DaemonSet;

/// The annotation that counts changes to the pod template. It was a spec field in `extensions/v1beta1`.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

fn set_template_generation(object: &mut Value, count: i64) {
    let metadata = child(object, "metadata");
    if let Some(annotations) = metadata.and_then(|metadata| child(metadata, "annotations")) {
        annotations[TEMPLATE_GENERATION] = count.to_string().into();
    }
}

impl DaemonSet {
    fn validate_status(object: &Value, errors: &mut FieldErrors) {
        let counts = [
            "currentNumberScheduled",
            "numberMisscheduled",
            "desiredNumberScheduled",
            "numberReady",
            "observedGeneration",
            "updatedNumberScheduled",
            "numberAvailable",
            "numberUnavailable",
            "collisionCount",
        ];
        errors.none_negative(&object["status"], FieldPath::Root("status"), &counts);
    }
}

impl Strategy for DaemonSet {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if object["metadata"]["annotations"][TEMPLATE_GENERATION].is_null() {
            set_template_generation(object, 0);
        }
        if let Some(spec) = child(object, "spec") {
            rolling(
                spec,
                "updateStrategy",
                &[("maxUnavailable", json!(1)), ("maxSurge", json!(0))],
            );
            fill(spec, "revisionHistoryLimit", 10);
            pod_spec::template(spec);
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        set_template_generation(object, 1);
        let status = json!({
            "currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0, "numberReady": 0,
        });
        fill(object, "status", status);
        Ok(())
    }

    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        let before = old["metadata"]["annotations"][TEMPLATE_GENERATION].as_str();
        let before = before.and_then(|count| count.parse().ok()).unwrap_or(1);
        let is_changed = new["spec"]["template"] != old["spec"]["template"];
        set_template_generation(new, before + i64::from(is_changed));
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        validation::daemon_set(object, &mut errors);
        Self::validate_status(object, &mut errors);
        errors.into_vec()
    }

    fn independent_fields(&self) -> &'static [Path] {
        &[&["spec"]]
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        check_part(self, Self::validate_status, part, (new, old), errors);
    }

    fn check_reported(&self, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        errors.extend(validate_collision_count(new, old));
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["template"];
        validation::warnings(new, old, template, FieldPath::Root("spec.template"), false)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.selector"])
    }
}

struct StatefulSet;

/// The mutable fields of a StatefulSet's spec.
const STATEFUL_SET_MUTABLE: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

impl StatefulSet {
    fn validate_status(object: &Value, errors: &mut FieldErrors) {
        let parts = [
            "readyReplicas",
            "currentReplicas",
            "updatedReplicas",
            "availableReplicas",
        ];
        validation::counts(object, &parts, &[], "status.readyReplicas", errors);
    }
}

impl Strategy for StatefulSet {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "podManagementPolicy", "OrderedReady");
        rolling(spec, "updateStrategy", &[("partition", json!(0))]);
        fill(spec, "revisionHistoryLimit", 10);
        fill(spec, "replicas", 1);
        if let Some(policy) = child(spec, "persistentVolumeClaimRetentionPolicy") {
            fill(policy, "whenDeleted", "Retain");
            fill(policy, "whenScaled", "Retain");
        }
        pod_spec::template(spec);
        for claim in each_mut(spec, "volumeClaimTemplates") {
            fill(claim, "apiVersion", "v1");
            fill(claim, "kind", "PersistentVolumeClaim");
            if let Some(spec) = child(claim, "spec") {
                fill(spec, "volumeMode", "Filesystem");
            }
            if let Some(status) = child(claim, "status") {
                fill(status, "phase", "Pending");
            }
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(
            object,
            "status",
            json!({"replicas": 0, "availableReplicas": 0}),
        );
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        validation::stateful_set(object, &mut errors);
        Self::validate_status(object, &mut errors);
        errors.into_vec()
    }

    fn independent_fields(&self) -> &'static [Path] {
        &[&["spec"]]
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        check_part(self, Self::validate_status, part, (new, old), errors);
    }

    fn check_reported(&self, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        errors.extend(validate_collision_count(new, old));
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["template"];
        let mut warnings =
            validation::warnings(new, old, template, FieldPath::Root("spec.template"), false);
        let claims = FieldPath::Root("spec.volumeClaimTemplates");
        field_errors::each(&new["spec"]["volumeClaimTemplates"], claims, |claim, at| {
            let of_old = at.field("Spec");
            let at = if old.is_some() { of_old } else { at };
            warnings.extend(super::warnings::claim_spec(&claim["spec"], at));
        });
        if number(new, "/spec/revisionHistoryLimit") < 0 {
            warnings.push("spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended".into());
        }
        warnings
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        errors.extend(self.validate(new));
        if let Some(old) = old {
            errors.extend(self.validate_update(new, old));
        } else {
            let mut faults = FieldErrors::default();
            let name = text(new, "/metadata/name");
            if name.contains('.') {
                faults.invalid(
                    FieldPath::Root("metadata.name"),
                    name,
                    "must not contain dots",
                );
            }
            validation::stateful_set_create(&new["spec"], &mut faults);
            errors.extend(faults.into_vec());
        }
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let rest = |object: &Value| {
            let mut spec = object["spec"].clone();
            for field in STATEFUL_SET_MUTABLE {
                crate::json::drop_field(&mut spec, field);
            }
            spec
        };
        if rest(new) == rest(old) {
            return Vec::new();
        }
        vec![FieldError::forbidden(
            "spec",
            "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
        )]
    }
}
