//! The agents, in as many processes as their files need: each is a file, and a process may have so many.
//!
//! A part is this program again. It reads a [`Plan`] and then [`Stage`]s from its standard input, a line each, and writes what
//! its agents saw at the end.

use std::{
    io::{BufRead as _, Write as _},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, ChildStdin, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use evenkeel_tests::fleet::{
    agent::{Fleet, Profile, Seen, Stage, live},
    endpoint::Entrance,
    gauge::{Cost, Gauge, file_limit},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// Files that each process needs beside one per agent.
const OTHER_FILES: usize = 500;

/// So many agents are files of one process.
pub fn most_agents() -> usize {
    file_limit().map_or(usize::MAX, |limit| limit.saturating_sub(OTHER_FILES))
}

/// What agents do.
#[derive(Clone, Serialize, Deserialize)]
pub struct Plan {
    pub servers: Vec<SocketAddr>,
    /// Of one of the servers.
    pub data_dir: PathBuf,
    pub agents: usize,
    pub profile: Profile,
    /// Between two renewals of one agent.
    pub interval: Duration,
    /// Time over which the agents start.
    pub ramp: Duration,
}

/// Running parts.
pub struct Generator(Vec<Part>);

struct Part {
    process: Child,
    input: ChildStdin,
    gauge: Gauge,
}

fn tell(input: &mut ChildStdin, what: &impl Serialize) {
    let line = serde_json::to_string(what).unwrap_or_default() + "\n";
    let told = input.write_all(line.as_bytes());
    told.unwrap_or_else(|error| panic!("a part of the generator is gone: {error}"));
}

impl Generator {
    pub fn start(plan: &Plan) -> Self {
        let parts = plan.agents.div_ceil(most_agents()).max(1);
        let start = |part: usize| {
            let own = std::env::current_exe().unwrap_or_default();
            let mut process = Command::new(own)
                .args(["part", &part.to_string(), &parts.to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap_or_else(|error| panic!("cannot start a part of the generator: {error}"));
            let mut input = process.stdin.take().expect("its standard input");
            tell(&mut input, plan);
            Part {
                gauge: Gauge::start(process.id()),
                process,
                input,
            }
        };
        Self((0..parts).map(start).collect())
    }

    /// The next stage, for all.
    pub fn turn(&mut self, stage: Stage) {
        for part in &mut self.0 {
            tell(&mut part.input, &stage);
            part.gauge = Gauge::start(part.process.id());
        }
    }

    /// What they cost since the stage began.
    pub fn cost(&self) -> Cost {
        self.0.iter().map(|part| part.gauge.read()).sum()
    }

    /// Ends them, and adds up what they saw.
    pub fn end(mut self) -> Seen {
        self.turn(Stage::Over);
        let mut all = Seen::default();
        for part in self.0 {
            let output = part.process.wait_with_output();
            let seen = output.map(|output| serde_json::from_slice(&output.stdout));
            match seen {
                Ok(Ok(seen)) => all.extend(seen),
                failed => panic!("a part of the generator failed: {:?}", failed.err()),
            }
        }
        all
    }
}

/// The next line of the standard input; `None` at its end.
fn read<T: DeserializeOwned>() -> Option<T> {
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}

/// One process of it: every agent whose number leaves this rest.
pub async fn part(part: usize, parts: usize) {
    let plan: Plan = read().expect("a plan");
    let (stage, seen_stage) = watch::channel(Stage::Ramp);
    std::thread::spawn(move || {
        while let Some(next) = read() {
            stage.send_replace(next);
        }
        // Whoever started it is gone, or all was said.
        stage.send_replace(Stage::Over);
    });
    let fleet = Arc::new(Fleet {
        profile: plan.profile,
        interval: plan.interval,
        stage: seen_stage,
    });
    let entrance = Entrance::new(plan.servers, &plan.data_dir);
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for index in (part..plan.agents).step_by(parts) {
        let name = format!("load-{index:05}");
        let way = entrance.way(&name, plan.interval);
        let at = start + plan.ramp.mul_f64(index as f64 / plan.agents as f64);
        // Phases are spread whatever the ramp was: a golden-ratio sequence fills the interval evenly.
        let phase = (index as f64 * 0.618_033_988_749_895).fract();
        let (phase, fleet) = (plan.interval.mul_f64(phase), Arc::clone(&fleet));
        tasks.spawn(async move {
            tokio::time::sleep_until(at).await;
            live(fleet, way, name, index, phase).await
        });
        if index % 64 < parts {
            tokio::task::yield_now().await;
        }
    }
    let mut all = Seen::default();
    while let Some(seen) = tasks.join_next().await {
        all.extend(seen.unwrap_or_default());
    }
    println!("{}", serde_json::to_string(&all).unwrap_or_default());
}
