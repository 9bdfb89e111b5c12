//! Content negotiation: parses the Accept header.

use http::StatusCode;
use serde_json::json;

use crate::status::Failure;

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
pub enum Shape {
    /// Complete objects.
    #[default]
    Whole,
    /// A Table, in `meta.k8s.io/v1` or `v1beta1`.
    Table(&'static str),
    /// PartialObjectMetadata, of one object or of the items of a list.
    Partial(&'static str),
}

/// The negotiated format of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Accept {
    /// JSON or YAML.
    pub encoding: Encoding,
    /// Whole objects, their metadata, or a table.
    pub shape: Shape,
}

/// The format of a discovery document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// Legacy discovery: `APIGroupList` and related kinds.
    Plain,
    /// Aggregated discovery, in this version of `apidiscovery.k8s.io`.
    Aggregated(&'static str),
}

/// The maximum number of clauses that are read from an Accept header.
const MAX_CLAUSES: usize = 32;
const AVAILABLE: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";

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
    pub fn parse(header: &str) -> Result<Self, Failure> {
        if header.trim().is_empty() {
            return Ok(Self::default());
        }
        let mut refused = false;
        for clause in clauses(header) {
            let encoding = match clause.type_ {
                "application/json" | "*/*" | "application/*" => Encoding::Json,
                "application/yaml" => Encoding::Yaml,
                _ => continue,
            };
            let in_meta = clause.get("g") == Some("meta.k8s.io");
            let shape = match (clause.get("as"), version(clause.get("v"))) {
                (None, _) => Shape::Whole,
                (Some("Table"), Some(version)) if in_meta => Shape::Table(version),
                (Some("PartialObjectMetadata" | "PartialObjectMetadataList"), Some(version))
                    if in_meta =>
                {
                    Shape::Partial(version)
                }
                _ => {
                    refused = true;
                    continue;
                }
            };
            return Ok(Self { encoding, shape });
        }
        Err(if refused {
            unacceptable()
        } else {
            unproduced()
        })
    }
}

fn unproduced() -> Failure {
    Failure::new(
        StatusCode::NOT_ACCEPTABLE,
        "NotAcceptable",
        format!("406: Not Acceptable\n\nAvailable representations: {AVAILABLE}"),
    )
    .with_details(json!({}))
}

/// Checks that the header names a supported media type or `*/*`. kube-apiserver checks this first on its built-in paths.
pub fn produced(header: &str) -> Result<(), Failure> {
    let is_known = |clause: &str| {
        let type_ = clause.split(';').next().unwrap_or_default().trim();
        type_ == "*/*" || AVAILABLE.split(", ").any(|known| known == type_)
    };
    if header.is_empty() || header.split(',').take(MAX_CLAUSES).any(is_known) {
        return Ok(());
    }
    Err(unproduced())
}

/// Returns the 406 error that lists the accepted media types, as kube-apiserver sends it for custom resources.
pub fn unacceptable() -> Failure {
    Failure::new(
        StatusCode::NOT_ACCEPTABLE,
        "NotAcceptable",
        format!("only the following media types are accepted: {AVAILABLE}"),
    )
}

impl Discovery {
    /// Parses an Accept header. An empty one accepts anything. Aggregated discovery requires `is_root` (`/api` or `/apis`).
    pub fn parse(header: &str, is_root: bool) -> Result<Self, Failure> {
        if header.trim().is_empty() {
            return Ok(Self::Plain);
        }
        // A client that accepts only YAML or protobuf gets JSON.
        let mut is_encoded = false;
        for clause in clauses(header) {
            let is_json = match clause.type_ {
                "application/json" | "application/*" | "*/*" => true,
                "application/yaml" | "application/vnd.kubernetes.protobuf" => false,
                _ => continue,
            };
            match (clause.get("g"), clause.get("v"), clause.get("as")) {
                (None, None, None) if is_json => return Ok(Self::Plain),
                (None, None, None) => is_encoded = true,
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
        if is_encoded {
            return Ok(Self::Plain);
        }
        Err(unacceptable())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts() {
        let json = |shape| Accept {
            encoding: Encoding::Json,
            shape,
        };
        let table = [
            ("", json(Shape::Whole)),
            ("*/*", json(Shape::Whole)),
            ("text/html, application/json;q=0.5", json(Shape::Whole)),
            (
                "application/vnd.kubernetes.protobuf,application/json",
                json(Shape::Whole),
            ),
            (
                "application/json;as=Table;v=v1;g=meta.k8s.io,application/json",
                json(Shape::Table("v1")),
            ),
            (
                "application/json;q=0.1, application/json;as=PartialObjectMetadata;v=v1beta1;g=meta.k8s.io",
                json(Shape::Partial("v1beta1")),
            ),
            (
                "application/yaml",
                Accept {
                    encoding: Encoding::Yaml,
                    shape: Shape::Whole,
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
    fn discovery_forms() {
        let kubectl = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        let table = [
            (kubectl, true, Some(Discovery::Aggregated("v2"))),
            (kubectl, false, Some(Discovery::Plain)),
            ("application/json, */*", true, Some(Discovery::Plain)),
            ("", true, Some(Discovery::Plain)),
            (
                "application/vnd.kubernetes.protobuf",
                true,
                Some(Discovery::Plain),
            ),
            ("application/*", false, Some(Discovery::Plain)),
            ("text/html", false, None),
            ("application/json;as=Table;v=v1;g=meta.k8s.io", false, None),
        ];
        for (header, is_root, form) in table {
            assert_eq!(Discovery::parse(header, is_root).ok(), form, "{header}");
        }
    }

    #[test]
    fn a_type_is_named_or_any_will_do() {
        for (header, is_right) in [
            ("", true),
            ("*/*;q=0.1", true),
            ("text/html, application/yaml", true),
            ("application/*", false),
            ("text/html", false),
        ] {
            assert_eq!(produced(header).is_ok(), is_right, "{header}");
        }
    }
}
