//! Reads lists that are written `a,b`, `a, b` or `[a, b]`.

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};

/// Splits the entries at commas, trims them, and drops the empty ones.
pub fn normalize(entries: impl IntoIterator<Item: AsRef<str>>) -> Vec<String> {
    let mut items = Vec::new();
    for entry in entries {
        items.extend(
            entry
                .as_ref()
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .map(str::to_owned),
        );
    }
    items
}

/// Parses one entry of a flag whose list has been split at its commas.
pub fn entry(text: &str) -> Result<String, &'static str> {
    Some(text.trim().to_owned())
        .filter(|entry| !entry.is_empty())
        .ok_or("the value is empty; check the commas")
}

/// Deserializes a list of strings, or a scalar as a list of one. `T` is the list, or an option of it.
pub fn one_or_many<'de, D: Deserializer<'de>, T: From<Vec<String>> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(deserializer
        .deserialize_any(OneOrMany { takes_map: false })?
        .map_or_else(T::default, T::from))
}

/// Deserializes like [`one_or_many`], and also a map, whose entries become `KEY=VALUE`.
pub fn pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    deserializer.deserialize_any(OneOrMany { takes_map: true })
}

struct OneOrMany {
    takes_map: bool,
}

impl<'de> Visitor<'de> for OneOrMany {
    type Value = Option<Vec<String>>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The parser has lost the spelling of a number such as 010, so that cannot be taken as a name.
        formatter.write_str(
            "a list such as [a, b], or text, in quotes if it looks like a number or a boolean",
        )
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(vec![text.to_owned()]))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        if !self.takes_map {
            return Err(Error::invalid_type(Unexpected::Map, &self));
        }
        let entries = std::iter::from_fn(|| map.next_entry::<String, String>().transpose());
        entries
            .map(|entry| entry.map(|(key, value)| format!("{key}={value}")))
            .collect::<Result<_, _>>()
            .map(Some)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| sequence.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Some)
    }
}
