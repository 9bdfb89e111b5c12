//! Simulated EKS add-ons.

use http::Method;
use serde_json::json;

use super::{
    CloudResponse, Cluster, Context, EksResource, HandlerResult, in_use, invalid, missing,
};

impl Cluster {
    pub(super) fn addons(&mut self, context: Context<'_>, rest: &[&str]) -> HandlerResult {
        match (&context.call.method, rest) {
            (&Method::POST, []) => {
                let body = context.call.json();
                let name = body["addonName"].as_str().unwrap_or_default();
                if name.is_empty() {
                    return Err(invalid("addonName is required"));
                }
                let token = context.token();
                if let Some(existing) = self.addons.get(name) {
                    if !token.is_empty() && existing.token == token {
                        return Ok(CloudResponse::json(&json!({"addon": existing.document})));
                    }
                    return Err(in_use("Addon already exists."));
                }
                self.check_active()?;
                let mut document = json!({
                    "addonName": name, "clusterName": self.name(), "status": "CREATING", "addonVersion": "v1.0.0-eksbuild.1",
                    "health": {"issues": []}, "createdAt": context.time(), "modifiedAt": context.time(), "tags": {},
                });
                for field in ["tags", "serviceAccountRoleArn"]
                    .into_iter()
                    .filter(|field| !body[field].is_null())
                {
                    document[field] = body[field].clone();
                }
                if !body["podIdentityAssociations"].is_null() {
                    document["podIdentityAssociations"] =
                        json!(["arn:aws:eks:::podidentityassociation/a-1"]);
                }
                let resource = EksResource {
                    document: document.clone(),
                    completes_at: Some(context.now + context.settings.group),
                    token,
                    failure: context.failure(),
                };
                self.addons.insert(name.to_owned(), resource);
                Ok(CloudResponse::json(&json!({"addon": document})))
            }
            (method, [name]) => {
                let cluster = self.name().to_owned();
                let none = || missing(&format!("No addon: {name} found in cluster: {cluster}"));
                let addon = self.addons.get_mut(*name).ok_or_else(none)?;
                if *method == Method::DELETE {
                    addon.delete(context.settings.group, context);
                }
                let mut document = addon.document.clone();
                if addon.is_active() && self.groups.is_empty() {
                    document["status"] = "DEGRADED".into();
                    document["health"]["issues"] = json!([{"code": "InsufficientNumberOfReplicas", "message": "no node can run its pods"}]);
                }
                Ok(CloudResponse::json(&json!({"addon": document})))
            }
            _ => Err(CloudResponse::error(
                404,
                "UnknownOperationException",
                "no such operation here",
            )),
        }
    }
}
