//! Timestamps in the RFC 3339 forms that Kubernetes accepts.

use std::sync::LazyLock;

use jiff::Timestamp;
use regex::Regex;

/// jiff also parses other forms of ISO 8601, and leap seconds, which a member cluster would reject.
static RFC_3339: LazyLock<Regex> = LazyLock::new(|| {
    let pattern =
        r"^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:]{6}[0-5][0-9](\.[0-9]+)?(Z|[+-][0-9]{2}:[0-9]{2})$";
    Regex::new(pattern).expect("the pattern is valid")
});

/// Returns a `Time`, or with `micro` a `MicroTime`, in UTC as it is stored. A `MicroTime` has exactly six decimals.
pub(super) fn canonical(text: &str, micro: bool) -> Result<String, String> {
    let (format, example) = if micro {
        ("%Y-%m-%dT%H:%M:%S.%6fZ", "2026-01-31T15:04:05.000000Z")
    } else {
        ("%Y-%m-%dT%H:%M:%SZ", "2026-01-31T15:04:05Z")
    };
    let decimals = || {
        text.split_once('.').map_or(0, |(_, rest)| {
            rest.bytes().take_while(u8::is_ascii_digit).count()
        })
    };
    let is_valid = RFC_3339.is_match(text) && (!micro || decimals() == 6);
    let time = text.parse::<Timestamp>().ok().filter(|_| is_valid);
    time.map(|time| time.strftime(format).to_string())
        .ok_or_else(|| format!("expected a time such as {example}, got {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::canonical;

    #[test]
    fn accepts_only_the_formats_that_kubernetes_accepts() {
        let table = [
            ("2024-01-01T00:00:01Z", false, Some("2024-01-01T00:00:01Z")),
            ("2024-01-01T00:00:60Z", false, None),
            ("2024-01-01 00:00:01Z", false, None),
            (
                "2024-01-01T00:00:01.5Z",
                false,
                Some("2024-01-01T00:00:01Z"),
            ),
            (
                "2024-01-01T01:00:01+01:00",
                false,
                Some("2024-01-01T00:00:01Z"),
            ),
            (
                "2024-01-01T00:00:01.123456Z",
                true,
                Some("2024-01-01T00:00:01.123456Z"),
            ),
            ("2024-01-01T00:00:01.5Z", true, None),
            ("nope", true, None),
            ("2024-01-01", false, None),
            ("2024-13-01T00:00:00Z", false, None),
            ("2024-02-30T00:00:00Z", false, None),
            ("2024-01-01T00:00:00Zx", false, None),
            ("2024-01-01T00:00:00é", false, None),
        ];
        for (text, micro, want) in table {
            assert_eq!(canonical(text, micro).ok().as_deref(), want, "{text}");
        }
    }
}
