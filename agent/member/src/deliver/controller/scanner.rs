//! Decides when the member is scanned for its [holdings](super::holdings), and runs one scan or report at a time.

use std::collections::BTreeSet;

use evenkeel_shared::holdings::Holdings;
use tokio::{sync::watch, task::JoinSet, time::Instant};

use super::{
    entries::ControllerState,
    gate::Gate,
    holdings::{self, Found, RECHECK_PERIOD},
    witness::Witness,
};
use crate::{
    client::{ApiClient, RequestError},
    status::watchers::DiscoveryState,
};

/// The result of a task.
pub(crate) enum Step {
    /// The objects, and the Cluster if the scan has testified.
    Scanned(Vec<Found>, Option<Gate>),
    Published,
}

pub(crate) struct Scanner {
    member: ApiClient,
    served: watch::Receiver<DiscoveryState>,
    witness: Witness,
    pub tasks: JoinSet<Result<Step, RequestError>>,
    /// The time of the next scan of the leftovers' kinds, or of the next attempt.
    pub due: Option<Instant>,
    /// Whether the running scan is of all kinds.
    is_full: bool,
    /// The Works and the restore at the start of the running scan.
    started_with: (BTreeSet<String>, Option<String>),
    last: Holdings,
}

/// Returns whether the member can be compared with the Works. Their names tell the leftovers, but after a restore their manifests count too.
fn is_comparable(state: &ControllerState) -> bool {
    if state.listed_restore.is_some() {
        return state.knows_all_works();
    }
    state.is_synced()
}

impl Scanner {
    pub(crate) fn new(
        member: ApiClient,
        served: watch::Receiver<DiscoveryState>,
        witness: Witness,
    ) -> Self {
        Self {
            member,
            served,
            witness,
            tasks: JoinSet::new(),
            due: None,
            is_full: false,
            started_with: (BTreeSet::new(), None),
            last: Holdings::default(),
        }
    }

    /// Starts a scan if one is due.
    pub(crate) fn start(&mut self, state: &mut ControllerState) {
        let is_due = self.due.take_if(|due| *due <= Instant::now()).is_some();
        let served = self.served.borrow();
        if !self.tasks.is_empty() || !state.has_listed || !is_comparable(state) || !served.known {
            state.needs_scan |= is_due;
            return;
        }
        if !is_due && !state.needs_scan {
            return;
        }
        self.is_full |= std::mem::take(&mut state.needs_scan);
        self.due = None;
        let mut kinds = holdings::all_kinds(&served.catalogue);
        kinds.retain(|kind| {
            self.is_full
                || self
                    .last
                    .leftovers
                    .iter()
                    .any(|leftover| leftover.kind == kind.kind)
        });
        self.started_with = (
            state
                .entries
                .keys()
                .chain(state.backlog.names())
                .cloned()
                .collect(),
            state.listed_restore.clone(),
        );
        let named = (self.is_full && state.listed_restore.is_some())
            .then(|| holdings::named(state, &served.catalogue));
        let member = self.member.clone();
        let cluster = self.witness.cluster.clone();
        let witness = self.witness.clone();
        let cluster_uid = state.gate.uid.clone();
        self.tasks.spawn(async move {
            let mut found = holdings::scan(member.clone(), cluster, kinds).await?;
            let revisions = found
                .iter()
                .filter_map(|object| object.revision_from(&cluster_uid));
            let newest = revisions.max().unwrap_or(0);
            let is_remembered = newest <= witness.memory.borrow().works;
            let gate = if is_remembered {
                None
            } else {
                witness.testify(newest).await
            };
            holdings::add_released(&member, named.unwrap_or_default(), &mut found).await?;
            Ok(Step::Scanned(found, gate))
        });
    }

    /// Takes the result of a task.
    pub(crate) fn finish(&mut self, state: &mut ControllerState, step: Result<Step, RequestError>) {
        let recheck = Some(Instant::now() + RECHECK_PERIOD);
        if let Ok(Step::Scanned(_, Some(gate))) = &step
            && gate.follows(&state.gate)
        {
            state.set_gate(gate.clone());
        }
        // A member that keeps refusing to list one kind must still get the others.
        state.awaits_scan &= step.as_ref().is_err_and(|failure| failure.code().is_none());
        match step {
            // The Works have changed under the scan.
            Ok(Step::Scanned(..))
                if !is_comparable(state) || state.listed_restore != self.started_with.1 =>
            {
                state.needs_scan = true;
            }
            Ok(Step::Scanned(found, _)) => {
                let (known, restored) = std::mem::take(&mut self.started_with);

                let restored = if self.is_full {
                    restored.as_deref()
                } else {
                    None
                };
                let mut holdings =
                    holdings::compare(&found, state, &known, &self.last.leftovers, restored);
                if restored.is_some() {
                    let memory = self.witness.memory.borrow();
                    holdings.stop.clone_from(&memory.stop);
                    holdings.keepsake.clone_from(&memory.keepsake);
                }
                if self.is_full {
                    self.last = holdings;
                } else if self.last.leftovers == holdings.leftovers {
                    self.due = recheck;
                    return;
                } else {
                    self.last.leftovers = holdings.leftovers;
                }
                let control = self.witness.control.clone();
                let cluster = self.witness.cluster.clone();
                let report = holdings::publish(control, cluster, self.last.clone());
                self.tasks
                    .spawn(async { report.await.map(|()| Step::Published) });
            }
            Ok(Step::Published) => {
                self.is_full = false;
                self.due = if self.last.leftovers.is_empty() {
                    None
                } else {
                    recheck
                };
            }
            Err(failure) => {
                tracing::debug!(error = %failure, "failed to report the member's delivered objects, retrying");
                (self.is_full, self.due) = (true, recheck);
            }
        }
    }
}
