//! Decodes JSON responses. Every response from an API server goes through this module.

use std::borrow::Cow;

use serde::de::DeserializeOwned;

use crate::client::RequestError;

/// serde_json parses the string under this key as nested JSON with a fresh depth limit, which allows a stack overflow.
const RESERVED: &str = "$serde_json::private::RawValue";

/// Decodes JSON, and appends `_` to any key that equals [`RESERVED`]. Rejecting the key would let any user who can write one pod
/// make the list of all pods unreadable.
pub(crate) fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, RequestError> {
    serde_json::from_slice(&rename_reserved_keys(text))
        .map_err(|error| RequestError::Garbled(error.to_string()))
}

/// Renames reserved keys. The text is copied only if it contains one.
pub(crate) fn rename_reserved_keys(text: &[u8]) -> Cow<'_, [u8]> {
    // Any other spelling of the key has an escape of this form.
    let is_plain = |text: &str| !text.contains(RESERVED) && !text.contains("\\u00");
    if std::str::from_utf8(text).is_ok_and(is_plain) {
        return Cow::Borrowed(text);
    }
    let (mut copy, mut copied) = (Vec::new(), 0);
    let mut opened = None;
    let mut bytes = text.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (*byte, opened) {
            (b'\\', Some(_)) => {
                bytes.next();
            }
            (b'"', None) => opened = Some(at),
            (b'"', Some(start)) => {
                opened = None;
                let is_key = text[at + 1..].trim_ascii_start().starts_with(b":");
                if is_key && is_reserved(&text[start..=at]) {
                    copy.extend_from_slice(&text[copied..at]);
                    copy.push(b'_');
                    copied = at;
                }
            }
            _ => {}
        }
    }
    if copy.is_empty() {
        return Cow::Borrowed(text);
    }
    copy.extend_from_slice(&text[copied..]);
    Cow::Owned(copy)
}

/// Returns whether a JSON string, including its quotes, is the reserved key.
fn is_reserved(string: &[u8]) -> bool {
    matches!(string, [_, b'$' | b'\\', ..])
        && serde_json::from_slice::<String>(string).is_ok_and(|key| key == RESERVED)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_string_is_never_taken_for_more_json() {
        let escaped =
            |letter: char| RESERVED.replace(letter, &format!("\\u{:04x}", u32::from(letter)));
        let read = json!({"$serde_json::private::RawValue_": "[]"});
        for key in [RESERVED.to_owned(), escaped('$'), escaped(':')] {
            let text = format!(r#"["\"\\", {{"{key}" : "[]"}}, {{"{key}":"[]"}}]"#);
            let value: Value = decode(text.as_bytes()).unwrap();
            assert_eq!(value, json!(["\"\\", read, read]), "{key}");
        }
    }

    #[test]
    fn a_mention_of_the_reserved_key_stays_as_it_is() {
        let quoted = json!({RESERVED: "[]"}).to_string();
        let value = json!({"$ref": RESERVED, "list": [RESERVED], "quoted": quoted});
        let read: Value = decode(value.to_string().as_bytes()).unwrap();
        assert_eq!(read, value);
    }
}
