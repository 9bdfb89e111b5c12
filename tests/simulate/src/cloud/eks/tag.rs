//! Tags of simulated EKS clusters and node groups, addressed by ARN.

use http::Method;
use serde_json::{Value, json};

use super::{CloudResponse, Context, Eks, HandlerResult, set};
use crate::cloud::document::escaped;

impl Eks {
    pub(super) fn tags(&mut self, context: Context<'_>, arn: &str) -> HandlerResult {
        let none =
            || CloudResponse::error(404, "NotFoundException", "there is nothing with this ARN");
        let document = self.by_arn(arn).ok_or_else(none)?;
        match context.call.method {
            Method::GET => return Ok(CloudResponse::json(&json!({"tags": document["tags"]}))),
            Method::POST => {
                let body = context.call.json();
                for (key, value) in body["tags"].as_object().into_iter().flatten() {
                    set(document, &format!("/tags/{}", escaped(key)), value);
                }
            }
            Method::DELETE => {
                let keys = context
                    .call
                    .query
                    .iter()
                    .filter(|(name, _)| name == "tagKeys");
                for (_, key) in keys {
                    set(document, &format!("/tags/{}", escaped(key)), &Value::Null);
                }
            }
            _ => {
                return Err(CloudResponse::error(
                    404,
                    "UnknownOperationException",
                    "no such operation here",
                ));
            }
        }
        Ok(CloudResponse::json(&json!({})))
    }

    fn by_arn(&mut self, arn: &str) -> Option<&mut Value> {
        let clusters = self.clusters.values_mut();
        let mut resources = clusters.flat_map(|cluster| {
            std::iter::once(&mut cluster.resource).chain(cluster.groups.values_mut())
        });
        let found = resources.find(|resource| {
            resource.document["arn"] == arn || resource.document["nodegroupArn"] == arn
        });
        found.map(|resource| &mut resource.document)
    }
}
