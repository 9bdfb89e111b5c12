//! The resources of a control plane from discovery, and the schemas of the fleet's kinds from OpenAPI.

use evenkeel_tests::harness::ControlPlane;
use serde::Deserialize;
use serde_json::Value;

/// A resource or subresource in one API version.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Resource {
    pub api_version: String,
    pub name: String,
    pub kind: String,
    pub namespaced: bool,
    pub verbs: Vec<String>,
    pub short_names: Vec<String>,
    pub categories: Vec<String>,
    /// The OpenAPI schema. It is `None` for subresources and for Kubernetes' built-in kinds.
    pub fleet_schema: Option<Value>,
}

/// Returns all resources, sorted by API version and name.
pub async fn resources(control_plane: &ControlPlane) -> Vec<Resource> {
    let get = async |path: &str| control_plane.object(path).await.unwrap();
    let mut prefixes = vec!["/api/v1".to_owned()];
    for group in get("/apis").await["groups"].as_array().unwrap() {
        for version in group["versions"].as_array().unwrap() {
            prefixes.push(format!(
                "/apis/{}",
                version["groupVersion"].as_str().unwrap()
            ));
        }
    }
    let mut resources = Vec::new();
    for prefix in prefixes {
        let list = get(&prefix).await;
        let api_version = list["groupVersion"].as_str().unwrap();
        let (group, version) = api_version.split_once('/').unwrap_or_default();
        let openapi = if group.contains('.') && !group.ends_with(".k8s.io") {
            Some(get(&format!("/openapi/v3{prefix}")).await)
        } else {
            None
        };
        for mut resource in Vec::<Resource>::deserialize(&list["resources"]).unwrap() {
            resource.api_version = api_version.into();
            if let Some(openapi) = openapi.as_ref().filter(|_| !resource.name.contains('/')) {
                let suffix = format!(".{version}.{}", resource.kind);
                let mut schemas = openapi["components"]["schemas"].as_object().unwrap().iter();
                let schema = schemas.find(|(name, _)| name.ends_with(&suffix));
                resource.fleet_schema = Some(schema.expect(&suffix).1.clone());
            }
            resources.push(resource);
        }
    }
    resources.sort_by(|a, b| (&a.api_version, &a.name).cmp(&(&b.api_version, &b.name)));
    resources
}

/// A field of an object schema.
pub struct Field<'a> {
    pub name: &'a str,
    /// The type in Go's notation, such as `[]string` or `map[string]object`.
    pub type_name: String,
    pub required: bool,
    pub description: &'a str,
    pub values: Vec<&'a str>,
    /// The schema of the field itself or, for a list or a map, of its elements.
    pub element: &'a Value,
}

/// Returns the fields of an object schema, sorted by name.
pub fn fields(schema: &Value) -> Vec<Field<'_>> {
    let required = strings(&schema["required"]);
    let mut fields = Vec::new();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let (mut element, mut type_name) = (field, String::new());
        loop {
            let (prefix, key) = match element["type"].as_str() {
                Some("array") => ("[]", "items"),
                _ if element["additionalProperties"].is_object() => {
                    ("map[string]", "additionalProperties")
                }
                _ => break,
            };
            type_name += prefix;
            element = &element[key];
        }
        let reference = element["$ref"]
            .as_str()
            .or(element["allOf"][0]["$ref"].as_str());
        type_name += match (reference, element["type"].as_str()) {
            (Some(reference), _) => reference.rsplit('.').next().unwrap(),
            (None, Some(name)) => name,
            _ if element["x-kubernetes-int-or-string"] == true => "int-or-string",
            _ => "any",
        };
        fields.push(Field {
            name,
            type_name,
            required: required.contains(&name.as_str()),
            description: field["description"].as_str().unwrap_or_default(),
            values: strings(&element["enum"]),
            element,
        });
    }
    fields.sort_by_key(|field| field.name);
    fields
}

fn strings(list: &Value) -> Vec<&str> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).collect()
}
