//! Kinds of which nothing is stored: who posts one is answered, or something is done.

use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::RequestContext;
use crate::{loopback::Client, status::Failure};

/// A request that is answered and not stored: access reviews, token requests.
pub trait Review: Send + Sync {
    /// `body` is the decoded request; the answer goes out with 201.
    fn review(&self, ctx: RequestContext, body: Value) -> BoxFuture<'_, Result<Value, Failure>>;
}

/// POST changes stored objects and stores nothing of its own: `pods/eviction`, `pods/binding`.
pub trait Deed: Send + Sync {
    /// Does what the decoded `body` asks for. `client` acts as who asks, and is refused nothing for lack of rights: the
    /// right to the deed is all that is needed.
    fn perform(
        &self,
        client: Client,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, Failure>>;
}

/// The answer of a deed that is done.
pub fn done() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201})
}
