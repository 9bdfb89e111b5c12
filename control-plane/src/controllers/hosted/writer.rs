//! Writes a HostedCluster through the API server. Every write is conditional on the `resourceVersion` that was read.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_hosted::reconcile::{Ledger, Part, WriteError};
use futures::{FutureExt, future::BoxFuture};
use serde_json::Value;

/// Writes through the in-process API client.
pub struct ApiLedger {
    pub client: Client,
    pub kind: Arc<Kind>,
    /// The object as last written.
    pub left: Option<Value>,
}

impl Ledger for ApiLedger {
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: Part,
    ) -> BoxFuture<'a, Result<Value, WriteError>> {
        async move {
            let object = object.clone();
            let written = match part {
                Part::Main => self.client.update(&self.kind, None, object).await,
                Part::Status => self.client.update_status(&self.kind, None, object).await,
            };
            match written {
                Ok(stored) => {
                    self.left = Some(stored.clone());
                    Ok(stored)
                }
                Err(failure) if matches!(failure.code.as_u16(), 404 | 409) => {
                    Err(WriteError::Overtaken)
                }
                Err(failure) => Err(WriteError::Failed(failure.message)),
            }
        }
        .boxed()
    }
}
