//! Extracts labels and selectable fields from stored JSON without parsing it into a tree. This runs on every object when the
//! store opens.

use std::{borrow::Cow, collections::HashMap, fmt, sync::Arc};

use evenkeel_store::{AttributeExtractor, Attributes, Resource};
use serde::{
    Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor},
};

use crate::kind::{FieldMapping, Kind};

type Field = (Box<str>, Box<str>);

/// Returns the attribute extractor for these kinds. For other kinds it extracts only labels.
pub fn attributes_of(kinds: &[Kind]) -> AttributeExtractor {
    let fields = kinds
        .iter()
        .map(|kind| {
            let selectable = kind.selectable_fields.iter();
            (
                kind.resource(),
                selectable.map(|field| kind.field_place(field)).collect(),
            )
        })
        .collect::<HashMap<Resource, Vec<FieldMapping>>>();
    Arc::new(move |resource: &Resource, json: &[u8]| {
        let selectable = fields.get(resource).map_or_default(Vec::as_slice);
        read(json, selectable)
    })
}

fn read(json: &[u8], selectable: &[FieldMapping]) -> Attributes {
    let paths = selectable
        .iter()
        .map(|selectable_field| selectable_field.path)
        .collect::<Vec<_>>();
    let mut found = Extracted {
        paths: &paths,
        labels: Vec::new(),
        fields: Vec::new(),
        stopped_early: false,
    };
    let mut input = serde_json::Deserializer::from_slice(json);
    let level = PathVisitor {
        found: &mut found,
        prefix: String::new(),
    };
    if level.deserialize(&mut input).is_err() && !found.stopped_early {
        return Attributes::default();
    }
    found.labels.sort();
    let mut fields = selectable
        .iter()
        .map(|selectable_field| {
            let value = found
                .fields
                .iter()
                .find(|(path, value)| path.as_ref() == selectable_field.path && !value.is_empty())
                .map_or_else(
                    || selectable_field.absent.into(),
                    |(_, value)| value.clone(),
                );
            (selectable_field.field.into(), value)
        })
        .collect::<Vec<Field>>();
    fields.sort();
    Attributes {
        labels: found.labels.into(),
        fields: fields.into(),
    }
}

struct Extracted<'p> {
    paths: &'p [&'p str],
    labels: Vec<Field>,
    fields: Vec<Field>,
    /// Whether parsing stopped early because nothing more was needed. The deserializer reports that as an error.
    stopped_early: bool,
}

/// Visits the JSON value at the dotted path `prefix`.
struct PathVisitor<'f, 'p> {
    found: &'f mut Extracted<'p>,
    prefix: String,
}

impl<'de> DeserializeSeed<'de> for PathVisitor<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl PathVisitor<'_, '_> {
    /// Records a scalar if its path is a selectable field.
    fn record(self, value: &str) {
        if self.found.paths.contains(&self.prefix.as_str()) {
            self.found.fields.push((self.prefix.into(), value.into()));
        }
    }
}

impl<'de> Visitor<'de> for PathVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<Cow<'de, str>>()? {
            let path = if self.prefix.is_empty() {
                key.into_owned()
            } else {
                format!("{}.{key}", self.prefix)
            };
            let deeper = self.found.paths.iter().any(|wanted| {
                wanted.starts_with(&path)
                    && matches!(wanted.as_bytes().get(path.len()), None | Some(b'.'))
            });
            if path == "metadata.labels" {
                map.next_value_seed(Labels(&mut *self.found))?;
            } else if deeper || path == "metadata" {
                map.next_value_seed(PathVisitor {
                    found: &mut *self.found,
                    prefix: path,
                })?;
                if self.found.paths.is_empty() {
                    self.found.stopped_early = true;
                    break;
                }
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.record(value);
        Ok(())
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.record(if value { "true" } else { "false" });
        Ok(())
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.record(&value.to_string());
        Ok(())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.record(&value.to_string());
        Ok(())
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.record(&value.to_string());
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}

struct Labels<'f, 'p>(&'f mut Extracted<'p>);

impl<'de> DeserializeSeed<'de> for Labels<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        let labels: Option<HashMap<Box<str>, Box<str>>> = serde::Deserialize::deserialize(input)?;
        self.0.labels.extend(labels.into_iter().flatten());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Box<[Field]> {
        let pairs = pairs.iter().map(|(a, b)| ((*a).into(), (*b).into()));
        pairs.collect()
    }

    #[test]
    fn labels_and_fields_are_read() {
        let selectable_field = |field, path, absent| FieldMapping {
            field,
            path,
            absent,
        };
        let selectable = [
            selectable_field("status.phase", "status.phase", ""),
            selectable_field("type", "type", ""),
            selectable_field("spec.unschedulable", "spec.unschedulable", "false"),
            selectable_field("status.successful", "status.succeeded", "0"),
        ];
        let object = json!({
            "metadata": {"name": "a", "labels": {"b": "2", "a": "1"}, "annotations": {"type": "x"}},
            "type": "Opaque", "status": {"phase": "Active", "succeeded": 3, "conditions": [{"type": "y"}]},
            "data": {"status": {"phase": "z"}},
        });
        let found = read(object.to_string().as_bytes(), &selectable);
        assert_eq!(found.labels, pairs(&[("a", "1"), ("b", "2")]));
        let fields = [
            ("spec.unschedulable", "false"),
            ("status.phase", "Active"),
            ("status.successful", "3"),
            ("type", "Opaque"),
        ];
        assert_eq!(found.fields, pairs(&fields));
    }
}
