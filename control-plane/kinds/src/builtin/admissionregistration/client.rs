//! Validates a webhook's `clientConfig`.

use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::as_str,
};

const FORM: &str = "; desired format: https://host[/path]";

/// Validates a `clientConfig`, which needs exactly one of `url` and `service`.
pub(super) fn client(config: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    match (config["url"].as_str(), &config["service"]) {
        (Some(url), Value::Null) => self::url(url, at.field("url"), errors),
        (None, service) if !service.is_null() => {
            self::service(service, at.field("service"), errors);
        }
        _ => errors.required(at, "exactly one of url or service is required"),
    }
}

fn url(url: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let is_scheme = |text: &&str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic())
            && text
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    };
    let split = rest.split_once(':').filter(|(scheme, _)| is_scheme(scheme));
    let (scheme, rest) = split.unwrap_or(("", rest));
    let authority = rest.strip_prefix("//").unwrap_or_default();
    let authority = authority.split('/').next().unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let scheme = scheme.to_ascii_lowercase();
    if scheme != "https" {
        let why = format!("'https' is the only allowed URL scheme{FORM}");
        errors.invalid(at, scheme, &why);
    }
    if host.is_empty() {
        errors.invalid(at, "", &format!("host must be specified{FORM}"));
    }
    for (part, why) in [
        (user, "user information is not permitted in the URL"),
        (fragment, "fragments are not permitted in the URL"),
        (query, "query parameters are not permitted in the URL"),
    ] {
        if !part.is_empty() {
            errors.invalid(at, part, why);
        }
    }
}

fn service(service: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    // kube-apiserver swaps these two field names in its errors.
    for (field, reported) in [("name", "namespace"), ("namespace", "name")] {
        if as_str(&service[field]).is_empty() {
            errors.required(at.field(reported), "");
        }
    }
    let port = service["port"].as_i64().unwrap_or_default();
    if !(1..=65535).contains(&port) {
        let why = "port is not valid: must be between 1 and 65535, inclusive";
        errors.invalid(at.field("port"), port, why);
    }
    let (path, at) = (as_str(&service["path"]), at.field("path"));
    match path {
        "" | "/" => return,
        "//" => return errors.invalid(at, path, "segment[0] may not be empty"),
        _ if !path.starts_with('/') => errors.invalid(at, path, "must start with a '/'"),
        _ => {}
    }
    let mut letters = path.chars();
    letters.next();
    let segments = letters.as_str();
    let segments = segments.strip_suffix('/').unwrap_or(segments);
    for (index, segment) in segments.split('/').enumerate() {
        if segment.is_empty() {
            let why = format!("segment[{index}] may not be empty");
            errors.invalid(at, path, &why);
            continue;
        }
        for why in evenkeel_shared::validate::names::subdomain(segment) {
            errors.invalid(at, path, &format!("segment[{index}]: {why}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn client_config_needs_one_valid_url_or_service() {
        for (config, fault) in [
            (json!({"url": "https://a.b/c"}), ""),
            (
                json!({"service": {"name": "a", "namespace": "b", "port": 443, "path": "/c/d"}}),
                "",
            ),
            (
                json!({}),
                "c: Required value: exactly one of url or service is required",
            ),
            (
                json!({"url": "http://a"}),
                "c.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format: https://host[/path]",
            ),
            (
                json!({"url": "https://u:p@a"}),
                "c.url: Invalid value: \"u:p\": user information is not permitted in the URL",
            ),
            (
                json!({"url": "https://a?b=c"}),
                "c.url: Invalid value: \"b=c\": query parameters are not permitted in the URL",
            ),
            (
                json!({"service": {"namespace": "b", "port": 443}}),
                "c.service.namespace: Required value",
            ),
            (
                json!({"service": {"name": "a", "namespace": "b", "port": 0}}),
                "c.service.port: Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive",
            ),
            (
                json!({"service": {"name": "a", "namespace": "b", "port": 443, "path": "/a//b"}}),
                "c.service.path: Invalid value: \"/a//b\": segment[1] may not be empty",
            ),
        ] {
            let mut errors = FieldErrors::default();
            client(&config, FieldPath::Root("c"), &mut errors);
            let found = errors.into_vec().into_iter().map(|fault| fault.to_string());
            assert_eq!(found.collect::<String>(), fault, "{config}");
        }
    }
}
