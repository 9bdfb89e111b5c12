//! The cost table: what each thing that a user does costs in a fleet of a usual size, and in one of ten times that.

mod fleet;
mod meter;
mod objects;
mod rows;

use std::process::ExitCode;

use clap::Parser;
use evenkeel_tests::targets::{LoadError, MissedTargets, report_outcome};

use self::{
    fleet::Fleet,
    meter::Cost,
    rows::{Growth, PLAN_ALL, Row},
};

/// A row counts as within its target up to this factor.
const TOLERANCE: f64 = 1.2;
/// Differences below these are noise, in milliseconds and in megabytes.
const NOISE_MILLISECONDS: f64 = 20.0;
const NOISE_MEGABYTES: f64 = 10.0;
/// The target for the answer to a page or to a reading command.
const ANSWER_MILLISECONDS: f64 = 300.0;

/// Prints the table as Markdown, and its progress to standard error. Exits with 1 if a row misses its target.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// The teams of the usual fleet. Each has ten clusters and a hundred Deployments.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(2..))]
    teams: u16,
    /// Measure only the rows whose names contain one of these. The three rows of an object belong together.
    names: Vec<String>,
}

/// Returns the rows that are wanted, each with its cost unless it has failed.
async fn measure(flags: &Flags, teams: usize) -> Result<Vec<(Row, Option<Cost>)>, LoadError> {
    let mut fleet = Fleet::start(teams).await?;
    let mut measured = Vec::new();
    for row in rows::all(teams) {
        if !flags.names.is_empty() && !flags.names.iter().any(|name| row.name.contains(name)) {
            continue;
        }
        let cost = fleet.measure(&row).await;
        match &cost {
            Ok(cost) => eprintln!("{teams} teams: {}: {cost:.0?}", row.name),
            Err(error) => eprintln!("{teams} teams: {}: {error}", row.name),
        }
        measured.push((row, cost.ok()));
    }
    Ok(measured)
}

/// Returns the targets that a row misses. `plan_all` is the cost of that row in the larger fleet, if it was measured.
fn misses(row: &Row, usual: &Cost, large: &Cost, plan_all: Option<&Cost>) -> Vec<&'static str> {
    let factor = match row.growth {
        Growth::OneObject => 1.5,
        Growth::Fleet | Growth::Question | Growth::Survey => 12.0,
    };
    let mut missed = Vec::new();
    if large.processor_milliseconds
        > TOLERANCE * factor * usual.processor_milliseconds + NOISE_MILLISECONDS
    {
        missed.push("processor time");
    }
    if large.megabytes > TOLERANCE * factor * usual.megabytes.max(1.0) + NOISE_MEGABYTES {
        missed.push("memory");
    }
    if row.growth == Growth::Question && large.wait_milliseconds > TOLERANCE * ANSWER_MILLISECONDS {
        missed.push("wait");
    }
    if row.growth == Growth::Survey
        && let Some(plan_all) = plan_all
        && large.processor_milliseconds > TOLERANCE * 10.0 * plan_all.processor_milliseconds
    {
        missed.push("ten plans of every workload");
    }
    missed
}

async fn run(flags: &Flags) -> Result<MissedTargets, LoadError> {
    let teams = usize::from(flags.teams);
    let usual = measure(flags, teams).await?;
    let large = measure(flags, 10 * teams).await?;
    println!(
        "| What | Processor time, ms | Wait, ms | Memory, MB | Misses |\n|---|---|---|---|---|"
    );
    let mut missed = MissedTargets::new();
    let plan_all = large.iter().find(|(row, _)| row.name == PLAN_ALL);
    let plan_all = plan_all.and_then(|(_, cost)| cost.as_ref());
    for ((row, usual), (_, large)) in usual.iter().zip(&large) {
        let (Some(usual), Some(large)) = (usual, large) else {
            println!("| {} | | | | failed |", row.name);
            missed.push(format!("{}: failed", row.name));
            continue;
        };
        let both = |figure: fn(&Cost) -> f64| format!("{:.0}, {:.0}", figure(usual), figure(large));
        let misses = misses(row, usual, large, plan_all).join(", ");
        println!(
            "| {} | {} | {} | {} | {misses} |",
            row.name,
            both(|cost| cost.processor_milliseconds),
            both(|cost| cost.wait_milliseconds),
            both(|cost| cost.megabytes),
        );
        if !misses.is_empty() {
            missed.push(format!("{}: {misses}", row.name));
        }
    }
    Ok(missed)
}

#[tokio::main]
async fn main() -> ExitCode {
    report_outcome("costs", run(&Flags::parse()).await)
}
