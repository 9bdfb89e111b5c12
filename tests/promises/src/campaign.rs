//! Plays many histories, and tells known violations from new ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::StreamExt as _;
use tokio::time::Instant;

use crate::{
    checker::{Rule, Violation},
    history::{History, Time, generate::Driver},
    known::{self, Known},
    play::Outcome,
    shrink::shrink,
    source::Source,
    worker,
};

/// What a number of histories have shown.
pub struct Campaign {
    pub known: Vec<Known>,
    /// The histories that have shown each known violation.
    pub seen: Vec<Vec<Source>>,
    /// The new violations of each rule, with their histories.
    new: BTreeMap<Rule, Vec<(Source, Violation)>>,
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

    /// Returns the scripts, or else the histories, that show the known violations.
    pub fn sources(&self, are_scripts: bool) -> BTreeSet<Source> {
        let chosen = self
            .known
            .iter()
            .filter(|known| known.is_script() == are_scripts);
        chosen.map(Known::source).collect()
    }

    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Simulates histories on all processors, until they or the time have run out.
    pub async fn simulate(&mut self, sources: impl IntoIterator<Item = Source>, time: Duration) {
        let start = self.start;
        let sources = sources.into_iter().take_while(|_| start.elapsed() < time);
        let outcomes = futures::stream::iter(sources).map(async |source| {
            let outcome =
                async { worker::simulate(&source.history(Driver::Simulated)?).await }.await;
            (source, outcome)
        });
        let mut outcomes = Box::pin(outcomes.buffer_unordered(worker::parallelism()));
        while let Some((source, outcome)) = outcomes.next().await {
            self.record(&source, outcome.as_ref());
        }
    }

    pub fn has_news(&self, outcome: &Outcome) -> bool {
        (outcome.violations.iter()).any(|one| !known::is_known(&self.known, one))
    }

    pub fn record(&mut self, source: &Source, outcome: Result<&Outcome, &String>) {
        self.histories += 1;
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                println!("{source} could not be played: {error}");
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
                seen.push(source.clone());
            }
            if !known::is_known(&self.known, violation) {
                println!("{source}: {violation}");
                self.new
                    .entry(violation.rule)
                    .or_default()
                    .push((source.clone(), violation.clone()));
            }
        }
    }

    /// Returns an error that lists the chosen entries of known.yaml which their own histories have not shown.
    pub fn require_known(&self, is_chosen: impl Fn(&Known) -> bool) -> Result<(), String> {
        let unseen: Vec<_> = (self.known.iter().zip(&self.seen))
            .filter(|(known, seen)| is_chosen(known) && !seen.contains(&known.source()))
            .map(|(known, _)| format!("\n{:?} in {}: {}", known.rule, known.source(), known.cause))
            .collect();
        if unseen.is_empty() {
            return Ok(());
        }
        Err(format!(
            "these entries of known.yaml do not occur. Delete each whose cause is fixed, and give the others a new history:{}",
            unseen.concat()
        ))
    }

    /// Prints the totals, and returns an error if anything is new.
    pub fn conclude(&self) -> Result<(), String> {
        let (shown, new) = (
            self.seen.iter().filter(|seen| !seen.is_empty()).count(),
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
                "these rules are broken in a new way: {:?}. `promises shrink` finds a short history for one",
                self.new.keys()
            )),
            (_, errors) => Err(format!("{errors} histories could not be played")),
        }
    }
}

/// Shrinks a history to a violation, prints what happens in it, and returns it.
pub async fn print_shrunk(
    source: &Source,
    is_wanted: impl Fn(&Violation) -> bool,
) -> Result<History, String> {
    let history = source.history(Driver::Simulated)?;
    let outcome = worker::simulate(&history).await?;
    if !outcome.violations.iter().any(&is_wanted) {
        return Err(format!("{source} does not show that violation"));
    }
    let (history, mut outcome) = shrink(history, outcome, &is_wanted).await;
    outcome.violations.retain(is_wanted);
    if let Some(violation) = outcome.violations.first() {
        let marker = format!("! {:?}: {} ", violation.rule, violation.subject);
        let end = outcome.log.iter().position(|line| line.contains(&marker));
        outcome.log.truncate(end.map_or(usize::MAX, |end| end + 1));
    }
    print(&history, &outcome);
    Ok(history)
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
