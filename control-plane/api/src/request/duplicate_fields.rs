//! Reports the duplicate and unknown fields of a JSON body in document order, for `fieldValidation`.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    fmt::{self, Write as _},
};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, MapAccess, SeqAccess, Visitor},
};

use super::body::unknown_field;

/// The maximum number of duplicate fields that are reported.
const MAX_REPORTED_FIELDS: usize = 100;

/// Paths of this many bytes or more are not compared with the unknown fields, which bounds the cost.
const MAX_PATH_BYTES: usize = 512;

/// Returns a message for each duplicate field and for each of the `unknown` paths. Returns none if `text` is not valid JSON.
pub(crate) fn strict_errors(text: &[u8], unknown: Vec<String>) -> Vec<String> {
    let mut scan = Scan {
        unknown,
        ..Scan::default()
    };
    let mut input = serde_json::Deserializer::from_slice(text);
    if (ScanVisitor { scan: &mut scan })
        .deserialize(&mut input)
        .is_err()
    {
        return Vec::new();
    }
    let rest = scan.unknown.iter().map(|path| unknown_field(path));
    scan.messages.extend(rest);
    scan.messages
}

/// Returns the duplicate keys of a JSON text, in document order.
pub(super) fn keys(text: &[u8]) -> Vec<String> {
    let mut scan = Scan::default();
    let mut input = serde_json::Deserializer::from_slice(text);
    match (ScanVisitor { scan: &mut scan }).deserialize(&mut input) {
        Ok(()) => scan.keys,
        Err(_) => Vec::new(),
    }
}

#[derive(Default)]
struct Scan {
    path: String,
    duplicates: Vec<String>,
    /// The unknown fields that the scan has not reached yet.
    unknown: Vec<String>,
    messages: Vec<String>,
    /// The duplicate keys, without their paths.
    keys: Vec<String>,
}

impl Scan {
    /// Checks the field at the current path. `is_duplicate` is set if its object already has that key.
    fn check_field(&mut self, is_duplicate: bool) {
        if is_duplicate && self.duplicates.len() < MAX_REPORTED_FIELDS {
            if !self.duplicates.contains(&self.path) {
                self.messages
                    .push(format!("duplicate field \"{}\"", self.path));
                self.duplicates.push(self.path.clone());
            }
        } else if self.path.len() < MAX_PATH_BYTES
            && let Some(index) = self.unknown.iter().position(|path| *path == self.path)
        {
            self.unknown.remove(index);
            self.messages.push(unknown_field(&self.path));
        }
    }
}

/// A key, which is copied only if it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// The visitor of the value at the scan's current path.
struct ScanVisitor<'s> {
    scan: &'s mut Scan,
}

impl<'de> DeserializeSeed<'de> for ScanVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ScanVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut seen = BTreeSet::new();
        while let Some(Key(key)) = map.next_key()? {
            let length = self.scan.path.len();
            if length > 0 {
                self.scan.path.push('.');
            }
            self.scan.path.push_str(&key);
            let duplicate = seen.replace(key);
            self.scan.check_field(duplicate.is_some());
            if self.scan.keys.len() < MAX_REPORTED_FIELDS {
                self.scan.keys.extend(duplicate.map(Cow::into_owned));
            }
            map.next_value_seed(ScanVisitor {
                scan: &mut *self.scan,
            })?;
            self.scan.path.truncate(length);
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let length = self.scan.path.len();
        for index in 0_usize.. {
            // Writing to a String does not fail.
            let _ = write!(self.scan.path, "[{index}]");
            let item = seq.next_element_seed(ScanVisitor {
                scan: &mut *self.scan,
            })?;
            self.scan.path.truncate(length);
            if item.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_fields_are_reported_once() {
        let table: [(&str, &[&str]); 5] = [
            ("{}", &[]),
            (r#"{"a":1,"b":{"a":2}}"#, &[]),
            (r#"{"a":{"b":1,"b":2,"b":3},"a":1}"#, &["a.b", "a"]),
            (r#"{"l":[{"n":1},{"n":1,"n":2}]}"#, &["l[1].n"]),
            (r#"{"a":1,"a":2"#, &[]),
        ];
        for (text, want) in table {
            let want = want
                .iter()
                .map(|path| format!("duplicate field \"{path}\""));
            let got = strict_errors(text.as_bytes(), Vec::new());
            assert_eq!(got, want.collect::<Vec<_>>(), "{text}");
        }
    }

    #[test]
    fn errors_are_in_document_order() {
        let text = r#"{"z":{"y":[{"b":1}],"a":1},"c":1,"c":2}"#;
        let unknown = vec!["z.a".to_owned(), "z.y[0].b".to_owned()];
        assert_eq!(
            strict_errors(text.as_bytes(), unknown),
            [
                "unknown field \"z.y[0].b\"",
                "unknown field \"z.a\"",
                "duplicate field \"c\""
            ]
        );
    }
}
