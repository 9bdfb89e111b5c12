//! POST-only kinds that are never stored: reviews, which compute a response, and actions, which change other objects.

use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::RequestContext;
use crate::{loopback::Client, status::StatusError};

/// The handler of a kind whose response is computed and not stored, such as an access review or a token request.
pub trait Review: Send + Sync {
    /// Computes the response, which is sent with status 201. `body` is the decoded request.
    fn review(&self, ctx: RequestContext, body: Value)
    -> BoxFuture<'_, Result<Value, StatusError>>;
}

/// The handler of a POST that changes other objects and stores nothing itself, such as `pods/eviction` or `pods/binding`.
pub trait ActionHandler: Send + Sync {
    /// Performs the action that the decoded `body` requests. `client` acts as the requesting user but bypasses authorization:
    /// the permission for the action itself is sufficient.
    fn perform(
        &self,
        client: Client,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, StatusError>>;
}

/// Returns the `Success` Status with which a completed action responds.
pub fn success_status() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201})
}
