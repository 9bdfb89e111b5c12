//! Builds the kinds of a CRD, one for each served version.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::json::path::JsonPath;
use kube_core::Version;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::{
    convert::CrdConversion,
    custom::{CustomResourceStrategy, ScalePaths},
    intern::{intern_name, intern_names},
    items,
    schemas::VersionSchemas,
    text, texts,
};
use crate::{
    kind::{Cell, Column, Conversion, Kind, KindScope, Subresource, SubresourceKind},
    object::meta,
};

/// The description of the Age column, which a CRD without `additionalPrinterColumns` gets.
const AGE_DESCRIPTION: &str = "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";

/// Returns the kinds of a CRD whose names were accepted, or `None` if the limit on interned names is reached.
/// The CRD's schemas are JSON text. The caller cancels `replaced` when it replaces or unregisters the kinds.
pub(super) fn build_kinds(crd: &Value, replaced: &CancellationToken) -> Option<Vec<Kind>> {
    let spec = &crd["spec"];
    let group = text(spec, "/group");
    let versions = items(spec, "/versions");
    let all = versions
        .iter()
        .map(|version| {
            let schemas = Arc::new(VersionSchemas::new(text(
                version,
                "/schema/openAPIV3Schema",
            )));
            (format!("{group}/{}", text(version, "/name")), schemas)
        })
        .collect::<BTreeMap<_, _>>();
    let all = Arc::new(all);
    let storage = versions
        .iter()
        .find(|version| version["storage"] == true)
        .map_or_default(|version| format!("{group}/{}", text(version, "/name")));
    // A CRD with one version needs no conversion until its spec changes for the first time.
    let converts = versions.len() > 1 || crd["metadata"]["generation"] != 1;
    versions
        .iter()
        .filter(|version| version["served"] == true)
        .map(|version| {
            let served = format!("{group}/{}", text(version, "/name"));
            let has_webhook = spec["conversion"]["strategy"] == "Webhook";
            let conversion = converts.then(|| CrdConversion {
                storage: if has_webhook {
                    served.clone()
                } else {
                    storage.clone()
                },
                webhook_storage: has_webhook.then(|| storage.clone()),
                served,
                all: Arc::clone(&all),
            });
            let kind = kind(crd, version, &all, conversion)?;
            Some(Kind {
                replaced: Some(replaced.clone()),
                ..kind
            })
        })
        .collect()
}

fn kind(
    crd: &Value,
    version: &Value,
    all: &BTreeMap<String, Arc<VersionSchemas>>,
    conversion: Option<CrdConversion>,
) -> Option<Kind> {
    let names = &crd["status"]["acceptedNames"];
    let group = intern_name(text(crd, "/spec/group"))?;
    let plural = intern_name(text(names, "/plural"))?;
    let name = text(version, "/name");
    let schemas = all.get(&format!("{group}/{name}"))?;
    let (subresources, scale) = subresources(version)?;
    let selectable = items(version, "/selectableFields")
        .iter()
        .map(|field| text(field, "/jsonPath").trim_start_matches('.'))
        .collect::<Vec<_>>();
    Some(Kind {
        list_kind: Some(intern_name(text(names, "/listKind"))?),
        short_names: intern_names(&texts(names, "/shortNames"))?,
        categories: intern_names(&texts(names, "/categories"))?,
        scope: match text(crd, "/spec/scope") {
            "Cluster" => KindScope::Cluster,
            _ => KindScope::Namespaced,
        },
        columns: columns(version),
        selectable_fields: intern_names(&selectable)?,
        strategy: Arc::new(CustomResourceStrategy {
            group,
            plural,
            schemas: Arc::clone(schemas),
            has_status: version["subresources"]["status"].is_object(),
            scale,
            terminating: meta::is_terminating(crd),
        }),
        subresources,
        openapi: Some(schemas.text.clone()),
        conversion: conversion.map(|versions| Arc::new(versions) as Arc<dyn Conversion>),
        deprecation: deprecation(crd, version),
        custom: true,
        ..Kind::new(
            group,
            intern_name(name)?,
            intern_name(text(names, "/kind"))?,
            plural,
            intern_name(text(names, "/singular"))?,
        )
    })
}

fn subresources(version: &Value) -> Option<(Vec<Subresource>, Option<ScalePaths>)> {
    let mut subresources = Vec::new();
    if version["subresources"]["status"].is_object() {
        subresources.push(Subresource {
            name: "status",
            kind: SubresourceKind::Status,
        });
    }
    let scale = &version["subresources"]["scale"];
    if !scale.is_object() {
        return Some((subresources, None));
    }
    let pointer = |field: &str| {
        let path = text(scale, &format!("/{field}"));
        intern_name(&path.replace('.', "/"))
    };
    let paths = ScalePaths {
        spec_replicas: pointer("specReplicasPath")?,
        status_replicas: pointer("statusReplicasPath")?,
        label_selector: pointer("labelSelectorPath").filter(|path| !path.is_empty()),
    };
    subresources.push(Subresource {
        name: "scale",
        kind: SubresourceKind::Scale {
            spec_replicas: paths.spec_replicas,
            status_replicas: paths.status_replicas,
            label_selector: paths.label_selector,
        },
    });
    Some((subresources, Some(paths)))
}

fn columns(version: &Value) -> Vec<Column> {
    let columns = items(version, "/additionalPrinterColumns");
    if columns.is_empty() {
        return vec![Column {
            name: "Age".into(),
            type_: "date".into(),
            format: "".into(),
            priority: 0,
            description: AGE_DESCRIPTION.into(),
            cell: Cell::Age,
        }];
    }
    columns
        .iter()
        .filter_map(|column| {
            let path = text(column, "/jsonPath");
            let description = match text(column, "/description") {
                "" => format!("Custom resource definition column (in JSONPath format): {path}"),
                description => description.to_owned(),
            };
            Some(Column {
                name: text(column, "/name").to_owned().into(),
                type_: text(column, "/type").to_owned().into(),
                format: text(column, "/format").to_owned().into(),
                priority: column["priority"]
                    .as_i64()
                    .and_then(|priority| i32::try_from(priority).ok())
                    .unwrap_or_default(),
                description: description.into(),
                cell: Cell::Path(Arc::new(JsonPath::parse(path).ok()?)),
            })
        })
        .collect()
}

/// Returns the warning of a deprecated version. The default one recommends the newest version that is not deprecated.
fn deprecation(crd: &Value, version: &Value) -> Option<Arc<str>> {
    if version["deprecated"] != true {
        return None;
    }
    if let Some(warning) = version["deprecationWarning"].as_str() {
        return Some(warning.into());
    }
    let (group, kind) = (text(crd, "/spec/group"), text(crd, "/spec/names/kind"));
    let version_name = text(version, "/name");
    let replacement = items(crd, "/spec/versions")
        .iter()
        .filter(|other| other["served"] == true && other["deprecated"] != true)
        .map(|other| text(other, "/name"))
        .filter(|other| Version::parse(other).priority() > Version::parse(version_name).priority())
        .max_by_key(|other| Version::parse(other).priority());
    let instead = replacement.map_or_else(String::new, |replacement| {
        format!("; use {group}/{replacement} {kind}")
    });
    Some(format!("{group}/{version_name} {kind} is deprecated{instead}").into())
}
