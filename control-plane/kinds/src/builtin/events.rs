//! Event, in the core group and in `events.k8s.io`. Both serve the same objects, which are stored in the core group's schema.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Cell, Column, Conversion, FieldMapping, Kind, NameRule, Strategy},
    schema::TypeRef,
};
use evenkeel_shared::{field::FieldError, validate::names};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    builtin,
    column::{shown, wide},
    field_errors::{FieldErrors, FieldPath},
    json::{at, drop_field, fill, number, text},
    print, schema,
    validation::immutable,
};

const GROUP: &str = "events.k8s.io";

/// The fields whose names differ between the groups: (core, `events.k8s.io`).
const RENAMED_FIELDS: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

/// Maps selectable fields to their paths in stored events, which use the core group's schema.
const SELECTOR_PATHS: &[FieldMapping] = &[
    selector_path("source", "source.component"),
    selector_path("regarding.apiVersion", "involvedObject.apiVersion"),
    selector_path("regarding.fieldPath", "involvedObject.fieldPath"),
    selector_path("regarding.kind", "involvedObject.kind"),
    selector_path("regarding.name", "involvedObject.name"),
    selector_path("regarding.namespace", "involvedObject.namespace"),
    selector_path(
        "regarding.resourceVersion",
        "involvedObject.resourceVersion",
    ),
    selector_path("regarding.uid", "involvedObject.uid"),
    selector_path("reportingController", "reportingComponent"),
];

/// Returns the Event kind of `events.k8s.io`.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        strategy: Arc::new(EventsV1),
        rechecked: true,
        home: Some(("", "events")),
        conversion: Some(Arc::new(EventConversion)),
        ..event(GROUP)
    }]
}

/// Returns the Event kind of the core group.
pub(crate) fn core() -> Kind {
    Kind {
        strategy: Arc::new(Event),
        names: NameRule::PathSegment,
        ..event("")
    }
}

fn event(group: &'static str) -> Kind {
    Kind {
        short_names: &["ev"],
        columns: columns(),
        selectable_fields: &[
            "involvedObject.apiVersion",
            "involvedObject.fieldPath",
            "involvedObject.kind",
            "involvedObject.name",
            "involvedObject.namespace",
            "involvedObject.resourceVersion",
            "involvedObject.uid",
            "reason",
            "regarding.apiVersion",
            "regarding.fieldPath",
            "regarding.kind",
            "regarding.name",
            "regarding.namespace",
            "regarding.resourceVersion",
            "regarding.uid",
            "reportingComponent",
            "reportingController",
            "source",
            "type",
        ],
        field_places: SELECTOR_PATHS,
        unconditional_update: true,
        create_on_update: true,
        ..builtin(group, "v1", "Event", "events", "event")
    }
}

const fn selector_path(field: &'static str, path: &'static str) -> FieldMapping {
    FieldMapping {
        field,
        path,
        absent: "",
    }
}

/// Renames an event's fields from `events.k8s.io` to the core group if `to_core` is set, and otherwise the other way.
fn rename(object: &mut Value, to_core: bool) {
    let Some(fields) = object.as_object_mut() else {
        return;
    };
    for (core, newer) in RENAMED_FIELDS {
        let (from, to) = if to_core {
            (newer, core)
        } else {
            (core, newer)
        };
        if let Some(value) = fields.remove(from) {
            fields.insert(to.into(), value);
        }
    }
}

/// Converts between `events.k8s.io` and the stored core schema.
struct EventConversion;

impl Conversion for EventConversion {
    fn storage_version(&self) -> &'static str {
        "v1"
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, object: &mut Value) {
        rename(object, true);
        default_core_event(object);
    }

    fn read(&self, object: &mut Value) {
        rename(object, false);
        for field in ["reportingController", "reportingInstance"] {
            if object[field] == "" {
                drop_field(object, field);
            }
        }
    }

    fn merge_schema(&self, api_version: &str) -> Option<TypeRef> {
        schema::named(api_version, "Event")
    }
}

/// Adds the fields that kube-apiserver always serializes for a core Event.
fn default_core_event(object: &mut Value) {
    fill(object, "source", json!({}));
    fill(object, "reportingComponent", "");
    fill(object, "reportingInstance", "");
    for time in ["firstTimestamp", "lastTimestamp", "eventTime"] {
        if let Some(fields) = object.as_object_mut() {
            fields.entry(time).or_insert(Value::Null);
        }
    }
}

/// Returns the value at a pointer into the core schema, whichever schema the event uses.
fn core_field<'a>(object: &'a Value, pointer: &str) -> &'a Value {
    let found = at(object, pointer);
    if !found.is_null() {
        return found;
    }
    let rest = pointer.trim_start_matches('/');
    let (head, tail) = rest.split_once('/').unwrap_or((rest, ""));
    match RENAMED_FIELDS.iter().find(|(core, _)| *core == head) {
        Some((_, newer)) if tail.is_empty() => at(object, &format!("/{newer}")),
        Some((_, newer)) => at(object, &format!("/{newer}/{tail}")),
        None => found,
    }
}

fn core_text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    core_field(object, pointer).as_str().unwrap_or_default()
}

fn columns() -> Vec<Column> {
    let mut columns = vec![
        shown(
            "Last Seen",
            "string",
            "The time at which the most recent occurrence of this event was recorded.",
            |object, now| last_seen(object, now).into(),
        ),
        shown(
            "Type",
            "string",
            "Type of this event (Normal, Warning), new types could be added in the future",
            |object, _| text(object, "/type").into(),
        ),
        shown(
            "Reason",
            "string",
            "This should be a short, machine understandable string that gives the reason for the transition into the object's current status.",
            |object, _| text(object, "/reason").into(),
        ),
        shown(
            "Object",
            "string",
            "The object that this event is about.",
            |object, _| target(object).into(),
        ),
        wide(
            "Subobject",
            "string",
            "If referring to a piece of an object instead of an entire object, this string should contain a valid JSON/Go field access statement, such as desiredState.manifest.containers[2]. For example, if the object reference is to a container within a pod, this would take on a value like: \"spec.containers{name}\" (where \"name\" refers to the name of the container that triggered the event) or if no container name is specified \"spec.containers[2]\" (container with index 2 in this pod). This syntax is chosen only to have some well-defined way of referencing a part of an object.",
            |object, _| core_text(object, "/involvedObject/fieldPath").into(),
        ),
        wide(
            "Source",
            "string",
            "The component reporting this event. Should be a short machine understandable string.",
            |object, _| source(object).into(),
        ),
        shown(
            "Message",
            "string",
            "A human-readable description of the status of this operation.",
            |object, _| core_text(object, "/message").trim().into(),
        ),
        wide(
            "First Seen",
            "string",
            "The time at which the event was first recorded. (Time of server receipt is in TypeMeta.)",
            |object, now| first_seen(object, now).into(),
        ),
        wide(
            "Count",
            "string",
            "The number of times this event has occurred.",
            |object, _| count(object).into(),
        ),
    ];
    // An event's name is not informative, so it comes last and only with `-o wide`.
    columns.push(Column {
        name: "Name".into(),
        type_: "string".into(),
        format: "name".into(),
        priority: 1,
        description: "".into(),
        cell: Cell::Pointer("/metadata/name"),
    });
    columns
}

fn target(object: &Value) -> String {
    let kind = core_text(object, "/involvedObject/kind").to_lowercase();
    match core_text(object, "/involvedObject/name") {
        "" => kind,
        name => format!("{kind}/{name}"),
    }
}

fn source(object: &Value) -> String {
    let component = print::or(
        core_text(object, "/source/component"),
        core_text(object, "/reportingComponent"),
    );
    match print::or(
        core_text(object, "/source/host"),
        core_text(object, "/reportingInstance"),
    ) {
        "" => component.to_owned(),
        instance => format!("{component}, {instance}"),
    }
}

/// Returns whichever of two pointers to a timestamp applies to this event's schema.
fn time<'a>(object: &Value, core: &'a str, newer: &'a str) -> &'a str {
    if at(object, core).is_null() {
        newer
    } else {
        core
    }
}

fn first_seen(object: &Value, now: Timestamp) -> String {
    let pointer = time(object, "/firstTimestamp", "/deprecatedFirstTimestamp");
    match print::timestamp(object, pointer) {
        Some(_) => print::since(object, pointer, now),
        None => print::since(object, "/eventTime", now),
    }
}

fn last_seen(object: &Value, now: Timestamp) -> String {
    if !at(object, "/series").is_null() {
        return print::since(object, "/series/lastObservedTime", now);
    }
    let pointer = time(object, "/lastTimestamp", "/deprecatedLastTimestamp");
    match print::timestamp(object, pointer) {
        Some(_) => print::since(object, pointer, now),
        None => first_seen(object, now),
    }
}

fn count(object: &Value) -> i64 {
    match at(object, "/series/count").as_i64() {
        Some(count) => count,
        None => core_field(object, "/count")
            .as_i64()
            .unwrap_or_default()
            .max(1),
    }
}

struct Event;

impl Strategy for Event {
    fn default(&self, object: &mut Value) {
        default_core_event(object);
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let found = common(new, "reportingComponent");
        if old.is_none() && !found.is_empty() {
            // On create, kube-apiserver validates the metadata only if nothing else is invalid.
            errors.clear();
        }
        errors.extend(found);
    }
}

/// Runs the checks that both groups share, on an event in the core schema. `reporting` is the name of the reporting
/// component's field in errors.
fn common(object: &Value, reporting: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (namespace, about) = (
        text(object, "/metadata/namespace"),
        text(object, "/involvedObject/namespace"),
    );
    let is_legacy_event = at(object, "/eventTime").is_null();
    // Events about cluster-scoped objects must be in `default`, or also in `kube-system` if they have an `eventTime`.
    let fits = match (about, namespace) {
        ("", "" | "default") => true,
        ("", namespace) => !is_legacy_event && namespace == "kube-system",
        (about, namespace) => !is_legacy_event || about == namespace,
    };
    if !fits {
        errors.push(FieldError::invalid(
            "involvedObject.namespace",
            &about.into(),
            "does not match event.namespace",
        ));
    }
    if is_legacy_event {
        return errors;
    }
    let component = text(object, "/reportingComponent");
    if component.is_empty() {
        errors.push(FieldError::required(reporting, ""));
    }
    for why in names::qualified_name(component) {
        errors.push(FieldError::invalid(reporting, &component.into(), &why));
    }
    for (field, limit) in [("reportingInstance", 128), ("action", 128), ("reason", 128)] {
        let value = text(object, &format!("/{field}"));
        if value.is_empty() {
            errors.push(FieldError::required(field, ""));
        }
        errors.extend(check_length(field, value, limit));
    }
    errors.extend(check_length("message", text(object, "/message"), 1024));
    errors
}

fn check_length(field: &str, value: &str, limit: usize) -> Option<FieldError> {
    let why = format!("can have at most {limit} characters");
    (value.len() > limit).then(|| FieldError::invalid(field, &"".into(), &why))
}

/// The strategy of `events.k8s.io`, which validates more strictly.
struct EventsV1;

/// The fields that are immutable in `events.k8s.io`, by their core names.
const IMMUTABLE_FIELDS: [&str; 14] = [
    "involvedObject",
    "reason",
    "reason",
    "message",
    "source",
    "firstTimestamp",
    "lastTimestamp",
    "count",
    "eventTime",
    "action",
    "related",
    "reportingComponent",
    "reportingInstance",
    "type",
];

/// Validates `series`, which needs a count of at least 2 and a `lastObservedTime`.
fn series(event: &Value) -> Vec<FieldError> {
    let (series, mut errors) = (&event["series"], FieldErrors::default());
    if series.is_null() {
        return Vec::new();
    }
    if number(series, "/count") < 2 {
        errors.invalid(FieldPath::Root("series.count"), "", "should be at least 2");
    }
    if series["lastObservedTime"].is_null() {
        errors.required(FieldPath::Root("series.lastObservedTime"), "");
    }
    errors.into_vec()
}

impl Strategy for EventsV1 {
    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let core = |object: &Value| {
            let mut object = object.clone();
            rename(&mut object, true);
            object
        };
        let new = core(new);
        errors.extend(common(&new, "reportingController"));
        if let Some(old) = old {
            let old = core(old);
            if new["series"] != old["series"] {
                errors.extend(series(&new));
            }
            errors.extend(
                immutable(&new, &old, &IMMUTABLE_FIELDS)
                    .into_iter()
                    .map(|mut error| {
                        if error.path == "reportingComponent" {
                            error.path = "reportingController".into();
                        }
                        error
                    }),
            );
            return;
        }
        errors.extend(series(&new));
        if at(&new, "/eventTime").is_null() {
            errors.push(FieldError::required("eventTime", ""));
        }
        let type_ = text(&new, "/type");
        if !["Normal", "Warning"].contains(&type_) {
            let why = format!("has invalid value: {type_}");
            errors.push(FieldError::invalid("type", &"".into(), &why));
        }
        let is_set = |field: &str| match field {
            "count" => number(&new, "/count") != 0,
            "source" => ["/source/component", "/source/host"]
                .iter()
                .any(|part| !text(&new, part).is_empty()),
            _ => !new[field].is_null(),
        };
        for field in ["firstTimestamp", "lastTimestamp", "count", "source"] {
            if is_set(field) {
                errors.push(FieldError::invalid(field, &"".into(), "needs to be unset"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(strategy: &dyn Strategy, new: &Value, old: Option<&Value>) -> String {
        let mut errors = Vec::new();
        strategy.check(new, old, &mut errors);
        let texts = errors.iter().map(ToString::to_string);
        texts.collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn event_namespace_must_match_its_object() {
        let wrong = "involvedObject.namespace: Invalid value";
        for (namespace, about, time, is_right) in [
            ("default", "", Value::Null, true),
            ("kube-system", "", Value::Null, false),
            ("n", "", Value::Null, false),
            ("n", "n", Value::Null, true),
            ("n", "m", Value::Null, false),
            ("kube-system", "", json!("t"), true),
            ("n", "", json!("t"), false),
            ("n", "m", json!("t"), true),
        ] {
            let event = json!({
                "metadata": {"namespace": namespace}, "involvedObject": {"namespace": about}, "eventTime": time,
                "reportingComponent": "a.b/c", "reportingInstance": "i", "action": "A", "reason": "R",
            });
            let found = faults(&Event, &event, None);
            assert_eq!(found.is_empty(), is_right, "{event}: {found}");
            assert!(is_right || found.starts_with(wrong), "{found}");
        }
    }

    #[test]
    fn events_v1_requires_fields_and_is_immutable() {
        let event = json!({
            "metadata": {"namespace": "n"}, "regarding": {"namespace": "n"}, "eventTime": "t", "type": "Normal",
            "reportingController": "a.b/c", "reportingInstance": "i", "action": "A", "reason": "R",
        });
        let with = |field: &str, value: Value| {
            let mut event = event.clone();
            event[field] = value;
            event
        };
        let series = "series.count: Invalid value: \"\": should be at least 2; series.lastObservedTime: Required value";
        let unset = |field: &str| format!("{field}: Invalid value: \"\": needs to be unset");
        for (new, fault) in [
            (event.clone(), String::new()),
            (with("series", json!({"count": 1})), series.into()),
            (with("deprecatedCount", json!(0)), String::new()),
            (with("deprecatedCount", json!(1)), unset("count")),
            (
                with("deprecatedSource", json!({"component": "c", "host": "h"})),
                unset("source"),
            ),
        ] {
            assert_eq!(faults(&EventsV1, &new, None), fault, "{new}");
        }
        let known = with("series", json!({"count": 1}));
        assert_eq!(faults(&EventsV1, &known, Some(&known)), "");
        assert_eq!(faults(&EventsV1, &known, Some(&event)), series);
        let changed = faults(&EventsV1, &with("note", json!("x")), Some(&event));
        assert_eq!(changed, "message: Invalid value: \"x\": field is immutable");
    }
}
