//! API discovery: the documents at and below `/api` and `/apis` that list groups, versions and resources.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::{
    kind::{Kind, KindScope, Registry, Storage, Subresource, SubresourceKind, Table},
    request::{accept::DiscoveryFormat, path::Route},
};

/// A discovery document.
#[derive(Clone)]
pub(crate) struct Document {
    pub body: Bytes,
    pub content_type: &'static str,
    /// The ETag header value, including its quotes.
    pub etag: String,
}

/// The discovery documents of the current registry snapshot, each built on first use.
#[derive(Default)]
pub(crate) struct Cache {
    state: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    table: Option<Arc<Table>>,
    documents: Vec<(Route, DiscoveryFormat, Document)>,
}

/// The maximum number of cached documents.
const MAX_CACHED_DOCUMENTS: usize = 512;

impl Cache {
    /// Returns the document of a route, or `None` if the group or version does not exist. `host` is the address at which the
    /// client reached the server.
    pub(crate) fn document(
        &self,
        table: &Arc<Table>,
        route: &Route,
        form: DiscoveryFormat,
        host: &str,
    ) -> Option<Document> {
        let form = effective_format(route, form);
        if *route == Route::Core && form == DiscoveryFormat::Plain {
            return build_document(table, route, form, host).map(|value| encode(&value, form));
        }
        let mut state = self.state.lock();
        if state
            .table
            .as_ref()
            .is_none_or(|known| !Arc::ptr_eq(known, table))
        {
            *state = CacheState {
                table: Some(Arc::clone(table)),
                documents: Vec::new(),
            };
        }
        let known = state
            .documents
            .iter()
            .find(|(known, known_form, _)| known == route && *known_form == form);
        if let Some((_, _, document)) = known {
            return Some(document.clone());
        }
        let document = encode(&build_document(table, route, form, host)?, form);
        if state.documents.len() < MAX_CACHED_DOCUMENTS {
            state
                .documents
                .push((route.clone(), form, document.clone()));
        }
        Some(document)
    }
}

/// Adds the groups of read-only kinds to the `document` of a route.
pub(super) fn with_read_only(
    document: Option<Document>,
    kinds: Vec<Kind>,
    route: &Route,
    form: DiscoveryFormat,
) -> Option<Document> {
    fn limit_verbs(value: &mut Value) {
        match value {
            Value::Object(fields) if fields.contains_key("verbs") => {
                fields["verbs"] = json!(["get", "list"]);
            }
            Value::Object(fields) => fields.values_mut().for_each(limit_verbs),
            Value::Array(items) => items.iter_mut().for_each(limit_verbs),
            _ => {}
        }
    }
    if document.is_some() && *route != Route::Groups {
        return document;
    }
    let form = effective_format(route, form);
    let mut further = build_document(&Registry::new(kinds).table(), route, form, "")?;
    limit_verbs(&mut further);
    if let Some(document) = document {
        let field = if form == DiscoveryFormat::Plain {
            "groups"
        } else {
            "items"
        };
        let mut own: Value = serde_json::from_slice(&document.body).ok()?;
        further[field]
            .as_array_mut()?
            .splice(..0, own[field].as_array_mut()?.drain(..));
    }
    Some(encode(&further, form))
}

/// Returns the format to use: only `/api` and `/apis` have an aggregated one.
fn effective_format(route: &Route, form: DiscoveryFormat) -> DiscoveryFormat {
    match route {
        Route::Core | Route::Groups => form,
        _ => DiscoveryFormat::Plain,
    }
}

fn encode(value: &Value, form: DiscoveryFormat) -> Document {
    let body = serde_json::to_vec(value).unwrap_or_default();
    let hash = hex::encode_upper(Sha256::digest(&body));
    Document {
        body: body.into(),
        content_type: match form {
            DiscoveryFormat::Plain => "application/json",
            DiscoveryFormat::Aggregated("v2beta1") => {
                "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
            }
            DiscoveryFormat::Aggregated(_) => {
                "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
            }
        },
        etag: format!("\"{hash}\""),
    }
}

fn build_document(
    table: &Table,
    route: &Route,
    form: DiscoveryFormat,
    host: &str,
) -> Option<Value> {
    let groups = groups(table);
    match (route, form) {
        (Route::Core, DiscoveryFormat::Plain) => Some(json!({
            "kind": "APIVersions",
            "versions": versions(table, "").iter().map(|(version, _)| version).collect::<Vec<_>>(),
            "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": host}],
        })),
        (Route::Groups, DiscoveryFormat::Plain) => Some(json!({
            "kind": "APIGroupList",
            "apiVersion": "v1",
            "groups": groups.iter().map(|group| api_group(table, group, false)).collect::<Vec<_>>(),
        })),
        (Route::Core, DiscoveryFormat::Aggregated(version)) => {
            Some(aggregated(table, &[""], version))
        }
        (Route::Groups, DiscoveryFormat::Aggregated(version)) => {
            Some(aggregated(table, &groups, version))
        }
        (Route::Group(group), _) => groups
            .contains(&group.as_str())
            .then(|| api_group(table, group, true)),
        (Route::GroupVersion { group, version }, _) => resources(table, group, version),
        _ => None,
    }
}

/// Returns all groups except the core group, in the order of registration.
fn groups(table: &Table) -> Vec<&str> {
    let mut groups = Vec::new();
    for kind in &table.kinds {
        if !kind.group.is_empty() && !groups.contains(&kind.group) {
            groups.push(kind.group);
        }
    }
    groups
}

/// Returns the versions of a group with their kinds, the most stable and newest first.
fn versions<'a>(table: &'a Table, group: &str) -> Vec<(&'a str, Vec<&'a Kind>)> {
    let mut versions: Vec<(&str, Vec<&Kind>)> = Vec::new();
    for kind in table.kinds.iter().filter(|kind| kind.group == group) {
        match versions
            .iter_mut()
            .find(|(known, _)| *known == kind.version)
        {
            Some((_, kinds)) => kinds.push(kind),
            None => versions.push((kind.version, vec![kind])),
        }
    }
    versions.sort_by_key(|(version, _)| {
        std::cmp::Reverse(kube_core::Version::parse(version).priority())
    });
    for (_, kinds) in &mut versions {
        if kinds.iter().all(|kind| kind.builtin) {
            kinds.sort_by_key(|kind| kind.plural);
        }
    }
    versions
}

fn api_group(table: &Table, group: &str, with_type_meta: bool) -> Value {
    let versions = versions(table, group)
        .iter()
        .map(|(version, _)| {
            json!({"groupVersion": format!("{group}/{version}"), "version": version})
        })
        .collect::<Vec<_>>();
    let mut value = json!({
        "name": group,
        "preferredVersion": versions.first(),
        "versions": versions,
    });
    if with_type_meta {
        value["kind"] = "APIGroup".into();
        value["apiVersion"] = "v1".into();
    }
    value
}

fn resources(table: &Table, group: &str, version: &str) -> Option<Value> {
    let (_, kinds) = versions(table, group)
        .into_iter()
        .find(|(found, _)| *found == version)?;
    let mut resources = Vec::new();
    for kind in kinds {
        resources.push(resource(kind));
        for subresource in subresources(kind) {
            let mut value = json!({
                "name": format!("{}/{}", kind.plural, subresource.name),
                "singularName": "",
                "namespaced": kind.scope == KindScope::Namespaced,
                "kind": kind.kind,
                "verbs": subresource_verbs(&subresource.kind),
            });
            if let Some((group, version, other)) = response_kind(&subresource.kind) {
                if (group, version) != (kind.group, kind.version) {
                    value["group"] = group.into();
                    value["version"] = version.into();
                }
                value["kind"] = other.into();
            }
            if let SubresourceKind::Elsewhere(part) = subresource.kind {
                value["kind"] = part.options.into();
            }
            resources.push(value);
        }
    }
    if group.is_empty() {
        return Some(json!({
            "kind": "APIResourceList",
            "groupVersion": version,
            "resources": resources,
        }));
    }
    Some(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": format!("{group}/{version}"),
        "resources": resources,
    }))
}

/// Returns the subresources of a kind in discovery order. kube-apiserver sorts them only for built-in kinds.
fn subresources(kind: &Kind) -> Vec<&Subresource> {
    let mut parts = kind.subresources.iter().collect::<Vec<_>>();
    if kind.builtin {
        parts.sort_by_key(|part| part.name);
    }
    parts
}

fn with_verbs_and_aliases(kind: &Kind, mut value: Value) -> Value {
    value["verbs"] = json!(verbs(kind));
    if !kind.short_names.is_empty() {
        value["shortNames"] = json!(kind.short_names);
    }
    if !kind.categories.is_empty() {
        value["categories"] = json!(kind.categories);
    }
    value
}

fn resource(kind: &Kind) -> Value {
    let mut value = json!({
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.scope == KindScope::Namespaced,
        "kind": kind.kind,
    });
    if matches!(kind.storage, Storage::Stored) {
        let stored = match (&kind.conversion, kind.home) {
            (Some(conversion), _) if kind.home.is_none() => conversion.storage_version().to_owned(),
            // A resource that is served in two groups is stored in the older group.
            (_, Some((group, _))) => format!("{group}/v1"),
            _ => format!("{}/{}", kind.group, kind.version),
        };
        let hash = Sha256::digest(format!("{stored}/{}", kind.kind));
        value["storageVersionHash"] = STANDARD.encode(&hash[..8]).into();
    }
    with_verbs_and_aliases(kind, value)
}

/// Returns the verbs of a kind in the order of kube-apiserver, which differs between built-in and custom kinds.
fn verbs(kind: &Kind) -> Vec<&'static str> {
    let all: &[&str] = match (&kind.storage, kind.builtin) {
        (Storage::Review(_) | Storage::Deed(_), _) => &["create"],
        (Storage::Derived(virtual_resource), _) if virtual_resource.is_watched() => {
            &["get", "list", "watch"]
        }
        (Storage::Derived(_), _) => &["get", "list"],
        (Storage::Stored, true) => &[
            "create",
            "delete",
            "deletecollection",
            "get",
            "list",
            "patch",
            "update",
            "watch",
        ],
        (Storage::Stored, false) => &[
            "delete",
            "deletecollection",
            "get",
            "list",
            "patch",
            "create",
            "update",
            "watch",
        ],
    };
    all.iter()
        .copied()
        .filter(|verb| kind.delete_collection || *verb != "deletecollection")
        .collect()
}

/// Returns the group, version and kind of a subresource's response, if that is not the parent object.
fn response_kind(kind: &SubresourceKind) -> Option<(&'static str, &'static str, &'static str)> {
    match kind {
        SubresourceKind::Scale { .. } => Some(("autoscaling", "v1", "Scale")),
        SubresourceKind::Action(review) => Some((review.group, review.version, review.kind)),
        SubresourceKind::Status
        | SubresourceKind::Part(_)
        | SubresourceKind::PutPart(_)
        | SubresourceKind::Elsewhere(_) => None,
    }
}

fn subresource_verbs(kind: &SubresourceKind) -> &'static [&'static str] {
    match kind {
        SubresourceKind::Action(_) => &["create"],
        SubresourceKind::PutPart(_) => &["update"],
        SubresourceKind::Elsewhere(part) => part.verbs,
        _ => &["get", "patch", "update"],
    }
}

fn aggregated(table: &Table, groups: &[&str], version: &str) -> Value {
    let items = groups
        .iter()
        .filter_map(|group| {
            let versions = versions(table, group)
                .into_iter()
                .map(|(version, kinds)| {
                    json!({
                        "version": version,
                        "resources": kinds.into_iter().map(aggregated_resource).collect::<Vec<_>>(),
                        "freshness": "Current",
                    })
                })
                .collect::<Vec<_>>();
            let metadata = if group.is_empty() {
                json!({})
            } else {
                json!({"name": group})
            };
            (!versions.is_empty()).then(|| json!({"metadata": metadata, "versions": versions}))
        })
        .collect::<Vec<_>>();
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {},
        "items": items,
    })
}

fn aggregated_resource(kind: &Kind) -> Value {
    // kube-apiserver leaves the group and version empty for built-in kinds.
    let (group, version) = if kind.builtin {
        ("", "")
    } else {
        (kind.group, kind.version)
    };
    let own = json!({"group": group, "version": version, "kind": kind.kind});
    let scope = match kind.scope {
        KindScope::Namespaced => "Namespaced",
        KindScope::Cluster => "Cluster",
    };
    let mut value = json!({
        "resource": kind.plural,
        "responseKind": own,
        "scope": scope,
        "singularResource": kind.singular,
    });
    if !kind.subresources.is_empty() {
        value["subresources"] = subresources(kind)
            .into_iter()
            .map(|subresource| {
                let mut response = match response_kind(&subresource.kind) {
                    Some((group, version, other))
                        if (group, version) != (kind.group, kind.version) =>
                    {
                        json!({"group": group, "version": version, "kind": other})
                    }
                    Some((_, _, other)) => json!({"group": "", "version": "", "kind": other}),
                    None => own.clone(),
                };
                if let SubresourceKind::Elsewhere(part) = subresource.kind {
                    response["kind"] = part.options.into();
                }
                json!({
                    "subresource": subresource.name,
                    "responseKind": response,
                    "verbs": subresource_verbs(&subresource.kind),
                })
            })
            .collect();
    }
    with_verbs_and_aliases(kind, value)
}
