//! Load generator: runs the simulated agents in as many processes as the open file limit requires. Each agent needs a socket.
//!
//! A worker process is this program with the `part` subcommand. It reads a [`Plan`] and then [`Stage`]s from its standard
//! input, one per line, and prints the statistics of its agents when it exits.

use std::{
    io::{BufRead as _, Write as _},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, ChildStdin, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use evenkeel_tests::fleet::{
    agent::{AgentStats, Fleet, Profile, Stage, run_simulated_agent},
    endpoint::FleetConnector,
    gauge::{Gauge, ResourceUsage, file_limit},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// File descriptors that a process needs in addition to one per agent.
const OTHER_FILES: usize = 500;

/// Returns the number of agents that fit into the open file limit of one process.
pub fn max_agents_per_process() -> usize {
    file_limit().map_or(usize::MAX, |limit| limit.saturating_sub(OTHER_FILES))
}

/// Configuration of the simulated agents.
#[derive(Clone, Serialize, Deserialize)]
pub struct Plan {
    pub servers: Vec<SocketAddr>,
    /// The data directory of one of the servers.
    pub data_dir: PathBuf,
    pub agents: usize,
    pub profile: Profile,
    /// Interval between the lease renewals of one agent.
    pub interval: Duration,
    /// Time over which the agents start.
    pub ramp: Duration,
}

/// The running worker processes.
pub struct Generator(Vec<Worker>);

struct Worker {
    process: Child,
    input: ChildStdin,
    gauge: Gauge,
}

fn send_line(input: &mut ChildStdin, what: &impl Serialize) {
    let line = serde_json::to_string(what).unwrap_or_default() + "\n";
    let written = input.write_all(line.as_bytes());
    written.unwrap_or_else(|error| panic!("failed to write to a load generator worker: {error}"));
}

impl Generator {
    pub fn start(plan: &Plan) -> Self {
        let parts = plan.agents.div_ceil(max_agents_per_process()).max(1);
        let start = |part: usize| {
            let own = std::env::current_exe().unwrap_or_default();
            let mut process = Command::new(own)
                .args(["part", &part.to_string(), &parts.to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap_or_else(|error| panic!("failed to start a load generator worker: {error}"));
            let mut input = process.stdin.take().expect("standard input is piped");
            send_line(&mut input, plan);
            Worker {
                gauge: Gauge::start(process.id()),
                process,
                input,
            }
        };
        Self((0..parts).map(start).collect())
    }

    /// Switches all workers to `stage`.
    pub fn set_stage(&mut self, stage: Stage) {
        for part in &mut self.0 {
            send_line(&mut part.input, &stage);
            part.gauge = Gauge::start(part.process.id());
        }
    }

    /// Returns the workers' resource usage since the stage began.
    pub fn cost(&self) -> ResourceUsage {
        self.0.iter().map(|part| part.gauge.read()).sum()
    }

    /// Stops the workers, and returns their combined statistics.
    pub fn end(mut self) -> AgentStats {
        self.set_stage(Stage::Over);
        let mut all = AgentStats::default();
        for part in self.0 {
            let output = part.process.wait_with_output();
            let stats = output.map(|output| serde_json::from_slice(&output.stdout));
            match stats {
                Ok(Ok(stats)) => all.extend(stats),
                failed => panic!("a load generator worker failed: {:?}", failed.err()),
            }
        }
        all
    }
}

/// Parses the next line of standard input. Returns `None` at the end of input.
fn read<T: DeserializeOwned>() -> Option<T> {
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}

/// Runs one worker process, with the agents whose index modulo `parts` is `part`.
pub async fn part(part: usize, parts: usize) {
    let plan: Plan = read().expect("the first line of input is a plan");
    let (stage, stage_receiver) = watch::channel(Stage::Ramp);
    std::thread::spawn(move || {
        while let Some(next) = read() {
            stage.send_replace(next);
        }
        // Standard input is closed: the parent has exited or has sent its last stage.
        stage.send_replace(Stage::Over);
    });
    let fleet = Arc::new(Fleet {
        profile: plan.profile,
        interval: plan.interval,
        stage: stage_receiver,
    });
    let connector = FleetConnector::new(plan.servers, &plan.data_dir);
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for index in (part..plan.agents).step_by(parts) {
        let name = format!("load-{index:05}");
        let selector = connector.selector_for(&name, plan.interval);
        let at = start + plan.ramp.mul_f64(index as f64 / plan.agents as f64);
        // A golden-ratio sequence spreads the renewals evenly over the interval, independently of the ramp.
        let phase = (index as f64 * 0.618_033_988_749_895).fract();
        let (phase, fleet) = (plan.interval.mul_f64(phase), Arc::clone(&fleet));
        tasks.spawn(async move {
            tokio::time::sleep_until(at).await;
            run_simulated_agent(fleet, selector, name, index, phase).await
        });
        if index % 64 < parts {
            tokio::task::yield_now().await;
        }
    }
    let mut all = AgentStats::default();
    while let Some(stats) = tasks.join_next().await {
        all.extend(stats.unwrap_or_default());
    }
    println!("{}", serde_json::to_string(&all).unwrap_or_default());
}
