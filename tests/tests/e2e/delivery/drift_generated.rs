//! Edits each field of the usual kinds in a real member. The edits come from the member's OpenAPI schemas: other values, the field's removal,
//! and each sibling that the member accepts only in its place.

use evenkeel_tests::harness::eventually;
use futures::future::join_all;
use serde_json::{Value, json};

use super::fixture::{ApiServer, Fleet, SETTLE_TIMEOUT, binding, condition};

/// The values to set at JSON pointers. Null removes a field.
type Edit = Vec<(String, Value)>;

struct Generator<'a> {
    member: &'a ApiServer,
    path: String,
    manifest: &'a Value,
    live: Value,
    schemas: Value,
}

/// Returns whether a live value has everything of a manifest.
fn contains(live: &Value, manifest: &Value) -> bool {
    match (live, manifest) {
        (_, Value::Object(fields)) => {
            live.is_object()
                && fields
                    .iter()
                    .all(|(name, field)| contains(&live[name], field))
        }
        (Value::Array(all), Value::Array(items)) => items
            .iter()
            .all(|item| all.iter().any(|one| contains(one, item))),
        _ => live == manifest,
    }
}

/// Returns the merge patch that makes an edit.
fn patch(live: &Value, edit: &Edit) -> Value {
    let mut object = live.clone();
    for (pointer, value) in edit {
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        object.pointer_mut(parent).unwrap()[name] = value.clone();
    }
    let top = edit[0].0.split('/').nth(1).unwrap();
    json!({top: object[top]})
}

impl Generator<'_> {
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        let reference = (schema["allOf"][0]["$ref"].as_str()).or(schema["$ref"].as_str());
        reference.map_or(schema, |name| self.schemas.pointer(&name[1..]).unwrap())
    }

    /// Returns a value with the required fields of a schema, and with `optional` its other scalars and lists of names.
    fn sample(&self, schema: &Value, text: &str, optional: bool) -> Value {
        let schema = self.resolve(schema);
        match schema["type"].as_str() {
            _ if schema["enum"].is_array() => schema["enum"][0].clone(),
            Some("string") => text.into(),
            Some("boolean") => true.into(),
            Some("array") => json!([self.sample(&schema["items"], text, false)]),
            Some("object") => {
                let is_wanted = |(name, field): &(&String, &Value)| {
                    (schema["required"].as_array()).is_some_and(|all| all.contains(&json!(name)))
                        || (optional
                            && (["string", "integer"]
                                .iter()
                                .any(|one| field["type"] == *one)
                                || field["items"]["type"] == "string"))
                };
                let fields =
                    (schema["properties"].as_object().into_iter().flatten()).filter(is_wanted);
                Value::Object(
                    fields
                        .map(|(name, field)| (name.clone(), self.sample(field, text, false)))
                        .collect(),
                )
            }
            _ => 1.into(),
        }
    }

    /// Returns what the member would store after an edit.
    async fn dry_run(&self, edit: &Edit) -> Option<Value> {
        let path = format!("{}?dryRun=All", self.path);
        (self
            .member
            .objects
            .merge(&path, &patch(&self.live, edit))
            .await)
            .ok()
    }

    async fn first_accepted(&self, edits: impl Iterator<Item = Edit>) -> Option<Edit> {
        for edit in edits {
            if self.dry_run(&edit).await.is_some() {
                return Some(edit);
            }
        }
        None
    }

    /// Returns the edits in which a sibling displaces one of the `fields` of an object.
    async fn alternatives(
        &self,
        pointer: &str,
        fields: &[&String],
        (sibling, schema): (&String, &Value),
    ) -> Vec<Edit> {
        let variants = [
            ("b", false),
            ("/b", false),
            ("b", true),
            ("metadata.name", false),
            ("limits.cpu", false),
        ];
        let mut samples = variants
            .map(|(text, optional)| self.sample(schema, text, optional))
            .to_vec();
        samples.dedup();
        let additions = || {
            samples
                .iter()
                .map(|sample| (format!("{pointer}/{sibling}"), sample.clone()))
        };
        let mut found = Vec::new();
        if self
            .first_accepted(additions().map(|one| vec![one]))
            .await
            .is_none()
        {
            for field in fields {
                let replacements =
                    additions().map(|one| vec![(format!("{pointer}/{field}"), Value::Null), one]);
                found.extend(self.first_accepted(replacements).await);
            }
        }
        found
    }

    /// Returns the edits that the member accepts, and after which its object differs from the manifest.
    async fn edits(&self) -> Vec<Edit> {
        let is_own = |schema: &&Value| {
            schema["x-kubernetes-group-version-kind"][0]["kind"] == self.manifest["kind"]
        };
        let root = (self.schemas["components"]["schemas"]
            .as_object()
            .unwrap()
            .values())
        .find(is_own)
        .unwrap();
        let top = if self.manifest["spec"].is_object() {
            "spec"
        } else {
            "data"
        };
        let (mut unread, mut edits) = (
            vec![(format!("/{top}"), &root["properties"][top])],
            Vec::new(),
        );
        while let Some((pointer, schema)) = unread.pop() {
            let (value, values) = (
                self.manifest.pointer(&pointer).unwrap(),
                schema["enum"].as_array(),
            );
            let schema = self.resolve(schema);
            let mut others = values.cloned().unwrap_or_default();
            match value {
                Value::Object(fields) => {
                    let names: Vec<_> = fields.keys().collect();
                    let siblings = (schema["properties"].as_object().into_iter().flatten())
                        .filter(|(name, _)| !names.contains(name));
                    edits.extend(
                        join_all(
                            siblings.map(|sibling| self.alternatives(&pointer, &names, sibling)),
                        )
                        .await
                        .concat(),
                    );
                    unread.extend(
                        names
                            .iter()
                            .map(|name| (format!("{pointer}/{name}"), &schema["properties"][name])),
                    );
                }
                Value::Array(items) => unread.extend(
                    (0..items.len()).map(|index| (format!("{pointer}/{index}"), &schema["items"])),
                ),
                Value::String(text) => others.push(format!("{text}2").into()),
                Value::Number(number) => others.push((number.as_i64().unwrap() + 1).into()),
                _ => others.push((value != true).into()),
            }
            if !pointer.ends_with(|last: char| last.is_ascii_digit()) {
                edits.extend(
                    others
                        .into_iter()
                        .chain([Value::Null])
                        .map(|other| vec![(pointer.clone(), other)]),
                );
            }
        }
        let results = join_all(edits.iter().map(|edit| self.dry_run(edit))).await;
        let is_drift = |(_, stored): &(Edit, Option<Value>)| {
            stored
                .as_ref()
                .is_some_and(|stored| !contains(stored, self.manifest))
        };
        edits
            .into_iter()
            .zip(results)
            .filter(is_drift)
            .map(|(edit, _)| edit)
            .collect()
    }
}

/// Delivers a copy of a manifest, and returns its address and the member's object.
async fn deliver(fleet: &Fleet, manifest: &Value, name: &str) -> (String, Value) {
    let kind = manifest["kind"].as_str().unwrap().to_lowercase();
    let plural = format!("{kind}s")
        .replace("ys", "ies")
        .replace("sss", "sses");
    let collection = format!("{}/{plural}", manifest["apiVersion"].as_str().unwrap());
    let mut object = manifest.clone();
    object["metadata"] = json!({"name": name});
    fleet.hub.create(&collection, &object).await;
    let address = format!("{collection}/{name}");
    let live = fleet.m[0].wait_for_object(&address).await;
    (address, live)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_edit_of_a_field_is_reverted_or_named() {
    let fleet = Fleet::start(1).await;
    let member = &fleet.m[0];
    let manifests: Vec<Value> =
        serde_saphyr::from_multiple(include_str!("drift_generated.yaml")).unwrap();
    let kinds: Vec<_> = (manifests.iter())
        .map(|one| format!("{}/{}", one["apiVersion"], one["kind"]).replace('"', ""))
        .collect();
    fleet.apply_policy(&kinds.join(" "), "m1", "", "").await;
    let mut cases = Vec::new();
    for manifest in &manifests {
        let (address, live) = deliver(&fleet, manifest, "base").await;
        let path = member.path(&address);
        let group = format!("/openapi/v3{}", path.split("/namespaces/").next().unwrap());
        let schemas = member.objects.get(&group).await.unwrap().unwrap();
        let edits = Generator {
            member,
            path,
            manifest,
            live,
            schemas,
        }
        .edits()
        .await;
        assert!(!edits.is_empty(), "{address}");
        // Each edit has its own object, because the agent backs off from one that keeps drifting.
        let fleet = &fleet;
        let play = async |(index, edit): (usize, Edit)| {
            let (address, live) = deliver(fleet, manifest, &format!("copy-{index}")).await;
            let path = format!("{}?fieldManager=editor", member.path(&address));
            member
                .objects
                .merge(&path, &patch(&live, &edit))
                .await
                .unwrap();
            (manifest, address, edit)
        };
        cases.extend(join_all(edits.into_iter().enumerate().map(play)).await);
    }
    let displacing = cases.iter().filter(|(.., edit)| edit.len() > 1).count();
    assert!(
        displacing >= 25,
        "only {displacing} of {} edits put an alternative in a field's place",
        cases.len()
    );

    eventually("each edit is reverted with an event, or named", SETTLE_TIMEOUT, async || {
        let (events, mut open) = (fleet.hub.get("v1/events").await["items"].take(), Vec::new());
        for (manifest, address, edit) in &cases {
            let (name, kind) = (address.rsplit('/').next().unwrap(), manifest["kind"].as_str().unwrap());
            let event = json!([{"reason": "DriftRepaired", "involvedObject": {"kind": kind, "name": name}}]);
            let status = fleet.hub.get(&binding(&format!("{name}-{}", kind.to_lowercase()))).await;
            let applied = condition(&status, "FullyApplied");
            let is_done = if applied["status"] == "True" {
                contains(&member.get(address).await, manifest) && contains(&events, &event)
            } else {
                let field = format!(".{}", edit[0].0.rsplit('/').next().unwrap());
                (applied["message"].to_string().split_once("failed to revert")).is_some_and(|(_, named)| named.contains(&field))
            };
            open.extend((!is_done).then(|| format!("\n{address} after {edit:?}: {}", applied["message"])));
        }
        open.is_empty().then_some(()).ok_or(open.concat())
    })
    .await;
    println!(
        "{} edits, of which {displacing} put an alternative in a field's place",
        cases.len()
    );
}
