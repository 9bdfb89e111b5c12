//! The OpenAPI formats of strings and numbers. As in kube-apiserver, unknown formats are not validated.

use std::net::{Ipv4Addr, Ipv6Addr};

const STRING_FORMATS: [&str; 27] = [
    "bsonobjectid",
    "uri",
    "email",
    "hostname",
    "ipv4",
    "ipv6",
    "cidr",
    "mac",
    "uuid",
    "uuid3",
    "uuid4",
    "uuid5",
    "hexcolor",
    "rgbcolor",
    "byte",
    "password",
    "date",
    "duration",
    "datetime",
    "date-time",
    "isbn",
    "isbn10",
    "isbn13",
    "creditcard",
    "ssn",
    "k8s-short-name",
    "k8s-long-name",
];

/// Returns whether a format is validated for values of this type.
pub(crate) fn is_known(type_: Option<&str>, name: &str) -> bool {
    match type_ {
        None | Some("string") => STRING_FORMATS.contains(&name),
        Some("integer") => ["int32", "int64"].contains(&name),
        Some("number") => ["float", "double"].contains(&name),
        Some(_) => false,
    }
}

/// Returns whether a string matches a format. Formats that are not validated always match.
pub(crate) fn is_valid(name: &str, text: &str) -> bool {
    let hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match name {
        "date-time" | "datetime" => text.parse::<jiff::Timestamp>().is_ok(),
        "date" => text.len() == 10 && text.parse::<jiff::civil::Date>().is_ok(),
        "duration" => is_duration(text),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => is_cidr(text),
        "mac" => is_mac(text),
        "uuid" | "uuid3" | "uuid4" | "uuid5" => is_uuid(name, text),
        "byte" => is_base64(text),
        "bsonobjectid" => text.len() == 24 && hex(text),
        "hexcolor" => {
            let digits = text.strip_prefix('#').unwrap_or(text);
            matches!(digits.len(), 3 | 6) && hex(digits)
        }
        "rgbcolor" => is_rgb(text),
        "hostname" => is_hostname(text),
        "email" => text
            .split_once('@')
            .is_some_and(|(user, host)| !user.is_empty() && is_domain(host)),
        "uri" => is_uri(text),
        "isbn" => is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10(text),
        "isbn13" => is_isbn13(text),
        "creditcard" => is_credit_card(text),
        "ssn" => is_ssn(text),
        "k8s-short-name" => text.len() <= 63 && is_dns_label(text),
        "k8s-long-name" => text.len() <= 253 && text.split('.').all(is_dns_label),
        _ => true,
    }
}

/// Accepts a Go duration (`1h5m`), or one with unit words (`3 days`).
fn is_duration(text: &str) -> bool {
    const UNITS: [&str; 22] = [
        "ns",
        "nano",
        "us",
        "µs",
        "micro",
        "ms",
        "milli",
        "s",
        "sec",
        "m",
        "min",
        "h",
        "hr",
        "hour",
        "d",
        "day",
        "w",
        "week",
        "nanosecond",
        "microsecond",
        "second",
        "minute",
    ];
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if unsigned == "0" {
        return true;
    }
    let mut rest = unsigned.trim();
    if rest.is_empty() {
        return false;
    }
    while !rest.is_empty() {
        let digits = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        if rest[..digits].parse::<f64>().is_err() {
            return false;
        }
        rest = rest[digits..].trim_start();
        let letters = rest
            .find(|c: char| c.is_ascii_digit() || c.is_whitespace() || c == '.')
            .unwrap_or(rest.len());
        let unit = &rest[..letters];
        let singular = unit.strip_suffix('s').filter(|unit| unit.len() > 1);
        if !UNITS.contains(&unit) && !singular.is_some_and(|unit| UNITS.contains(&unit)) {
            return false;
        }
        rest = rest[letters..].trim_start();
    }
    true
}

fn is_cidr(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else {
        return false;
    };
    let Ok(bits) = bits.parse::<u8>() else {
        return false;
    };
    (address.parse::<Ipv4Addr>().is_ok() && bits <= 32)
        || (address.parse::<Ipv6Addr>().is_ok() && bits <= 128)
}

fn is_mac(text: &str) -> bool {
    let separator = if text.contains('-') { '-' } else { ':' };
    let parts = text.split(separator).collect::<Vec<_>>();
    matches!(parts.len(), 6 | 8 | 20)
        && parts
            .iter()
            .all(|part| part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_uuid(name: &str, text: &str) -> bool {
    let Ok(uuid) = text.parse::<uuid::Uuid>() else {
        return false;
    };
    match name {
        "uuid3" => uuid.get_version_num() == 3,
        "uuid4" => uuid.get_version_num() == 4,
        "uuid5" => uuid.get_version_num() == 5,
        _ => true,
    }
}

fn is_base64(text: &str) -> bool {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    STANDARD.decode(text).is_ok()
}

fn is_rgb(text: &str) -> bool {
    let inner = text
        .strip_prefix("rgb(")
        .and_then(|text| text.strip_suffix(')'));
    inner.is_some_and(|inner| {
        let parts = inner.split(',').map(str::trim).collect::<Vec<_>>();
        parts.len() == 3 && parts.iter().all(|part| part.parse::<u8>().is_ok())
    })
}

/// Accepts one label whose only dash, if any, is its second character, or several labels of which the last is all letters.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.chars().all(|c| c.is_alphanumeric() || c == '-')
    };
    match text.rsplit_once('.') {
        None => {
            let mut letters = text.chars();
            letters.next().is_some_and(char::is_alphanumeric)
                && text.len() <= 63
                && letters
                    .enumerate()
                    .all(|(index, c)| c.is_alphanumeric() || (c == '-' && index == 0))
        }
        Some((labels, last)) => {
            text.len() <= 255
                && labels.split('.').all(is_label)
                && (2..=63).contains(&last.len())
                && last.chars().all(char::is_alphabetic)
        }
    }
}

/// Accepts a lower-case DNS label, as in Kubernetes names.
fn is_dns_label(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

fn digits(text: &str) -> Vec<u32> {
    text.chars().filter_map(|c| c.to_digit(10)).collect()
}

fn is_isbn10(text: &str) -> bool {
    let text = text.replace([' ', '-'], "");
    let Some((body, last)) = text.split_at_checked(9) else {
        return false;
    };
    let check = match last {
        "X" => 10,
        _ => last.parse::<u32>().unwrap_or(u32::MAX),
    };
    let sum = |digits: Vec<u32>| digits.iter().zip(1..).map(|(d, n)| d * n).sum::<u32>();
    body.bytes().all(|byte| byte.is_ascii_digit())
        && check <= 10
        && (sum(digits(body)) + 10 * check).is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let text = text.replace([' ', '-'], "");
    let digits = digits(&text);
    let weighed = digits.iter().zip([1, 3].iter().cycle());
    text.len() == 13
        && digits.len() == 13
        && weighed.map(|(d, n)| d * n).sum::<u32>().is_multiple_of(10)
}

/// Accepts a credit card number by its length and Luhn checksum, and ignores all characters but digits.
fn is_credit_card(text: &str) -> bool {
    let digits = digits(text);
    let sum = digits
        .iter()
        .rev()
        .enumerate()
        .map(|(index, digit)| match index % 2 {
            0 => *digit,
            _ => digit * 2 / 10 + digit * 2 % 10,
        });
    (13..=16).contains(&digits.len()) && sum.sum::<u32>().is_multiple_of(10)
}

/// Accepts a US social security number such as `123-45-6789`, separated by dashes, spaces or nothing.
fn is_ssn(text: &str) -> bool {
    let mut rest = text;
    for (index, length) in [3, 2, 4].into_iter().enumerate() {
        if index > 0 {
            rest = rest.strip_prefix(['-', ' ']).unwrap_or(rest);
        }
        match rest.split_at_checked(length) {
            Some((part, left)) if part.bytes().all(|byte| byte.is_ascii_digit()) => rest = left,
            _ => return false,
        }
    }
    rest.is_empty()
}

/// Accepts the domain of an email address.
fn is_domain(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 253
        && text.trim_end_matches('.').split('.').all(|label| {
            !label.is_empty()
                && label.len() <= 63
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label
                    .chars()
                    .all(|c| c.is_alphanumeric() || c == '-' || c == '_')
        })
}

/// Accepts an absolute URI or an absolute path.
fn is_uri(text: &str) -> bool {
    if text.chars().any(|c| c.is_whitespace() || c.is_control()) {
        return false;
    }
    text.starts_with('/')
        || text.split_once(':').is_some_and(|(scheme, _)| {
            scheme.starts_with(|c: char| c.is_ascii_alphabetic())
                && scheme
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
        })
}

#[cfg(test)]
mod tests {
    use super::is_valid;

    #[test]
    fn formats_accept_valid_and_reject_invalid_strings() {
        for (format, good, bad) in [
            ("date-time", "2024-01-01T00:00:00Z", "2024-01-01"),
            ("date", "2024-02-29", "2023-02-29"),
            ("duration", "1h5m", "5x"),
            ("duration", "3 days", ""),
            ("ipv4", "10.0.0.1", "10.0.0.256"),
            ("ipv6", "::1", "10.0.0.1"),
            ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
            ("mac", "01:23:45:67:89:ab", "01:23"),
            ("uuid", "a987fbc9-4bed-3078-cf07-9141ba07c9f3", "a987"),
            ("byte", "aGVsbG8=", "%"),
            ("hexcolor", "#fff", "#ff"),
            ("hostname", "a.example.com", "-a"),
            ("hostname", "localhost", "a.b"),
            ("email", "a@example.com", "a"),
            ("isbn", "0321751043", "0321751044"),
            ("isbn13", "978-0321751041", "978-0321751042"),
            ("creditcard", "4111-1111-1111-1111", "4111-1111-1111-1112"),
            ("ssn", "123-45 6789", "123-456789-"),
            ("k8s-short-name", "a-1", "a.b"),
            ("k8s-long-name", "a.b-1", "a..b"),
            ("uri", "https://example.com/a", "no uri"),
        ] {
            assert!(is_valid(format, good), "{format}: {good}");
            assert!(!is_valid(format, bad), "{format}: {bad}");
        }
    }
}
