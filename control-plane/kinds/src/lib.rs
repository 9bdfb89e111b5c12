//! The resource kinds that the control plane serves: Kubernetes' built-in kinds (most are stored only as resource templates for
//! propagation) and the multi-cluster kinds of Karmada and Evenkeel.
//!
//! Each API group has a module that returns its [`Kind`]s with their table columns, defaults and validation. No module here
//! reads a clock, and only approvals and the pod `binding` and `eviction` subresources do I/O, through the loopback client.
//!
//! - `builtin`: Kubernetes' kinds, with kube-apiserver's defaults, validation messages and warnings
//! - [`fleet`](mod@fleet): Karmada's and Evenkeel's kinds
//! - `field_errors`, `validation`: field paths, error lists, and checks that several kinds share
//! - `json`, `print`, `column`: JSON accessors, and the cells and columns of `kubectl get`
//! - [`schema`]: merge schemas for strategic merge patch and server-side apply
//! - [`attributes`](mod@attributes): fast extraction of labels and selectable fields from stored objects

#![warn(unreachable_pub)]

mod builtin;
mod column;
mod field_errors;
pub mod fleet;
mod json;
mod print;
pub mod schema;
pub mod uncalled_hooks;
mod validation;

pub use builtin::kubernetes;
use evenkeel_api::{
    kind::{Kind, Subresource, SubresourceKind},
    openapi::Definitions,
    protobuf::Decoder,
    schema::TypeRef,
};
use evenkeel_store::AttributeExtractor;
pub use fleet::{autoscaling::metrics_reports, gates::inquiries};
pub use fleet::{
    explanation::kinds as explanations, inventory::decisions, kinds as fleet,
    simulation::kind as simulations,
};

/// Attaches the protobuf decoder and the merge schema to a built-in kind.
fn with_schema(kind: Kind) -> Kind {
    let message = Decoder::of(&kind.api_version(), kind.kind);
    Kind {
        schema: schema::of(&kind).or_else(|| message.and_then(TypeRef::of_message)),
        protobuf: message,
        ..kind
    }
}

/// Returns the ServiceAccount kind with `tokens` as its TokenRequest subresource.
pub fn service_accounts(tokens: Subresource) -> Kind {
    with_schema(Kind {
        subresources: vec![tokens],
        ..builtin::core::service_account()
    })
}

/// Returns the OpenAPI schemas of the built-in kinds.
pub fn definitions() -> Definitions {
    Definitions::of_program(include_bytes!(concat!(env!("OUT_DIR"), "/openapi.txt.gz")))
}

/// Returns the function with which the store extracts labels and selectable fields from objects of these kinds.
pub fn attributes() -> AttributeExtractor {
    let kinds = kubernetes().into_iter().chain(fleet()).collect::<Vec<_>>();
    evenkeel_api::attributes_of(&kinds)
}

/// Returns a built-in kind with an Age column and, by default, no `metadata.generation`.
fn builtin(
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
) -> Kind {
    Kind {
        builtin: true,
        generation: false,
        columns: vec![column::age()],
        ..Kind::new(group, version, kind, plural, singular)
    }
}

/// Returns the status subresource.
fn status() -> Subresource {
    Subresource {
        name: "status",
        kind: SubresourceKind::Status,
    }
}

#[cfg(test)]
mod tests;
