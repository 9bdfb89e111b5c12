//! Reports each new Work of a simulated agent as applied and healthy, without decoding it.

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use memchr::memmem;
use serde_json::{Value, json};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use crate::wire::{Connection, WireError};

/// Returns the status that an agent reports of a Deployment with two replicas.
fn status(name: &str) -> Value {
    let time = "2026-01-01T00:00:00Z";
    let condition = |type_: &str, reason: &str, message: &str| json!({"type": type_, "status": "True", "reason": reason, "message": message, "lastTransitionTime": time, "observedGeneration": 1});
    json!({"status": {
        "conditions": [
            condition("Dispatching", "Dispatching", "Work is being dispatched to member clusters."),
            condition("Applied", "AppliedSuccessful", "Manifest has been successfully applied"),
        ],
        "manifestStatuses": [{
            "identifier": {"ordinal": 0, "group": "apps", "version": "v1", "kind": "Deployment", "resource": "deployments", "name": name},
            "health": "Healthy",
            "status": {"replicas": 2, "updatedReplicas": 2, "readyReplicas": 2, "availableReplicas": 2, "generation": 1,
                "observedGeneration": 1, "resourceTemplateGeneration": 1},
        }],
    }})
}

/// Returns the name of the Work in a watch event, if it has no status yet.
fn unreported(event: &[u8]) -> Option<&str> {
    const NAME: &[u8] = b"\"work.karmada.io/name\":\"";
    if memmem::find(event, b"\"manifestStatuses\"").is_some() {
        return None;
    }
    let rest = &event[memmem::find(event, NAME)? + NAME.len()..];
    std::str::from_utf8(&rest[..memchr::memchr(b'"', rest)?]).ok()
}

/// Reads the watch of a cluster's Works to its end, and writes the status of each. The watch is read during the writes, or its unread
/// events would fill the connection's window and no response would arrive.
pub(super) async fn report(watch: Incoming, connection: Connection, works: &str) -> WireError {
    let (found, names) = mpsc::unbounded_channel();
    tokio::select! {
        error = read(watch, &found) => error,
        error = write(connection, works, names) => error,
    }
}

async fn read(mut watch: Incoming, found: &UnboundedSender<String>) -> WireError {
    let mut pending = Vec::new();
    loop {
        match watch.frame().await {
            Some(Ok(frame)) => pending.extend(frame.data_ref().into_iter().flatten()),
            Some(Err(error)) => return error.into(),
            None => return std::io::Error::other("the watch ended").into(),
        }
        while let Some(end) = memchr::memchr(b'\n', &pending) {
            if let Some(name) = unreported(&pending[..end]) {
                // The receiver lives as long as this future.
                let _ = found.send(name.to_owned());
            }
            pending.drain(..=end);
        }
        // Ten thousand agents would otherwise each keep their largest buffer.
        pending.shrink_to_fit();
    }
}

async fn write(
    mut connection: Connection,
    works: &str,
    mut names: UnboundedReceiver<String>,
) -> WireError {
    while let Some(name) = names.recv().await {
        let (path, status) = (format!("{works}/{name}/status"), status(&name));
        // Like a real agent, this one waits while the control plane is overloaded.
        loop {
            match connection.patch(&path, &status).await {
                Ok(response) if response.code.is_success() => break,
                Ok(_) | Err(WireError::Deadline(_)) => {
                    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
                }
                Err(error) => return error,
            }
        }
    }
    std::io::Error::other("the watch ended").into()
}
