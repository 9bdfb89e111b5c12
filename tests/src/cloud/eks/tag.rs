//! Tags of simulated EKS clusters and node groups, addressed by ARN.

use http::Method;
use serde_json::{Value, json};

use super::{Answer, Context, Eks, Outcome, set};
use crate::cloud::document::escaped;

impl Eks {
    pub(super) fn tags(&mut self, context: Context<'_>, arn: &str) -> Outcome {
        let none = || Answer::error(404, "NotFoundException", "there is nothing with this ARN");
        let document = self.by_arn(arn).ok_or_else(none)?;
        match context.call.method {
            Method::GET => return Ok(Answer::json(&json!({"tags": document["tags"]}))),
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
                return Err(Answer::error(
                    404,
                    "UnknownOperationException",
                    "no such operation here",
                ));
            }
        }
        Ok(Answer::json(&json!({})))
    }

    fn by_arn(&mut self, arn: &str) -> Option<&mut Value> {
        let clusters = self.clusters.values_mut();
        let mut things = clusters.flat_map(|cluster| {
            std::iter::once(&mut cluster.thing).chain(cluster.groups.values_mut())
        });
        let found = things
            .find(|thing| thing.document["arn"] == arn || thing.document["nodegroupArn"] == arn);
        found.map(|thing| &mut thing.document)
    }
}
