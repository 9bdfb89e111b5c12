//! Server-side apply.
//!
//! 1. The applied configuration must match the schema and have no managedFields.
//! 2. If the live object has no managedFields, the manager `before-first-apply` gets its existing fields.
//! 3. The configuration is merged into the live object.
//! 4. Fields that this manager applied last time but not now are removed, unless another manager owns them.
//! 5. Changing a field that another manager owns is a conflict. With `force`, ownership is transferred.
//! 6. The manager then owns exactly the fields of its configuration. If only timestamps would change, they are kept.

use std::borrow::Cow;

use evenkeel_shared::json::parse::untrusted;
use serde_json::{Map, Value, json};

use super::{
    PatchError,
    combine::{merge, remove},
    compare::{Comparison, compare},
    fieldset::{FieldSet, PathText},
    managed::{BEFORE_FIRST_APPLY, Entry, ManagedFields, Manager, Operation},
    path::equal,
    reset,
    typed::{field_set, validate},
};
use crate::{
    schema::{ResolvedType, Ty, TypeRef},
    status::MAX_CAUSES_BYTES,
};

/// The annotation in which kubectl's client-side apply keeps its last configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The manager that kubectl's server-side apply uses.
const KUBECTL: &str = "kubectl";
/// The maximum total size of an object's annotations in bytes.
const MAX_ANNOTATIONS: usize = 256 << 10;

/// A field that the apply would change and that another manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The owner as error messages print it, such as `"m1"` or `"m2" with subresource "status" using apps/v1`.
    pub manager: String,
    /// The field path, such as `.spec.containers[name="a"].image`.
    pub path: String,
}

/// The reason why an apply failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ApplyError {
    /// 409 Conflict. The conflicts are sorted by manager, in kube-apiserver's order.
    #[error("{}", conflict_message(.0))]
    Conflicts(Vec<Conflict>),
    /// The applied configuration is invalid.
    #[error(transparent)]
    Invalid(#[from] PatchError),
}

/// Applies `config` to `live` and returns the result with its managedFields, for the caller to validate and store if it changed.
/// `default` sets defaults, once, before the managedFields are added. `version` returns the schema of another `group/version`.
pub fn apply(
    ty: &TypeRef,
    live: Option<&Value>,
    config: &Value,
    manager: &Manager,
    force: bool,
    default: &dyn Fn(&mut Value),
    version: &dyn Fn(&str) -> Option<TypeRef>,
) -> Result<Value, ApplyError> {
    check_config(ty, config)?;
    let reset = reset::fields(ty, manager);
    let mut state = ApplyState::new(ty, live, config, manager);
    let own_index = state.owners.entry(manager, Operation::Apply);
    let set = field_set(ty.ty(), config)
        .without(&reset)
        .difference(reset::untracked());

    let mut new = without_managed_fields(&state.live);
    let mut changed = merge(ty.ty(), &mut new, config);
    let last = state.owners.entries[own_index].fields_if_different(&set);
    let is_same_set = last.is_none();
    if let Some(last) = last.filter(|last| !last.is_subset(&set)) {
        let mut managed = field_set(ty.ty(), config).without(&reset);
        for (index, entry) in state.owners.entries.iter_mut().enumerate() {
            if index != own_index {
                managed = managed.union(entry.set());
            }
        }
        new = prune(ty.ty(), new, &last, &managed);
        changed = true;
    }

    state.check_versions(&new, manager, version)?;
    let comparison = if changed {
        compare(ty.ty(), &state.live, &new).without(&reset)
    } else {
        Comparison::default()
    };
    let differing = comparison.added.union(&comparison.modified);
    if !force {
        let allowed = if manager.name() == KUBECTL && !differing.is_empty() {
            allowed_by_last_applied(ty, &state.live)
        } else {
            FieldSet::default()
        };
        let conflicts = state.conflicts(own_index, &differing.clone().difference(&allowed));
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(list(conflicts)));
        }
    }
    state.owners.remove_fields(&differing, Some(own_index));
    state
        .owners
        .remove_fields(&comparison.removed, Some(own_index));
    if !is_same_set {
        state.owners.entries[own_index].replace(set);
    }
    manager
        .api_version
        .clone_into(&mut state.owners.entries[own_index].api_version);
    let differs = changed && !(differing.is_empty() && is_same(&new, &state.live));
    if changed && !differs {
        new = without_managed_fields(&state.live);
    }
    if differs && ty.is_builtin() {
        drop_nulls(ty.ty(), &mut new);
    }
    if manager.name() == KUBECTL {
        sync_last_applied(&mut new, config);
    }
    default(&mut new);
    // A no-op apply must not update the entry's timestamp.
    if differs && !(is_same_set && is_same(&new, &state.live)) {
        state.owners.touch(own_index, manager);
    }
    state.owners.store(&mut new);
    Ok(new)
}

/// Validates the applied configuration (rule 1).
fn check_config(ty: &TypeRef, config: &Value) -> Result<(), PatchError> {
    let metadata = &config["metadata"];
    if !metadata["managedFields"].is_null() {
        return Err(PatchError::BadRequest(
            "metadata.managedFields must be nil".into(),
        ));
    }
    validate(ty.ty(), config).map_err(|why| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let version = text(&config["apiVersion"]);
        let group = if version.contains('/') { "" } else { "/" };
        PatchError::Internal(format!(
            "failed to create typed patch object ({}/{}; {group}{version}, Kind={}): {why}",
            text(&metadata["namespace"]),
            text(&metadata["name"]),
            text(&config["kind"]),
        ))
    })
}

/// The live object and its managedFields.
struct ApplyState<'a> {
    live: Cow<'a, Value>,
    owners: ManagedFields<'a>,
}

impl<'a> ApplyState<'a> {
    fn new(ty: &TypeRef, live: Option<&'a Value>, config: &Value, manager: &Manager) -> Self {
        let Some(live) = live else {
            let blank = json!({"apiVersion": config["apiVersion"], "kind": config["kind"]});
            return Self {
                live: Cow::Owned(blank),
                owners: ManagedFields::default(),
            };
        };
        let mut owners = ManagedFields::of(live);
        if owners.entries.is_empty() {
            let first = Manager {
                name: BEFORE_FIRST_APPLY.into(),
                ..manager.clone()
            };
            owners.update(ty, &Value::Object(Map::new()), live, &first);
        }
        Self {
            live: Cow::Borrowed(live),
            owners,
        }
    }

    /// Checks that the old and the new object also match the schema of every other version that a manager used.
    fn check_versions(
        &self,
        new: &Value,
        manager: &Manager,
        version: &dyn Fn(&str) -> Option<TypeRef>,
    ) -> Result<(), PatchError> {
        let mut checked = vec![manager.api_version.as_str()];
        for entry in &self.owners.entries {
            let other = entry.api_version.as_str();
            if checked.contains(&other) {
                continue;
            }
            checked.push(other);
            let Some(ty) = version(other) else {
                continue;
            };
            for (object, which) in [(&*self.live, "old"), (new, "new")] {
                validate(ty.ty(), object).map_err(|why| {
                    PatchError::Internal(format!("failed to convert {which} object: {why}"))
                })?;
            }
        }
        Ok(())
    }

    /// Returns the changed fields that other managers own, by manager.
    fn conflicts(&mut self, own_index: usize, changed: &FieldSet) -> Vec<(&Entry<'a>, FieldSet)> {
        let mut found = Vec::new();
        for (index, entry) in self.owners.entries.iter_mut().enumerate() {
            if index != own_index && entry.intersects(changed) {
                let fields = entry.set().intersection(changed);
                found.push((&*entry, fields));
            }
        }
        found
    }
}

fn without_managed_fields(object: &Value) -> Value {
    let copy = |fields: &Map<String, Value>, excluded: &str| {
        fields
            .iter()
            .filter(|(name, _)| *name != excluded)
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect::<Map<_, _>>()
    };
    let Some(fields) = object.as_object() else {
        return object.clone();
    };
    let mut out = copy(fields, "metadata");
    if let Some(metadata) = fields.get("metadata") {
        let metadata = match metadata.as_object() {
            Some(fields) => Value::Object(copy(fields, "managedFields")),
            None => metadata.clone(),
        };
        out.insert("metadata".into(), metadata);
    }
    Value::Object(out)
}

/// Returns whether two objects are equal apart from managedFields, which `new` must not have.
fn is_same(new: &Value, live: &Value) -> bool {
    let (Some(new_fields), Some(live_fields)) = (new.as_object(), live.as_object()) else {
        return equal(new, live);
    };
    new_fields.len() == live_fields.len()
        && new_fields.iter().all(|(name, new)| {
            live_fields
                .get(name)
                .is_some_and(|live| match name.as_str() {
                    "metadata" => is_same_metadata(new, live),
                    _ => equal(new, live),
                })
        })
}

fn is_same_metadata(new: &Value, live: &Value) -> bool {
    let (Some(new_fields), Some(live_fields)) = (new.as_object(), live.as_object()) else {
        return equal(new, live);
    };
    let tracked = usize::from(live_fields.contains_key("managedFields"));
    new_fields.len() + tracked == live_fields.len()
        && new_fields
            .iter()
            .all(|(name, new)| live_fields.get(name).is_some_and(|live| equal(new, live)))
}

/// Removes the fields of the last configuration that no manager owns any more (rule 4). `managed` holds all owned fields.
fn prune(ty: Ty<'_>, merged: Value, last: &FieldSet, managed: &FieldSet) -> Value {
    let last = last.with_named_fields(ty);
    let all = field_set(ty, &merged).with_named_fields(ty);
    // Remove all fields of the last configuration, then add back the owned ones with their parents.
    let remaining = field_set(ty, &remove(ty, &merged, &last)).with_named_fields(ty);
    let owned = remaining.union(&managed.with_named_fields(ty));
    let kept = remove(ty, &merged, &all.clone().difference(&owned));
    // Remove only fields that the last configuration had. The others stay, because their parent still exists.
    let kept = field_set(ty, &kept).with_named_fields(ty);
    let removed = all.difference(&kept).intersection(&last);
    if removed.is_empty() {
        return merged;
    }
    remove(ty, &merged, &removed)
}

/// Drops null struct fields, because null means absent in built-in types.
fn drop_nulls(ty: Ty<'_>, value: &mut Value) {
    match ty.resolve(value) {
        ResolvedType::Map(map) => {
            let Some(fields) = value.as_object_mut() else {
                return;
            };
            if map.fields.is_empty() {
                // In a map, as opposed to a struct, null is the zero value and does not mean absent.
                return;
            }
            let mut has_nulls = false;
            for (name, value) in fields.iter_mut() {
                has_nulls |= value.is_null();
                if value.is_object() || value.is_array() {
                    drop_nulls(ty.child(map, name), value);
                }
            }
            if has_nulls {
                fields.retain(|_, value| !value.is_null());
            }
        }
        ResolvedType::List(list) => {
            for item in value.as_array_mut().into_iter().flatten() {
                drop_nulls(ty.at(list.element), item);
            }
        }
        ResolvedType::Scalar(_) => {}
    }
}

/// Returns the fields that still have the value from kubectl's last client-side apply. Its server-side apply may take them over.
fn allowed_by_last_applied(ty: &TypeRef, live: &Value) -> FieldSet {
    let Some(last) = live["metadata"]["annotations"][LAST_APPLIED]
        .as_str()
        .and_then(|text| untrusted(text).ok())
        .filter(|last| validate(ty.ty(), last).is_ok())
    else {
        return FieldSet::default();
    };
    let comparison = compare(ty.ty(), &last, live);
    field_set(ty.ty(), &last)
        .difference(&comparison.modified)
        .difference(&comparison.added)
        .difference(&comparison.removed)
}

/// Updates the last-applied-configuration annotation, if the object has one, after a server-side apply by kubectl.
fn sync_last_applied(object: &mut Value, config: &Value) {
    let Some(annotations) = object["metadata"]
        .get_mut("annotations")
        .and_then(Value::as_object_mut)
    else {
        return;
    };
    if annotations
        .get(LAST_APPLIED)
        .and_then(Value::as_str)
        .is_none_or(str::is_empty)
    {
        return;
    }
    let mut config = config.clone();
    if let Some(own) = config["metadata"]
        .get_mut("annotations")
        .and_then(Value::as_object_mut)
    {
        own.remove(LAST_APPLIED);
    }
    // Escape the HTML characters, as Go's JSON encoder does.
    let text = format!("{config}\n")
        .replace('&', "\\u0026")
        .replace('<', "\\u003c")
        .replace('>', "\\u003e");
    let others = annotations
        .iter()
        .filter(|(name, _)| *name != LAST_APPLIED)
        .map(|(name, value)| name.len() + value.as_str().map_or(0, str::len))
        .sum::<usize>();
    if others + LAST_APPLIED.len() + text.len() <= MAX_ANNOTATIONS {
        annotations.insert(LAST_APPLIED.into(), text.into());
    } else {
        annotations.remove(LAST_APPLIED);
    }
}

fn describe_manager(entry: &Entry<'_>) -> String {
    let subresource_text = match entry.subresource.as_str() {
        "" => String::new(),
        subresource => format!(" with subresource {subresource:?}"),
    };
    let version = match entry.operation {
        Operation::Apply => String::new(),
        Operation::Update => format!(" using {}", entry.api_version),
    };
    format!("{:?}{subresource_text}{version}", entry.manager)
}

fn list(mut conflicts: Vec<(&Entry<'_>, FieldSet)>) -> Vec<Conflict> {
    conflicts.sort_by_cached_key(|(entry, _)| entry.identity());
    let (mut out, mut reported_bytes) = (Vec::new(), 0);
    for (entry, fields) in conflicts {
        let manager = describe_manager(entry);
        fields.for_each_path(&mut |path| {
            if reported_bytes < MAX_CAUSES_BYTES {
                let (manager, path) = (manager.clone(), PathText(path).to_string());
                reported_bytes += manager.len() + path.len();
                out.push(Conflict { manager, path });
            }
        });
    }
    out
}

fn conflict_message(conflicts: &[Conflict]) -> String {
    if let [one] = conflicts {
        return format!(
            "Apply failed with 1 conflict: conflict with {}: {}",
            one.manager, one.path
        );
    }
    let mut lines = Vec::new();
    let mut manager = None;
    for conflict in conflicts {
        if manager != Some(&conflict.manager) {
            lines.push(format!("conflicts with {}:", conflict.manager));
            manager = Some(&conflict.manager);
        }
        lines.push(format!("- {}", conflict.path));
    }
    format!(
        "Apply failed with {} conflicts: {}",
        conflicts.len(),
        lines.join("\n")
    )
}
