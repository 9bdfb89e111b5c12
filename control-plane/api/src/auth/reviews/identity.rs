//! SelfSubjectReview and TokenReview.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::user_info;
use crate::{
    auth::{Authenticator, Credentials, ISSUER, chain},
    clock,
    kind::{RequestContext, Review},
    status::Failure,
};

/// The handler of SelfSubjectReview, which `kubectl auth whoami` uses.
pub(super) struct SelfReview;

impl Review for SelfReview {
    fn review(
        &self,
        ctx: RequestContext,
        mut body: Value,
    ) -> BoxFuture<'_, Result<Value, Failure>> {
        body["metadata"]["creationTimestamp"] = clock::seconds(ctx.now).into();
        body["status"] = json!({"userInfo": user_info(&ctx.user)});
        Box::pin(std::future::ready(Ok(body)))
    }
}

/// The handler of TokenReview, which authenticates a bearer token.
pub(super) struct TokenReview(pub Arc<[Arc<dyn Authenticator>]>);

impl TokenReview {
    /// Returns the review's status: the token's user, and the requested audiences that the token is valid for.
    fn status(&self, token: &str, asked: &Value) -> Value {
        let refused = json!({"user": {}, "error": "invalid bearer token"});
        let asked = asked.as_array().into_iter().flatten();
        let mut wanted: Vec<_> = asked
            .filter_map(|audience| audience.as_str().map(str::to_owned))
            .collect();
        let is_for = self.0.iter().find_map(|link| link.audiences(token));
        let is_for = is_for.unwrap_or_else(|| vec![ISSUER.to_owned()]);
        if wanted.is_empty() {
            wanted.push(ISSUER.to_owned());
        }
        wanted.retain(|audience| is_for.contains(audience));
        if wanted.is_empty() {
            return refused;
        }
        let credentials = Credentials {
            certificate: None,
            bearer: Some(token),
            audiences: &wanted,
        };
        match chain::authenticate(&self.0, &credentials) {
            Ok(user) => {
                json!({"authenticated": true, "user": user_info(&user), "audiences": wanted})
            }
            Err(_) => refused,
        }
    }
}

impl Review for TokenReview {
    fn review(
        &self,
        _ctx: RequestContext,
        mut body: Value,
    ) -> BoxFuture<'_, Result<Value, Failure>> {
        let token = body
            .pointer("/spec/token")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let answer = if token.is_empty() {
            Err(Failure::bad_request(
                "token is required for TokenReview in authentication",
            ))
        } else {
            body["status"] = self.status(token, &body["spec"]["audiences"]);
            Ok(body)
        };
        Box::pin(std::future::ready(answer))
    }
}
