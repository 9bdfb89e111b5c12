//! Writes a HostedCluster through the API server. Every write is conditional on the `resourceVersion` that was read.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_hosted::reconcile::{ObjectPart, ObjectWriter, WriteError};
use futures::{FutureExt, future::BoxFuture};
use serde_json::Value;

/// Writes through the in-process API client.
pub struct ApiWriter {
    pub client: Client,
    pub kind: Arc<Kind>,
    /// The object as last written.
    pub last_written: Option<Value>,
}

impl ObjectWriter for ApiWriter {
    fn save<'a>(
        &'a mut self,
        object: &'a Value,
        part: ObjectPart,
    ) -> BoxFuture<'a, Result<Value, WriteError>> {
        async move {
            let object = object.clone();
            let written = match part {
                ObjectPart::Main => self.client.update(&self.kind, None, object).await,
                ObjectPart::Status => self.client.update_status(&self.kind, None, object).await,
            };
            match written {
                Ok(stored) => {
                    self.last_written = Some(stored.clone());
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
