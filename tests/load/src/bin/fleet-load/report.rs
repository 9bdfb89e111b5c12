//! The benchmark's results, and their comparison with the targets.

use std::{fmt, time::Duration};

use evenkeel_tests::fleet::{
    agent::{AgentStats, Profile},
    gauge::ResourceUsage,
    latency::Summary,
};
use serde::Serialize;

/// Memory target of each control plane replica: a base amount plus an amount per agent.
const BASE_BYTES: f64 = 100e6;
const AGENT_BYTES: f64 = 60e3;
/// An agent that loses its replica must renew its lease at another one within this time.
pub const FAILOVER_TARGET: Duration = Duration::from_secs(30);

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    agents: usize,
    profile: Profile,
    interval_seconds: f64,
    measured_seconds: f64,
    absent: usize,
    renewals: Summary,
    statuses: Summary,
    errors: usize,
    first_error: Option<String>,
    pub control_planes: Vec<ResourceUsage>,
    pub etcd: Option<ResourceUsage>,
    pub generator: ResourceUsage,
    /// Disk writes: fsyncs of the embedded store, or entries of etcd's Raft log.
    pub writes_per_second: f64,
    /// Time until the killed control plane was ready again.
    pub restarted_seconds: Option<f64>,
    reconnects: usize,
    /// Time from an agent's loss of the killed control plane to its next successful lease renewal.
    away: Summary,
    /// Number of transitions from Ready to Unknown, including those during the ramp.
    pub judged_unknown: f64,
    /// Clusters that are not Ready at the end, including those whose first status write never succeeded.
    pub not_ready: usize,
    pub missed: Vec<String>,
}

impl Report {
    pub fn new(
        agents: usize,
        profile: Profile,
        interval: Duration,
        measured: Duration,
        mut stats: AgentStats,
    ) -> Self {
        Self {
            agents,
            profile,
            interval_seconds: interval.as_secs_f64(),
            measured_seconds: measured.as_secs_f64(),
            absent: agents - stats.registered,
            renewals: Summary::of(&mut stats.renewals),
            statuses: Summary::of(&mut stats.statuses),
            errors: stats.errors,
            first_error: stats.first_error,
            reconnects: stats.reconnects,
            away: Summary::of(&mut stats.away),
            ..Self::default()
        }
    }

    pub fn record_figures(&self) {
        let cores = self.control_planes.iter().map(|usage| usage.cores).sum();
        let per_second = |count: usize| count as f64 / self.measured_seconds;
        for (name, value) in [
            ("cores", cores),
            (
                "megabytes",
                self.control_planes
                    .iter()
                    .map(|usage| usage.resident_megabytes)
                    .sum(),
            ),
            ("statuses_per_second", per_second(self.statuses.count)),
            (
                "requests_per_second",
                per_second(self.statuses.count + self.renewals.count),
            ),
            ("unregistered", self.absent as f64),
            ("not_ready", self.not_ready as f64),
            ("turned_unknown", self.judged_unknown),
        ] {
            evenkeel_tests::targets::record_figure(name, value);
        }
    }

    /// Records every missed target in `missed`.
    pub fn check_targets(&mut self, p99: Option<Duration>) {
        let mut missed = Vec::new();
        let mut check = |broken: bool, text: String| {
            if broken {
                missed.push(text);
            }
        };
        let default = match self.profile {
            Profile::Busy => Duration::from_millis(250),
            Profile::Quiet | Profile::Reporting => Duration::from_millis(100),
        };
        let p99 = p99.unwrap_or(default).as_secs_f64() * 1e3;
        check(
            self.absent > 0,
            format!("{} agents did not register", self.absent),
        );
        check(self.renewals.count == 0, "no lease was renewed".into());
        for (what, summary) in [
            ("renewals", &self.renewals),
            ("status writes", &self.statuses),
        ] {
            let text = format!("p99 of {what} is {:.1} ms, target {p99} ms", summary.p99);
            check(summary.p99 > p99, text);
        }
        check(self.errors > 0, format!("{} requests failed", self.errors));
        let failover_ms = FAILOVER_TARGET.as_secs_f64() * 1e3;
        check(
            self.away.max > failover_ms,
            format!(
                "an agent did not renew its lease for {:.1} s",
                self.away.max / 1e3
            ),
        );
        check(
            self.judged_unknown > 0.0,
            format!("{} clusters turned Unknown", self.judged_unknown),
        );
        check(
            self.not_ready > 0,
            format!("{} clusters are not Ready", self.not_ready),
        );
        let allowed = (BASE_BYTES + AGENT_BYTES * self.agents as f64) / 1e6;
        for cost in &self.control_planes {
            let resident = cost.resident_megabytes;
            check(
                resident > allowed,
                format!("{resident:.0} MB resident, target {allowed:.0} MB"),
            );
        }
        self.missed = missed;
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} agents, {:?}, every {} s, measured for {} s",
            self.agents, self.profile, self.interval_seconds, self.measured_seconds
        )?;
        writeln!(f, "  lease renewals   {}", self.renewals)?;
        if self.statuses.count > 0 {
            writeln!(f, "  status writes    {}", self.statuses)?;
        }
        let first = self
            .first_error
            .iter()
            .map(|first| format!(" (first: {first})"));
        writeln!(
            f,
            "  errors           {}{}",
            self.errors,
            first.collect::<String>()
        )?;
        for cost in &self.control_planes {
            writeln!(f, "  control plane    {cost}")?;
        }
        let store = match &self.etcd {
            Some(cost) => {
                writeln!(f, "  etcd members     {cost}")?;
                "etcd log entries"
            }
            None => "fsyncs",
        };
        writeln!(
            f,
            "  writes           {:.1} {store} per second",
            self.writes_per_second
        )?;
        writeln!(f, "  load generator   {}", self.generator)?;
        if let Some(back) = self.restarted_seconds {
            writeln!(f, "  restart          ready again after {back:.1} s")?;
            writeln!(f, "  renewal gap      {}", self.away)?;
        }
        writeln!(f, "  reconnects       {}", self.reconnects)?;
        writeln!(f, "  turned Unknown   {}", self.judged_unknown)?;
        for missed in &self.missed {
            writeln!(f, "  MISSED: {missed}")?;
        }
        Ok(())
    }
}
