//! Pod, PodTemplate and ReplicationController.

use evenkeel_api::{
    kind::{Column, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{pod_status, pod_subresources};
use crate::{
    builtin::{
        apps::{containers, images, validation, validation::long_running_pod},
        pod_spec,
    },
    column::{CONTAINERS, IMAGES, age, shown, wide},
    field_errors::{FieldErrors, FieldPath},
    json::{at, child, drop_empty, fill, is_true, items, number, pairs, text},
    print,
};

/// The fields that a field selector on pods may use.
pub(crate) const SELECTABLE: &[&str] = &[
    "spec.hostNetwork",
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "status.nominatedNodeName",
    "status.phase",
    "status.podIP",
    "status.podIPs",
];

pub(super) struct Pod;

impl Strategy for Pod {
    fn row_conditions(&self, object: &Value) -> Option<Value> {
        let (reason, message) = match text(object, "/status/phase") {
            "Succeeded" => ("Succeeded", "The pod has completed successfully."),
            "Failed" => ("Failed", "The pod failed."),
            _ => return None,
        };
        Some(json!([{"type": "Completed", "status": "True", "reason": reason, "message": message}]))
    }

    fn default(&self, object: &mut Value) {
        drop_empty(object);
        pod_spec::pod(object);
    }

    fn prepare_create(&self, ctx: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        if let Some(spec) = child(object, "spec") {
            if number(spec, "/terminationGracePeriodSeconds") < 0 {
                spec["terminationGracePeriodSeconds"] = 1.into();
            }
            add_default_tolerations(spec);
            if text(spec, "/priorityClassName").is_empty() {
                fill(spec, "priority", 0);
                fill(spec, "preemptionPolicy", "PreemptLowerPriority");
            }
        }
        let class = qos_class(object);
        fill(
            object,
            "status",
            json!({"phase": "Pending", "qosClass": class}),
        );
        if !items(object, "/spec/schedulingGates").is_empty() {
            let why = json!({
                "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
                "message": "Scheduling is blocked due to non-empty scheduling gates",
            });
            pod_subresources::set_condition(object, ctx.now, why);
        }
        Ok(())
    }

    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        // Restores the fields that were added on create if the update omits them.
        if let Some(spec) = child(new, "spec") {
            add_default_tolerations(spec);
            for field in ["priority", "preemptionPolicy"] {
                if spec[field].is_null() && !old["spec"][field].is_null() {
                    fill(spec, field, old["spec"][field].clone());
                }
            }
        }
        Ok(())
    }

    fn kept_by_status(&self) -> &'static [&'static str] {
        &["ownerReferences"]
    }

    fn is_stopped_first(&self) -> bool {
        true
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        pod_spec::pod_rules(new, &mut faults);
        match old {
            Some(old) => pod_spec::validate_update(new, old, &mut faults),
            None => pod_spec::validate_create(new, &mut faults),
        }
        errors.extend(faults.into_vec());
    }

    fn prepare_status(&self, _: &RequestContext, new: &mut Value, old: &Value) {
        pod_status::preserve_omitted(new, old);
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        let check = match part {
            "status" => {
                let mut faults = FieldErrors::default();
                pod_status::validate_update(new, old, &mut faults);
                pod_spec::validate_annotation_update(new, old, &mut faults);
                return errors.extend(faults.into_vec());
            }
            pod_subresources::EPHEMERAL => pod_subresources::check_ephemeral,
            pod_subresources::RESIZE => pod_subresources::check_resize,
            _ => return self.check(new, Some(old), errors),
        };
        let mut faults = FieldErrors::default();
        pod_spec::pod_rules(new, &mut faults);
        check(new, old, &mut faults);
        errors.extend(faults.into_vec());
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        if old.is_some() {
            return Vec::new();
        }
        let name = pod_spec::name_warning(new, "the Pod's hostname");
        let warnings = pod_spec::warnings(new, FieldPath::Root(""));
        name.into_iter().chain(warnings).collect()
    }
}

/// Adds the default 300 s tolerations for not-ready and unreachable nodes, unless the pod has its own.
fn add_default_tolerations(spec: &mut Value) {
    for key in [
        "node.kubernetes.io/not-ready",
        "node.kubernetes.io/unreachable",
    ] {
        let is_tolerated = items(spec, "/tolerations").iter().any(|toleration| {
            ["", key].contains(&text(toleration, "/key"))
                && ["", "NoExecute"].contains(&text(toleration, "/effect"))
        });
        if is_tolerated {
            continue;
        }
        fill(spec, "tolerations", json!([]));
        if let Some(tolerations) = spec["tolerations"].as_array_mut() {
            tolerations.push(json!({
                "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300,
            }));
        }
    }
}

/// Returns the pod's QoS class, from its CPU and memory requests and limits.
pub(crate) fn qos_class(object: &Value) -> &'static str {
    let containers = items(object, "/spec/containers")
        .iter()
        .chain(items(object, "/spec/initContainers"));
    let (mut any, mut all) = (false, true);
    for container in containers {
        for resource in ["cpu", "memory"] {
            let requested = at(container, &format!("/resources/requests/{resource}"));
            let limited = at(container, &format!("/resources/limits/{resource}"));
            any |= !requested.is_null() || !limited.is_null();
            all &= !limited.is_null() && (requested.is_null() || requested == limited);
        }
    }
    match (any, all) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

pub(super) fn columns() -> Vec<Column> {
    vec![
        shown(
            "Ready",
            "string",
            "The aggregate readiness state of this pod for accepting traffic.",
            |object, _| ready(object).into(),
        ),
        shown(
            "Status",
            "string",
            "The aggregate status of the containers in this pod.",
            |object, _| pod_status(object).into(),
        ),
        shown(
            "Restarts",
            "string",
            "The number of times the containers in this pod have been restarted and when the last container in this pod has restarted.",
            |object, now| restarts(object, now).into(),
        ),
        age(),
        wide(
            "IP",
            "string",
            "podIP address allocated to the pod. Routable at least within the cluster. Empty if not yet allocated.",
            |object, _| or_none(object, "/status/podIP"),
        ),
        wide(
            "Node",
            "string",
            "NodeName indicates in which node this pod is scheduled. If empty, this pod is a candidate for scheduling by the scheduler defined in schedulerName. Once this field is set, the kubelet for this node becomes responsible for the lifecycle of this pod. This field should not be used to express a desire for the pod to be scheduled on a specific node. https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/#nodename",
            |object, _| or_none(object, "/spec/nodeName"),
        ),
        wide(
            "Nominated Node",
            "string",
            "nominatedNodeName is set only when this pod preempts other pods on the node, but it cannot be scheduled right away as preemption victims receive their graceful termination periods. This field does not guarantee that the pod will be scheduled on this node. Scheduler may decide to place the pod elsewhere if other nodes become available sooner. Scheduler may also decide to give the resources on this node to a higher priority pod that is created after preemption. As a result, this field may be different than PodSpec.nodeName when the pod is scheduled.",
            |object, _| or_none(object, "/status/nominatedNodeName"),
        ),
        wide(
            "Readiness Gates",
            "string",
            "If specified, all readiness gates will be evaluated for pod readiness. A pod is ready when all its containers are ready AND all conditions specified in the readiness gates have status equal to \"True\" More info: https://git.k8s.io/enhancements/keps/sig-network/580-pod-readiness-gates",
            |object, _| gates(object).into(),
        ),
    ]
}

fn or_none(object: &Value, pointer: &str) -> Value {
    print::or(text(object, pointer), print::NONE).into()
}

/// Returns the names of the sidecars: init containers with `restartPolicy: Always`.
fn sidecars(object: &Value) -> Vec<&str> {
    items(object, "/spec/initContainers")
        .iter()
        .filter(|container| text(container, "/restartPolicy") == "Always")
        .map(|container| text(container, "/name"))
        .collect()
}

/// Returns whether the pod's init containers are done.
fn is_initialized(object: &Value) -> bool {
    initializing(object).is_none() || is_true(object, "Initialized")
}

/// Formats the Ready column: ready containers / all containers, including sidecars.
fn ready(object: &Value) -> String {
    let sidecars = sidecars(object);
    let total = items(object, "/spec/containers").len() + sidecars.len();
    let has_ended = |status: &&Value| status["state"]["terminated"]["exitCode"].as_i64() == Some(0);
    let init = items(object, "/status/initContainerStatuses").iter();
    let ready_sidecars = init
        .take_while(|status| {
            has_ended(status)
                || sidecars.contains(&text(status, "/name")) && status["started"] == true
        })
        .filter(|status| !has_ended(status) && status["ready"] == true);
    let is_up = |status: &&Value| {
        let state = &status["state"];
        let is_waiting = !text(state, "/waiting/reason").is_empty();
        status["ready"] == true
            && !is_waiting
            && state["terminated"].is_null()
            && !state["running"].is_null()
    };
    let main = items(object, "/status/containerStatuses")
        .iter()
        .filter(is_up);
    let up = if is_initialized(object) {
        main.count()
    } else {
        0
    };
    format!("{}/{total}", ready_sidecars.count() + up)
}

/// Formats the Restarts column. While the pod initializes, it counts the restarts of the init containers.
fn restarts(object: &Value, now: Timestamp) -> String {
    let (sidecars, is_initialized) = (sidecars(object), is_initialized(object));
    let init = items(object, "/status/initContainerStatuses").iter();
    let init = init
        .filter(|status| !is_initialized || sidecars.contains(&text(status, "/name")))
        .take(if is_initialized {
            usize::MAX
        } else {
            started_init_containers(object)
        });
    let main = items(object, "/status/containerStatuses").iter();
    let counted: Vec<&Value> = init.chain(main.filter(|_| is_initialized)).collect();
    let count: i64 = counted
        .iter()
        .map(|status| number(status, "/restartCount"))
        .sum();
    let last = counted
        .iter()
        .filter_map(|status| print::timestamp(status, "/lastState/terminated/finishedAt"))
        .max();
    match last {
        Some(last) if count > 0 => {
            format!(
                "{count} ({} ago)",
                print::duration(now.as_second() - last.as_second())
            )
        }
        _ => count.to_string(),
    }
}

/// Returns how many init containers have started, including the unfinished one, or `usize::MAX` if all are done.
fn started_init_containers(object: &Value) -> usize {
    initializing(object).map_or(usize::MAX, |(index, _)| index + 1)
}

/// Returns the index and status text of the first unfinished init container.
fn initializing(object: &Value) -> Option<(usize, String)> {
    let total = items(object, "/spec/initContainers").len();
    let sidecars = sidecars(object);
    for (i, status) in items(object, "/status/initContainerStatuses")
        .iter()
        .enumerate()
    {
        let ended = at(status, "/state/terminated");
        if !ended.is_null() && number(ended, "/exitCode") == 0 {
            continue;
        }
        if sidecars.contains(&text(status, "/name")) && status["started"] == true {
            continue;
        }
        if !ended.is_null() {
            return Some((i, format!("Init:{}", exit_reason(ended))));
        }
        let waiting = text(status, "/state/waiting/reason");
        if !waiting.is_empty() && waiting != "PodInitializing" {
            return Some((i, format!("Init:{waiting}")));
        }
        return Some((i, format!("Init:{i}/{total}")));
    }
    None
}

fn exit_reason(ended: &Value) -> String {
    let reason = text(ended, "/reason");
    if !reason.is_empty() {
        return reason.to_owned();
    }
    match number(ended, "/signal") {
        0 => format!("ExitCode:{}", number(ended, "/exitCode")),
        signal => format!("Signal:{signal}"),
    }
}

fn pod_status(object: &Value) -> String {
    let mut reason = print::or(
        text(object, "/status/reason"),
        text(object, "/status/phase"),
    )
    .to_owned();
    if items(object, "/status/conditions")
        .iter()
        .any(|c| text(c, "/type") == "PodScheduled" && text(c, "/reason") == "SchedulingGated")
    {
        reason = "SchedulingGated".into();
    }
    let initializing = initializing(object);
    // Once the pod is Initialized, the state of its regular containers overrides this reason.
    if let Some((_, why)) = initializing {
        reason = why;
    }
    if is_initialized(object) {
        let mut running = false;
        let mut error = None;
        for status in items(object, "/status/containerStatuses").iter().rev() {
            let waiting = text(status, "/state/waiting/reason");
            let ended = at(status, "/state/terminated");
            if !waiting.is_empty() {
                waiting.clone_into(&mut reason);
            } else if !ended.is_null() {
                reason = exit_reason(ended);
                if number(ended, "/exitCode") != 0 {
                    error = Some(reason.clone());
                }
            } else if status["ready"] == true && !at(status, "/state/running").is_null() {
                running = true;
            }
        }
        if reason == "Completed" {
            reason = match error {
                _ if running && is_true(object, "Ready") => "Running".into(),
                Some(error) => error,
                None if running => "NotReady".into(),
                None => reason,
            };
        }
    }
    if at(object, "/metadata/deletionTimestamp").is_null() {
        return reason;
    }
    if text(object, "/status/reason") == "NodeLost" {
        return "Unknown".into();
    }
    match text(object, "/status/phase") {
        "Succeeded" | "Failed" => reason,
        _ => "Terminating".into(),
    }
}

fn gates(object: &Value) -> String {
    let gates = items(object, "/spec/readinessGates");
    if gates.is_empty() {
        return print::NONE.into();
    }
    let open = gates
        .iter()
        .filter(|gate| is_true(object, text(gate, "/conditionType")));
    format!("{}/{}", open.count(), gates.len())
}

pub(super) struct PodTemplate;

impl Strategy for PodTemplate {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        pod_spec::template(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        pod_spec::template_rules(
            &object["template"],
            FieldPath::Root("template"),
            &mut errors,
        );
        errors.into_vec()
    }
}

pub(crate) fn template_columns() -> Vec<Column> {
    vec![
        shown("Containers", "string", CONTAINERS, |object, _| {
            print::join_field(items(object, "/template/spec/containers"), "/name").into()
        }),
        shown("Images", "string", IMAGES, |object, _| {
            print::join_field(items(object, "/template/spec/containers"), "/image").into()
        }),
        shown(
            "Pod Labels",
            "string",
            "The labels for the pod template.",
            |object, _| print::labels(object, "/template/metadata/labels").into(),
        ),
    ]
}

pub(super) struct ReplicationController;

impl Strategy for ReplicationController {
    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["template"];
        validation::warnings(new, old, template, FieldPath::Root("spec.template"), true)
    }

    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let labels = at(object, "/spec/template/metadata/labels").clone();
        if labels.is_object()
            && let Some(metadata) = child(object, "metadata")
        {
            fill(metadata, "labels", labels.clone());
        }
        if let Some(spec) = child(object, "spec") {
            fill(spec, "replicas", 1);
            if labels.is_object() {
                fill(spec, "selector", labels);
            }
            if spec["template"].is_object() {
                pod_spec::template(spec);
            }
        }
    }

    fn orphans_by_default(&self) -> Option<&'static str> {
        Some("")
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(object, "status", json!({"replicas": 0}));
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        errors.none_negative(spec, at, &["replicas", "minReadySeconds"]);
        let parts = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
        validation::counts(object, &parts, &[], "readyReplicas", &mut errors);
        let selector = pairs(object, "/spec/selector");
        if selector.is_empty() {
            errors.required(at.field("selector"), "");
        }
        if spec["template"].is_null() {
            errors.required(at.field("template"), "");
            return errors.into_vec();
        }
        let labels = &spec["template"]["metadata"]["labels"];
        if selector.iter().any(|(key, value)| labels[*key] != *value) {
            let why = "`selector` does not match template `labels`";
            errors.invalid(at.field("template.metadata.labels"), labels.clone(), why);
        }
        let field_path = at.field("template");
        pod_spec::template_rules(&spec["template"], field_path, &mut errors);
        let template_kind = "ReplicationController";
        long_running_pod(
            &spec["template"]["spec"],
            template_kind,
            field_path.field("spec"),
            &mut errors,
        );
        errors.into_vec()
    }
}

pub(crate) fn replication_columns() -> Vec<Column> {
    vec![
        shown(
            "Desired",
            "integer",
            "Replicas is the number of desired replicas. This is a pointer to distinguish between explicit zero and unspecified. Defaults to 1. More info: https://kubernetes.io/docs/concepts/workloads/controllers/replicationcontroller#what-is-a-replicationcontroller",
            |object, _| number(object, "/spec/replicas").into(),
        ),
        shown(
            "Current",
            "integer",
            "Replicas is the most recently observed number of replicas. More info: https://kubernetes.io/docs/concepts/workloads/controllers/replicationcontroller#what-is-a-replicationcontroller",
            |object, _| number(object, "/status/replicas").into(),
        ),
        shown(
            "Ready",
            "integer",
            "The number of ready replicas for this replication controller.",
            |object, _| number(object, "/status/readyReplicas").into(),
        ),
        age(),
        wide("Containers", "string", CONTAINERS, containers),
        wide("Images", "string", IMAGES, images),
        wide(
            "Selector",
            "string",
            "Selector is a label query over pods that should match the Replicas count. If Selector is empty, it is defaulted to the labels present on the Pod template. Label keys and values that must match in order to be controlled by this replication controller, if empty defaulted to labels on Pod template. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors",
            |object, _| print::labels(object, "/spec/selector").into(),
        ),
    ]
}
