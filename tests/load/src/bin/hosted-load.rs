//! Hosted cluster benchmark: resource usage, evenness of the refresh rate, and isolation from a failing cloud provider.

use std::{
    collections::{BTreeMap, HashMap},
    process::ExitCode,
    time::Duration,
};

use clap::Parser;
use evenkeel_load::hosted::{HOSTED, ServedCloud};
use evenkeel_shared::hosted::Provider;
use evenkeel_tests::{
    cloud::{Cloud, Fault, Kind, LoggedRequest},
    fleet::gauge::Gauge,
    harness::{ControlPlane, Timings},
    targets::LoadError,
};
use jiff::Timestamp;
use tokio::time::Instant;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Starts a control plane and imports AKS, EKS and GKE clusters from a simulated cloud. Waits two refresh intervals and
/// measures the third. Then EKS first hangs and afterwards throttles. Exits with 1 if a target is missed.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// Number of clusters, a third of them at each provider.
    #[arg(long, default_value_t = 2000)]
    clusters: usize,
    /// Interval between the refreshes of one cluster.
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration)]
    interval: Duration,
    /// How long EKS hangs, and how long it throttles.
    #[arg(long, default_value = "10m", value_parser = humantime::parse_duration)]
    trouble: Duration,
}

/// Returns the provider and cluster name if `request` is the GET that starts a refresh.
fn refreshed_cluster(request: &LoggedRequest) -> Option<(Provider, &str)> {
    if request.method != "GET" {
        return None;
    }
    let path = request.path.split('?').next()?;
    let (parent, name) = path.rsplit_once('/')?;
    let provider = match parent {
        "/clusters" => Provider::Eks,
        parent if parent.ends_with("/managedClusters") => Provider::Aks,
        parent if parent.ends_with("/clusters") => Provider::Gke,
        _ => return None,
    };
    Some((provider, name))
}

/// The cloud requests of one observation period.
#[derive(Default)]
struct RefreshStats {
    requests: usize,
    seconds: BTreeMap<i64, usize>,
    last: HashMap<(Provider, String), Timestamp>,
    /// The longest time between two refreshes of one cluster.
    gaps: BTreeMap<Provider, Duration>,
}

impl RefreshStats {
    /// Starts a new period that continues from the last refresh times of `before`.
    fn after(before: &Self) -> Self {
        Self {
            last: before.last.clone(),
            ..Self::default()
        }
    }

    async fn observe(&mut self, cloud: &Cloud, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            tokio::time::sleep(Duration::from_secs(1)).await;
            for request in cloud.take_log() {
                self.requests += 1;
                let Some((provider, name)) = refreshed_cluster(&request) else {
                    continue;
                };
                *self.seconds.entry(request.at.as_second()).or_default() += 1;
                let key = (provider, name.to_owned());
                if let Some(before) = self.last.insert(key, request.at) {
                    let gap = request.at.duration_since(before);
                    let longest = self.gaps.entry(provider).or_default();
                    *longest = (*longest).max(gap.try_into().unwrap_or_default());
                }
            }
        }
    }

    fn gaps(&self) -> String {
        let gaps = self.gaps.iter();
        let gaps =
            gaps.map(|(provider, gap)| format!("{} {:.0} s", provider.name(), gap.as_secs_f64()));
        gaps.collect::<Vec<_>>().join(", ")
    }
}

async fn import_clusters(
    served: &ServedCloud,
    control_plane: &ControlPlane,
    count: usize,
) -> Result<(), LoadError> {
    let mut connection = control_plane.admin_endpoint().connect().await?;
    for i in 0..count {
        let response = connection.post(HOSTED, &served.seed(i)?).await?;
        if !response.code.is_success() {
            return Err(response.text().into());
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Flags::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("hosted-load: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(flags: Flags) -> Result<bool, LoadError> {
    let served = ServedCloud::start().await?;
    let cloud = &served.cloud;
    let interval = humantime::format_duration(flags.interval);
    let flag = format!("--hosted-refresh-interval={interval}");
    let mut control_plane =
        ControlPlane::start_with_env(served.variables.clone(), Timings::DEFAULT, &[&flag]).await;
    import_clusters(&served, &control_plane, flags.clusters).await?;
    let mut settled = RefreshStats::default();
    settled.observe(cloud, 2 * flags.interval).await;
    println!(
        "{} clusters refreshed every {interval}, after two intervals:",
        flags.clusters
    );

    let gauge = Gauge::start(control_plane.process().pid());
    let mut quiet = RefreshStats::after(&settled);
    quiet.observe(cloud, flags.interval).await;
    let cost = gauge.read();
    let refreshes = quiet.seconds.values().sum::<usize>();
    let mean = refreshes as f64 / flags.interval.as_secs_f64();
    let peak = quiet.seconds.values().max().copied().unwrap_or_default();
    println!(
        "  {refreshes} refreshes with {} requests, {mean:.1} per second, at most {peak}",
        quiet.requests
    );
    println!(
        "  control plane: {:.0} MB resident, {:.3} cores",
        cost.resident_megabytes, cost.cores
    );
    println!(
        "  longest time between two refreshes of a cluster: {}",
        quiet.gaps()
    );

    let others = [Provider::Aks, Provider::Gke];
    let longest = |watch: &RefreshStats| {
        others
            .iter()
            .filter_map(|provider| watch.gaps.get(provider))
            .max()
            .copied()
    };
    let mut good =
        peak as f64 <= 2.0 * mean && refreshes.abs_diff(flags.clusters) * 50 <= flags.clusters;
    let mut before = quiet;
    for (name, kind) in [("hangs", Kind::Late), ("throttles", Kind::Refused)] {
        cloud.fault(Fault {
            kind,
            method: String::new(),
            path: "/clusters/eks-".into(),
            times: u32::MAX,
            status: 429,
            code: "ThrottlingException".into(),
            message: "Rate exceeded".into(),
            seconds: (kind == Kind::Late).then_some(3_600),
        });
        let mut degraded = RefreshStats::after(&before);
        degraded.observe(cloud, flags.trouble).await;
        cloud.clear_faults();
        println!(
            "EKS {name} for {}:",
            humantime::format_duration(flags.trouble)
        );
        println!(
            "  longest time between two refreshes of a cluster: {}",
            degraded.gaps()
        );
        good &=
            longest(&degraded).is_some_and(|gap| gap <= flags.interval + Duration::from_secs(2));
        before = degraded;
    }
    Ok(good)
}
