//! Validates pods and pod templates, so that a user gets an error from the control plane instead of from every member cluster.
//!
//! - [`container`], [`probe`], [`environment`], [`mount`]: containers
//! - [`volume`], [`source`], [`claim`]: volumes and their sources
//! - [`resource`], [`security`], [`windows`], [`scheduling`], [`host`]: requirements on the node
//! - [`annotation`]: well-known annotations
//! - [`update`]: the fields that a pod update may change

mod annotation;
pub mod claim;
mod container;
mod environment;
mod host;
mod mount;
mod probe;
pub mod resource;
pub mod scheduling;
mod security;
mod source;
pub(crate) mod update;
pub mod volume;
mod windows;

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::selector::LabelSelector;
use serde_json::{Map, Value};

use crate::{
    field_errors::{Faults, Place, each},
    json::{list, word},
};

/// The pod-level context that container validation needs.
struct Pod<'v> {
    spec: &'v Value,
    /// The valid volumes, by name.
    volumes: BTreeMap<&'v str, &'v Value>,
    /// Names of resource claims.
    claims: BTreeSet<&'v str>,
    /// Some checks are relaxed for a pod template.
    is_template: bool,
}

/// Validates the pod template at `at`.
pub fn template(template: &Value, at: Place<'_>, faults: &mut Faults) {
    let metadata = &template["metadata"];
    faults.labels(at.field("labels"), &metadata["labels"]);
    let spec = &template["spec"];
    annotation::annotations(metadata, spec, at.field("annotations"), faults);
    check(spec, "", at.field("spec"), true, faults);
    annotation::profiles(metadata, spec, at.field("spec"), faults);
    if !list(&spec["ephemeralContainers"]).is_empty() {
        let why = "ephemeral containers not allowed in pod template";
        faults.forbidden(at.field("spec.ephemeralContainers"), why);
    }
}

/// Validates a Pod.
pub fn pod(object: &Value, faults: &mut Faults) {
    let (spec, at) = (&object["spec"], Place::Root("spec"));
    let place = Place::Root("metadata.annotations");
    annotation::annotations(&object["metadata"], spec, place, faults);
    check(spec, word(&object["metadata"]["name"]), at, false, faults);
    for field in ["containers", "initContainers"] {
        images(&spec[field], at.field(field), faults);
    }
    if word(&spec["serviceAccountName"]).is_empty() {
        each(&spec["volumes"], at.field("volumes"), |volume, at| {
            let sources = &volume["projected"]["sources"];
            each(sources, at.field("projected.sources"), |source, at| {
                if !source["serviceAccountToken"].is_null() {
                    let why = "must not be specified when serviceAccountName is not set";
                    faults.forbidden(at.field("serviceAccountToken"), why);
                }
            });
        });
    }
}

/// Rejects images with leading or trailing whitespace.
fn images(containers: &Value, at: Place<'_>, faults: &mut Faults) {
    each(containers, at, |container, at| {
        let image = word(&container["image"]);
        if image.trim() != image {
            let why = "must not have leading or trailing whitespace";
            faults.invalid(at.field("image"), image, why);
        }
    });
}

/// Runs the Pod checks that apply only on create.
pub fn new_pod(object: &Value, faults: &mut Faults) {
    let (spec, at) = (&object["spec"], Place::Root("spec"));
    if !list(&spec["ephemeralContainers"]).is_empty() {
        faults.forbidden(at.field("ephemeralContainers"), "cannot be set on create");
    }
    if !word(&spec["nodeName"]).is_empty() && !list(&spec["schedulingGates"]).is_empty() {
        let why = "cannot be set until all schedulingGates have been cleared";
        faults.forbidden(at.field("nodeName"), why);
    }
    annotation::profiles(&object["metadata"], spec, at, faults);
}

/// Validates an update of a Pod.
pub fn change(new: &Value, old: &Value, faults: &mut Faults) {
    annotation_change(new, old, faults);
    update::change(&new["spec"], &old["spec"], Place::Root("spec"), faults);
}

/// Validates a Pod's annotations on update.
pub fn annotation_change(new: &Value, old: &Value, faults: &mut Faults) {
    let at = Place::Root("metadata.annotations");
    annotation::change(&new["metadata"], &old["metadata"], at, faults);
    annotation::values(&new["metadata"], &new["spec"], at, faults);
}

fn check(spec: &Value, name: &str, at: Place<'_>, is_template: bool, faults: &mut Faults) {
    let volumes = volume::volumes(&spec["volumes"], name, is_template, at, faults);
    let claims = list(&spec["resourceClaims"]).iter();
    let pod = Pod {
        spec,
        volumes,
        claims: claims.map(|claim| word(&claim["name"])).collect(),
        is_template,
    };
    resource::claims(&spec["resourceClaims"], at.field("resourceClaims"), faults);
    container::containers(&pod, at, faults);
    container::init_containers(&pod, at, faults);
    container::ephemeral_containers(&pod, at, faults);
    resource::of_pod(spec, at.field("resources"), faults);
    host::network(&pod, at, faults);
    let restarts = &spec["restartPolicy"];
    let known = ["Always", "OnFailure", "Never"];
    faults.word_of(at.field("restartPolicy"), restarts, &known);
    security::of_pod(spec, at, faults);
    scheduling::scheduling(spec, at, faults);
    host::names(spec, at, faults);
    environment::from_files(spec, at, faults);
}

/// Checks that a workload's selector is not empty and matches its template's labels. `kind` appears in the error message.
/// Returns whether the selector parses.
pub fn selected(object: &Value, kind: &str, faults: &mut Faults) -> bool {
    let (spec, at) = (&object["spec"], Place::Root("spec"));
    let (selector, place) = (&spec["selector"], at.field("selector"));
    let is_empty = |part: &str| match &selector[part] {
        Value::Object(labels) => labels.is_empty(),
        part => list(part).is_empty(),
    };
    let before = faults.count();
    faults.selector(place, selector);
    if faults.count() > before {
        return false;
    }
    if !selector.is_null() && is_empty("matchLabels") && is_empty("matchExpressions") {
        let why = format!("empty selector is invalid for {kind}");
        faults.invalid(place, selector.clone(), &why);
        return true;
    }
    let matches = matches(selector, &spec["template"]);
    if matches == Some(false) {
        let labels = &spec["template"]["metadata"]["labels"];
        let why = "`selector` does not match template `labels`";
        faults.invalid(at.field("template.metadata.labels"), labels.clone(), why);
    }
    matches.is_some()
}

/// Returns whether a selector matches a template's labels, or `None` if it is invalid. An absent selector matches nothing.
pub fn matches(selector: &Value, template: &Value) -> Option<bool> {
    if selector.is_null() {
        return Some(false);
    }
    let selector = serde::Deserialize::deserialize(selector).ok()?;
    let selector = LabelSelector::of(&selector).ok()?;
    let none = Map::new();
    let labels = template["metadata"]["labels"].as_object().unwrap_or(&none);
    Some(selector.matches(|key| labels.get(key).and_then(Value::as_str)))
}
