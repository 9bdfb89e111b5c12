//! The system under test: one control plane with the embedded store, or several replicas on etcd.

use std::time::Duration;

use evenkeel_tests::{
    fleet::{
        gauge::{Gauge, ResourceUsage},
        metrics, objects,
    },
    harness::{ControlPlane, Ensemble, Timings, etcd::Etcd, eventually},
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::report::FAILOVER_TARGET;

/// Timeout for a leader to be elected.
const ELECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// The running control plane replicas and their store.
pub struct Setup {
    // Field order matters: the replicas must stop before etcd does.
    pub replicas: Vec<ControlPlane>,
    etcd: Option<Etcd>,
    /// Ready-to-Unknown transitions that killed replicas had counted; see [`unknown_transitions`](Self::unknown_transitions).
    unknown_transitions: f64,
}

/// Counter values at the start of a measurement.
pub struct Meter {
    since: Instant,
    control_planes: Vec<Gauge>,
    etcd: Vec<Gauge>,
    writes: f64,
}

/// Resource usage during a measurement.
pub struct Usage {
    pub control_planes: Vec<ResourceUsage>,
    /// The sum over all etcd members.
    pub etcd: Option<ResourceUsage>,
    /// Disk writes: fsyncs of the embedded store, or entries of etcd's Raft log.
    pub writes_per_second: f64,
}

impl Setup {
    pub async fn start(several: bool) -> Self {
        if !several {
            let one = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
            return Self {
                replicas: vec![one],
                etcd: None,
                unknown_transitions: 0.0,
            };
        }
        let ensemble = Ensemble::start(Timings::DEFAULT).await;
        ensemble.leader(ELECTION_TIMEOUT).await;
        Self {
            replicas: ensemble.replicas,
            etcd: Some(ensemble.etcd),
            unknown_transitions: 0.0,
        }
    }

    async fn writes(&self) -> f64 {
        match &self.etcd {
            None => self.replicas[0].metric(metrics::FSYNCS).await,
            Some(etcd) => etcd
                .status()
                .iter()
                .filter_map(|member| member["Status"]["raftIndex"].as_f64())
                .fold(0.0, f64::max),
        }
    }

    /// Starts a measurement.
    pub async fn meter(&mut self) -> Meter {
        let replicas = self.replicas.iter_mut();
        let members = self.etcd.iter_mut().flat_map(|etcd| &mut etcd.members);
        Meter {
            since: Instant::now(),
            control_planes: replicas
                .map(|one| Gauge::start(one.process().pid()))
                .collect(),
            etcd: members
                .map(|one| Gauge::start(one.process().pid()))
                .collect(),
            writes: self.writes().await,
        }
    }

    pub async fn read(&self, meter: &Meter) -> Usage {
        let members = meter.etcd.iter().map(Gauge::read);
        let writes = self.writes().await - meter.writes;
        Usage {
            control_planes: meter.control_planes.iter().map(Gauge::read).collect(),
            etcd: self.etcd.is_some().then(|| members.sum()),
            writes_per_second: writes / meter.since.elapsed().as_secs_f64(),
        }
    }

    /// Kills and restarts the leader. Returns the time from its start until it is ready.
    pub async fn restart(&mut self) -> Duration {
        let leader = eventually("a leader is elected", ELECTION_TIMEOUT, async || {
            for (at, replica) in self.replicas.iter().enumerate() {
                if replica.metric("evenkeel_leader").await > 0.5 {
                    return Ok(at);
                }
            }
            Err("no replica is the leader")
        });
        let leader = leader.await;
        self.unknown_transitions += self.replicas[leader]
            .metric(metrics::READY_TO_UNKNOWN)
            .await;
        if self.replicas.len() > 1 {
            // Keep the replica down while its agents fail over, because its startup would take CPU from the other replicas.
            self.replicas[leader].kill();
            sleep(FAILOVER_TARGET).await;
        }
        let begun = Instant::now();
        self.replicas[leader].restart().await;
        begun.elapsed()
    }

    /// Counts Ready-to-Unknown transitions. Uses the metric, because a busy agent's next status write overwrites the condition.
    pub async fn unknown_transitions(&self) -> f64 {
        let mut all = self.unknown_transitions;
        for replica in &self.replicas {
            all += replica.metric(metrics::READY_TO_UNKNOWN).await;
        }
        all
    }

    /// Counts the clusters that are not Ready.
    pub async fn not_ready(&self) -> usize {
        let endpoint = self.replicas[0].admin_endpoint();
        let mut connection = endpoint
            .connect()
            .await
            .unwrap_or_else(|error| panic!("failed to list clusters: {error}"));
        let (mut count, mut page) = (0, String::new());
        loop {
            let path = format!("{}?limit=500{page}", objects::CLUSTERS);
            let list = connection
                .get(&path)
                .await
                .and_then(|response| response.json())
                .unwrap_or_else(|error| panic!("failed to list clusters: {error}"));
            let clusters = list["items"].as_array().into_iter().flatten();
            count += clusters.filter(|cluster| !is_ready(cluster)).count();
            match list["metadata"]["continue"].as_str() {
                None | Some("") => return count,
                Some(token) => page = format!("&continue={token}"),
            }
        }
    }
}

fn is_ready(cluster: &Value) -> bool {
    let conditions = cluster["status"]["conditions"].as_array();
    conditions
        .into_iter()
        .flatten()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
