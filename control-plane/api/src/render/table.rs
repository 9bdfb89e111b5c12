//! The Table format, which `kubectl get` prints.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::partial;
use crate::{
    kind::{Cell, Column, Kind},
    object::{encode, meta},
    render::response::Page,
};

const NAME_DESCRIPTION: &str = "Name must be unique within a namespace. Is required when creating resources, although some resources may allow a client to request the generation of an appropriate name automatically. Name is primarily intended for creation idempotence and configuration definition. Cannot be updated. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names#names";

/// The `includeObject` parameter: how much of its object a row carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IncludeObject {
    None,
    #[default]
    Metadata,
    Object,
}

impl IncludeObject {
    /// Parses the `includeObject` parameter. Returns `None` for an unknown value.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "None" => Some(Self::None),
            "Object" => Some(Self::Object),
            "Metadata" | "" => Some(Self::Metadata),
            _ => None,
        }
    }
}

/// Returns whether the kind lists the Name column itself.
fn lists_name_column(kind: &Kind) -> bool {
    !kind.custom && kind.columns.iter().any(|column| column.name == "Name")
}

/// Returns the column definitions. Name comes first, unless the kind lists it elsewhere.
pub(crate) fn columns(kind: &Kind) -> Value {
    let definition = |name: &str, type_: &str, format: &str, description: &str, priority| {
        json!({
            "name": name, "type": type_, "format": format, "description": description, "priority": priority,
        })
    };
    let mut columns = Vec::new();
    if !lists_name_column(kind) {
        columns.push(definition("Name", "string", "name", NAME_DESCRIPTION, 0));
    }
    columns.extend(kind.columns.iter().map(|column| {
        if column.name == "Name" && !kind.custom {
            definition(
                "Name",
                "string",
                &column.format,
                NAME_DESCRIPTION,
                column.priority,
            )
        } else {
            definition(
                &column.name,
                &column.type_,
                &column.format,
                &column.description,
                column.priority,
            )
        }
    }));
    columns.into()
}

/// Returns the row of one object.
pub(crate) fn row(
    object: &Value,
    kind: &Kind,
    version: &str,
    include: IncludeObject,
    now: Timestamp,
) -> Value {
    let mut cells = Vec::new();
    if !lists_name_column(kind) {
        cells.push(Value::from(meta::name(object)));
    }
    cells.extend(
        kind.columns
            .iter()
            .map(|column| cell(object, column, kind.builtin, now)),
    );
    let mut row = json!({"cells": cells});
    if let Some(conditions) = kind.strategy.row_conditions(object) {
        row["conditions"] = conditions;
    }
    match include {
        IncludeObject::None => row["object"] = Value::Null,
        IncludeObject::Metadata => row["object"] = partial::from_value(object, version),
        IncludeObject::Object => row["object"] = object.clone(),
    }
    row
}

fn cell(object: &Value, column: &Column, builtin: bool, now: Timestamp) -> Value {
    let value = match &column.cell {
        Cell::Computed(compute) => return compute(object, now),
        Cell::Age => object.pointer("/metadata/creationTimestamp"),
        Cell::Pointer(pointer) => object.pointer(pointer),
        Cell::Path(path) => path.first(object),
    };
    let Some(value) = value.filter(|value| !value.is_null()) else {
        return if builtin && column.type_ != "date" && matches!(column.cell, Cell::Age) {
            "<unknown>".into()
        } else {
            Value::Null
        };
    };
    if matches!(column.cell, Cell::Age) || column.type_ == "date" {
        return value
            .as_str()
            .and_then(|text| text.parse::<Timestamp>().ok())
            .map_or_else(|| "<invalid>".into(), |since| age(since, now).into());
    }
    match (&*column.type_, value) {
        ("string", Value::String(text)) => text.as_str().into(),
        ("string", other) => other.to_string().into(),
        ("integer", Value::Number(number)) => match number.as_f64() {
            #[expect(
                clippy::cast_possible_truncation,
                reason = "an integer column truncates fractions, as in kube-apiserver"
            )]
            Some(float) if number.is_f64() => (float as i64).into(),
            _ => value.clone(),
        },
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        _ => Value::Null,
    }
}

/// Formats the time from `since` to `now` in at most two units: `3s`, `2m5s`, `7d3h`.
pub fn age(since: Timestamp, now: Timestamp) -> String {
    let seconds = now.as_second() - since.as_second();
    let (minutes, hours) = (seconds / 60, seconds / 3600);
    let (days, years) = (hours / 24, hours / 24 / 365);
    let two = |large: i64, unit: &str, small: i64, small_unit: &str| {
        if small == 0 {
            format!("{large}{unit}")
        } else {
            format!("{large}{unit}{small}{small_unit}")
        }
    };
    match seconds {
        ..-1 => "<invalid>".to_owned(),
        -1 => "0s".to_owned(),
        0..120 => format!("{seconds}s"),
        _ if minutes < 10 => two(minutes, "m", seconds % 60, "s"),
        _ if minutes < 180 => format!("{minutes}m"),
        _ if hours < 8 => two(hours, "h", minutes % 60, "m"),
        _ if hours < 48 => format!("{hours}h"),
        _ if hours < 192 => two(days, "d", hours % 24, "h"),
        _ if days < 365 * 2 => format!("{days}d"),
        _ if days < 365 * 8 => two(years, "y", days % 365, "d"),
        _ => format!("{years}y"),
    }
}

fn table(version: &str, metadata: &Value, columns: &Value, rows: &[Value]) -> Value {
    json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": metadata,
        "columnDefinitions": columns,
        "rows": rows,
    })
}

/// Returns the Table of a watch event. `with_columns` is set only for the first event of a watch.
pub(crate) fn for_watch_event(
    object: &Value,
    kind: &Kind,
    version: &str,
    include: IncludeObject,
    with_columns: bool,
    now: Timestamp,
) -> Value {
    let columns = if with_columns {
        columns(kind)
    } else {
        Value::Null
    };
    let metadata = json!({"resourceVersion": meta::resource_version(object)});
    table(
        version,
        &metadata,
        &columns,
        &[row(object, kind, version, include, now)],
    )
}

/// Returns the Table of one object.
pub(crate) fn for_object(
    object: &Value,
    kind: &Kind,
    version: &str,
    include: IncludeObject,
    now: Timestamp,
) -> Value {
    for_watch_event(object, kind, version, include, true, now)
}

/// Returns whether a built-in kind uses kube-apiserver's default table, which has `"rows": null` when it is empty.
fn has_default_columns(kind: &Kind) -> bool {
    kind.builtin && matches!(kind.columns.as_slice(), [only] if only.name == "Created At")
}

/// Returns the Table of a list.
pub(crate) fn list(
    page: &Page,
    kind: &Kind,
    version: &str,
    include: IncludeObject,
    now: Timestamp,
) -> Value {
    let rows = page
        .objects
        .iter()
        .map(|handle| {
            row(
                &encode::decode(&handle.object(), kind),
                kind,
                version,
                include,
                now,
            )
        })
        .collect::<Vec<_>>();
    let mut table = table(version, &super::list_metadata(page), &columns(kind), &rows);
    if rows.is_empty() && has_default_columns(kind) {
        table["rows"] = Value::Null;
    }
    table
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn ages_use_at_most_two_units() {
        let now = "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap();
        for (seconds, want) in [
            (-5, "<invalid>"),
            (-1, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (125, "2m5s"),
            (600, "10m"),
            (10_799, "179m"),
            (10_800, "3h"),
            (10_860, "3h1m"),
            (28_800, "8h"),
            (172_800, "2d"),
            (176_400, "2d1h"),
            (691_200, "8d"),
            (63_072_000, "2y"),
            (63_158_400, "2y1d"),
            (315_360_000, "10y"),
        ] {
            assert_eq!(
                age(now - SignedDuration::from_secs(seconds), now),
                want,
                "{seconds}"
            );
        }
    }
}
