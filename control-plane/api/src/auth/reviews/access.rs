//! SubjectAccessReview, its self and local variants, and SelfSubjectRulesReview.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{AUTHORIZATION, invalid, rules};
use crate::{
    auth::{Attributes, Authorizer, UserInfo, chain},
    kind::{RequestContext, Review},
    status::StatusError,
};

/// The variant of an access review, which determines the user that is checked.
pub(super) enum ReviewVariant {
    /// SelfSubjectAccessReview checks the requesting user.
    SelfSubject,
    /// SubjectAccessReview checks the user in the spec.
    Subject,
    /// LocalSubjectAccessReview checks the user in the spec, in the request's namespace only.
    LocalSubject,
}

pub(super) struct AccessReview {
    pub variant: ReviewVariant,
    pub chain: Arc<[Arc<dyn Authorizer>]>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    resource_attributes: Option<ResourceAttributes>,
    non_resource_attributes: Option<NonResourceAttributes>,
    user: Option<String>,
    groups: Option<Vec<String>>,
    uid: Option<String>,
    extra: Option<BTreeMap<String, Vec<String>>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ResourceAttributes {
    namespace: String,
    verb: String,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NonResourceAttributes {
    path: String,
    verb: String,
}

impl AccessReview {
    fn evaluate(&self, ctx: &RequestContext, mut body: Value) -> Result<Value, StatusError> {
        let spec: Spec = match body.get("spec") {
            None | Some(Value::Null) => Spec::default(),
            Some(spec) => Spec::deserialize(spec)
                .map_err(|error| StatusError::bad_request(format!("spec: {error}")))?,
        };
        if let (ReviewVariant::LocalSubject, Some(namespace)) = (&self.variant, &ctx.namespace)
            && let Some(body_namespace) = body["metadata"]["namespace"].as_str()
            && !body_namespace.is_empty()
            && body_namespace != namespace.as_str()
        {
            return Err(StatusError::bad_request(
                "the namespace of the provided object does not match the namespace sent on the request",
            ));
        }
        let errors = rules::validate_review(&self.variant, &body, ctx.namespace.as_deref());
        if !errors.is_empty() {
            return Err(invalid(AUTHORIZATION, &errors));
        }
        let (user, attributes) = (self.user(ctx, &spec), attributes(&spec));
        if let (ReviewVariant::LocalSubject, Some(namespace)) = (&self.variant, &ctx.namespace) {
            body["metadata"]["namespace"] = namespace.as_str().into();
        }
        let result = chain::review(&self.chain, &user, &attributes);
        let mut status = Map::new();
        status.insert("allowed".into(), result.allowed.into());
        if result.denied {
            status.insert("denied".into(), true.into());
        }
        if !result.reason.is_empty() {
            status.insert("reason".into(), result.reason.into());
        }
        body["status"] = status.into();
        Ok(body)
    }

    fn user(&self, ctx: &RequestContext, spec: &Spec) -> UserInfo {
        if matches!(self.variant, ReviewVariant::SelfSubject) {
            return (*ctx.user).clone();
        }
        UserInfo {
            name: spec.user.clone().unwrap_or_default(),
            uid: spec.uid.clone().unwrap_or_default(),
            groups: spec.groups.clone().unwrap_or_default(),
            extra: spec.extra.clone().unwrap_or_default(),
        }
    }
}

fn attributes(spec: &Spec) -> Attributes {
    if let Some(resource) = &spec.resource_attributes {
        return Attributes {
            verb: resource.verb.clone(),
            group: resource.group.clone(),
            version: resource.version.clone(),
            resource: resource.resource.clone(),
            subresource: resource.subresource.clone(),
            namespace: resource.namespace.clone(),
            name: resource.name.clone(),
            ..Attributes::default()
        };
    }
    let path = spec.non_resource_attributes.as_ref();
    Attributes {
        verb: path.map_or_default(|path| path.verb.clone()),
        path: path.map_or_default(|path| path.path.clone()),
        ..Attributes::default()
    }
}

impl Review for AccessReview {
    fn review(
        &self,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        Box::pin(std::future::ready(self.evaluate(&ctx, body)))
    }
}

/// The handler of SelfSubjectRulesReview.
pub(super) struct RulesReview(pub Arc<[Arc<dyn Authorizer>]>);

impl RulesReview {
    fn evaluate(&self, ctx: &RequestContext, mut body: Value) -> Result<Value, StatusError> {
        let namespace = body
            .pointer("/spec/namespace")
            .and_then(Value::as_str)
            .filter(|namespace| !namespace.is_empty())
            .ok_or_else(|| StatusError::bad_request("no namespace on request"))?;
        let (mut resource_rules, mut path_rules, mut incomplete) =
            (Vec::new(), Vec::new(), Vec::new());
        for authorizer in self.0.iter() {
            let rules = authorizer.rules(&ctx.user, namespace);
            incomplete.extend(rules.incomplete);
            for rule in rules.rules {
                if rule.non_resource_urls.is_empty() {
                    resource_rules.push(json!(rule));
                } else {
                    path_rules.push(
                        json!({"verbs": rule.verbs, "nonResourceURLs": rule.non_resource_urls}),
                    );
                }
            }
        }
        // kube-apiserver returns only the status.
        body["metadata"] = json!({});
        body["spec"] = json!({});
        body["status"] = json!({
            "resourceRules": resource_rules,
            "nonResourceRules": path_rules,
            "incomplete": !incomplete.is_empty(),
        });
        if !incomplete.is_empty() {
            body["status"]["evaluationError"] = incomplete.join("; ").into();
        }
        Ok(body)
    }
}

impl Review for RulesReview {
    fn review(
        &self,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        Box::pin(std::future::ready(self.evaluate(&ctx, body)))
    }
}
