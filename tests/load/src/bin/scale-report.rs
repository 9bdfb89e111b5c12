//! Runs the scale benchmarks with two builds, one after the other, and prints the figures of both.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use clap::Parser;
use evenkeel_tests::{
    harness::Folder,
    targets::{FIGURES_VARIABLE, LoadError},
};

/// Runs the scale benchmarks, and prints their figures as a Markdown table. Their own output goes to standard error.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// The folder with the programs to compare with.
    #[arg(long, value_name = "FOLDER")]
    baseline: PathBuf,
    /// The folder with the programs to measure. Defaults to that of this program.
    #[arg(long, value_name = "FOLDER")]
    current: Option<PathBuf>,
    /// The scenarios to run. Defaults to all.
    #[arg(value_parser = SCENARIOS.map(|scenario| scenario.name))]
    scenarios: Vec<String>,
}

/// One run of a load program.
#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    title: &'static str,
    /// `CURRENT` stands for the folder of the current programs.
    command: &'static str,
    /// Whether the baseline runs it too.
    has_baseline: bool,
    /// The name of each figure, its label and its number of decimals.
    rows: &'static [(&'static str, &'static str, usize)],
}

const STORE_ROW: (&str, &str, usize) = ("store_megabytes", "The store's file, MB", 0);

const DELIVERY_ROWS: &[(&str, &str, usize)] = &[
    ("seconds", "Until all are healthy, s", 0),
    ("cpu_ms", "Processor time per Deployment, ms", 1),
    ("megabytes", "Memory, MB", 0),
    (
        "agent_ms",
        "An agent's processor time per Deployment, ms",
        1,
    ),
    ("reconciles", "Reconciles per Deployment", 1),
    ("writes", "Writes per Deployment", 1),
    ("written_kilobytes", "Written to disk per Deployment, kB", 0),
    STORE_ROW,
    (
        "latency_ms",
        "One more Deployment until it is in both, ms",
        1,
    ),
];

const FAN_OUT_ROWS: &[(&str, &str, usize)] = &[
    ("works_per_second", "Works written per second", 0),
    (
        "cpu_microseconds_per_work",
        "Processor time per Work until idle, µs",
        0,
    ),
    ("peak_megabytes", "Peak memory, MB", 0),
    ("restart_seconds", "Restart until ready, s", 1),
    ("resync_seconds", "Restart until all is reconciled, s", 1),
    ("restart_writes", "Writes after the restart", 0),
    (
        "idle_latency_ms",
        "A small change before the fan-out, ms",
        1,
    ),
    ("busy_latency_ms", "A small change during it, ms", 1),
    STORE_ROW,
];

const UPGRADE_ROWS: [(&str, &str); 3] = [
    (
        "converting_restart_seconds",
        "First start on the baseline's store until ready, s",
    ),
    (
        "converted_restart_seconds",
        "Restart on that converted store until ready, s",
    ),
    ("converted_restart_writes", "Writes after that restart"),
];

const REGION_ROWS: &[(&str, &str, usize)] = &[
    ("first_seconds", "First placement, s", 0),
    ("affected", "Workloads in the region", 0),
    ("failover_seconds", "Until all are placed anew, s", 0),
];

const AGENT_ROWS: &[(&str, &str, usize)] = &[("cores", "Cores", 2), ("megabytes", "Memory, MB", 0)];

const OVERLOAD_ROWS: &[(&str, &str, usize)] = &[
    ("statuses_per_second", "Status writes per second", 0),
    ("cores", "Cores", 2),
    ("unregistered", "Agents that did not register", 0),
    ("not_ready", "Clusters that never became Ready", 0),
    ("turned_unknown", "Clusters that turned Unknown", 0),
];

const SCENARIOS: [Scenario; 15] = [
    Scenario {
        name: "delivery",
        title: "1,000 Deployments to two real members",
        command: "place-load cost --workloads 1000",
        has_baseline: true,
        rows: DELIVERY_ROWS,
    },
    Scenario {
        name: "direct",
        title: "The same, applied directly",
        command: "place-load direct --workloads 1000",
        has_baseline: false,
        rows: DELIVERY_ROWS.split_at(1).0,
    },
    Scenario {
        name: "agent",
        title: "An agent with 10,000 Works",
        command: "place-load agent",
        has_baseline: false,
        rows: &[(
            "agent_growth",
            "Processor time per Work, relative to 1,000 Works",
            2,
        )],
    },
    Scenario {
        name: "edge",
        title: "An agent behind a thin link",
        command: "edge-load",
        has_baseline: false,
        rows: &[
            (
                "allowance_used",
                "Bytes for an object, relative to 1.2 times its gzip size and 4 kB",
                2,
            ),
            ("idle_megabytes", "An idle day, MB", 1),
            (
                "restart_percent",
                "A restart with 10 MB of Works, % of them",
                1,
            ),
            (
                "crd_seconds",
                "4.5 MB of CRDs at 64 kbit/s and 600 ms, cut every minute, s",
                0,
            ),
            ("crd_readiness_changes", "Changes of Ready meanwhile", 0),
            (
                "agent_mebibytes",
                "Peak memory with 20,000 Works of 15 kB, MiB",
                0,
            ),
            (
                "restarted_agent_mebibytes",
                "The same after a restart, MiB",
                0,
            ),
        ],
    },
    Scenario {
        name: "fan-out",
        title: "56,000 Works in 1,000 clusters",
        command: "place-load scale --rest 2s",
        has_baseline: true,
        rows: FAN_OUT_ROWS,
    },
    Scenario {
        name: "etcd",
        title: "The same on one etcd member",
        command: "place-load scale --rest 2s --etcd",
        has_baseline: true,
        rows: FAN_OUT_ROWS.split_at(8).0,
    },
    Scenario {
        name: "million",
        title: "A million Works with statuses in 2,000 clusters",
        command: "place-load scale --rest 2s --clusters 2000 --copies 1000 --shares 1000 --statuses --upgrade-to CURRENT",
        has_baseline: true,
        rows: &[
            ("idle_seconds", "Until all statuses are aggregated, s", 0),
            FAN_OUT_ROWS[1],
            FAN_OUT_ROWS[2],
            FAN_OUT_ROWS[3],
            FAN_OUT_ROWS[4],
            FAN_OUT_ROWS[5],
            STORE_ROW,
        ],
    },
    Scenario {
        name: "region",
        title: "100 of 1,000 clusters fail under 10,000 workloads, without pacing",
        command: "place-load region --workloads 10000 --copies 5 --shares 5",
        has_baseline: false,
        rows: REGION_ROWS,
    },
    Scenario {
        name: "paced",
        title: "100 of 1,000 clusters fail under 10,000 workloads",
        command: "place-load region --workloads 10000 --copies 5 --shares 5 --paced",
        has_baseline: true,
        rows: &[
            REGION_ROWS[1],
            REGION_ROWS[2],
            (
                "beyond_pauses_seconds",
                "Of that, beyond the pauses between evictions, s",
                1,
            ),
        ],
    },
    Scenario {
        name: "autoscalers",
        title: "10,000 FederatedHPAs over 1,000 clusters, with steady metrics",
        command: "place-load autoscalers --workloads 10000 --copies 3 --shares 3 --rest 45s",
        has_baseline: false,
        rows: &[
            ("autoscaler_cores", "Additional cores", 2),
            ("autoscaler_megabytes", "Additional memory, MB", 0),
            ("autoscaler_writes", "Writes", 0),
        ],
    },
    Scenario {
        name: "checks",
        title: "1,000 soaking rollouts in 1,000 clusters, with a check every 10 s",
        command: "place-load checks --copies 1 --shares 1 --statuses --rest 60s",
        has_baseline: false,
        rows: &[
            ("without_checks_cores", "Cores without the checks", 2),
            ("with_checks_cores", "Cores with them", 2),
            (
                "without_checks_renewal_ms",
                "A heartbeat without them, ms",
                1,
            ),
            ("with_checks_renewal_ms", "A heartbeat with them, ms", 1),
            (
                "with_checks_longest_renewal_ms",
                "The longest heartbeat with them, ms",
                0,
            ),
        ],
    },
    Scenario {
        name: "traffic",
        title: "1,000 GlobalEndpoints in BIND, each of which loses one of its three clusters",
        command: "place-load traffic --clusters 30 --workloads 0 --statuses --rest 40s",
        has_baseline: false,
        rows: &[
            (
                "rest_writes",
                "Writes at rest, to the store and to the zone",
                0,
            ),
            ("rest_cores", "Cores at rest", 3),
            (
                "withdrawal_seconds",
                "From the last `Unknown` until all are withdrawn, s",
                1,
            ),
            ("updates", "DNS updates for that", 0),
        ],
    },
    Scenario {
        name: "quiet",
        title: "10,000 quiet agents",
        command: "fleet-load --agents 10000 --ramp 70s --duration 20s",
        has_baseline: true,
        rows: AGENT_ROWS,
    },
    Scenario {
        name: "busy",
        title: "10,000 busy agents",
        command: "fleet-load --agents 10000 --ramp 70s --duration 20s --profile busy",
        has_baseline: true,
        rows: &[OVERLOAD_ROWS[0], AGENT_ROWS[0], AGENT_ROWS[1]],
    },
    Scenario {
        name: "overload",
        title: "19,500 busy agents",
        command: "fleet-load --agents 19500 --ramp 200s --duration 30s --profile busy",
        has_baseline: false,
        rows: OVERLOAD_ROWS,
    },
];

/// Runs a scenario with the programs in `build`, and returns its figures. A run that fails lacks some or all of them.
fn measure(
    scenario: &Scenario,
    tools: &Path,
    (build, current): (&Path, &Path),
) -> Result<HashMap<String, f64>, LoadError> {
    let folder = Folder::new();
    let figures = folder.write("figures", "");
    let mut words = scenario.command.split(' ');
    let program = tools.join(words.next().unwrap_or_default());
    eprintln!("==> {} with {}", scenario.command, build.display());
    // A missed target also exits with 1, so the status says nothing here.
    Command::new(&program)
        .args(words.map(|word| match word {
            "CURRENT" => current,
            word => Path::new(word),
        }))
        .env("EVENKEEL_BIN_DIR", build)
        .env(FIGURES_VARIABLE, &figures)
        .stdout(std::io::stderr())
        .status()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    let text = std::fs::read_to_string(&figures)?;
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs
        .map(|(name, value)| Ok((name.to_owned(), value.parse()?)))
        .collect()
}

/// Prints the table. Returns whether the current build has every figure.
fn report(flags: &Flags) -> Result<bool, LoadError> {
    let program = std::env::current_exe()?;
    let tools = program.parent().ok_or("this program is in no folder")?;
    let current = flags.current.as_deref().unwrap_or(tools);
    let is_chosen = |scenario: &&Scenario| {
        flags.scenarios.is_empty() || flags.scenarios.iter().any(|name| name == scenario.name)
    };
    let mut table = vec![
        "| | Baseline | Current |".to_owned(),
        "|---|---|---|".to_owned(),
    ];
    let mut is_complete = true;
    for scenario in SCENARIOS.iter().filter(is_chosen) {
        let baseline = scenario
            .has_baseline
            .then(|| measure(scenario, tools, (&flags.baseline, current)))
            .transpose()?;
        let current = measure(scenario, tools, (current, current))?;
        table.push(format!(
            "| **{}** (`{}`) | | |",
            scenario.title, scenario.name
        ));
        for &(name, label, decimals) in scenario.rows {
            let cell = |figures: &HashMap<String, f64>| {
                figures.get(name).map_or_else(
                    || "failed".to_owned(),
                    |value| format!("{value:.decimals$}"),
                )
            };
            let before = baseline.as_ref().map_or_else(|| "not run".to_owned(), cell);
            table.push(format!("| {label} | {before} | {} |", cell(&current)));
            is_complete &= current.contains_key(name);
        }
        // The baseline's run ends with an upgrade to the current build.
        for &(name, label) in &UPGRADE_ROWS {
            if let Some(value) = baseline.as_ref().and_then(|figures| figures.get(name)) {
                table.push(format!("| {label} | | {value:.0} |"));
            }
        }
    }
    println!("{}", table.join("\n"));
    Ok(is_complete)
}

fn main() -> ExitCode {
    match report(&Flags::parse()) {
        Ok(is_complete) => ExitCode::from(u8::from(!is_complete)),
        Err(error) => {
            eprintln!("scale-report: {error}");
            ExitCode::FAILURE
        }
    }
}
