//! Validates pods and pod templates, so that a user gets an error from the control plane instead of from every member cluster.
//!
//! - [`container`], [`probe`], [`environment`], [`mount`]: containers
//! - [`volume`], [`source`], [`claim`]: volumes and their sources
//! - [`resource`], [`security`], [`windows`], [`scheduling`], [`host`]: requirements on the node
//! - [`annotation`]: well-known annotations
//! - [`update`]: the fields that a pod update may change

mod annotation;
pub(crate) mod claim;
mod container;
mod environment;
mod host;
mod mount;
mod probe;
pub(crate) mod resource;
pub(crate) mod scheduling;
mod security;
mod source;
pub(crate) mod update;
pub(crate) mod volume;
mod windows;

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::selector::LabelSelector;
use serde_json::{Map, Value};

use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

/// The pod-level context that container validation needs.
struct PodContext<'v> {
    spec: &'v Value,
    /// The valid volumes, by name.
    volumes: BTreeMap<&'v str, &'v Value>,
    /// Names of resource claims.
    claims: BTreeSet<&'v str>,
    /// Some checks are relaxed for a pod template.
    is_template: bool,
}

/// Validates the pod template at `at`.
pub(crate) fn template(template: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let metadata = &template["metadata"];
    errors.labels(at.field("labels"), &metadata["labels"]);
    let spec = &template["spec"];
    annotation::annotations(metadata, spec, at.field("annotations"), errors);
    check(spec, "", at.field("spec"), true, errors);
    annotation::profiles(metadata, spec, at.field("spec"), errors);
    if !list(&spec["ephemeralContainers"]).is_empty() {
        let why = "ephemeral containers not allowed in pod template";
        errors.forbidden(at.field("spec.ephemeralContainers"), why);
    }
}

/// Validates a Pod.
pub(crate) fn pod(object: &Value, errors: &mut FieldErrors) {
    let (spec, at) = (&object["spec"], FieldPath::Root("spec"));
    let field_path = FieldPath::Root("metadata.annotations");
    annotation::annotations(&object["metadata"], spec, field_path, errors);
    check(spec, as_str(&object["metadata"]["name"]), at, false, errors);
    for field in ["containers", "initContainers"] {
        images(&spec[field], at.field(field), errors);
    }
    if as_str(&spec["serviceAccountName"]).is_empty() {
        each(&spec["volumes"], at.field("volumes"), |volume, at| {
            let sources = &volume["projected"]["sources"];
            each(sources, at.field("projected.sources"), |source, at| {
                if !source["serviceAccountToken"].is_null() {
                    let why = "must not be specified when serviceAccountName is not set";
                    errors.forbidden(at.field("serviceAccountToken"), why);
                }
            });
        });
    }
}

/// Rejects images with leading or trailing whitespace.
fn images(containers: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(containers, at, |container, at| {
        let image = as_str(&container["image"]);
        if image.trim() != image {
            let why = "must not have leading or trailing whitespace";
            errors.invalid(at.field("image"), image, why);
        }
    });
}

/// Runs the Pod checks that apply only on create.
pub(crate) fn validate_create(object: &Value, errors: &mut FieldErrors) {
    let (spec, at) = (&object["spec"], FieldPath::Root("spec"));
    if !list(&spec["ephemeralContainers"]).is_empty() {
        errors.forbidden(at.field("ephemeralContainers"), "cannot be set on create");
    }
    if !as_str(&spec["nodeName"]).is_empty() && !list(&spec["schedulingGates"]).is_empty() {
        let why = "cannot be set until all schedulingGates have been cleared";
        errors.forbidden(at.field("nodeName"), why);
    }
    annotation::profiles(&object["metadata"], spec, at, errors);
}

/// Validates an update of a Pod.
pub(crate) fn validate_update(new: &Value, old: &Value, errors: &mut FieldErrors) {
    validate_annotation_update(new, old, errors);
    update::change(&new["spec"], &old["spec"], FieldPath::Root("spec"), errors);
}

/// Validates a Pod's annotations on update.
pub(crate) fn validate_annotation_update(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let at = FieldPath::Root("metadata.annotations");
    annotation::validate_update(&new["metadata"], &old["metadata"], at, errors);
    annotation::values(&new["metadata"], &new["spec"], at, errors);
}

fn check(spec: &Value, name: &str, at: FieldPath<'_>, is_template: bool, errors: &mut FieldErrors) {
    let volumes = volume::volumes(&spec["volumes"], name, is_template, at, errors);
    let claims = list(&spec["resourceClaims"]).iter();
    let pod = PodContext {
        spec,
        volumes,
        claims: claims.map(|claim| as_str(&claim["name"])).collect(),
        is_template,
    };
    resource::claims(&spec["resourceClaims"], at.field("resourceClaims"), errors);
    container::containers(&pod, at, errors);
    container::init_containers(&pod, at, errors);
    container::ephemeral_containers(&pod, at, errors);
    resource::of_pod(spec, at.field("resources"), errors);
    host::network(&pod, at, errors);
    let restarts = &spec["restartPolicy"];
    let known = ["Always", "OnFailure", "Never"];
    errors.required_one_of(at.field("restartPolicy"), restarts, &known);
    security::of_pod(spec, at, errors);
    scheduling::scheduling(spec, at, errors);
    host::names(spec, at, errors);
    environment::file_key_refs(spec, at, errors);
}

/// Checks that a workload's selector is not empty and matches its template's labels. `kind` appears in the error message.
/// Returns whether the selector parses.
pub(crate) fn validate_selector(object: &Value, kind: &str, errors: &mut FieldErrors) -> bool {
    let (spec, at) = (&object["spec"], FieldPath::Root("spec"));
    let (selector, field_path) = (&spec["selector"], at.field("selector"));
    let is_empty = |part: &str| match &selector[part] {
        Value::Object(labels) => labels.is_empty(),
        part => list(part).is_empty(),
    };
    let before = errors.count();
    errors.selector(field_path, selector);
    if errors.count() > before {
        return false;
    }
    if !selector.is_null() && is_empty("matchLabels") && is_empty("matchExpressions") {
        let why = format!("empty selector is invalid for {kind}");
        errors.invalid(field_path, selector.clone(), &why);
        return true;
    }
    let matches = matches(selector, &spec["template"]);
    if matches == Some(false) {
        let labels = &spec["template"]["metadata"]["labels"];
        let why = "`selector` does not match template `labels`";
        errors.invalid(at.field("template.metadata.labels"), labels.clone(), why);
    }
    matches.is_some()
}

/// Returns whether a selector matches a template's labels, or `None` if it is invalid. An absent selector matches nothing.
pub(crate) fn matches(selector: &Value, template: &Value) -> Option<bool> {
    if selector.is_null() {
        return Some(false);
    }
    let selector = serde::Deserialize::deserialize(selector).ok()?;
    let selector = LabelSelector::of(&selector).ok()?;
    let none = Map::new();
    let labels = template["metadata"]["labels"].as_object().unwrap_or(&none);
    Some(selector.matches(|key| labels.get(key).and_then(Value::as_str)))
}
