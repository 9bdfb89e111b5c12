//! Content negotiation: parses the Accept header.

use evenkeel_shared::outline::{self, Detail};
use http::StatusCode;
use serde_json::json;

use crate::status::StatusError;

/// The serialization format of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// `application/json`
    #[default]
    Json,
    /// `application/yaml`
    Yaml,
}

/// The representation of objects that the client requests with the `as` parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Representation {
    /// Complete objects.
    #[default]
    Whole,
    /// A Table, in `meta.k8s.io/v1` or `v1beta1`.
    Table(&'static str),
    /// PartialObjectMetadata, of one object or of the items of a list.
    Partial(&'static str),
    /// One of the forms that agents ask for.
    Reduced(Detail),
}

/// The negotiated format of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Accept {
    /// JSON or YAML.
    pub encoding: Encoding,
    /// Whole objects, their metadata, or a table.
    pub shape: Representation,
}

/// The format of a discovery document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscoveryFormat {
    /// Legacy discovery: `APIGroupList` and related kinds.
    Plain,
    /// Aggregated discovery, in this version of `apidiscovery.k8s.io`.
    Aggregated(&'static str),
}

/// The maximum number of clauses that are read from an Accept header.
const MAX_CLAUSES: usize = 32;
const MEDIA_TYPES: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";

struct Clause<'a> {
    type_: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
    quality: f32,
}

impl Clause<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.parameters
            .iter()
            .find(|(found, _)| *found == name)
            .map(|(_, value)| *value)
    }
}

/// Parses the clauses of an Accept header, sorted by descending quality.
fn clauses(header: &str) -> Vec<Clause<'_>> {
    let mut clauses = header
        .split(',')
        .take(MAX_CLAUSES)
        .map(|clause| {
            let mut parts = clause.split(';').map(str::trim);
            let type_ = parts.next().unwrap_or_default();
            let parameters = parts
                .filter_map(|part| part.split_once('='))
                .collect::<Vec<_>>();
            let quality = parameters
                .iter()
                .find(|(name, _)| *name == "q")
                .and_then(|(_, value)| value.parse().ok())
                .unwrap_or(1.0);
            Clause {
                type_,
                parameters,
                quality,
            }
        })
        .filter(|clause| !clause.type_.is_empty())
        .collect::<Vec<_>>();
    clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality));
    clauses
}

fn version(text: Option<&str>) -> Option<&'static str> {
    match text {
        Some("v1") => Some("v1"),
        Some("v1beta1") => Some("v1beta1"),
        _ => None,
    }
}

impl Accept {
    /// Parses an Accept header. Protobuf clauses are skipped, because responses are always JSON or YAML.
    pub fn parse(header: &str) -> Result<Self, StatusError> {
        if header.trim().is_empty() {
            return Ok(Self::default());
        }
        let mut unsupported_conversion = false;
        for clause in clauses(header) {
            let encoding = match clause.type_ {
                "application/json" | "*/*" | "application/*" => Encoding::Json,
                "application/yaml" => Encoding::Yaml,
                _ => continue,
            };
            let in_meta = clause.get("g") == Some("meta.k8s.io");
            let shape = match (clause.get("as"), version(clause.get("v"))) {
                (None, _) => Representation::Whole,
                (Some("Table"), Some(version)) if in_meta => Representation::Table(version),
                (Some("PartialObjectMetadata" | "PartialObjectMetadataList"), Some(version))
                    if in_meta =>
                {
                    Representation::Partial(version)
                }
                (Some(name), _)
                    if encoding == Encoding::Json
                        && clause.get("g") == Some(outline::GROUP)
                        && let Some(detail) = Detail::parse(name) =>
                {
                    Representation::Reduced(detail)
                }
                _ => {
                    unsupported_conversion = true;
                    continue;
                }
            };
            return Ok(Self { encoding, shape });
        }
        Err(if unsupported_conversion {
            not_acceptable_error()
        } else {
            no_representation_error()
        })
    }
}

fn no_representation_error() -> StatusError {
    StatusError::new(
        StatusCode::NOT_ACCEPTABLE,
        "NotAcceptable",
        format!("406: Not Acceptable\n\nAvailable representations: {MEDIA_TYPES}"),
    )
    .with_details(json!({}))
}

/// Checks that the header names a supported media type or `*/*`. kube-apiserver checks this first on its built-in paths.
pub(crate) fn check_media_type(header: &str) -> Result<(), StatusError> {
    let is_known = |clause: &str| {
        let type_ = clause.split(';').next().unwrap_or_default().trim();
        type_ == "*/*" || MEDIA_TYPES.split(", ").any(|known| known == type_)
    };
    if header.is_empty() || header.split(',').take(MAX_CLAUSES).any(is_known) {
        return Ok(());
    }
    Err(no_representation_error())
}

/// Returns the 406 error that lists the accepted media types, as kube-apiserver sends it for custom resources.
pub(crate) fn not_acceptable_error() -> StatusError {
    StatusError::new(
        StatusCode::NOT_ACCEPTABLE,
        "NotAcceptable",
        format!("only the following media types are accepted: {MEDIA_TYPES}"),
    )
}

impl DiscoveryFormat {
    /// Parses an Accept header. An empty one accepts anything. Aggregated discovery requires `is_root` (`/api` or `/apis`).
    pub(crate) fn parse(header: &str, is_root: bool) -> Result<Self, StatusError> {
        if header.trim().is_empty() {
            return Ok(Self::Plain);
        }
        // A client that accepts only YAML or protobuf gets JSON.
        let mut accepts_other_encoding = false;
        for clause in clauses(header) {
            let is_json = match clause.type_ {
                "application/json" | "application/*" | "*/*" => true,
                "application/yaml" | "application/vnd.kubernetes.protobuf" => false,
                _ => continue,
            };
            match (clause.get("g"), clause.get("v"), clause.get("as")) {
                (None, None, None) if is_json => return Ok(Self::Plain),
                (None, None, None) => accepts_other_encoding = true,
                (Some("apidiscovery.k8s.io"), Some(version), Some("APIGroupDiscoveryList"))
                    if is_root && is_json =>
                {
                    match version {
                        "v2" => return Ok(Self::Aggregated("v2")),
                        "v2beta1" => return Ok(Self::Aggregated("v2beta1")),
                        _ => {}
                    }
                }
                _ => {}
            }
        }
        if accepts_other_encoding {
            return Ok(Self::Plain);
        }
        Err(not_acceptable_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_accept_headers() {
        let json = |shape| Accept {
            encoding: Encoding::Json,
            shape,
        };
        let table = [
            ("", json(Representation::Whole)),
            ("*/*", json(Representation::Whole)),
            (
                "text/html, application/json;q=0.5",
                json(Representation::Whole),
            ),
            (
                "application/vnd.kubernetes.protobuf,application/json",
                json(Representation::Whole),
            ),
            (
                "application/json;as=Table;v=v1;g=meta.k8s.io,application/json",
                json(Representation::Table("v1")),
            ),
            (
                "application/json;q=0.1, application/json;as=PartialObjectMetadata;v=v1beta1;g=meta.k8s.io",
                json(Representation::Partial("v1beta1")),
            ),
            (
                "application/yaml",
                Accept {
                    encoding: Encoding::Yaml,
                    shape: Representation::Whole,
                },
            ),
        ];
        for (header, want) in table {
            assert_eq!(Accept::parse(header), Ok(want), "{header}");
        }
        for header in [
            "text/html",
            "application/vnd.kubernetes.protobuf",
            "application/json;as=Bogus;v=v1;g=meta.k8s.io",
        ] {
            assert_eq!(
                Accept::parse(header).unwrap_err().code,
                StatusCode::NOT_ACCEPTABLE,
                "{header}"
            );
        }
    }

    #[test]
    fn negotiates_discovery_format() {
        let kubectl = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        let table = [
            (kubectl, true, Some(DiscoveryFormat::Aggregated("v2"))),
            (kubectl, false, Some(DiscoveryFormat::Plain)),
            ("application/json, */*", true, Some(DiscoveryFormat::Plain)),
            ("", true, Some(DiscoveryFormat::Plain)),
            (
                "application/vnd.kubernetes.protobuf",
                true,
                Some(DiscoveryFormat::Plain),
            ),
            ("application/*", false, Some(DiscoveryFormat::Plain)),
            ("text/html", false, None),
            ("application/json;as=Table;v=v1;g=meta.k8s.io", false, None),
        ];
        for (header, is_root, form) in table {
            assert_eq!(
                DiscoveryFormat::parse(header, is_root).ok(),
                form,
                "{header}"
            );
        }
    }

    #[test]
    fn builtin_paths_require_a_supported_media_type() {
        for (header, is_accepted) in [
            ("", true),
            ("*/*;q=0.1", true),
            ("text/html, application/yaml", true),
            ("application/*", false),
            ("text/html", false),
        ] {
            assert_eq!(check_media_type(header).is_ok(), is_accepted, "{header}");
        }
    }
}
