//! Checks the promises of delivery over random histories. CONTRIBUTING.md says how to use it.
//!
//! A [`history`] comes from a seed or a file. A driver, [`simulated`] or [`real`], provides a [`fleet`] on which it is [`play`]ed, and the
//! [`checker`] judges what it observes. A [`campaign`] plays many, and compares their violations with the [`known`] ones. Planted
//! [`faults`] show that the checker can fail.
//!
//! The folder `cases` has tests that run on the simulated driver.

mod admission;
mod campaign;
mod checker;
mod cloud;
mod faults;
pub mod fleet;
mod history;
mod known;
mod kubelet;
mod member_admin;
mod play;
mod real;
mod shrink;
pub mod simulated;
mod source;
mod worker;

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, time::Duration};

use clap::Parser;

pub use crate::history::{Cluster, Crash, Nodes};
use crate::{
    campaign::Campaign,
    checker::Rule,
    history::{coverage, generate::Driver},
    simulated::Pause,
    source::Source,
};

/// Checks the promises of delivery over random histories.
#[derive(Parser)]
enum Command {
    /// Simulate the histories that CI plays. Fails on a new violation, and if they leave a feature or a setting unused
    Check,
    /// Simulate the histories of the known and of the fixed violations. Fails on a new violation, and on a known one that does not occur
    Known,
    /// Simulate the history of each planted fault, in a build that has their patches. Fails if one is not caught
    Faults,
    /// Write what happens in each history of the folder coverage to a file beside it, so that a changed decision shows as a diff
    Record,
    /// Simulate one seed after the other. Fails on a new violation
    Run {
        /// How long to run, such as 10m or 2h
        #[arg(value_parser = humantime::parse_duration)]
        duration: Duration,
        /// The first seed [default: a random one]
        #[arg(long)]
        from: Option<u64>,
    },
    /// Play one seed after the other on the built programs and three real members. Fails on a new violation
    Real {
        /// For how long to begin further histories
        #[arg(value_parser = humantime::parse_duration)]
        duration: Duration,
        /// The first seed [default: a random one]
        #[arg(long)]
        from: Option<u64>,
    },
    /// Run scripts of kubectl and Helm commands in a real member and through the control plane. Fails on a new difference
    Compare {
        /// Seeds, or files with a command in each line [default: the scripts of the known and of the fixed differences]
        sources: Vec<Source>,
    },
    /// Print the script of a seed
    Script { source: Source },
    /// Print all that happens in the simulation of a seed or a file. RUST_LOG adds the programs' logs
    Replay {
        source: Source,
        /// Simulate the history that `real` plays for the seed
        #[arg(long)]
        real: bool,
    },
    /// Print the shortest history that is found for a violation of a rule
    Shrink {
        source: Source,
        #[arg(value_parser = |name: &str| serde_json::from_value::<Rule>(name.into()))]
        rule: Rule,
        /// The circumstances that the violation has to keep
        with: Vec<String>,
        /// The words that its message has to keep
        #[arg(long, default_value = "")]
        says: String,
        /// The file in which to save the history
        #[arg(long)]
        save: Option<PathBuf>,
    },
    /// Print the history of a seed or a file, as a file has it
    Generate { source: Source },
    /// Simulate the history on standard input, and print its outcome as JSON
    Worker,
}

/// Runs the command line.
pub fn main(pause: Pause) -> ExitCode {
    let outcome = match Command::parse() {
        Command::Worker => worker::serve(pause).map_err(|error| error.to_string()),
        command => tokio::runtime::Runtime::new()
            .map_err(|error| error.to_string())
            .and_then(|runtime| runtime.block_on(run(command))),
    };
    outcome.map_or_else(
        |error| {
            eprintln!("promises: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn seeds_from(first: Option<u64>) -> std::ops::RangeFrom<u64> {
    let first = first.unwrap_or_else(|| rand::random::<u32>().into());
    println!("The first seed is {first}.");
    first..
}

async fn run(command: Command) -> Result<(), String> {
    let mut campaign = Campaign::new()?;
    match command {
        Command::Check => check(&mut campaign).await,
        Command::Known => {
            let all = campaign
                .sources(false)
                .into_iter()
                .chain(Source::all_in("regressions")?);
            campaign.simulate(all, Duration::MAX).await;
            campaign
                .conclude()
                .and(campaign.require_known(|known| !known.is_script()))
        }
        Command::Compare { mut sources } => {
            let is_stored = sources.is_empty();
            if is_stored {
                let fixed = history::file::list("regressions", "txt")?
                    .into_iter()
                    .map(Source::File);
                sources = campaign.sources(true).into_iter().chain(fixed).collect();
            }
            real::plain::compare(&mut campaign, sources)
                .await
                .map_err(|error| error.to_string())?;
            campaign
                .conclude()
                .and(campaign.require_known(|known| is_stored && known.is_script()))
        }
        Command::Script { source } => {
            println!("{}", real::plain::commands(&source)?.join("\n"));
            Ok(())
        }
        Command::Faults => faults::check(&campaign.known).await,
        Command::Record => record().await,
        Command::Run { duration, from } => {
            campaign
                .simulate(seeds_from(from).map(Source::Seed), duration)
                .await;
            for (known, seen) in campaign.known.iter().zip(&campaign.seen) {
                if let Some(first) = seen.first() {
                    println!("{:>5} × {}, first in {first}", seen.len(), known.history);
                }
            }
            campaign.conclude()
        }
        Command::Real { duration, from } => {
            for seed in seeds_from(from) {
                play_for_real(&mut campaign, &Source::Seed(seed)).await?;
                if campaign.elapsed() >= duration {
                    break;
                }
            }
            campaign.conclude()
        }
        Command::Replay { source, real } => {
            let history = source.history(if real {
                Driver::Real
            } else {
                Driver::Simulated
            })?;
            campaign::print(&history, &worker::simulate(&history).await?);
            Ok(())
        }
        Command::Shrink {
            source,
            rule,
            with,
            says,
            save,
        } => {
            let history = campaign::print_shrunk(&source, |one| {
                one.rule == rule
                    && one.message.contains(&says)
                    && with.iter().all(|name| one.circumstances.contains(name))
            })
            .await?;
            save.map_or(Ok(()), |path| {
                std::fs::write(&path, history.to_text())
                    .map_err(|error| format!("{}: {error}", path.display()))
            })
        }
        Command::Generate { source } => {
            print!("{}", source.history(Driver::Simulated)?.to_text());
            Ok(())
        }
        Command::Worker => unreachable!("a worker has no runtime"),
    }
}

/// Plays the histories of the planted faults, and those that add the remaining features. One is played twice.
async fn check(campaign: &mut Campaign) -> Result<(), String> {
    let sources = [Source::all_in("coverage")?, Source::all_in("faults")?].concat();
    let histories = sources
        .iter()
        .map(|source| source.history(Driver::Simulated));
    let histories = histories.collect::<Result<Vec<_>, _>>()?;
    let missing = coverage::missing(&histories);
    if !missing.is_empty() {
        return Err(format!(
            "no history in the folders coverage and faults has {}",
            missing.join(", ")
        ));
    }
    let (first, second) = tokio::try_join!(
        worker::simulate(&histories[0]),
        worker::simulate(&histories[0])
    )?;
    if (first.digest, &first.log) != (second.digest, &second.log) {
        let mut lines = first.log.iter().zip(&second.log);
        let difference = lines.find(|(one, other)| one != other);
        let difference = difference.map(|(one, other)| format!(":\n{one}\n{other}"));
        return Err(format!(
            "{} has two outcomes, so the simulation is not deterministic{}",
            sources[0],
            difference.unwrap_or_default()
        ));
    }
    campaign.record(&sources[0], Ok(&first));
    campaign
        .simulate(sources.into_iter().skip(1), Duration::MAX)
        .await;
    campaign.conclude()
}

/// CI does not compare these files: any change in the random draws of a program moves their times.
async fn record() -> Result<(), String> {
    for path in history::file::list("coverage", "json")? {
        let outcome = worker::simulate(&history::file::read(&path)?).await?;
        std::fs::write(path.with_extension("log"), outcome.log.join("\n") + "\n")
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

/// Plays a seed on real members and in the simulation, and prints the rules that only one of them finds broken.
async fn play_for_real(campaign: &mut Campaign, source: &Source) -> Result<(), String> {
    let history = source.history(Driver::Real)?;
    let outcome = real::run(&history).await.map_err(|error| error.to_string());
    if let (Ok(real), Ok(simulated)) = (&outcome, worker::simulate(&history).await) {
        let [in_real, in_model] = [real, &simulated].map(|outcome| {
            outcome
                .violations
                .iter()
                .map(|one| one.rule)
                .collect::<BTreeSet<_>>()
        });
        println!(
            "{source} took {} s. It breaks {in_real:?} on real members, and {in_model:?} in the simulation.",
            real.seconds
        );
        if in_real != in_model || campaign.has_news(real) {
            campaign::print(&history, real);
        }
    }
    campaign.record(source, outcome.as_ref());
    Ok(())
}
