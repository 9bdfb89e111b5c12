//! Plays many seeds, and tells known violations from new ones.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt as _;
use tokio::time::Instant;

use crate::{
    checker::{Rule, Violation},
    history::{
        History, Time,
        generate::{self, Driver},
    },
    known::{self, Known},
    play::Outcome,
    shrink::shrink,
    worker,
};

/// What a number of histories have shown.
pub struct Campaign {
    pub known: Vec<Known>,
    /// The seeds that have shown each known violation.
    pub seen: Vec<Vec<u64>>,
    /// The new violations of each rule, with their seeds.
    new: BTreeMap<Rule, Vec<(u64, Violation)>>,
    errors: usize,
    histories: usize,
    simulated: Time,
    start: Instant,
}

impl Campaign {
    pub fn new() -> Result<Self, String> {
        let known = known::load()?;
        Ok(Self {
            seen: vec![Vec::new(); known.len()],
            known,
            new: BTreeMap::new(),
            errors: 0,
            histories: 0,
            simulated: 0,
            start: Instant::now(),
        })
    }

    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Simulates seeds on all processors, until they or the time have run out.
    pub async fn simulate(&mut self, seeds: impl Iterator<Item = u64>, time: Duration) {
        let start = self.start;
        let seeds = futures::stream::iter(seeds.take_while(|_| start.elapsed() < time));
        let outcomes = seeds.map(async |seed| {
            (
                seed,
                worker::simulate(&generate::history(seed, Driver::Simulated)).await,
            )
        });
        let mut outcomes = Box::pin(outcomes.buffer_unordered(worker::parallelism()));
        while let Some((seed, outcome)) = outcomes.next().await {
            self.record(seed, outcome.as_ref());
        }
    }

    pub fn record(&mut self, seed: u64, outcome: Result<&Outcome, &String>) {
        self.histories += 1;
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                println!("Seed {seed} could not be played: {error}");
                self.errors += 1;
                return;
            }
        };
        self.simulated += outcome.seconds;
        for violation in &outcome.violations {
            for (_, seen) in self
                .known
                .iter()
                .zip(&mut self.seen)
                .filter(|(known, _)| known.matches(violation))
            {
                seen.push(seed);
            }
            if !known::is_known(&self.known, violation) {
                println!("Seed {seed}: {violation}");
                self.new
                    .entry(violation.rule)
                    .or_default()
                    .push((seed, violation.clone()));
            }
        }
    }

    /// Prints the first new violation with its shrunk history.
    pub async fn explain(&self) -> Result<(), String> {
        match self.new.values().flatten().min_by_key(|(seed, _)| *seed) {
            Some((seed, violation)) => {
                print_shrunk(*seed, |other| {
                    other.rule == violation.rule && !known::is_known(&self.known, other)
                })
                .await
            }
            None => Ok(()),
        }
    }

    /// Prints the totals, and returns an error if anything is new.
    pub fn conclude(&self) -> Result<(), String> {
        let (shown, new) = (
            self.seen.iter().filter(|seeds| !seeds.is_empty()).count(),
            self.new.values().flatten().count(),
        );
        println!(
            "{} histories of {:.1} hours in all took {:.0} s. They show {shown} of {} known violations, and {new} new ones.",
            self.histories,
            self.simulated as f64 / 3600.0,
            self.elapsed().as_secs_f64(),
            self.known.len(),
        );
        match (new, self.errors) {
            (0, 0) => Ok(()),
            (_, 0) => Err(format!(
                "these rules are broken in a new way: {:?}",
                self.new.keys()
            )),
            (_, errors) => Err(format!("{errors} histories could not be played")),
        }
    }
}

/// Shrinks the history of a seed to a violation, and prints it.
pub async fn print_shrunk(seed: u64, is_wanted: impl Fn(&Violation) -> bool) -> Result<(), String> {
    let history = generate::history(seed, Driver::Simulated);
    let outcome = worker::simulate(&history).await?;
    if !outcome.violations.iter().any(&is_wanted) {
        return Err(format!("seed {seed} does not show that violation"));
    }
    let (history, mut outcome) = shrink(history, outcome, &is_wanted).await;
    outcome.violations.retain(is_wanted);
    if let Some(violation) = outcome.violations.first() {
        let marker = format!("! {:?}: {} ", violation.rule, violation.subject);
        let end = outcome.log.iter().position(|line| line.contains(&marker));
        outcome.log.truncate(end.map_or(usize::MAX, |end| end + 1));
    }
    print(&history, &outcome);
    Ok(())
}

/// Prints the violations of a history, and what happened. Steps are marked with `*`, and violations with `!`.
pub fn print(history: &History, outcome: &Outcome) {
    let setup = &history.setup;
    let nodes = setup
        .clusters()
        .zip(&setup.clusters)
        .map(|(cluster, nodes)| format!("{cluster} ({} × {} CPUs)", nodes.count, nodes.cpus));
    println!(
        "\nSeed {}, with failover {} and {:?}, on {}",
        history.seed,
        if setup.failover { "on" } else { "off" },
        setup.settings,
        nodes.collect::<Vec<_>>().join(", ")
    );
    for line in &outcome.log {
        println!("{line}");
    }
    for violation in &outcome.violations {
        println!("{violation}");
    }
}
