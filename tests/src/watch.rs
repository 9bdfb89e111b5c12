//! Reads a watch over HTTP, event by event.

use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::Value;

use crate::wire::{Connection, WireError};

/// An open watch stream. The connection that it was opened on must outlive it.
pub struct Watch {
    body: Incoming,
    pending: Vec<u8>,
}

impl Watch {
    /// Opens a watch. `path` may have a query, but must not contain `watch=true`.
    pub async fn open(connection: &mut Connection, path: &str) -> Result<Self, WireError> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}watch=true");
        let response = connection
            .open(Method::GET, &path, "", Bytes::new())
            .await?;
        if response.status() != StatusCode::OK {
            return Err(WireError::Rejected(response.status()));
        }
        Ok(Self {
            body: response.into_body(),
            pending: Vec::new(),
        })
    }

    /// Returns the next event, `{"type": …, "object": …}`, or `None` when the watch has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Result<Option<Value>, WireError> {
        loop {
            if let Some(end) = self.pending.iter().position(|byte| *byte == b'\n') {
                let event = serde_json::from_slice(&self.pending[..end])?;
                self.pending.drain(..=end);
                return Ok(Some(event));
            }
            match self.body.frame().await {
                None => return Ok(None),
                Some(frame) => {
                    if let Ok(chunk) = frame?.into_data() {
                        self.pending.extend_from_slice(&chunk);
                    }
                }
            }
        }
    }
}
