//! Parsers for flag values: durations, sizes and image references.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, de};

/// The longest accepted duration. A much longer one could overflow when it is added to an instant.
const MAX_DURATION: Duration = Duration::from_hours(10 * 366 * 24);

/// A positive duration, written `10s` or `1m30s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Duration);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let duration = evenkeel_program::duration::parse(text)?;
        if duration.is_zero() {
            return Err("the duration must be greater than zero".into());
        }
        if duration > MAX_DURATION {
            return Err("the duration must be at most ten years".into());
        }
        Ok(Self(duration))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}

/// A number of bytes, written `3145728`, `512Ki` or `3Mi`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub usize);

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (number, unit) = [("Ki", 1 << 10), ("Mi", 1 << 20), ("Gi", 1 << 30)]
            .iter()
            .find_map(|(suffix, unit)| Some((text.strip_suffix(suffix)?, *unit)))
            .unwrap_or((text, 1_usize));
        let number = number
            .trim()
            .parse::<usize>()
            .map_err(|_| "not a number of bytes; write it like 3145728, 512Ki or 3Mi".to_owned())?;
        match number.checked_mul(unit) {
            Some(0) => Err("the size must be greater than zero".into()),
            Some(bytes) => Ok(Self(bytes)),
            None => Err("too large".into()),
        }
    }
}

/// A container image reference, such as `registry.example.com/evenkeel-agent:0.1.0`, with or without a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image(pub String);

impl FromStr for Image {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_valid_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:@".contains(&byte);
        if text.is_empty() || !text.bytes().all(is_valid_byte) {
            return Err(
                "not an image reference; write it like registry.example.com/evenkeel-agent:0.1.0"
                    .into(),
            );
        }
        Ok(Self(text.to_owned()))
    }
}

/// Deserializes a list, or its entries separated by commas, to the latter.
pub(crate) fn comma_separated<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let entries: Option<Vec<String>> = evenkeel_program::list::one_or_many(deserializer)?;
    Ok(entries.map(|entries| entries.join(",")))
}

macro_rules! from_text {
    ($($Type:ident),*) => { $(
        impl<'de> Deserialize<'de> for $Type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?
                    .parse()
                    .map_err(de::Error::custom)
            }
        }
    )* };
}
from_text!(Span, Size, Image);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans() {
        let table: &[(&str, Option<u64>)] = &[
            ("10s", Some(10_000)),
            ("1m30s", Some(90_000)),
            ("250ms", Some(250)),
            ("0s", None),
            ("-5s", None),
            ("5", None),
            ("", None),
            ("soon", None),
            ("10years", Some(315_576_000_000)),
            ("11years", None),
            ("500000000000years", None),
        ];
        for (text, expected) in table {
            let got = text.parse::<Span>().ok().map(|span| span.0);
            assert_eq!(got, expected.map(Duration::from_millis), "{text:?}");
        }
    }

    #[test]
    fn images() {
        for text in ["evenkeel-agent:0.1.0", "localhost:5000/a/b@sha256:0a"] {
            assert_eq!(text.parse(), Ok(Image(text.into())));
        }
        for text in ["", "a b", "a\"b", "{{image}}"] {
            assert!(text.parse::<Image>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn sizes() {
        let table: &[(&str, Option<usize>)] = &[
            ("100", Some(100)),
            ("512Ki", Some(524_288)),
            ("3Mi", Some(3_145_728)),
            ("0", None),
            ("-1", None),
            ("3MB", None),
            ("99999999999999999999", None),
            ("99999999999Gi", None),
        ];
        for (text, expected) in table {
            assert_eq!(
                text.parse::<Size>().ok().map(|size| size.0),
                *expected,
                "{text:?}"
            );
        }
    }
}
