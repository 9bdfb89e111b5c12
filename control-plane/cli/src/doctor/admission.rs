//! Lists the stored objects that the admission policies would deny.
//!
//! The policies run in this command, so that it also answers for a control plane that does not enforce them yet.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_api::{
    admission_policy::{self, Objects, Policies, Request},
    auth::{AUTHENTICATED, UserInfo},
};
use evenkeel_kinds::uncalled_hooks;
use evenkeel_render::{template::is_template_kind, text::full_name};
use evenkeel_shared::{names, well_known};
use serde_json::{Value, json};

use super::Report;
use crate::remote::{AdminClient, AdminClientError, text};

const SUBJECT: &str = "admission";
/// The number of objects that are named for one denial.
const MAX_NAMED: usize = 5;

/// A kind in one version.
struct Served {
    api_version: String,
    kind: String,
    plural: String,
    is_namespaced: bool,
}

fn version_path(api_version: &str) -> String {
    let root = if api_version == "v1" { "api" } else { "apis" };
    format!("/{root}/{api_version}")
}

impl Served {
    async fn list(&self, client: &AdminClient) -> Result<Vec<Value>, AdminClientError> {
        let path = format!("{}/{}", version_path(&self.api_version), self.plural);
        let with_type = |object: &Value| {
            let mut object = object.clone();
            object["apiVersion"] = self.api_version.as_str().into();
            object["kind"] = self.kind.as_str().into();
            Some(object)
        };
        client.list(&path, with_type).await
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the kinds that users can write and list.
async fn served_kinds(client: &AdminClient) -> Result<Vec<Served>, AdminClientError> {
    let groups = client.get("/apis").await?;
    let versions = items(&groups["groups"])
        .iter()
        .flat_map(|group| items(&group["versions"]));
    let versions = versions.map(|version| text(version, "/groupVersion"));
    let mut served = Vec::new();
    for api_version in versions.chain(["v1"]) {
        let listed = client.get(&version_path(api_version)).await?;
        for resource in items(&listed["resources"]) {
            let verbs = items(&resource["verbs"]);
            if verbs.contains(&json!("list")) && verbs.contains(&json!("create")) {
                served.push(Served {
                    api_version: api_version.to_owned(),
                    kind: text(resource, "/kind").to_owned(),
                    plural: text(resource, "/name").to_owned(),
                    is_namespaced: resource["namespaced"] == true,
                });
            }
        }
    }
    Ok(served)
}

/// The namespaces and the parameters, by their `apiVersion` and `kind`. The flag says whether the kind is namespaced.
#[derive(Default)]
struct Fetched(BTreeMap<[String; 2], (bool, Vec<Value>)>);

impl Objects for Fetched {
    fn is_namespaced(&self, api_version: &str, kind: &str) -> Option<bool> {
        let (is_namespaced, _) = self.0.get(&[api_version, kind].map(str::to_owned))?;
        Some(*is_namespaced)
    }

    fn find(&self, api_version: &str, kind: &str, namespace: &str, name: &str) -> Vec<Value> {
        let Some((_, objects)) = self.0.get(&[api_version, kind].map(str::to_owned)) else {
            return Vec::new();
        };
        let is_wanted = |object: &&Value| {
            text(object, "/metadata/namespace") == namespace
                && (name.is_empty() || text(object, "/metadata/name") == name)
        };
        objects.iter().filter(is_wanted).cloned().collect()
    }

    /// Each version is listed by itself, so none is converted.
    fn in_version(&self, _: &Request<'_>, _: &Value, _: &str) -> Option<Value> {
        None
    }
}

/// Returns whether only controllers and agents write an object, to which no policy applies.
fn is_written_by_fleet(group: &str, kind: &str, object: &Value) -> bool {
    let is_record = matches!(kind, "Event" | "Lease" | "CertificateSigningRequest");
    (is_record && !is_template_kind(group, kind))
        || group == "work.karmada.io"
        || names::is_reserved_namespace(text(object, "/metadata/namespace"))
        || object["metadata"]["labels"][well_known::SYSTEM_LABEL] == "true"
        || object["metadata"]["labels"]["kubernetes.io/bootstrapping"] == "rbac-defaults"
}

async fn list(client: &AdminClient, plural: &str) -> Result<Vec<Value>, AdminClientError> {
    let path = format!("/apis/{}/v1/{plural}", admission_policy::GROUP);
    client.list(&path, |object| Some(object.clone())).await
}

pub(super) async fn check(
    client: &AdminClient,
    report: &mut Report,
) -> Result<(), AdminClientError> {
    let served = served_kinds(client).await?;
    let prefix = format!("{}/", admission_policy::GROUP);
    for kind in served
        .iter()
        .filter(|kind| kind.api_version.starts_with(&prefix))
    {
        for object in kind.list(client).await? {
            let mut errors = uncalled_hooks::errors(&object);
            if kind.plural == admission_policy::POLICIES {
                errors = admission_policy::compile_errors(&object);
            }
            for error in errors {
                let name = text(&object, "/metadata/name");
                let first_line = error.message.lines().next().unwrap_or_default();
                report.warn(
                    SUBJECT,
                    &format!("{} {name}: {}: {first_line}", kind.kind, error.path),
                );
            }
        }
    }
    let bindings = list(client, admission_policy::BINDINGS).await?;
    if bindings.is_empty() {
        return Ok(());
    }
    let stored = list(client, admission_policy::POLICIES).await?;
    let denials = denials(client, &served, &stored, &bindings).await?;
    if denials.is_empty() {
        Report::pass(
            SUBJECT,
            "the admission policies would deny no stored object",
        );
    }
    for (denial, objects) in denials {
        let named: Vec<_> = objects.iter().take(MAX_NAMED).map(String::as_str).collect();
        let mut named = named.join(", ");
        if objects.len() > MAX_NAMED {
            named = format!("{named} and {} more", objects.len() - MAX_NAMED);
        }
        report.warn(
            SUBJECT,
            &format!("{named} would be refused if written again: {denial}"),
        );
    }
    Ok(())
}

/// Returns the objects whose creation or unchanged update would be denied, by the denial.
async fn denials(
    client: &AdminClient,
    served: &[Served],
    policies: &[Value],
    bindings: &[Value],
) -> Result<BTreeMap<String, BTreeSet<String>>, AdminClientError> {
    let mut fetched = Fetched::default();
    for kind in served {
        let named = json!({"apiVersion": kind.api_version, "kind": kind.kind});
        let is_parameter = policies
            .iter()
            .any(|policy| policy["spec"]["paramKind"] == named);
        if is_parameter || named == json!({"apiVersion": "v1", "kind": "Namespace"}) {
            let key = [kind.api_version.clone(), kind.kind.clone()];
            fetched
                .0
                .insert(key, (kind.is_namespaced, kind.list(client).await?));
        }
    }
    let policies = Policies::compile(policies, bindings);
    // Nobody knows who will write an object next, so this is a user without any right.
    let user = UserInfo {
        name: "evenkeel:doctor".to_owned(),
        groups: vec![AUTHENTICATED.to_owned()],
        ..UserInfo::default()
    };
    let mut denials: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for kind in served {
        let (group, version) = kind.api_version.split_once('/').unwrap_or(("", "v1"));
        if !policies.name_resource(group, &kind.plural) {
            continue;
        }
        for object in kind.list(client).await? {
            if is_written_by_fleet(group, &kind.kind, &object) {
                continue;
            }
            let create = Request {
                user: &user,
                operation: "CREATE",
                group,
                version,
                resource: &kind.plural,
                subresource: "",
                namespace: text(&object, "/metadata/namespace"),
                name: text(&object, "/metadata/name"),
                object: &object,
                old_object: &Value::Null,
                options: &json!({}),
            };
            let update = Request {
                operation: "UPDATE",
                old_object: &object,
                ..create
            };
            let denial = |request| policies.review(request, &fetched).denial;
            if let Some(denial) = denial(&update).or_else(|| denial(&create)) {
                let cause = text(&denial.details, "/causes/0/message").to_owned();
                let named = format!("{} {}", kind.kind, full_name(create.namespace, create.name));
                denials.entry(cause).or_default().insert(named);
            }
        }
    }
    Ok(denials)
}
