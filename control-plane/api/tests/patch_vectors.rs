//! Replays the recorded kube-apiserver scenarios for server-side apply and other patches against the pure patch functions.
//!
//! No server runs, so steps that test paths, options, validation or storage are skipped. For built-in kinds, defaults are taken
//! from the recorded response, after checking that it contains the whole result of the patch. Custom resources are defaulted
//! from their schema, and must equal the recorded object.

use std::{collections::BTreeMap, io::Read, path::PathBuf};

use evenkeel_api::{
    patch,
    patch::{Manager, managed::track_scale, track_update},
    schema::{Schemas, TypeRef},
    status::StatusError,
};
use jiff::{Timestamp, ToSpan};
use serde_json::{Value, json};

fn read(name: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/data/api-vectors")
        .join(name);
    let bytes = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut text = String::new();
    flate2::read::GzDecoder::new(bytes.as_slice())
        .read_to_string(&mut text)
        .expect("gzip");
    text
}

fn lines(name: &str) -> Vec<Value> {
    read(name)
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

/// A kind that the scenarios use.
#[derive(Clone)]
struct Kind {
    ty: TypeRef,
    /// The OpenAPI schema of a custom resource.
    openapi: Option<Value>,
    has_status: bool,
}

struct Fixture {
    kinds: BTreeMap<String, Kind>,
    schemas: Schemas,
}

impl Fixture {
    fn load(fixtures: &str) -> Self {
        let schemas = Schemas::from_value(
            &serde_json::from_str(&read("merge-schema.json.gz")).expect("JSON"),
        )
        .expect("merge schema");
        let mut kinds = BTreeMap::new();
        for fixture in lines(fixtures) {
            let spec = &fixture["body"]["spec"];
            for version in spec["versions"].as_array().into_iter().flatten() {
                let schema = &version["schema"]["openAPIV3Schema"];
                let key = format!(
                    "{}/{} {}",
                    spec["group"].as_str().expect("group"),
                    version["name"].as_str().expect("name"),
                    spec["names"]["plural"].as_str().expect("plural"),
                );
                let kind = Kind {
                    ty: TypeRef::structural(schema),
                    openapi: Some(schema.clone()),
                    has_status: !version["subresources"]["status"].is_null(),
                };
                kinds.insert(key, kind);
            }
        }
        Self { kinds, schemas }
    }

    fn kind(&self, version: &str, plural: &str, body: &Value) -> Option<Kind> {
        if let Some(kind) = self.kinds.get(&format!("{version} {plural}")) {
            return Some(kind.clone());
        }
        let kind = body["kind"].as_str()?;
        Some(Kind {
            ty: self.schemas.kind(version, kind)?,
            openapi: None,
            has_status: matches!(
                kind,
                "Deployment"
                    | "StatefulSet"
                    | "Job"
                    | "CronJob"
                    | "Service"
                    | "Namespace"
                    | "Ingress"
                    | "HorizontalPodAutoscaler"
                    | "PodDisruptionBudget"
                    | "PersistentVolumeClaim"
            ),
        })
    }
}

/// Applies structural pruning and defaulting, as kube-apiserver does for custom resources.
fn apply_defaults(schema: &Value, value: &mut Value) {
    match value {
        Value::Object(fields) => {
            let is_closed = schema["x-kubernetes-preserve-unknown-fields"] != true
                && schema["properties"].is_object()
                && schema["additionalProperties"].is_null();
            if is_closed {
                let known = &schema["properties"];
                let always = ["apiVersion", "kind", "metadata"];
                fields
                    .retain(|name, _| known.get(name).is_some() || always.contains(&name.as_str()));
            }
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                if name == "metadata" {
                    continue;
                }
                let nullable = property["nullable"] == true;
                if let Some(default) = property.get("default") {
                    let missing = fields
                        .get(name)
                        .is_none_or(|value| value.is_null() && !nullable);
                    if missing {
                        fields.insert(name.clone(), default.clone());
                    }
                } else if fields.get(name).is_some_and(Value::is_null) && !nullable {
                    // Defaulting prunes a null in a field that is not nullable.
                    fields.remove(name);
                }
                if let Some(value) = fields.get_mut(name) {
                    apply_defaults(property, value);
                }
            }
            if schema["additionalProperties"].is_object() {
                for (_, value) in fields.iter_mut() {
                    apply_defaults(&schema["additionalProperties"], value);
                }
            }
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| apply_defaults(&schema["items"], item)),
        _ => {}
    }
}

fn without_managed(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        for name in [
            "managedFields",
            "uid",
            "resourceVersion",
            "creationTimestamp",
            "generation",
            "namespace",
            "selfLink",
        ] {
            metadata.remove(name);
        }
    }
    object
}

/// Sorts the causes of a Status, because kube-apiserver lists the managers in random order.
fn sorted(mut status: Value) -> Value {
    if let Some(causes) = status["details"]
        .get_mut("causes")
        .and_then(Value::as_array_mut)
    {
        causes.sort_by_key(ToString::to_string);
    }
    status
}

/// Returns one line per managedFields entry: its identity, whether it has a time, and its fields.
fn owners(object: &Value) -> Vec<String> {
    let mut lines = object["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|entry| {
            let time = entry.get("time").map_or("no time", |_| "timed");
            format!(
                "{} {} {} {} {time} {}",
                entry["manager"],
                entry["operation"],
                entry["apiVersion"],
                entry["subresource"],
                entry["fieldsV1"]
            )
        })
        .collect::<Vec<_>>();
    lines.sort();
    lines
}

/// Describes the managedFields entries that only one of the two objects has.
fn owners_differ(have: &Value, want: &Value) -> Option<String> {
    let (have, want) = (owners(have), owners(want));
    let only = |a: &[String], b: &[String]| {
        a.iter()
            .filter(|line| !b.contains(line))
            .cloned()
            .collect::<Vec<_>>()
            .join("\n       ")
    };
    (have != want).then(|| {
        format!(
            "\n  have {}\n  want {}",
            only(&have, &want),
            only(&want, &have)
        )
    })
}

/// Returns the first path at which `part` has a value that `whole` lacks.
fn missing(part: &Value, whole: &Value, path: &str) -> Option<String> {
    match (part, whole) {
        (Value::Object(part), Value::Object(whole)) => part.iter().find_map(|(name, value)| {
            let path = format!("{path}.{name}");
            match whole.get(name) {
                Some(other) => missing(value, other, &path),
                None if value.is_null()
                    || *value == json!({})
                    || *value == json!([])
                    || *value == json!("") =>
                {
                    None
                }
                None => Some(path),
            }
        }),
        (Value::Array(part), Value::Array(whole)) if part.len() == whole.len() => part
            .iter()
            .zip(whole)
            .enumerate()
            .find_map(|(index, (part, whole))| missing(part, whole, &format!("{path}[{index}]"))),
        (Value::Number(a), Value::Number(b)) if a.as_f64() == b.as_f64() => None,
        (Value::Null, _) => None,
        _ if part == whole => None,
        // Decoding turns numeric quantities and int-or-string values into strings.
        (Value::Number(a), Value::String(b)) if a.to_string() == *b => None,
        _ => Some(format!("{path}: {part} is not {whole}")),
    }
}

/// Removes a Service's IP fields, which kube-apiserver allocates after it tracks ownership.
fn without_allocated(new: &mut Value) {
    if new["kind"] == "Service"
        && let Some(spec) = new["spec"].as_object_mut()
    {
        for name in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            spec.remove(name);
        }
    }
}

/// A parsed request path. `object` identifies the object, without the subresource.
struct Target {
    object: String,
    version: String,
    plural: String,
    name: Option<String>,
    subresource: Option<String>,
}

fn target(path: &str) -> Option<Target> {
    let parts = path.trim_start_matches('/').split('/').collect::<Vec<_>>();
    let (version, rest) = match parts.as_slice() {
        ["api", version, rest @ ..] => ((*version).to_owned(), rest),
        ["apis", group, version, rest @ ..] => (format!("{group}/{version}"), rest),
        _ => return None,
    };
    let rest = match rest {
        ["namespaces", _, rest @ ..] if !rest.is_empty() => rest,
        rest => rest,
    };
    let (plural, name, subresource) = match rest {
        [plural] => (plural, None, None),
        [plural, name] => (plural, Some(*name), None),
        [plural, name, subresource] => (plural, Some(*name), Some(*subresource)),
        _ => return None,
    };
    Some(Target {
        object: format!("{version} {plural}/{}", name.unwrap_or_default()),
        version,
        plural: (*plural).to_owned(),
        name: name.map(Into::into),
        subresource: subresource.map(Into::into),
    })
}

fn replay(fixture: &Fixture, scenario: &Value, failures: &mut Vec<String>) -> usize {
    let id = scenario["id"].as_str().expect("id");
    let mut objects: BTreeMap<String, Value> = BTreeMap::new();
    let mut now: Timestamp = "2024-01-01T00:00:00Z".parse().expect("time");
    let mut checked = 0;
    let requests = scenario["setup"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|request| (request, None))
        .chain(
            scenario["steps"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|step| (&step["request"], Some(&step["response"]))),
        );
    for (number, (request, response)) in requests.enumerate() {
        now = now.checked_add(1.second()).expect("time");
        let Some(target) = target(request["path"].as_str().expect("path")) else {
            continue;
        };
        let text;
        let body = match &request["body"] {
            Value::String(raw) => match serde_json::from_str::<Value>(raw) {
                Ok(value) => {
                    text = value;
                    &text
                }
                Err(_) => continue,
            },
            body => body,
        };
        let method = request["method"].as_str().expect("method");
        let expected = response.map(|response| &response["body"]);
        let status = response.map_or(200, |response| response["status"].as_u64().unwrap_or(0));
        let subject = expected.unwrap_or(body);
        let name = target
            .name
            .clone()
            .or_else(|| body["metadata"]["name"].as_str().map(Into::into));
        let Some(name) = name else { continue };
        let key = if target.name.is_some() {
            target.object.clone()
        } else {
            format!("{}{name}", target.object)
        };
        let live = objects.get(&key).cloned();
        let step_label = format!(
            "{id} step {}",
            number
                .wrapping_sub(scenario["setup"].as_array().map_or(0, Vec::len))
                .cast_signed()
        );
        if method == "DELETE" {
            if status == 200 {
                objects.remove(&key);
            }
            continue;
        }
        if method == "GET" {
            if let (Some(live), Some(expected), 200) = (&live, expected, status)
                && target.subresource.is_none()
                && expected["kind"] == live["kind"]
            {
                checked += 1;
                if let Some(difference) = owners_differ(live, expected) {
                    failures.push(format!("{step_label}: GET{difference}"));
                }
            }
            continue;
        }
        let query = &request["query"];
        if target
            .subresource
            .as_deref()
            .is_some_and(|name| name != "status")
        {
            // A write to the scale subresource has its own kind, and changes only the parent's replicas.
            let replicas = &body["spec"]["replicas"];
            if let (Some(live), Some("scale"), 200, true) = (
                &live,
                target.subresource.as_deref(),
                status,
                replicas.is_number() && query["dryRun"].is_null(),
            ) {
                let mut new = live.clone();
                new["spec"]["replicas"] = replicas.clone();
                let manager = Manager {
                    name: query["fieldManager"].as_str().unwrap_or("unknown").into(),
                    subresource: target.subresource.clone(),
                    api_version: target.version.clone(),
                    now,
                    has_status: true,
                    kept_by_status: &["labels"],
                };
                track_scale(live, &mut new, &["spec", "replicas"], &manager);
                objects.insert(key, new);
            }
            continue;
        }
        let kind_source = live.as_ref().unwrap_or(if subject["kind"] == "Status" {
            body
        } else {
            subject
        });
        let Some(kind) = fixture.kind(&target.version, &target.plural, kind_source) else {
            continue;
        };
        let manager = Manager {
            name: query["fieldManager"].as_str().unwrap_or("unknown").into(),
            subresource: target.subresource.clone(),
            api_version: target.version.clone(),
            now,
            has_status: kind.has_status,
            kept_by_status: &["labels"],
        };
        let media = request["headers"]["Content-Type"]
            .as_str()
            .unwrap_or("application/json");
        let media_type = media.split(';').next().unwrap_or_default();
        let finish = |new: &mut Value| {
            let is_status = manager.subresource.is_some();
            if kind.openapi.is_some() && kind.has_status {
                if is_status {
                    let status = new.get("status").cloned();
                    *new = live.clone().unwrap_or(Value::Null);
                    match status {
                        Some(status) => new["status"] = status,
                        None => {
                            new.as_object_mut().map(|new| new.remove("status"));
                        }
                    }
                } else {
                    let status = live.as_ref().and_then(|live| live.get("status")).cloned();
                    match status {
                        Some(status) => new["status"] = status,
                        None => {
                            new.as_object_mut().map(|new| new.remove("status"));
                        }
                    }
                }
            }
            if let Some(schema) = &kind.openapi {
                apply_defaults(schema, new);
            }
            if !new["metadata"].is_object() {
                new["metadata"] = json!({});
            }
            new["metadata"]["uid"] = "u".into();
        };
        let mut problem = None;
        let mut oracle = |new: &mut Value| {
            if kind.openapi.is_none()
                && let (Some(expected), true) = (expected, status < 300)
            {
                let managed = new["metadata"].get("managedFields").cloned();
                if manager.subresource.is_none() && body["kind"] != "Service" {
                    let mut part = without_managed(new);
                    if kind.has_status {
                        part["status"] = Value::Null;
                    }
                    part["metadata"]["name"] = Value::Null;
                    problem = missing(&part, expected, "");
                }
                *new = expected.clone();
                new["metadata"]
                    .as_object_mut()
                    .expect("metadata")
                    .remove("managedFields");
                if let Some(managed) = managed {
                    new["metadata"]["managedFields"] = managed;
                }
            }
        };
        let result: Result<Value, StatusError> = match (method, media_type) {
            ("PATCH", "application/apply-patch+yaml") => {
                let force = query["force"] == "true";
                let cell = std::cell::RefCell::new(&mut oracle);
                let default = |new: &mut Value| {
                    (cell.borrow_mut())(new);
                    finish(new);
                };
                let version = |_: &str| None;
                patch::apply::apply(
                    &kind.ty,
                    live.as_ref(),
                    body,
                    &manager,
                    force,
                    &default,
                    &version,
                )
                .map(|mut new| {
                    if live.is_none() {
                        new["metadata"]["uid"] = "u".into();
                    }
                    new
                })
                .map_err(Into::into)
            }
            ("PATCH", media_type) => {
                let Some(live) = &live else { continue };
                let new = match media_type {
                    "application/json-patch+json" => {
                        patch::json::apply(live, body.to_string().as_bytes())
                    }
                    "application/merge-patch+json" if body.is_object() => {
                        Ok(patch::merge::apply(live, body.clone()))
                    }
                    "application/strategic-merge-patch+json"
                        if kind.openapi.is_none() && body.is_object() =>
                    {
                        patch::strategic::apply(&kind.ty, live, body)
                    }
                    _ => continue,
                };
                new.map_err(Into::into).map(|mut new| {
                    oracle(&mut new);
                    finish(&mut new);
                    without_allocated(&mut new);
                    track_update(&kind.ty, Some(live), &mut new, &manager);
                    new
                })
            }
            ("POST" | "PUT", _) if body.is_object() => {
                let mut new = body.clone();
                oracle(&mut new);
                finish(&mut new);
                without_allocated(&mut new);
                track_update(&kind.ty, live.as_ref(), &mut new, &manager);
                Ok(new)
            }
            _ => continue,
        };
        let conflict = expected.is_some_and(|expected| {
            expected["details"]["causes"][0]["reason"] == "FieldManagerConflict"
        });
        let is_patch_error = conflict
            || (status == 500
                && expected.is_some_and(|body| {
                    body["message"]
                        .as_str()
                        .is_some_and(|text| !text.contains("failed to convert"))
                }))
            || (status == 400
                && expected.is_some_and(|body| {
                    body["message"].as_str().is_some_and(|text| {
                        text.contains("managedFields") || text.contains("jsonPatchOp")
                    })
                }))
            || (media_type == "application/json-patch+json"
                && expected.is_some_and(|body| {
                    body["message"]
                        == "the server rejected our request due to an error in our request"
                }));
        match result {
            Ok(new) if status < 300 => {
                checked += 1;
                if let Some(problem) = problem {
                    failures.push(format!("{step_label}: result {problem}"));
                }
                if let Some(expected) = expected {
                    if let Some(difference) = owners_differ(&new, expected) {
                        failures.push(format!(
                            "{step_label}: {method} {media_type} owners{difference}"
                        ));
                    }
                    if kind.openapi.is_some() {
                        let have = without_managed(&new);
                        let want = without_managed(expected);
                        if missing(&have, &want, "").is_some()
                            || missing(&want, &have, "").is_some()
                        {
                            failures.push(format!(
                                "{step_label}: {method} object\n  have {have}\n  want {want}"
                            ));
                        }
                    }
                }
                if query["dryRun"].is_null() {
                    objects.insert(key, new);
                }
            }
            Ok(_) if is_patch_error => {
                failures.push(format!(
                    "{step_label}: passed, expected {}",
                    subject["message"]
                ));
            }
            Err(error) if status < 300 => {
                failures.push(format!("{step_label}: {} expected 2xx", error.message));
            }
            Err(error) if is_patch_error => {
                checked += 1;
                // Only the message of a conflict is compared: kubectl prints it as the list of fields to resolve.
                let comparable = |mut status: Value| {
                    if !conflict {
                        status["message"].take();
                    }
                    sorted(status)
                };
                let (have, subject) = (comparable(error.body()), &comparable(subject.clone()));
                if have != *subject {
                    failures.push(format!(
                        "{step_label}: status\n  have {have}\n  want {subject}"
                    ));
                }
            }
            // The step tests validation, paths or options, which are out of scope here.
            Ok(_) | Err(_) => {}
        }
    }
    checked
}

fn run(topic: &str, fixtures: &str, min_checked: usize) {
    let fixture = Fixture::load(fixtures);
    let mut failures = Vec::new();
    let mut checked = 0;
    let only = std::env::var("SCENARIO").unwrap_or_default();
    for scenario in lines(&format!("scenarios/{topic}.jsonl.gz")) {
        if scenario["id"].as_str().expect("id").contains(&only) {
            checked += replay(&fixture, &scenario, &mut failures);
        }
    }
    println!(
        "{topic}: {checked} steps checked, {} failures",
        failures.len()
    );
    assert!(
        failures.is_empty(),
        "{} failures\n{}",
        failures.len(),
        failures.join("\n")
    );
    assert!(
        checked >= min_checked || !only.is_empty(),
        "only {checked} steps were checked"
    );
}

#[test]
fn server_side_apply() {
    run("ssa", "fixtures.jsonl.gz", 800);
}

#[test]
fn other_patches() {
    run("patch", "fixtures.jsonl.gz", 170);
}

/// With Karmada's CRDs among the fixtures, the steps on its kinds are checked too.
#[test]
fn server_side_apply_to_the_crds_of_karmada() {
    let data = std::env::var_os("EVENKEEL_TEST_DATA")
        .expect("EVENKEEL_TEST_DATA names no folder of other projects' test data");
    let fixtures = std::path::absolute(data)
        .unwrap()
        .join("api-vectors/fixtures.jsonl.gz");
    run("ssa", fixtures.to_str().unwrap(), 830);
}
