//! `metadata.managedFields`: field ownership, and how writes other than server-side apply change it.
//!
//! An entry is identified by its manager, operation and subresource and, for updates, its API version. [`track_update`] follows
//! these rules:
//! 1. Added and changed fields go to the writer's Update entry and are removed from every other entry.
//! 2. Removed fields are removed from every entry. Unchanged fields keep their owners.
//! 3. An entry without fields is dropped.
//! 4. Beyond [`MAX_UPDATE_ENTRIES`] the oldest Update entries are merged, by API version, into [`OLD_UPDATES`].
//! 5. An existing object without entries is not tracked until its next apply.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::{
    compare::compare,
    fieldset::{FieldSet, FieldsError},
    reset,
};
use crate::schema::TypeRef;

/// The maximum number of Update entries of an object.
pub(crate) const MAX_UPDATE_ENTRIES: usize = 10;
/// The managedFields of a request are ignored if they have more entries, because later writes compare entries pairwise.
const MAX_REQUEST_ENTRIES: usize = 1000;
/// The manager of entries that were merged because there were too many.
pub(crate) const OLD_UPDATES: &str = "ancient-changes";
/// The manager that gets the existing fields of an untracked object at its first apply.
pub(crate) const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// The field manager of a write, with the write's endpoint and time.
#[derive(Clone, Debug)]
pub struct Manager {
    /// The `fieldManager` parameter or its default. An empty name is recorded as `unknown`.
    pub name: String,
    /// The subresource that is written, such as `status` or `scale`.
    pub subresource: Option<String>,
    /// The API version of the request, such as `apps/v1`.
    pub api_version: String,
    /// The time of the write.
    pub now: Timestamp,
    /// Whether the kind has a status subresource. If so, writes to the object own no status, and status writes own no spec.
    pub has_status: bool,
    /// The metadata fields that a write to the status subresource cannot change.
    pub kept_by_status: &'static [&'static str],
}

impl Manager {
    pub(super) fn name(&self) -> &str {
        if self.name.is_empty() {
            "unknown"
        } else {
            &self.name
        }
    }

    fn time(&self) -> String {
        format!("{:.0}", self.now)
    }
}

/// The operation through which an entry owns its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Apply,
    Update,
}

impl Operation {
    fn as_str(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }
}

/// The fields of an entry, parsed lazily.
#[derive(Clone, Debug)]
enum LazyFields<'a> {
    /// A fieldsV1 object that this module wrote.
    Json(&'a Value),
    /// The same object, still serialized as in the store.
    Text(&'a str),
    Set(FieldSet),
}

fn written(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

/// One entry of managedFields.
#[derive(Clone, Debug)]
pub(super) struct Entry<'a> {
    pub manager: String,
    pub operation: Operation,
    pub api_version: String,
    pub subresource: String,
    pub time: Option<String>,
    fields: LazyFields<'a>,
}

impl<'a> Entry<'a> {
    fn decode(entry: &'a Value, trusted: bool) -> Result<Self, FieldsError> {
        let Value::Object(entry) = entry else {
            return Err(FieldsError::new("an entry is not an object"));
        };
        let text = |name: &str| match entry.get(name) {
            Some(Value::String(text)) => text.clone(),
            _ => String::new(),
        };
        let operation = match text("operation").as_str() {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return Err(FieldsError::new("invalid operation")),
        };
        if text("fieldsType") != "FieldsV1" {
            return Err(FieldsError::new("invalid fieldsType"));
        }
        let (manager, api_version, subresource) =
            (text("manager"), text("apiVersion"), text("subresource"));
        let time = Some(text("time")).filter(|time| !time.is_empty());
        let fields = match entry.get("fieldsV1") {
            Some(Value::String(text)) if trusted => LazyFields::Text(text),
            Some(fields) if trusted => LazyFields::Json(fields),
            Some(fields) => LazyFields::Set(FieldSet::from_fields_v1(fields)?),
            None => LazyFields::Set(FieldSet::default()),
        };
        Ok(Self {
            manager,
            operation,
            api_version,
            subresource,
            time,
            fields,
        })
    }

    fn encode(self, as_text: bool) -> Value {
        let mut out = Map::new();
        out.insert("manager".into(), self.manager.into());
        out.insert("operation".into(), self.operation.as_str().into());
        out.insert("apiVersion".into(), self.api_version.into());
        if let Some(time) = self.time {
            out.insert("time".into(), time.into());
        }
        out.insert("fieldsType".into(), "FieldsV1".into());
        let fields = match self.fields {
            LazyFields::Json(fields) => fields.clone(),
            LazyFields::Text(text) => text.into(),
            LazyFields::Set(set) if as_text => set.to_text().into(),
            LazyFields::Set(set) => set.to_fields_v1(),
        };
        out.insert("fieldsV1".into(), fields);
        if !self.subresource.is_empty() {
            out.insert("subresource".into(), self.subresource.into());
        }
        Value::Object(out)
    }

    /// Parses the fields if necessary and returns them. Fields that cannot be parsed become an empty set.
    pub(super) fn set(&mut self) -> &mut FieldSet {
        if !matches!(self.fields, LazyFields::Set(_)) {
            self.fields = LazyFields::Set(self.to_field_set());
        }
        match &mut self.fields {
            LazyFields::Set(set) => set,
            LazyFields::Json(_) | LazyFields::Text(_) => unreachable!("parsed above"),
        }
    }

    /// Returns a parsed copy of the fields, and leaves the entry unchanged.
    pub(super) fn to_field_set(&self) -> FieldSet {
        match &self.fields {
            LazyFields::Json(fields) => FieldSet::from_fields_v1(fields).unwrap_or_default(),
            LazyFields::Text(text) => FieldSet::from_fields_v1(&written(text)).unwrap_or_default(),
            LazyFields::Set(set) => set.clone(),
        }
    }

    /// Returns a parsed copy of the fields if they differ from `fields`.
    pub(super) fn fields_if_different(&self, fields: &FieldSet) -> Option<FieldSet> {
        match self.fields {
            // Serializing `fields` is faster than parsing the entry.
            LazyFields::Text(text) if fields.to_text() == text => None,
            _ => Some(self.to_field_set()).filter(|own| own != fields),
        }
    }

    /// Replaces the entry's fields.
    pub(super) fn replace(&mut self, set: FieldSet) {
        self.fields = LazyFields::Set(set);
    }

    pub(super) fn intersects(&self, fields: &FieldSet) -> bool {
        match &self.fields {
            LazyFields::Json(written) => fields.intersects(written),
            LazyFields::Text(text) => {
                fields.may_intersect(text) && fields.intersects(&written(text))
            }
            LazyFields::Set(set) => !set.intersection(fields).is_empty(),
        }
    }

    fn is_empty(&self) -> bool {
        match &self.fields {
            LazyFields::Json(written) => written.as_object().is_none_or(Map::is_empty),
            LazyFields::Text(text) => !text.starts_with("{\""),
            LazyFields::Set(set) => set.is_empty(),
        }
    }

    /// Returns the identifier by which kube-apiserver sorts managers.
    pub(super) fn identity(&self) -> String {
        let mut identity = json!({"manager": self.manager}).to_string();
        identity.pop();
        identity.push_str(",\"operation\":\"");
        identity.push_str(self.operation.as_str());
        identity.push('"');
        if self.operation == Operation::Update {
            identity.push_str(",\"apiVersion\":\"");
            identity.push_str(&self.api_version);
            identity.push('"');
        }
        if !self.subresource.is_empty() {
            identity.push_str(",\"subresource\":\"");
            identity.push_str(&self.subresource);
            identity.push('"');
        }
        identity.push('}');
        identity
    }

    fn is_same_owner(&self, other: &Self) -> bool {
        self.operation == other.operation
            && self.manager == other.manager
            && self.subresource == other.subresource
            && (self.operation == Operation::Apply || self.api_version == other.api_version)
    }

    fn seconds(&self) -> i64 {
        self.time
            .as_deref()
            .and_then(|time| time.parse::<Timestamp>().ok())
            .map_or(0, Timestamp::as_second)
    }
}

/// The managedFields of an object.
#[derive(Clone, Debug, Default)]
pub(super) struct ManagedFields<'a> {
    pub entries: Vec<Entry<'a>>,
    /// Whether the fieldsV1 values were read as serialized JSON, and must be written back that way.
    as_text: bool,
}

impl<'a> ManagedFields<'a> {
    /// Decodes managedFields. With `trusted` they were written by [`ManagedFields::encode`], and their fields are parsed lazily.
    pub(super) fn decode(list: &'a Value, trusted: bool) -> Result<Self, FieldsError> {
        let Value::Array(list) = list else {
            return Ok(Self::default());
        };
        if !trusted && list.len() > MAX_REQUEST_ENTRIES {
            return Err(FieldsError::new("too many entries"));
        }
        let mut owners = Self {
            entries: Vec::with_capacity(list.len() + 1),
            as_text: false,
        };
        for entry in list {
            let entry = Entry::decode(entry, trusted)?;
            owners.as_text |= matches!(entry.fields, LazyFields::Text(_));
            match owners
                .entries
                .iter()
                .position(|other| other.is_same_owner(&entry))
            {
                Some(index) => owners.entries[index] = entry,
                None => owners.entries.push(entry),
            }
        }
        Ok(owners)
    }

    /// Moves these fields out of each Update entry that owns them into a separate entry without a time. kube-apiserver does
    /// this on a no-op write to `/scale`, and later reads only the second of two entries of the same manager.
    fn split_off_fields(&mut self, fields: &FieldSet) {
        let mut split = Vec::new();
        for entry in &mut self.entries {
            if entry.operation == Operation::Update && entry.intersects(fields) {
                let rest = entry.to_field_set().difference(fields);
                let mut own = entry.clone();
                own.replace(fields.clone());
                own.time = None;
                entry.replace(rest);
                split.push(own);
            }
        }
        self.entries.extend(split);
    }

    /// Decodes the managedFields of a stored object.
    pub(super) fn of(object: &'a Value) -> Self {
        Self::decode(&object["metadata"]["managedFields"], true).unwrap_or_default()
    }

    /// Encodes the entries in kube-apiserver's order. Returns `None` if no entry owns a field.
    pub(super) fn encode(mut self) -> Option<Value> {
        self.entries.retain(|entry| !entry.is_empty());
        if self.entries.is_empty() {
            return None;
        }
        self.entries.sort_by_cached_key(|entry| {
            (
                entry.operation,
                entry.seconds(),
                entry.manager.clone(),
                entry.api_version.clone(),
                entry.subresource.clone(),
            )
        });
        Some(
            self.entries
                .into_iter()
                .map(|entry| entry.encode(self.as_text))
                .collect(),
        )
    }

    /// Returns the index of a manager's entry, after adding the entry if it is missing.
    pub(super) fn entry(&mut self, manager: &Manager, operation: Operation) -> usize {
        let new_entry = Entry {
            manager: manager.name().into(),
            operation,
            api_version: manager.api_version.clone(),
            subresource: manager.subresource.clone().unwrap_or_default(),
            time: None,
            fields: LazyFields::Set(FieldSet::default()),
        };
        let found = self
            .entries
            .iter()
            .position(|entry| entry.is_same_owner(&new_entry));
        found.unwrap_or_else(|| {
            self.entries.push(new_entry);
            self.entries.len() - 1
        })
    }

    /// Removes fields from every entry but the one at index `except`.
    pub(super) fn remove_fields(&mut self, fields: &FieldSet, except: Option<usize>) {
        if fields.is_empty() {
            return;
        }
        for (index, entry) in self.entries.iter_mut().enumerate() {
            if Some(index) != except && entry.intersects(fields) {
                let set = entry.set();
                *set = std::mem::take(set).difference(fields);
            }
        }
    }

    /// Records the changes of an update (rules 1 to 4).
    pub(super) fn update(&mut self, ty: &TypeRef, old: &Value, new: &Value, manager: &Manager) {
        let comparison = compare(ty.ty(), old, new).without(&reset::fields(ty, manager));
        let untracked = reset::untracked();
        let changed = comparison
            .added
            .union(&comparison.modified)
            .difference(untracked);
        self.remove_fields(&comparison.removed.difference(untracked), None);
        if changed.is_empty() {
            return;
        }
        let own = self.entry(manager, Operation::Update);
        self.remove_fields(&changed, Some(own));
        let entry = &mut self.entries[own];
        let set = entry.set();
        *set = set.union(&changed);
        entry.time = Some(manager.time());
        self.entries.retain(|entry| !entry.is_empty());
        self.merge_oldest_updates();
    }

    /// Merges the oldest Update entries if there are too many (rule 4).
    fn merge_oldest_updates(&mut self) {
        let mut oldest = (0..self.entries.len())
            .filter(|index| self.entries[*index].operation == Operation::Update)
            .collect::<Vec<_>>();
        let mut length = oldest.len();
        if length <= MAX_UPDATE_ENTRIES {
            return;
        }
        oldest.sort_by_cached_key(|index| {
            let entry = &self.entries[*index];
            (entry.seconds(), entry.identity())
        });
        // The oldest entry of each API version becomes the bucket into which the next ones are merged.
        let mut buckets: Vec<(String, usize)> = Vec::new();
        let mut merged = Vec::new();
        for index in oldest {
            if length <= MAX_UPDATE_ENTRIES {
                break;
            }
            let version = self.entries[index].api_version.clone();
            let Some((_, bucket)) = buckets.iter().find(|(other, _)| *other == version) else {
                buckets.push((version, index));
                continue;
            };
            let bucket = *bucket;
            let set = self.entries[index].set().clone();
            let time = self.entries[index].time.clone();
            let into = &mut self.entries[bucket];
            into.manager = OLD_UPDATES.into();
            into.subresource = String::new();
            into.time = time;
            let into = into.set();
            *into = into.union(&set);
            merged.push(index);
            length -= 1;
        }
        let mut index = 0;
        self.entries.retain(|_| {
            index += 1;
            !merged.contains(&(index - 1))
        });
    }

    /// Sets an entry's time to the time of the write.
    pub(super) fn touch(&mut self, index: usize, manager: &Manager) {
        self.entries[index].time = Some(manager.time());
    }

    /// Writes the entries into an object's metadata.
    pub(super) fn store(self, object: &mut Value) {
        let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
            return;
        };
        match self.encode() {
            Some(list) => metadata.insert("managedFields".into(), list),
            None => metadata.remove("managedFields"),
        };
    }
}

/// Returns whether a request's managedFields ask for a reset: `[]` or `[{}]`.
fn is_reset(list: &Value) -> bool {
    match list.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([one]) => one.as_object().is_some_and(Map::is_empty),
        _ => false,
    }
}

/// Updates the managedFields of `new` for a write other than an apply: a create (`old` is `None`), a PUT or another patch.
/// If `new` has valid managedFields from the request, they replace the stored ones, except on subresources. Call this last,
/// with the object as it will be stored.
pub fn track_update(ty: &TypeRef, old: Option<&Value>, new: &mut Value, manager: &Manager) {
    let requested = new
        .get_mut("metadata")
        .and_then(Value::as_object_mut)
        .and_then(|metadata| metadata.remove("managedFields"))
        .unwrap_or(Value::Null);
    let none = Value::Null;
    let stored = old.map_or(&none, |old| &old["metadata"]["managedFields"]);
    let of_stored = || ManagedFields::decode(stored, true).unwrap_or_default();
    let mut owners = if requested == *stored || manager.subresource.is_some() {
        of_stored()
    } else if is_reset(&requested) {
        ManagedFields::default()
    } else {
        match ManagedFields::decode(&requested, false) {
            Ok(owners) if !owners.entries.is_empty() => owners,
            _ => of_stored(),
        }
    };
    let exists = old.is_some_and(|old| {
        old["metadata"]["uid"]
            .as_str()
            .is_some_and(|uid| !uid.is_empty())
    });
    if owners.entries.is_empty() && exists {
        return;
    }
    let empty = Value::Object(Map::new());
    owners.update(ty, old.unwrap_or(&empty), new, manager);
    owners.store(new);
}

/// Updates the managedFields for a write to `/scale`, which changes only the replicas at `path` (`["spec", "replicas"]`).
/// As in kube-apiserver, the entry that owns them then has no time, and unowned replicas stay unowned.
pub fn track_scale(old: &Value, new: &mut Value, path: &[&str], manager: &Manager) {
    let at = |object: &Value| {
        path.iter()
            .fold(object.clone(), |at, name| at[*name].clone())
    };
    let mut owners = ManagedFields::of(old);
    let replicas = FieldSet::of_fields(&[path]);
    let is_owned = owners
        .entries
        .iter()
        .any(|entry| entry.intersects(&replicas));
    if !is_owned {
        return;
    }
    if at(old) == at(new) {
        owners.split_off_fields(&replicas);
        owners.store(new);
        return;
    }
    let own = owners.entry(manager, Operation::Update);
    owners.remove_fields(&replicas, Some(own));
    let entry = &mut owners.entries[own];
    *entry.set() = replicas;
    entry.time = None;
    owners.store(new);
}
