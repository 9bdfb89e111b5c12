//! Syntax checks for names, label keys and label values. Each returns kube-apiserver's error messages, or none if valid.

const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const QUALIFIED_PART: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const QUALIFIED: &str = "a valid label key must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')";
const CONFIG_KEY: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";
const LABEL_VALUE: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";

/// The maximum length of a DNS subdomain, and so of an object name, in bytes.
pub(crate) const MAX_SUBDOMAIN: usize = 253;
/// The maximum length of a DNS label or a label value, in bytes.
pub const MAX_LABEL: usize = 63;

/// Validates a DNS subdomain (RFC 1123).
pub fn subdomain(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if name.len() > MAX_SUBDOMAIN {
        errors.push(too_long(MAX_SUBDOMAIN));
    }
    if !is_subdomain(name) {
        errors.push(SUBDOMAIN.to_owned());
    }
    errors
}

fn is_subdomain(name: &str) -> bool {
    name.split('.').all(is_dns_label)
}

/// Returns the message for a name that is too long. For labels, kube-apiserver says "bytes" instead of "characters".
fn too_long(max: usize) -> String {
    format!("must be no more than {max} characters")
}

/// Validates a DNS label (RFC 1123).
pub fn dns_label(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if name.len() > MAX_LABEL {
        errors.push(too_long(MAX_LABEL));
    }
    if !is_dns_label(name) {
        let why = if is_subdomain(name) {
            "must not contain dots"
        } else {
            LABEL
        };
        errors.push(why.to_owned());
    }
    errors
}

/// Validates a DNS label that starts with a letter (RFC 1035), as the names of kinds and versions must.
pub fn letter_label(text: &str) -> Option<String> {
    let is_label = text.len() <= MAX_LABEL
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.ends_with(|last: char| last.is_ascii_lowercase() || last.is_ascii_digit())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let mut why = Vec::new();
    if text.len() > MAX_LABEL {
        why.push(format!("must be no more than {MAX_LABEL} characters"));
    }
    if !is_label && why.is_empty() {
        why.push("a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')".to_owned());
    }
    (!why.is_empty()).then(|| why.join(","))
}

fn is_dns_label(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    text.bytes().all(|byte| inner(byte) || byte == b'-')
        && text.bytes().next().is_some_and(inner)
        && text.bytes().last().is_some_and(inner)
}

fn is_qualified_part(text: &str) -> bool {
    let ends = |byte: u8| byte.is_ascii_alphanumeric();
    text.bytes()
        .all(|byte| ends(byte) || matches!(byte, b'-' | b'_' | b'.'))
        && text.bytes().next().is_some_and(ends)
        && text.bytes().last().is_some_and(ends)
}

/// Validates a qualified name (`prefix/name` or `name`), such as a label key, an annotation key or a finalizer.
pub fn qualified_name(name: &str) -> Vec<String> {
    let mut parts = name.split('/');
    let (prefix, part) = match (parts.next(), parts.next(), parts.next()) {
        (Some(part), None, None) => (None, part),
        (Some(prefix), Some(part), None) => (Some(prefix), part),
        _ => return vec![QUALIFIED.to_owned()],
    };
    let mut errors = Vec::new();
    match prefix {
        Some("") => errors.push("prefix part must be non-empty".to_owned()),
        Some(prefix) => {
            if prefix.len() > MAX_SUBDOMAIN {
                errors.push(format!(
                    "prefix part must be no more than {MAX_SUBDOMAIN} bytes"
                ));
            }
            if !is_subdomain(prefix) {
                errors.push(format!("prefix part {SUBDOMAIN}"));
            }
        }
        None => {}
    }
    if part.is_empty() {
        errors.push("name part must be non-empty".to_owned());
    } else if part.len() > MAX_LABEL {
        errors.push(format!("name part must be no more than {MAX_LABEL} bytes"));
    }
    if !is_qualified_part(part) {
        errors.push(QUALIFIED_PART.to_owned());
    }
    errors
}

/// Validates a label value.
pub fn label_value(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > MAX_LABEL {
        errors.push(format!("must be no more than {MAX_LABEL} bytes"));
    }
    if !value.is_empty() && !is_qualified_part(value) {
        errors.push(LABEL_VALUE.to_owned());
    }
    errors
}

/// Validates a key of a ConfigMap or Secret.
pub fn config_key(key: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if key.len() > MAX_SUBDOMAIN {
        errors.push(too_long(MAX_SUBDOMAIN));
    }
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if key.is_empty() || !key.bytes().all(inner) {
        errors.push(CONFIG_KEY.to_owned());
    }
    if key == "." || key == ".." {
        errors.push(format!("must not be '{key}'"));
    } else if key.starts_with("..") {
        errors.push("must not start with '..'".to_owned());
    }
    errors
}

/// Validates a DNS search domain, which may contain underscores.
pub fn search_path(path: &str) -> Vec<String> {
    const SEARCH_DOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*')";
    let mut errors = Vec::new();
    if path.len() > MAX_SUBDOMAIN {
        errors.push(too_long(MAX_SUBDOMAIN));
    }
    let is_label = |label: &str| {
        let label = label.strip_prefix('_').unwrap_or(label);
        is_dns_label(&label.replace('_', "-"))
    };
    if !path.split('.').all(is_label) {
        errors.push(SEARCH_DOMAIN.to_owned());
    }
    errors
}

/// Validates a port name.
pub fn port_name(name: &str) -> Vec<String> {
    const MAX_PORT_NAME: usize = 15;
    let mut errors = Vec::new();
    if name.len() > MAX_PORT_NAME {
        errors.push(too_long(MAX_PORT_NAME));
    }
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let ends = |dash: char| name.starts_with(dash) || name.ends_with(dash);
    for (is_invalid, why) in [
        (
            name.is_empty() || !name.bytes().all(is_allowed),
            "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)",
        ),
        (
            !name.bytes().any(|byte| byte.is_ascii_lowercase()),
            "must contain at least one letter (a-z)",
        ),
        (name.contains("--"), "must not contain consecutive hyphens"),
        (ends('-'), "must not begin or end with a hyphen"),
    ] {
        if is_invalid {
            errors.push(why.to_owned());
        }
    }
    errors
}

/// Validates the name of an environment variable.
pub fn variable(name: &str) -> Option<&'static str> {
    if name.is_empty() {
        return Some("environment variable name must be non-empty");
    }
    let is_printable = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'=';
    (!name.bytes().all(is_printable)).then_some(
        "a valid environment variable name must consist only of printable ASCII characters other than '='",
    )
}

/// Validates the name of an HTTP header.
pub fn header(name: &str) -> Option<&'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (name.is_empty() || !name.bytes().all(is_allowed)).then_some(
        "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')",
    )
}

/// Validates a name that is used as a URL path segment.
pub fn path_segment(name: &str) -> Vec<String> {
    if name == "." || name == ".." {
        return vec![format!("may not be '{name}'")];
    }
    let parts = ["/", "%"].into_iter().filter(|part| name.contains(part));
    parts
        .map(|part| format!("may not contain '{part}'"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualified_names() {
        for (name, good) in [
            ("a", true),
            ("x.io/a", true),
            ("X_y.z", true),
            ("/a", false),
            ("x.io/", false),
            ("a/b/c", false),
            ("Bad Name", false),
            ("UP.io/a", false),
            ("", false),
        ] {
            assert_eq!(qualified_name(name).is_empty(), good, "{name}");
        }
    }

    #[test]
    fn config_keys() {
        for (key, good) in [
            ("a", true),
            ("A_b-c.d", true),
            (".a", true),
            ("", false),
            (".", false),
            ("..", false),
            ("..a", false),
            ("a/b", false),
            ("a b", false),
        ] {
            assert_eq!(config_key(key).is_empty(), good, "{key:?}");
        }
        assert!(!config_key(&"a".repeat(254)).is_empty());
    }

    #[test]
    fn names_of_parts_of_containers() {
        for (name, error_count) in [
            ("http", 0),
            ("a-1", 0),
            ("80", 1),
            ("-a--b-", 2),
            ("A", 2),
            ("", 2),
            ("a234567890123456", 1),
        ] {
            assert_eq!(port_name(name).len(), error_count, "{name:?}");
        }
        for (name, good) in [
            ("a b.c-1", true),
            ("1", true),
            ("a=b", false),
            ("é", false),
            ("", false),
        ] {
            assert_eq!(variable(name).is_none(), good, "{name:?}");
        }
        assert!(header("X-Y1").is_none() && header("X Y").is_some() && header("").is_some());
        assert!(path_segment("a:b").is_empty() && path_segment("a/%").len() == 2);
    }

    #[test]
    fn dns_names() {
        for (name, is_subdomain, is_label) in [
            ("a", true, true),
            ("a.b-c.1d", true, false),
            ("1a", true, true),
            ("", false, false),
            ("a..b", false, false),
            ("-a", false, false),
            ("A", false, false),
        ] {
            assert_eq!(subdomain(name).is_empty(), is_subdomain, "{name}");
            assert_eq!(dns_label(name).is_empty(), is_label, "{name}");
        }
        assert!(!subdomain(&"a".repeat(254)).is_empty());
        assert!(!dns_label(&"a".repeat(64)).is_empty());
    }
}
