//! Advances the merge base after an operation has succeeded.

use evenkeel_shared::hosted::{
    Provider,
    table::{Field, Form},
};
use serde_json::{Map, Value, json};

use crate::{
    change::{Change, Path, PathSegment},
    equality::{non_null, values_equal},
    operation::Operation,
};

/// Returns the base with the values that a successful operation sent, regardless of the current config and cloud state. An
/// upstream value that then differs was changed in the cloud afterwards. Do not call this for a failed or rejected
/// operation: a value that looks like its effect may be a user's edit.
pub fn apply_to_base(provider: Provider, synced: &Value, operation: &Operation) -> Value {
    let mut base = match synced {
        Value::Object(_) => synced.clone(),
        _ => json!({}),
    };
    let pool = |name: &str| Path::default().field(provider.pools_field()).key(name);
    match operation {
        // If the base already has the pool, that entry is newer.
        Operation::CreatePool { name, .. }
            if get_leaf(provider.fields(), &base, &pool(name).0).is_some() => {}
        Operation::CreatePool { name, config } => {
            set_leaf(provider.fields(), &mut base, &pool(name).0, Some(config));
        }
        Operation::DeletePool { name } => {
            set_leaf(provider.fields(), &mut base, &pool(name).0, None);
        }
        _ => {
            for change in changes(operation) {
                let to = change.to.as_ref();
                set_leaf(provider.fields(), &mut base, &change.path.0, to);
            }
        }
    }
    base
}

/// Returns whether the upstream config reflects an operation. Fields that the cloud does not report count as applied.
pub fn is_visible_upstream(provider: Provider, operation: &Operation, upstream: &Value) -> bool {
    let fields = provider.fields();
    let pool = |name: &str| {
        let path = Path::default().field(provider.pools_field()).key(name);
        get_leaf(fields, upstream, &path.0)
    };
    match operation {
        Operation::CreatePool { name, .. } => pool(name).is_some(),
        Operation::DeletePool { name } => pool(name).is_none(),
        _ => changes(operation).iter().all(|change| {
            let segments = &change.path.0;
            match get_leaf(fields, upstream, segments) {
                None => {
                    change.to.is_none() || matches!(segments.last(), Some(PathSegment::Field(_)))
                }
                observed => match field_at(fields, segments) {
                    Some(field) => values_equal(field, observed.as_ref(), change.to.as_ref()),
                    None => observed == change.to,
                },
            }
        }),
    }
}

/// Returns the leaves that an operation sets.
fn changes(operation: &Operation) -> Vec<Change> {
    match operation {
        Operation::Upgrade { version } => vec![Change {
            path: Path::default().field("kubernetesVersion"),
            to: Some(version.clone().into()),
        }],
        Operation::UpdateCluster { changes, .. } | Operation::UpdatePool { changes, .. } => {
            changes.clone()
        }
        _ => Vec::new(),
    }
}

/// Returns the field at a path, or `None` for a map key, a list item or an atomic group.
fn field_at(fields: &'static [Field], segments: &[PathSegment]) -> Option<&'static Field> {
    let (PathSegment::Field(name), rest) = segments.split_first()? else {
        return None;
    };
    let field = fields.iter().find(|field| field.name == name)?;
    match (rest, field.form) {
        ([], _) => Some(field),
        (rest, Form::Struct(fields))
        | ([PathSegment::Key(_), rest @ ..], Form::Keyed(_, fields)) => field_at(fields, rest),
        _ => None,
    }
}

/// Returns the value at a path in a config.
fn get_leaf(fields: &'static [Field], config: &Value, segments: &[PathSegment]) -> Option<Value> {
    let (PathSegment::Field(name), rest) = segments.split_first()? else {
        return None;
    };
    if name.contains('+') {
        let members = name.split('+').filter_map(|name| {
            let value = non_null(config.get(name))?;
            Some((name.to_owned(), value.clone()))
        });
        let members = members.collect::<Map<_, _>>();
        return (!members.is_empty()).then_some(members.into());
    }
    let field = fields.iter().find(|field| field.name == name)?;
    let value = non_null(config.get(name.as_str()))?;
    match (rest, field.form) {
        ([], _) => Some(value.clone()),
        (rest, Form::Struct(fields)) => get_leaf(fields, value, rest),
        ([PathSegment::Key(key)], Form::Map) => non_null(value.get(key)).cloned(),
        ([PathSegment::Key(key), rest @ ..], Form::Keyed(by, fields)) => {
            let mut items = value.as_array()?.iter();
            let item = items.find(|item| item[by] == key.as_str())?;
            if rest.is_empty() {
                Some(item.clone())
            } else {
                get_leaf(fields, item, rest)
            }
        }
        _ => None,
    }
}

/// Sets the value at a path in a config, creating missing parents.
fn set_leaf(
    fields: &'static [Field],
    config: &mut Value,
    segments: &[PathSegment],
    to: Option<&Value>,
) {
    let Some((PathSegment::Field(name), rest)) = segments.split_first() else {
        return;
    };
    if !config.is_object() {
        *config = json!({});
    }
    if name.contains('+') {
        let members = to.and_then(Value::as_object).cloned().unwrap_or_default();
        for (name, value) in members {
            config[name] = value;
        }
        return;
    }
    let Some(field) = fields.iter().find(|field| field.name == name) else {
        return;
    };
    let value = &mut config[name.as_str()];
    match (rest, field.form) {
        ([], _) => *value = to.cloned().unwrap_or_default(),
        (rest, Form::Struct(fields)) => set_leaf(fields, value, rest, to),
        ([PathSegment::Key(key)], Form::Map) => {
            if !value.is_object() {
                *value = json!({});
            }
            match (to, value.as_object_mut()) {
                (Some(to), _) => value[key] = to.clone(),
                (None, Some(map)) => drop(map.remove(key)),
                (None, None) => {}
            }
        }
        ([PathSegment::Key(key), rest @ ..], Form::Keyed(by, fields)) => {
            if !value.is_array() {
                *value = json!([]);
            }
            let Some(items) = value.as_array_mut() else {
                return;
            };
            let index = items.iter().position(|item| item[by] == key.as_str());
            match (rest, to, index) {
                ([], None, Some(index)) => drop(items.remove(index)),
                ([], Some(to), Some(index)) => items[index] = to.clone(),
                ([], Some(to), None) => items.push(to.clone()),
                ([], None, None) => {}
                (rest, to, Some(index)) => set_leaf(fields, &mut items[index], rest, to),
                (rest, to, None) => {
                    let mut item = json!({by: key});
                    set_leaf(fields, &mut item, rest, to);
                    items.push(item);
                }
            }
        }
        _ => {}
    }
}
