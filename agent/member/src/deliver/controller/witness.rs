//! The agent as a [witness](evenkeel_shared::witness) of the control plane's store.

use std::time::Duration;

use evenkeel_shared::witness::{Memory, PATH, Receipt, RememberedStop, Testimony};
use tokio::sync::watch;

use super::gate::Gate;
use crate::client::{ApiClient, RequestError};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Tells the control plane what the agent has seen. Clones share the memory.
#[derive(Clone)]
pub(crate) struct Witness {
    pub control: ApiClient,
    pub cluster: String,
    pub memory: watch::Sender<Memory>,
}

/// Repeats a request until it is answered. Returns `None` if it is refused.
async fn answer<T, F: Future<Output = Result<T, RequestError>>>(
    request: impl Fn() -> F,
) -> Option<T> {
    loop {
        match request().await {
            Ok(answer) => return Some(answer),
            Err(failure) if failure.is_passing() => tokio::time::sleep(RETRY_DELAY).await,
            Err(_) => return None,
        }
    }
}

impl Witness {
    /// Remembers the revision of a Work that the agent is about to act on.
    pub(crate) fn see_work(&self, revision: u64) {
        self.memory.send_if_modified(|memory| {
            let is_newer = revision > memory.works;
            memory.works = memory.works.max(revision);
            is_newer
        });
    }

    /// Testifies to the remembered revisions and to a further one. Returns the Cluster as it is afterwards, which the watch may not have
    /// delivered yet.
    pub(crate) async fn testify(self, further: u64) -> Option<Gate> {
        let testimony = {
            let memory = self.memory.borrow();
            Testimony {
                store: memory.store.clone(),
                revisions: vec![memory.works, memory.cluster, further],
                keepsake_version: memory.keepsake_version.clone(),
            }
        };
        let receipt: Option<Receipt> = answer(|| self.control.create(PATH, &testimony)).await;
        let path = format!(
            "/apis/cluster.karmada.io/v1alpha1/clusters/{}",
            self.cluster
        );
        let gate = Gate::of(&answer(|| self.control.get(&path)).await?);
        // After a restore, the report has yet to return what the store has lost.
        if let Some(receipt) = receipt
            && gate.restored.is_none()
        {
            self.memory
                .send_if_modified(|memory| remember(memory, &gate, receipt));
        }
        Some(gate)
    }
}

/// Returns whether the memory has changed.
fn remember(memory: &mut Memory, gate: &Gate, receipt: Receipt) -> bool {
    let before = memory.clone();
    if memory.store != receipt.store {
        // The revisions are those of another control plane, unless this is the first receipt.
        if !memory.store.is_empty() {
            memory.works = 0;
            memory.cluster = 0;
        }
        memory.store = receipt.store;
    }
    if let Some(keepsake) = receipt.keepsake {
        memory.keepsake = keepsake;
        memory.keepsake_version = receipt.keepsake_version;
        memory.cluster = gate.version;
    }
    if memory.stop.as_ref().map(|stop| &stop.annotation) != gate.stop.as_ref() {
        memory.stop = gate.stop.clone().map(|annotation| RememberedStop {
            annotation,
            revision: gate.version,
        });
        memory.cluster = gate.version;
    }
    *memory != before
}
