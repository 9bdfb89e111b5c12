//! The OpenAPI paths and operations of a resource.

use serde_json::{Map, Value, json};

use super::document::{self, reference};
use crate::kind::{Kind, KindScope, Storage, SubresourceKind};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// Returns the names of the schemas that a kind's paths reference, apart from the kind's own.
pub(super) fn definitions(kind: &Kind) -> Vec<String> {
    let mut names = ["DeleteOptions", "Patch", "Status", "ListMeta", "ObjectMeta"]
        .map(|name| format!("{META}.{name}"))
        .to_vec();
    let has_scale = kind
        .subresources
        .iter()
        .any(|subresource| matches!(subresource.kind, SubresourceKind::Scale { .. }));
    if has_scale {
        names.push("io.k8s.api.autoscaling.v1.Scale".to_owned());
    }
    names.extend(
        kind.subresources
            .iter()
            .filter_map(|subresource| match &subresource.kind {
                SubresourceKind::Action(kind) => Some(document::name(kind)),
                _ => None,
            }),
    );
    names
}

/// Adds the paths of a kind. `object` and `list` are the schema names of the kind and of its list.
pub(super) fn add(paths: &mut Map<String, Value>, kind: &Kind, object: &str, list: &str) {
    let base = if kind.group.is_empty() {
        format!("/api/{}", kind.version)
    } else {
        format!("/apis/{}/{}", kind.group, kind.version)
    };
    let namespaced = kind.scope == KindScope::Namespaced;
    let collection = if namespaced {
        format!("{base}/namespaces/{{namespace}}/{}", kind.plural)
    } else {
        format!("{base}/{}", kind.plural)
    };
    if kind.storage.is_post_only() {
        let mut path = json!({"parameters": path_parameters(namespaced, false)});
        path["post"] = operation(kind, "post", "create", object, Some(object), &WRITE);
        paths.insert(collection, path);
        return;
    }
    let is_writable = !matches!(kind.storage, Storage::Derived(_));
    let mut path = json!({"parameters": path_parameters(namespaced, false)});
    path["get"] = operation(kind, "list", "list", list, None, &LIST);
    if is_writable {
        path["post"] = operation(kind, "post", "create", object, Some(object), &WRITE);
    }
    if is_writable && kind.delete_collection {
        path["delete"] = delete_operation(kind, "deletecollection", &LIST);
    }
    paths.insert(collection.clone(), path);
    let mut path = json!({"parameters": path_parameters(namespaced, true)});
    path["get"] = operation(kind, "get", "read", object, None, &[]);
    if is_writable {
        path["put"] = operation(kind, "put", "replace", object, Some(object), &WRITE);
        path["patch"] = patch(kind, object);
        path["delete"] = delete_operation(kind, "delete", &DELETE);
    }
    paths.insert(format!("{collection}/{{name}}"), path);
    for subresource in &kind.subresources {
        if matches!(subresource.kind, SubresourceKind::Elsewhere(_)) {
            continue;
        }
        let action;
        let schema_name = match &subresource.kind {
            SubresourceKind::Scale { .. } => "io.k8s.api.autoscaling.v1.Scale",
            SubresourceKind::Action(kind) => {
                action = document::name(kind);
                &action
            }
            _ => object,
        };
        let mut path = json!({"parameters": path_parameters(namespaced, true)});
        if matches!(subresource.kind, SubresourceKind::Action(_)) {
            path["post"] = operation(
                kind,
                "post",
                "create",
                schema_name,
                Some(schema_name),
                &WRITE,
            );
        } else if matches!(subresource.kind, SubresourceKind::PutPart(_)) {
            path["put"] = operation(
                kind,
                "put",
                "replace",
                schema_name,
                Some(schema_name),
                &WRITE,
            );
        } else {
            path["get"] = operation(kind, "get", "read", schema_name, None, &[]);
            path["put"] = operation(
                kind,
                "put",
                "replace",
                schema_name,
                Some(schema_name),
                &WRITE,
            );
            path["patch"] = patch(kind, schema_name);
        }
        paths.insert(format!("{collection}/{{name}}/{}", subresource.name), path);
    }
    if namespaced {
        let mut path = json!({"parameters": path_parameters(false, false)});
        path["get"] = operation(kind, "list", "list", list, None, &LIST);
        paths.insert(format!("{base}/{}", kind.plural), path);
    }
}

/// A query parameter: name, type and description.
type Parameter = (&'static str, &'static str, &'static str);

const LIST: [Parameter; 10] = [
    (
        "allowWatchBookmarks",
        "boolean",
        "Allows BOOKMARK events, which report the progress of a watch.",
    ),
    ("continue", "string", "The token of the next page to list."),
    (
        "fieldSelector",
        "string",
        "Selects objects by their fields. Defaults to all.",
    ),
    (
        "labelSelector",
        "string",
        "Selects objects by their labels. Defaults to all.",
    ),
    (
        "limit",
        "integer",
        "The maximum number of objects per page.",
    ),
    ("resourceVersion", "string", "The revision to start from."),
    (
        "resourceVersionMatch",
        "string",
        "How resourceVersion is matched: Exact or NotOlderThan.",
    ),
    (
        "sendInitialEvents",
        "boolean",
        "Starts a watch with an ADDED event for each existing object.",
    ),
    ("timeoutSeconds", "integer", "The time limit of a watch."),
    ("watch", "boolean", "Streams changes as watch events."),
];
const WRITE: [Parameter; 3] = [
    ("dryRun", "string", "With `All`, nothing is persisted."),
    (
        "fieldManager",
        "string",
        "The manager name in managedFields.",
    ),
    (
        "fieldValidation",
        "string",
        "How to handle unknown and duplicate fields: Ignore, Warn or Strict.",
    ),
];
const PATCH: [Parameter; 4] = [
    WRITE[0],
    WRITE[1],
    WRITE[2],
    (
        "force",
        "boolean",
        "Makes a server-side apply take ownership of conflicting fields.",
    ),
];
const DELETE: [Parameter; 4] = [
    WRITE[0],
    (
        "gracePeriodSeconds",
        "integer",
        "The time in seconds that the object gets to terminate.",
    ),
    (
        "orphanDependents",
        "boolean",
        "Whether to orphan the dependents. Prefer propagationPolicy.",
    ),
    (
        "propagationPolicy",
        "string",
        "How dependents are garbage collected: Orphan, Background or Foreground.",
    ),
];

fn parameter((name, type_, description): Parameter) -> Value {
    json!({"name": name, "in": "query", "description": description, "schema": {"type": type_, "uniqueItems": true}})
}

/// Returns the parameters that all operations of a path share.
fn path_parameters(namespaced: bool, named: bool) -> Value {
    let in_path = |name: &str, description: &str| {
        json!({"name": name, "in": "path", "description": description, "required": true,
            "schema": {"type": "string", "uniqueItems": true}})
    };
    let mut parameters = Vec::new();
    if named {
        parameters.push(in_path("name", "The name of the object."));
    }
    if namespaced {
        parameters.push(in_path("namespace", "The namespace of the objects."));
    }
    parameters.push(parameter((
        "pretty",
        "string",
        "Whether to pretty-print the response.",
    )));
    parameters.into()
}

fn operation(
    kind: &Kind,
    action: &str,
    verb: &str,
    response: &str,
    body: Option<&str>,
    parameters: &[Parameter],
) -> Value {
    let mut operation = json!({
        "tags": [format!("{}_{}", kind.group.replace('.', "_"), kind.version)],
        "description": format!("{verb} {}", kind.kind),
        "operationId": format!("{verb}{}{}", kind.version, kind.kind),
        "parameters": parameters.iter().copied().map(parameter).collect::<Vec<_>>(),
        "responses": {"200": {"description": "OK", "content": {
            "application/json": {"schema": {"$ref": reference(response)}}}}},
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
    });
    if let Some(body) = body {
        operation["requestBody"] =
            json!({"content": {"*/*": {"schema": {"$ref": reference(body)}}}});
    }
    operation
}

fn patch(kind: &Kind, object: &str) -> Value {
    let mut operation = operation(kind, "patch", "patch", object, None, &PATCH);
    let mut types = vec![
        "application/apply-patch+yaml",
        "application/json-patch+json",
        "application/merge-patch+json",
    ];
    if kind.builtin {
        types.push("application/strategic-merge-patch+json");
    }
    let schema = json!({"schema": {"$ref": reference(&format!("{META}.Patch"))}});
    let content = types
        .into_iter()
        .map(|type_| (type_.to_owned(), schema.clone()))
        .collect::<Map<_, _>>();
    operation["requestBody"] = json!({"content": content});
    operation
}

fn delete_operation(kind: &Kind, action: &str, parameters: &[Parameter]) -> Value {
    let (status, options) = (format!("{META}.Status"), format!("{META}.DeleteOptions"));
    operation(kind, action, "delete", &status, Some(&options), parameters)
}
