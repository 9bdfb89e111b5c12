//! Sends the requests of a client-side `kubectl apply` without kubectl, whose start takes more processor time than the server's work.

use std::{fmt::Write as _, time::Duration};

use http::{Method, Request, header};
use kube::client::Body;
use serde_json::{Value, json};

use crate::real::objects::Objects;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// About as long as kubectl takes to start. A user's objects never arrive closer together than this.
const PAUSE: Duration = Duration::from_millis(100);

/// Applies an object, and returns the warnings as kubectl prints them. Returns `None` if it is left to kubectl: for a strategic merge
/// patch, for a manifest that has not changed, and after any error.
pub async fn try_apply(objects: &Objects, namespace: &str, mut object: Value) -> Option<String> {
    tokio::time::sleep(PAUSE).await;
    let own_path = locate(objects, namespace, &mut object).await?;
    let (path, _) = own_path.rsplit_once('/')?;
    let version = object["apiVersion"].as_str()?.to_owned();
    let group = version.split_once('/').map(|(group, _)| group);
    let metadata = object.get_mut("metadata")?.as_object_mut()?;
    metadata.entry("annotations").or_insert(json!({}));
    let applied = format!("{object}\n");
    object["metadata"]["annotations"][LAST_APPLIED] = applied.as_str().into();

    let Some(current) = objects.get(&own_path).await.ok()? else {
        return send(objects, Method::POST, path, "application/json", &object).await;
    };
    let last = current["metadata"]["annotations"][LAST_APPLIED].as_str()?;
    let is_built_in = group.is_none_or(|group| !group.contains('.') || group.ends_with(".k8s.io"));
    if is_built_in || last == applied {
        return None;
    }
    delete_dropped_fields(&mut object, &serde_json::from_str(last).ok()?);
    send(
        objects,
        Method::PATCH,
        &own_path,
        "application/merge-patch+json",
        &object,
    )
    .await
}

/// Returns the path of an object by discovery. Gives the object the namespace if it needs one and has none.
pub async fn locate(objects: &Objects, namespace: &str, object: &mut Value) -> Option<String> {
    let version = object["apiVersion"].as_str()?.to_owned();
    let root = if version.contains('/') { "apis" } else { "api" };
    let mut path = format!("/{root}/{version}");
    let discovery = objects.get(&path).await.ok()??;
    let mut resources = discovery["resources"].as_array()?.iter();
    let resource = resources
        .find(|one| one["kind"] == object["kind"] && !one["name"].to_string().contains('/'))?;
    let metadata = object.get_mut("metadata")?.as_object_mut()?;
    if resource["namespaced"] == true {
        let own = metadata.entry("namespace").or_insert(namespace.into());
        write!(path, "/namespaces/{}", own.as_str()?).ok()?;
    }
    write!(path, "/{}", resource["name"].as_str()?).ok()?;
    Some(format!("{path}/{}", metadata.get("name")?.as_str()?))
}

/// Makes a merge patch delete the fields that only the last manifest had.
fn delete_dropped_fields(patch: &mut Value, last: &Value) {
    if let (Value::Object(fields), Value::Object(last)) = (patch, last) {
        for (name, before) in last {
            delete_dropped_fields(fields.entry(name).or_insert(Value::Null), before);
        }
    }
}

async fn send(
    objects: &Objects,
    method: Method,
    path: &str,
    content: &str,
    body: &Value,
) -> Option<String> {
    let request = Request::builder()
        .method(method)
        .uri(format!(
            "{path}?fieldManager=kubectl-client-side-apply&fieldValidation=Ignore"
        ))
        .header(header::CONTENT_TYPE, content)
        .body(Body::from(body.to_string().into_bytes()));
    let (response, body) = objects.0.send(request.ok()?).await.ok()?.into_parts();
    body.collect_bytes().await.ok()?;
    let mut warnings = String::new();
    for warning in response.headers.get_all(header::WARNING) {
        let quoted = warning.as_bytes().strip_prefix(b"299 - ")?;
        writeln!(
            warnings,
            "Warning: {}",
            serde_json::from_slice::<String>(quoted).ok()?
        )
        .ok()?;
    }
    response.status.is_success().then_some(warnings)
}
