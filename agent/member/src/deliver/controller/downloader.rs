//! Sends the requests for the Works of the [backlog](super::backlog), and repeats those that fail.

use std::{collections::HashMap, time::Duration};

use evenkeel_shared::outline::Detail;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::Instant,
};

use super::{
    backlog::{Fetch, Lack},
    entries::ControllerState,
    work_watch::{ReceivedWork, works_path},
};
use crate::{
    backoff::Backoff,
    client::{ApiClient, Download, RequestError},
    watcher::escape,
};

const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// The end of one request.
pub(super) struct Fetched {
    name: String,
    download: Download,
    result: Result<ReceivedWork, RequestError>,
}

pub(super) struct Downloader {
    control: ApiClient,
    works_path: String,
    pub tasks: JoinSet<Fetched>,
    /// The running downloads of workloads.
    workloads: HashMap<String, AbortHandle>,
    /// What has arrived of the workloads whose download broke off.
    partial: HashMap<String, Download>,
    /// The Works that are asked for again at `retry_at`.
    failed: Vec<String>,
    pub retry_at: Option<Instant>,
    /// Whether the other requests wait until then too, because they would fail in the same way.
    is_paused: bool,
    backoff: Backoff,
}

impl Downloader {
    pub(super) fn new(control: ApiClient, cluster: &str) -> Self {
        Self {
            control,
            works_path: works_path(cluster),
            tasks: JoinSet::new(),
            workloads: HashMap::new(),
            partial: HashMap::new(),
            failed: Vec::new(),
            retry_at: None,
            is_paused: false,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        }
    }

    /// Starts the requests that have a lane.
    pub(super) fn start(&mut self, state: &mut ControllerState) {
        // The download of a Work that was deleted would keep the link busy for minutes.
        self.workloads.retain(|name, task| {
            let is_awaited = state.backlog.contains(name);
            if !is_awaited {
                task.abort();
                state.backlog.finish(name);
            }
            is_awaited
        });
        if self.retry_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.is_paused = false;
            self.partial.retain(|name, _| state.backlog.contains(name));
            for name in self.failed.drain(..) {
                state.backlog.requeue(&name);
            }
        }
        while !self.is_paused
            && let Some(fetch) = state.backlog.start()
        {
            let control = self.control.clone();
            let store = state.store.clone();
            let path = format!("{}/{}", self.works_path, escape(&fetch.name));
            let mut download = self.partial.remove(&fetch.name).unwrap_or_default();
            let Fetch { lack, name, .. } = fetch;
            let fetched_name = name.clone();
            let task = self.tasks.spawn(async move {
                if store.is_congested() {
                    store.flush().await;
                }
                let result = match lack {
                    Lack::Outline => control.get_reduced(&path, Detail::Outline).await,
                    Lack::Workload => download.resume(&control, &path).await,
                };
                Fetched {
                    name: fetched_name,
                    download,
                    result,
                }
            });
            if lack == Lack::Workload {
                self.workloads.insert(name, task);
            }
        }
    }

    pub(super) fn finish(&mut self, state: &mut ControllerState, fetched: Fetched) {
        let name = fetched.name;
        self.workloads.remove(&name);
        state.backlog.finish(&name);
        // Meanwhile, the watch may have brought the Work, or its deletion.
        let Some(awaited) = state.backlog.version(&name) else {
            return;
        };
        match fetched.result {
            Ok(work) if work.version() >= awaited => {
                self.backoff.reset();
                return state.receive(work);
            }
            Ok(work) => state.receive_superseded(work),
            Err(failure) => {
                tracing::debug!(work = name, error = %failure, "failed to download a Work, retrying");
                self.is_paused |= failure.is_passing();
            }
        }
        self.partial.insert(name.clone(), fetched.download);
        self.failed.push(name);
        if self.retry_at.is_none() {
            self.retry_at = Some(Instant::now() + self.backoff.wait());
        }
    }
}
