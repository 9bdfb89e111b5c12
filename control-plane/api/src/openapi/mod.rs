//! The OpenAPI documents of a server: in v3 one per group and version, made of the table of kinds when somebody asks, and
//! kept compressed.
//!
//! - [`Definitions`]: where the schemas of Kubernetes' own kinds come from
//! - [`document`]: a document of a group and version
//! - [`paths`]: what can be done with a resource
//! - [`structural`]: the schema of a definition as a document shows it
//! - [`swagger`]: the one document in v2
//! - [`cache`]: documents that were made

pub(crate) mod cache;
mod document;
mod paths;
mod structural;
mod swagger;
mod swagger_proto;

pub use crate::packed::Packed;
use crate::packed::hash;

/// The definitions that documents take their schemas from: lines of a name, a space and JSON.
pub type Definitions = Packed;

/// The name of a definition of one of Kubernetes' own kinds: `io.k8s.api.apps.v1.Deployment`.
pub(crate) fn definition_name(group: &str, version: &str, kind: &str) -> String {
    match group.split('.').next() {
        None | Some("") => format!("io.k8s.api.core.{version}.{kind}"),
        Some("apiextensions") => {
            format!("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.{version}.{kind}")
        }
        Some("apiregistration") => {
            format!("io.k8s.kube-aggregator.pkg.apis.apiregistration.{version}.{kind}")
        }
        Some(group) => format!("io.k8s.api.{group}.{version}.{kind}"),
    }
}
