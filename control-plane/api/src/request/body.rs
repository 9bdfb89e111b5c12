//! Decodes objects from JSON, YAML and protobuf request bodies, with the error messages of kube-apiserver.

use bytes::Bytes;
use evenkeel_shared::json::parse::{Parsed, Untrusted, parse, parse_merging_duplicates};
use http::StatusCode;
use serde_json::{Value, json};

use super::{duplicate_fields, quote::quote};
use crate::{json_type::expected, kind::Kind, protobuf, protobuf::Decoder, status::StatusError};

/// The media type of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaType {
    /// `application/json`, or no Content-Type.
    Json,
    /// `application/yaml`
    Yaml,
    /// `application/vnd.kubernetes.protobuf`
    Protobuf,
    /// `application/json-patch+json`
    JsonPatch,
    /// `application/merge-patch+json`
    MergePatch,
    /// `application/strategic-merge-patch+json`
    StrategicMergePatch,
    /// `application/apply-patch+yaml`
    ApplyYaml,
    /// Any other media type.
    Other,
}

impl MediaType {
    /// Parses a Content-Type header. A missing header means JSON.
    pub(crate) fn parse(header: Option<&str>) -> Self {
        let type_ = header.and_then(|header| header.split(';').next());
        let type_ = type_.map(|type_| type_.trim().to_ascii_lowercase());
        match type_.as_deref() {
            None | Some("" | "application/json") => Self::Json,
            Some("application/yaml") => Self::Yaml,
            Some("application/vnd.kubernetes.protobuf") => Self::Protobuf,
            Some("application/json-patch+json") => Self::JsonPatch,
            Some("application/merge-patch+json") => Self::MergePatch,
            Some("application/strategic-merge-patch+json") => Self::StrategicMergePatch,
            Some("application/apply-patch+yaml") => Self::ApplyYaml,
            Some(_) => Self::Other,
        }
    }
}

/// Returns the 415 error for a body whose media type is not supported.
pub(crate) fn unsupported_media() -> StatusError {
    StatusError::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml, application/vnd.kubernetes.protobuf",
    )
}

/// Parses a request body as JSON.
pub fn json(text: &[u8]) -> Result<Value, String> {
    json_with_duplicates(text).map(|parsed| parsed.value)
}

fn json_with_duplicates(text: &[u8]) -> Result<Parsed, String> {
    parse(text, &[]).map_err(|error| error.to_string())
}

/// Parses a request body as YAML. A body that is a JSON object goes to the JSON parser.
pub fn yaml(text: &[u8]) -> Result<Value, String> {
    as_json(text).map_or_else(|| as_yaml(text), |parsed| Ok(parsed.value))
}

/// Like [`yaml`], but also returns the error message for duplicate keys, if there are any.
pub(crate) fn yaml_with_duplicates(text: &[u8]) -> Result<(Value, Option<String>), String> {
    Ok(match as_json(text) {
        Some(Parsed {
            value,
            repeats: false,
        }) => (value, None),
        Some(Parsed { value, .. }) => (value, duplicate_key_error(text)),
        None => (as_yaml(text)?, duplicate_key_error(text)),
    })
}

fn as_json(text: &[u8]) -> Option<Parsed> {
    text.starts_with(b"{").then(|| parse(text, &[]).ok())?
}

fn as_yaml(text: &[u8]) -> Result<Value, String> {
    let text = std::str::from_utf8(text)
        .map_err(|_| "yaml: control characters are not allowed".to_owned())?;
    if text.trim().is_empty() {
        return Ok(Value::Null);
    }
    let options = serde_saphyr::options! {
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        legacy_octal_numbers: true,
        with_snippet: false,
    };
    match serde_saphyr::from_str_with_options(text, options.clone()) {
        // Only the first document is used.
        Err(serde_saphyr::Error::MultipleDocuments { .. }) => {
            serde_saphyr::from_multiple_with_options::<Untrusted>(text, options)
                .map(|documents| documents.into_iter().next().unwrap_or_default())
        }
        read => read,
    }
    .map(|Untrusted(value)| value)
    .map_err(|error| format!("yaml: {error}"))
}

/// Returns go-yaml's error message for duplicate keys. It names all duplicates of single-line JSON, and otherwise the first.
fn duplicate_key_error(text: &[u8]) -> Option<String> {
    if text.first() == Some(&b'{') {
        let keys = duplicate_fields::keys(text);
        if keys.is_empty() {
            return None;
        }
        if !text.trim_ascii_end().contains(&b'\n') {
            let lines = keys.iter().map(|key| {
                let key = quote(key);
                format!("\n  line 1: key {key} already set in map")
            });
            return Some(format!(
                "yaml: unmarshal errors:{}",
                lines.collect::<String>()
            ));
        }
    }
    let text = std::str::from_utf8(text).ok()?;
    let options = serde_saphyr::options! {
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::Error,
        with_snippet: false,
    };
    match serde_saphyr::from_str_with_options::<Untrusted>(text, options) {
        Err(serde_saphyr::Error::DuplicateMappingKey { key, location }) => {
            let key = key.unwrap_or_default();
            Some(format!(
                "yaml: unmarshal errors:\n  line {}: key {} already set in map",
                location.line(),
                quote(&key)
            ))
        }
        _ => None,
    }
}

/// An object that was decoded from a request body.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DecodedBody {
    /// The object as the client sent it.
    pub object: Value,
    /// The messages about duplicate fields.
    pub repeated: Vec<String>,
    /// The raw JSON, kept so that field errors can be reported in document order.
    text: Bytes,
}

impl From<Value> for DecodedBody {
    fn from(object: Value) -> Self {
        Self {
            object,
            ..Self::default()
        }
    }
}

impl DecodedBody {
    /// Returns the strict decoding errors: duplicate fields, and the `unknown` field paths.
    pub(crate) fn complaints(&mut self, unknown: Vec<String>) -> Vec<String> {
        let mut complaints = std::mem::take(&mut self.repeated);
        if unknown.is_empty() {
            return complaints;
        }
        if !self.text.is_empty() && complaints.len() + unknown.len() > 1 {
            return duplicate_fields::strict_errors(&self.text, unknown);
        }
        complaints.extend(unknown.iter().map(|field| unknown_field(field)));
        complaints
    }
}

/// Returns the message for a body whose apiVersion and kind cannot be decoded.
pub(crate) fn version_kind_message(why: &str) -> String {
    format!("couldn't get version/kind; json parse error: {why}")
}

/// Returns the message for a body that is not an object.
pub(crate) fn not_an_object_message(found: &Value) -> String {
    version_kind_message(&expected("an object", found))
}

/// Returns the message for an unknown field.
pub(crate) fn unknown_field(path: &str) -> String {
    format!("unknown field \"{path}\"")
}

/// Decodes an object of `kind` from a body in any supported encoding. On success, its `apiVersion` and `kind` are set to those
/// of `kind`. The body of a built-in kind may omit them.
pub fn object(text: &Bytes, media: MediaType, kind: &Kind) -> Result<DecodedBody, StatusError> {
    let unrecognized = |why: &str| {
        StatusError::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): {why} ({})",
            kind.kind,
            summary(text)
        ))
    };
    let (value, repeated) = match media {
        MediaType::Json => {
            let parsed = json_with_duplicates(text)
                .map_err(|why| unrecognized(&version_kind_message(&why)))?;
            let repeated = parsed
                .repeats
                .then(|| duplicate_fields::strict_errors(text, Vec::new()));
            (parsed.value, repeated.unwrap_or_default())
        }
        MediaType::Yaml => {
            let (value, repeated) = yaml_with_duplicates(text).map_err(|why| unrecognized(&why))?;
            (value, Vec::from_iter(repeated))
        }
        MediaType::Protobuf => (from_protobuf(text, kind)?, Vec::new()),
        _ => return Err(unsupported_media()),
    };
    let value = match value {
        Value::Null if kind.builtin => json!({}),
        // Go decodes a duplicate field into the same struct, which merges both values.
        _ if media == MediaType::Json && kind.builtin && !repeated.is_empty() => {
            parse_merging_duplicates(text).unwrap_or(value)
        }
        value => value,
    };
    let fields = match &value {
        Value::Object(fields) => fields,
        Value::Null => {
            return Err(unrecognized("Object 'Kind' is missing in 'null'"));
        }
        other => return Err(unrecognized(&not_an_object_message(other))),
    };
    for field in ["kind", "apiVersion"] {
        if let Some(other) = fields.get(field)
            && !other.is_string()
            && !other.is_null()
        {
            return Err(unrecognized(&version_kind_message(&format!(
                "{field}: {}",
                expected("a string", other)
            ))));
        }
    }
    let text_of = |field: &str| {
        fields
            .get(field)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let (found_version, found_kind) =
        (text_of("apiVersion").to_owned(), text_of("kind").to_owned());
    if found_kind.is_empty() && !kind.builtin {
        let text = String::from_utf8_lossy(text);
        return Err(unrecognized(&format!(
            "Object 'Kind' is missing in '{text}'"
        )));
    }
    if found_version.matches('/').count() > 1 {
        return Err(unrecognized(&format!(
            "unexpected GroupVersion string: {found_version}"
        )));
    }
    Ok(DecodedBody {
        object: check_type_meta(value, &found_version, &found_kind, kind)?,
        repeated,
        text: if media == MediaType::Json && kind.builtin {
            text.clone()
        } else {
            Bytes::new()
        },
    })
}

/// Checks apiVersion and kind of a body, and fills them in.
fn check_type_meta(
    mut value: Value,
    found_version: &str,
    found_kind: &str,
    kind: &Kind,
) -> Result<Value, StatusError> {
    let expected = kind.api_version();
    if kind.builtin {
        let is_version = found_version.is_empty() || found_version == expected;
        if !is_version || !(found_kind.is_empty() || found_kind == kind.kind) {
            return Err(builtin_mismatch_error(found_version, found_kind, kind));
        }
    } else if found_version != expected {
        let mut failure = version_mismatch_error(found_version, &expected);
        let group = found_version
            .rsplit_once('/')
            .map_or("", |(group, _)| group);
        if group == kind.group {
            failure.warnings = unknown_field_warnings(&value).into();
        }
        return Err(failure);
    } else if found_kind != kind.kind {
        return Err(wrong_kind(&value, found_kind, kind));
    }
    if let Some(fields) = value.as_object_mut() {
        fields.insert("apiVersion".into(), expected.into());
        fields.insert("kind".into(), kind.kind.into());
    }
    Ok(value)
}

fn version_mismatch_error(found: &str, expected: &str) -> StatusError {
    StatusError::bad_request(format!(
        "the API version in the data ({found}) does not match the expected API version ({expected})"
    ))
}

/// Returns the error for a body that does not match the built-in kind of its URL: an unknown kind, another kind, or an older
/// version. An empty `version` or `found` stands for the expected value.
fn builtin_mismatch_error(version: &str, found: &str, kind: &Kind) -> StatusError {
    let expected = kind.api_version();
    let (version, found) = (
        if version.is_empty() {
            expected.as_str()
        } else {
            version
        },
        if found.is_empty() { kind.kind } else { found },
    );
    let short = version.rsplit('/').next().unwrap_or_default();
    let is_old = UNSERVED_VERSIONS
        .iter()
        .any(|(old, kinds)| *old == version && kinds.split(' ').any(|known| known == found));
    let why = if !is_old && Decoder::of(version, found).is_none() {
        not_registered(found, version)
    } else if found == kind.kind {
        return version_mismatch_error(version, &expected);
    } else {
        let internal = match kind.group.split('.').next() {
            None | Some("") => "core",
            Some(package) => package,
        };
        format!(
            "converting ({short}.{found}) to ({internal}.{}): unknown conversion",
            kind.kind
        )
    };
    StatusError::bad_request(format!(
        "{found} in version \"{short}\" cannot be handled as a {}: {why}",
        kind.kind
    ))
}

/// The versions that kube-apiserver recognizes but that are not served, with their kinds.
const UNSERVED_VERSIONS: [(&str, &str); 24] = [
    (
        "admissionregistration.k8s.io/v1beta1",
        "MutatingAdmissionPolicy MutatingAdmissionPolicyBinding MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration",
    ),
    (
        "apps/v1beta1",
        "ControllerRevision Deployment DeploymentRollback Scale StatefulSet",
    ),
    (
        "apps/v1beta2",
        "ControllerRevision DaemonSet Deployment ReplicaSet Scale StatefulSet",
    ),
    (
        "authentication.k8s.io/v1beta1",
        "SelfSubjectReview TokenReview",
    ),
    (
        "authorization.k8s.io/v1beta1",
        "LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview",
    ),
    ("batch/v1beta1", "CronJob"),
    (
        "certificates.k8s.io/v1beta1",
        "CertificateSigningRequest ClusterTrustBundle PodCertificateRequest",
    ),
    ("coordination.k8s.io/v1beta1", "Lease LeaseCandidate"),
    ("discovery.k8s.io/v1beta1", "EndpointSlice"),
    ("events.k8s.io/v1beta1", "Event"),
    (
        "extensions/v1beta1",
        "DaemonSet Deployment DeploymentRollback Ingress NetworkPolicy ReplicaSet Scale",
    ),
    (
        "flowcontrol.apiserver.k8s.io/v1beta1",
        "FlowSchema PriorityLevelConfiguration",
    ),
    (
        "flowcontrol.apiserver.k8s.io/v1beta2",
        "FlowSchema PriorityLevelConfiguration",
    ),
    (
        "flowcontrol.apiserver.k8s.io/v1beta3",
        "FlowSchema PriorityLevelConfiguration",
    ),
    (
        "networking.k8s.io/v1beta1",
        "IPAddress Ingress IngressClass ServiceCIDR",
    ),
    ("node.k8s.io/v1alpha1", "RuntimeClass"),
    ("node.k8s.io/v1beta1", "RuntimeClass"),
    ("policy/v1beta1", "Eviction PodDisruptionBudget"),
    (
        "rbac.authorization.k8s.io/v1alpha1",
        "ClusterRole ClusterRoleBinding Role RoleBinding",
    ),
    (
        "rbac.authorization.k8s.io/v1beta1",
        "ClusterRole ClusterRoleBinding Role RoleBinding",
    ),
    (
        "resource.k8s.io/v1beta1",
        "DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice",
    ),
    (
        "resource.k8s.io/v1beta2",
        "DeviceClass DeviceTaintRule ResourceClaim ResourceClaimTemplate ResourceSlice",
    ),
    ("scheduling.k8s.io/v1beta1", "PriorityClass"),
    (
        "storage.k8s.io/v1beta1",
        "CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment VolumeAttributesClass",
    ),
];

/// Returns the message for a kind that does not exist.
pub(crate) fn not_registered(kind: &str, version: &str) -> String {
    format!("no kind \"{kind}\" is registered for version \"{version}\" in scheme \"evenkeel\"")
}

/// Returns the warnings for an object in a version without a schema: every field but type and object metadata is unknown.
pub(crate) fn unknown_field_warnings(object: &Value) -> Vec<String> {
    let fields = object.as_object().into_iter().flatten();
    fields
        .filter(|(name, _)| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"))
        .map(|(name, _)| format!("unknown field \"{name}\""))
        .collect()
}

/// Returns the error for a body whose kind does not match its URL.
pub(crate) fn wrong_kind(value: &Value, found: &str, kind: &Kind) -> StatusError {
    if kind.builtin {
        return builtin_mismatch_error("", found, kind);
    }
    let mut errors = vec![evenkeel_shared::field::FieldError::invalid(
        "kind",
        &json!(found),
        &format!("must be {}", kind.kind),
    )];
    errors.extend(kind.strategy.check_mistaken(value));
    StatusError::invalid(kind.group, found, crate::object::meta::name(value), &errors)
}

/// Decodes a protobuf body. Fails with 415 if the kind has no protobuf decoder.
fn from_protobuf(text: &[u8], kind: &Kind) -> Result<Value, StatusError> {
    let Some(decoder) = kind.protobuf else {
        return Err(StatusError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml",
        ));
    };
    let opened = protobuf::open(text).map_err(|why| {
        StatusError::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): {why}",
            kind.kind
        ))
    })?;
    let named = check_type_meta(json!({}), &opened.api_version, &opened.kind, kind)?;
    let mut fields = decoder.decode(opened.raw).map_err(|why| {
        StatusError::bad_request(format!(
            "{} in version \"{}\" cannot be handled as a {}: {why}",
            kind.kind, kind.version, kind.kind
        ))
    })?;
    if let Value::Object(named) = named {
        fields.extend(named);
    }
    Ok(fields.into())
}

/// Returns the start of a body for error messages: as text if it looks like a JSON object, otherwise in hexadecimal.
fn summary(text: &[u8]) -> String {
    const LENGTH: usize = 30;
    let head = &text[..text.len().min(LENGTH)];
    let shown = match head.first() {
        None => return "<empty>".to_owned(),
        Some(b'{') => String::from_utf8_lossy(head).into_owned(),
        Some(_) => hex::encode(head),
    };
    if text.len() > LENGTH {
        format!("{shown} ...")
    } else {
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_or_version_mismatch_names_the_cause() {
        let mut kind = Kind::new("apps", "v1", "Deployment", "deployments", "deployment");
        kind.builtin = true;
        for (version, found, why) in [
            ("", "", ""),
            ("apps/v1", "Deployment", ""),
            (
                "apps/v1beta1",
                "Deployment",
                "the API version in the data (apps/v1beta1) does not match the expected API version (apps/v1)",
            ),
            (
                "apps/v3",
                "",
                "Deployment in version \"v3\" cannot be handled as a Deployment: no kind \"Deployment\" is registered for version \"apps/v3\" in scheme \"evenkeel\"",
            ),
            (
                "v1",
                "Secret",
                "Secret in version \"v1\" cannot be handled as a Deployment: converting (v1.Secret) to (apps.Deployment): unknown conversion",
            ),
            (
                "",
                "Bogus",
                "Bogus in version \"v1\" cannot be handled as a Deployment: no kind \"Bogus\" is registered for version \"apps/v1\" in scheme \"evenkeel\"",
            ),
        ] {
            let read = check_type_meta(json!({}), version, found, &kind);
            let message = read.map_or_else(|failure| failure.message, |_| String::new());
            assert_eq!(message, why, "{version} {found}");
        }
    }

    #[test]
    fn a_number_with_a_leading_zero_is_octal_as_in_kubernetes() {
        assert_eq!(as_yaml(b"defaultMode: 0644").unwrap()["defaultMode"], 420);
    }
}
