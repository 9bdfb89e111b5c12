//! The variable `authorizer` of admission policies, as in `authorizer.group('apps').resource('deployments').check('delete').allowed()`.
//!
//! Each step returns a map that has one more attribute, and `check` asks the server's authorizers.

use std::{collections::HashMap, sync::Arc};

use kube_cel::cel::{
    Context, ExecutionError, ResolveResult, Value, extractors::This, objects::Key,
};
use serde_json::{Value as Json, json};

use super::meter;
use crate::auth::{AUTHENTICATED, Attributes, UserInfo};

/// The cost of one check. As in kube-apiserver, an expression can afford two.
const CHECK_COST: u64 = 350_000;

/// The functions that set the attribute of their own name.
const ATTRIBUTES: [&str; 8] = [
    "path",
    "group",
    "resource",
    "subresource",
    "namespace",
    "name",
    "fieldSelector",
    "labelSelector",
];

/// Returns whether a user may make a request, and the reason.
pub(crate) type Authorize = Arc<dyn Fn(&UserInfo, &Attributes) -> (bool, String) + Send + Sync>;

pub(super) fn variable(user: &UserInfo, mut request_resource: Json) -> Json {
    request_resource["user"] = json!(user.name);
    request_resource["groups"] = json!(user.groups);
    json!({"user": user.name, "groups": user.groups, "requestResource": request_resource})
}

pub(super) fn register(context: &mut Context<'_>, authorize: Authorize) {
    for attribute in ATTRIBUTES {
        context.add_function(
            attribute,
            move |This(check): This<Value>, text: Arc<String>| {
                with_field(&check, attribute, Value::String(text))
            },
        );
    }
    context.add_function("serviceAccount", service_account);
    context.add_function(
        "check",
        move |This(check): This<Value>, verb: Arc<String>| decide(&authorize, &check, &verb),
    );
    for name in ["allowed", "reason", "errored", "error"] {
        context.add_function(name, move |This(decision): This<Value>| {
            let found = field(&decision, name).cloned();
            found.ok_or(ExecutionError::NoSuchOverload)
        });
    }
}

fn field<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    match map {
        Value::Map(map) => map.map.get(&Key::from(name)),
        _ => None,
    }
}

fn text(value: Option<&Value>) -> Option<String> {
    match value {
        Some(Value::String(text)) => Some(text.to_string()),
        _ => None,
    }
}

fn with_field(map: &Value, name: &str, value: Value) -> ResolveResult {
    let Value::Map(map) = map else {
        return Err(ExecutionError::NoSuchOverload);
    };
    let mut fields = HashMap::clone(&map.map);
    fields.insert(name.into(), value);
    Ok(fields.into())
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the interpreter passes arguments by value"
)]
fn service_account(
    This(authorizer): This<Value>,
    namespace: Arc<String>,
    name: Arc<String>,
) -> ResolveResult {
    let groups = vec![
        "system:serviceaccounts".to_owned(),
        format!("system:serviceaccounts:{namespace}"),
        AUTHENTICATED.to_owned(),
    ];
    let user = format!("system:serviceaccount:{namespace}:{name}");
    let named = with_field(&authorizer, "user", user.into())?;
    with_field(&named, "groups", groups.into())
}

fn decide(authorize: &Authorize, check: &Value, verb: &str) -> ResolveResult {
    meter::charge(CHECK_COST)?;
    let Some(Value::List(groups)) = field(check, "groups") else {
        return Err(ExecutionError::NoSuchOverload);
    };
    let attribute = |name: &str| text(field(check, name));
    let user = UserInfo {
        name: attribute("user").unwrap_or_default(),
        groups: groups.iter().filter_map(|name| text(Some(name))).collect(),
        ..UserInfo::default()
    };
    let attributes = Attributes {
        verb: verb.to_owned(),
        group: attribute("group").unwrap_or_default(),
        version: "*".to_owned(),
        resource: attribute("resource").unwrap_or_default(),
        subresource: attribute("subresource").unwrap_or_default(),
        namespace: attribute("namespace").unwrap_or_default(),
        name: attribute("name").unwrap_or_default(),
        path: attribute("path").unwrap_or_default(),
        label_selector: attribute("labelSelector"),
        field_selector: attribute("fieldSelector"),
    };
    let (is_allowed, reason) = authorize(&user, &attributes);
    let decision = HashMap::from([
        ("allowed", Value::Bool(is_allowed)),
        ("reason", reason.into()),
        ("errored", Value::Bool(false)),
        ("error", "".into()),
    ]);
    Ok(decision.into())
}
