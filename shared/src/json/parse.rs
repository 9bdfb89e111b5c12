//! A single-pass JSON parser for untrusted input. It detects duplicate keys and can leave selected fields unparsed.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value, map::Entry, value::RawValue};

/// A field path, with [`EACH`] for the elements of a list.
pub type Path = &'static [&'static str];

/// The [`Path`] segment that matches every element of a list.
pub const EACH: &str = "*";

/// A key that no object may have. serde_json parses the string under this key as more JSON, and resets its depth limit
/// each time.
pub const RESERVED: &str = "$serde_json::private::RawValue";

/// A JSON or YAML value from a client. Deserializing it fails if an object has the key [`RESERVED`].
#[derive(Default)]
pub struct Untrusted(pub Value);

impl<'de> Deserialize<'de> for Untrusted {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        read_from(input, &[], false).map(|parsed| Self(parsed.value))
    }
}

/// Parses JSON as an [`Untrusted`] value.
pub fn untrusted(text: impl AsRef<[u8]>) -> serde_json::Result<Value> {
    parse(text.as_ref(), &[]).map(|parsed| parsed.value)
}

/// Returns the remainders of the paths that start with `segment`.
pub fn descend(paths: &[Path], segment: &str) -> Vec<Path> {
    let rest = |path: &Path| {
        path.split_first()
            .and_then(|(first, rest)| (*first == segment).then_some(rest))
    };
    paths.iter().filter_map(rest).collect()
}

/// Returns whether one of the paths is empty, and so selects the current value.
pub fn selects_current(paths: &[Path]) -> bool {
    paths.iter().any(|path| path.is_empty())
}

/// The result of parsing.
pub struct Parsed {
    /// The parsed document.
    pub value: Value,
    /// Whether an object had a duplicate key.
    pub repeats: bool,
}

/// Parses JSON; the last value of a duplicate key wins. A value at a path in `verbatim` becomes a string with its raw JSON.
pub fn parse(text: &[u8], verbatim: &[Path]) -> serde_json::Result<Parsed> {
    read(text, verbatim, false)
}

/// Parses JSON as Go decodes a typed object: the objects under a duplicate key are merged.
pub fn parse_merging_duplicates(text: &[u8]) -> Option<Value> {
    read(text, &[], true).ok().map(|parsed| parsed.value)
}

fn read(text: &[u8], verbatim: &[Path], merges: bool) -> serde_json::Result<Parsed> {
    // Validating UTF-8 once for the whole input is faster than for each string.
    let text = std::str::from_utf8(text).map_err(serde_json::Error::custom)?;
    let mut input = serde_json::Deserializer::from_str(text);
    let parsed = read_from(&mut input, verbatim, merges)?;
    input.end()?;
    Ok(parsed)
}

fn read_from<'de, D: Deserializer<'de>>(
    input: D,
    verbatim: &[Path],
    merges: bool,
) -> Result<Parsed, D::Error> {
    let (mut value, mut repeats) = (Value::Null, false);
    let root = ValueSeed {
        value: &mut value,
        repeats: &mut repeats,
        verbatim,
        merges,
    };
    root.deserialize(input)?;
    Ok(Parsed { value, repeats })
}

/// A seed that deserializes into an existing value.
struct ValueSeed<'a> {
    value: &'a mut Value,
    repeats: &'a mut bool,
    verbatim: &'a [Path],
    merges: bool,
}

impl ValueSeed<'_> {
    fn child<'b>(&'b mut self, value: &'b mut Value, verbatim: &'b [Path]) -> ValueSeed<'b> {
        ValueSeed {
            value,
            repeats: self.repeats,
            verbatim,
            merges: self.merges,
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "every visit method returns this")]
    fn put<E>(self, value: impl Into<Value>) -> Result<(), E> {
        *self.value = value.into();
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        if selects_current(self.verbatim) {
            return self.put(<&RawValue>::deserialize(input)?.get());
        }
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut fields = match self.value {
            Value::Object(fields) if self.merges => std::mem::take(fields),
            _ => Map::new(),
        };
        while let Some(key) = map.next_key::<String>()? {
            if key == RESERVED {
                return Err(A::Error::custom(format!("field name {key} is reserved")));
            }
            let verbatim = descend(self.verbatim, &key);
            let entry = fields.entry(key);
            *self.repeats |= matches!(entry, Entry::Occupied(_));
            map.next_value_seed(self.child(entry.or_insert(Value::Null), &verbatim))?;
        }
        self.put(fields)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<(), A::Error> {
        let verbatim = descend(self.verbatim, EACH);
        let (mut items, mut item) = (Vec::new(), Value::Null);
        while seq
            .next_element_seed(self.child(&mut item, &verbatim))?
            .is_some()
        {
            items.push(item.take());
        }
        self.put(Value::Array(items))
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.put(value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.put(value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.put(value)
    }

    // Kubernetes reads a YAML integer beyond 64 bits as a float.
    fn visit_i128<E>(self, value: i128) -> Result<(), E> {
        self.put(value as f64)
    }

    fn visit_u128<E>(self, value: u128) -> Result<(), E> {
        self.put(value as f64)
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.put(value)
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.put(value)
    }

    fn visit_none<E>(self) -> Result<(), E> {
        self.put(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.put(Value::Null)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn duplicate_keys_are_replaced_or_merged() {
        let text = br#"{"data":{"a":"1","b":"2"},"data":{"a":"3"},"l":[1],"l":[2]}"#;
        let added = json!({"data": {"a": "3", "b": "2"}, "l": [2]});
        assert_eq!(parse_merging_duplicates(text), Some(added));
        assert_eq!(parse_merging_duplicates(b"{"), None);
        let parsed = parse(text, &[]).unwrap();
        assert_eq!(parsed.value, json!({"data": {"a": "3"}, "l": [2]}));
        assert!(parsed.repeats);
    }

    #[test]
    fn only_verbatim_paths_stay_unparsed() {
        let text = br#"{"a":[{"b":{"c": 1},"c":1.5},{"b":"x"}],"b":[null]}"#;
        let parsed = parse(text, &[&["a", EACH, "b"], &["b", "c"]]).unwrap();
        let want = json!({"a": [{"b": "{\"c\": 1}", "c": 1.5}, {"b": "\"x\""}], "b": [null]});
        assert_eq!(parsed.value, want);
        assert!(!parsed.repeats);
    }

    #[test]
    fn the_reserved_key_is_rejected() {
        let text = json!({"a": {RESERVED: "[]"}}).to_string();
        assert!(untrusted(&text).is_err());
        assert!(serde_json::from_str::<Untrusted>(&text).is_err());
    }
}
