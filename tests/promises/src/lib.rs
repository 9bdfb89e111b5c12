//! Checks the promises of delivery over random histories. CONTRIBUTING.md says how to use it.
//!
//! A [`history`] comes from a seed. A driver, [`simulated`] or [`real`], provides a [`fleet`] on which it is [`play`]ed, and the
//! [`checker`] judges what it observes. A [`campaign`] plays many, and compares their violations with the [`known`] ones.
//!
//! The folder `cases` has tests that run on the simulated driver.

mod admission;
mod campaign;
mod checker;
mod cloud;
pub mod fleet;
mod history;
mod known;
mod kubelet;
mod member_admin;
mod play;
mod real;
mod shrink;
pub mod simulated;
mod worker;

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use clap::Parser;

pub use crate::history::{Cluster, Crash, Nodes};
use crate::{
    campaign::Campaign,
    checker::Rule,
    history::generate::{self, Driver},
    simulated::Pause,
};

/// The seeds that CI plays. They are few, because its build is not optimized, and were chosen to catch the most faults.
const FIXED_SEEDS: [u64; 9] = [9, 0, 2, 19, 28, 29, 57, 81, 80_002];
/// The seeds that have shown a violation whose cause is fixed, in the product or in the checker.
const REGRESSION_SEEDS: [u64; 301] = [
    0, 4, 5, 6, 8, 9, 10, 13, 14, 20, 22, 25, 27, 33, 38, 40, 51, 52, 55, 57, 63, 66, 71, 94, 111,
    127, 139, 143, 146, 198, 227, 235, 248, 260, 336, 339, 355, 371, 386, 517, 863, 908, 1002,
    1017, 1040, 1089, 1097, 1115, 2022, 2050, 2096, 2101, 2134, 2160, 2172, 2174, 2176, 2279, 2281,
    2337, 2340, 2400, 3001, 3019, 3174, 3365, 3371, 3398, 4012, 4048, 4060, 4112, 4124, 4147, 4188,
    4194, 4214, 4250, 4270, 4289, 4388, 4453, 4553, 4624, 5003, 5029, 5100, 5129, 5149, 5203, 5209,
    5214, 5251, 5257, 5303, 5305, 6050, 6195, 6196, 6260, 6288, 6350, 6366, 8004, 8010, 8081, 8112,
    8197, 8315, 8388, 8401, 8414, 8540, 8545, 8632, 9018, 9229, 9255, 9318, 9345, 9363, 9481, 9526,
    9655, 9679, 10152, 10273, 10289, 10298, 11269, 11493, 11579, 11749, 11914, 12069, 12242, 12405,
    12510, 12596, 12738, 12773, 12875, 12928, 12943, 12945, 12958, 13013, 13477, 13783, 14011,
    14116, 14165, 14335, 14523, 14582, 14826, 14946, 15013, 15127, 15167, 15199, 15216, 15635,
    15671, 17149, 17162, 17228, 17611, 17641, 17821, 18367, 18390, 18496, 18527, 18840, 18853,
    19025, 19403, 19455, 19542, 19548, 19579, 20367, 20522, 20711, 20840, 21007, 21113, 21182,
    21420, 21498, 22430, 22546, 23078, 23277, 23340, 23348, 23506, 24469, 24538, 24686, 24733,
    25080, 25151, 25284, 25543, 25554, 27230, 27295, 27405, 27793, 30736, 31396, 31502, 31638,
    32406, 40200, 40385, 41130, 41329, 41634, 42092, 42215, 42374, 42606, 42901, 42908, 43042,
    43371, 43870, 44489, 44559, 44654, 45003, 45759, 45988, 46006, 46356, 46486, 46658, 46958,
    47249, 47292, 47402, 47702, 48300, 48604, 48861, 49549, 49876, 50321, 50447, 50528, 50699,
    50788, 51246, 51470, 51563, 51669, 51898, 52386, 53026, 53392, 53598, 53791, 54208, 55087,
    55207, 56016, 56564, 56851, 56996, 57752, 57939, 58051, 58192, 58234, 58312, 59009, 61440,
    61607, 61879, 62542, 64157, 64168, 64333, 64882, 64922, 64932, 65558, 66202, 66503, 66935,
    67381, 67467, 67908, 68141, 69611, 70053, 70219, 71940,
];

/// Checks the promises of delivery over random histories.
#[derive(Parser)]
enum Command {
    /// Simulate the fixed seeds, as CI does, and one of them twice. Fails on a new violation
    Check,
    /// Simulate the seeds of the known and of the fixed violations. Fails on a new violation, and on a known one that does not occur
    Known,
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
    /// Print all that happens in the simulation of a seed. RUST_LOG adds the programs' logs
    Replay {
        seed: u64,
        /// Simulate the history that `real` plays for the seed
        #[arg(long)]
        real: bool,
    },
    /// Print the shortest history that is found for a seed's violation of a rule
    Shrink {
        seed: u64,
        #[arg(value_parser = |name: &str| serde_json::from_value::<Rule>(name.into()))]
        rule: Rule,
        /// The circumstances that the violation has to keep
        with: Vec<String>,
    },
    /// Print the history of a seed as JSON
    Generate { seed: u64 },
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
        Command::Known => check_known(&mut campaign).await,
        Command::Run { duration, from } => {
            campaign.simulate(seeds_from(from), duration).await;
            for (known, seeds) in campaign.known.iter().zip(&campaign.seen) {
                println!(
                    "{:>5} × {:?} {:?}, first in {:?}",
                    seeds.len(),
                    known.rule,
                    known.with,
                    &seeds[..seeds.len().min(8)]
                );
            }
            let concluded = campaign.conclude();
            campaign.explain().await.and(concluded)
        }
        Command::Real { duration, from } => {
            for seed in seeds_from(from) {
                play_for_real(&mut campaign, seed).await;
                if campaign.elapsed() >= duration {
                    break;
                }
            }
            campaign.conclude()
        }
        Command::Replay { seed, real } => {
            let history = generate::history(
                seed,
                if real {
                    Driver::Real
                } else {
                    Driver::Simulated
                },
            );
            campaign::print(&history, &worker::simulate(&history).await?);
            Ok(())
        }
        Command::Shrink { seed, rule, with } => {
            campaign::print_shrunk(seed, |one| {
                one.rule == rule && with.iter().all(|name| one.circumstances.contains(name))
            })
            .await
        }
        Command::Generate { seed } => {
            println!(
                "{:#}",
                serde_json::json!(generate::history(seed, Driver::Simulated))
            );
            Ok(())
        }
        Command::Worker => unreachable!("a worker has no runtime"),
    }
}

async fn check(campaign: &mut Campaign) -> Result<(), String> {
    let history = generate::history(FIXED_SEEDS[0], Driver::Simulated);
    let (first, second) = tokio::try_join!(worker::simulate(&history), worker::simulate(&history))?;
    if (first.digest, &first.log) != (second.digest, &second.log) {
        let mut lines = first.log.iter().zip(&second.log);
        let difference = lines.find(|(one, other)| one != other);
        let difference = difference.map(|(one, other)| format!(":\n{one}\n{other}"));
        return Err(format!(
            "seed {} gave two histories, so the simulation is not deterministic{}",
            history.seed,
            difference.unwrap_or_default()
        ));
    }
    campaign.record(history.seed, Ok(&first));
    campaign
        .simulate(FIXED_SEEDS.into_iter().skip(1), Duration::MAX)
        .await;
    let concluded = campaign.conclude();
    campaign.explain().await.and(concluded)
}

async fn check_known(campaign: &mut Campaign) -> Result<(), String> {
    let seeds: BTreeSet<_> = campaign
        .known
        .iter()
        .map(|known| known.seed)
        .chain(REGRESSION_SEEDS)
        .collect();
    campaign.simulate(seeds.into_iter(), Duration::MAX).await;
    let concluded = campaign.conclude();
    campaign.explain().await.and(concluded)?;
    let unseen = campaign
        .known
        .iter()
        .zip(&campaign.seen)
        .filter(|(_, seeds)| seeds.is_empty());
    let unseen: Vec<_> = unseen
        .map(|(known, _)| format!("\n{:?} {:?}: {}", known.rule, known.with, known.cause))
        .collect();
    if unseen.is_empty() {
        return Ok(());
    }
    Err(format!(
        "no seed shows these entries of known.yaml. Delete each, or give it a seed that `run` finds:{}",
        unseen.concat()
    ))
}

/// Plays a seed on real members and in the simulation, and prints the rules that only one of them finds broken.
async fn play_for_real(campaign: &mut Campaign, seed: u64) {
    let history = generate::history(seed, Driver::Real);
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
            "Seed {seed} took {} s. It breaks {in_real:?} on real members, and {in_model:?} in the simulation.",
            real.seconds
        );
        if in_real != in_model
            || real
                .violations
                .iter()
                .any(|one| !known::is_known(&campaign.known, one))
        {
            campaign::print(&history, real);
        }
    }
    campaign.record(seed, outcome.as_ref());
}
