//! What a real agent costs a thin link, and a small machine.

use std::{
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Parser, ValueEnum};
use evenkeel_tests::{
    harness::{
        Agent, ControlPlane, Shape, Target, ThinLink, Timings, eventually,
        process::anonymous_resident,
    },
    real::objects::Objects,
    targets::{LoadError, MissedTargets, record_figure, report_outcome},
};
use flate2::{
    Compression,
    read::{GzDecoder, GzEncoder},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const CONFIG_MAPS: &str = "/api/v1/namespaces/shop/configmaps";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CLUSTER: &str = "/apis/cluster.karmada.io/v1alpha1/clusters/shop";
const CRD_BYTES: usize = 4_500_000;
const PATIENCE: Duration = Duration::from_mins(20);
/// The time after which the agent has reported on a delivery.
const AFTERMATH: Duration = Duration::from_secs(3);

/// Runs an agent through a proxy that counts, limits, delays and cuts.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// What to measure. Defaults to all.
    parts: Vec<Part>,
    /// CustomResourceDefinitions, one on each line, compressed with gzip. Defaults to crds/crds.jsonl.gz in `EVENKEEL_TEST_DATA`.
    #[arg(long)]
    crds: Option<PathBuf>,
    /// The Works of 15 kB for the agent's memory.
    #[arg(long, default_value_t = 20_000)]
    works: usize,
    /// For how long the idle agent is watched.
    #[arg(long, default_value = "3m", value_parser = humantime::parse_duration)]
    rest: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Bytes,
    Crds,
    Memory,
}

#[tokio::main]
async fn main() -> ExitCode {
    report_outcome("edge-load", Box::pin(run(&Flags::parse())).await)
}

async fn run(flags: &Flags) -> Result<MissedTargets, LoadError> {
    let is_chosen = |part| flags.parts.is_empty() || flags.parts.contains(&part);
    let mut missed = MissedTargets::new();
    if is_chosen(Part::Bytes) {
        let shop = Shop::open(Target::dedicated("shop").await).await?;
        shop.count_bytes(flags.rest, &mut missed).await?;
    }
    if is_chosen(Part::Memory) {
        let member = Target::simulated("shop", "eu-west-1").await;
        let shop = Shop::open(member).await?;
        Box::pin(shop.watch_memory(flags.works, &mut missed)).await?;
    }
    if is_chosen(Part::Crds) {
        let in_test_data = std::env::var_os("EVENKEEL_TEST_DATA")
            .map(|folder| Path::new(&folder).join("crds/crds.jsonl.gz"));
        let file = flags
            .crds
            .clone()
            .or(in_test_data)
            .ok_or("--crds is required without EVENKEEL_TEST_DATA")?;
        Shop::open(Target::dedicated("shop").await)
            .await?
            .send_crds(&file, &mut missed)
            .await?;
    }
    Ok(missed)
}

fn report(missed: &mut MissedTargets, name: &str, value: f64, target: f64) {
    println!("{name}: {value:.2}");
    record_figure(name, value);
    if value > target {
        missed.push(format!("{name}: {value:.2}, target {target}"));
    }
}

/// Returns text that gzip reduces only to three quarters, as it does a certificate.
fn noise(length: usize) -> String {
    BASE64_STANDARD.encode(Vec::from_iter(
        rand::random_iter::<u8>().take(length / 4 * 3),
    ))
}

fn config_map(name: &str, text: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": text}})
}

fn gzip_size(object: &Value) -> f64 {
    let json = object.to_string();
    let mut encoder = GzEncoder::new(json.as_bytes(), Compression::default());
    std::io::copy(&mut encoder, &mut std::io::sink()).expect("memory can be read") as f64
}

/// Returns the CRDs of a file, again and again in further groups, until they have [`CRD_BYTES`] as compact JSON.
fn read_crds(file: &Path) -> Result<Vec<Value>, LoadError> {
    let lines = BufReader::new(GzDecoder::new(std::fs::File::open(file)?)).lines();
    let lines = lines.collect::<Result<Vec<_>, _>>()?;
    let mut crds = Vec::new();
    let mut bytes = 0;
    for (index, line) in lines.iter().cycle().enumerate() {
        if bytes >= CRD_BYTES {
            break;
        }
        bytes += line.len();
        let mut crd: Value = serde_json::from_str(line)?;
        for field in ["/metadata/name", "/spec/group"] {
            let name = crd.pointer_mut(field).ok_or("a line is no CRD")?;
            *name = format!(
                "{}.copy{}",
                name.as_str().unwrap_or_default(),
                index / lines.len()
            )
            .into();
        }
        crds.push(crd);
    }
    Ok(crds)
}

struct Shop {
    agent: Agent,
    link: ThinLink,
    hub: Objects,
    member: Objects,
    control_plane: ControlPlane,
    _target: Target,
}

impl Shop {
    async fn open(target: Target) -> Result<Self, LoadError> {
        let control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
        let link = ThinLink::to(control_plane.address).await;
        let agent = Agent::join_through(&link, &control_plane, &target);
        control_plane.wait_for_full_status("shop", PATIENCE).await;
        let hub = Objects(control_plane.client().await);
        hub.create(
            "/api/v1/namespaces",
            &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}),
        )
        .await?;
        let selectors = json!([
            {"apiVersion": "v1", "kind": "ConfigMap", "namespace": "shop"},
            {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"},
        ]);
        let policy = json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterPropagationPolicy", "metadata": {"name": "all"},
            "spec": {"resourceSelectors": selectors, "placement": {}},
        });
        hub.create(
            "/apis/policy.karmada.io/v1alpha1/clusterpropagationpolicies",
            &policy,
        )
        .await?;
        let shop = Self {
            agent,
            link,
            hub,
            member: Objects(target.client.clone()),
            control_plane,
            _target: target,
        };
        shop.deliver("first", "").await?;
        Ok(shop)
    }

    /// Creates or changes a ConfigMap, and waits until the member has it.
    async fn deliver(&self, name: &str, text: &str) -> Result<(), LoadError> {
        let path = format!("{CONFIG_MAPS}/{name}");
        self.hub.apply(&path, &config_map(name, text)).await?;
        eventually(
            "the member has the ConfigMap",
            PATIENCE,
            async || match self.member.get(&path).await {
                Ok(Some(object)) if object["data"]["text"] == text => Ok(()),
                _ => Err("not yet"),
            },
        )
        .await;
        sleep(AFTERMATH).await;
        Ok(())
    }

    /// Creates ConfigMaps of 15 kB, and waits until all templates are healthy.
    async fn fill(&self, count: usize) -> Result<(), LoadError> {
        let create = async |index| {
            self.hub
                .create(
                    CONFIG_MAPS,
                    &config_map(&format!("bulk-{index}"), &noise(15_000)),
                )
                .await
        };
        stream::iter(0..count)
            .map(create)
            .buffer_unordered(8)
            .try_for_each(async |_| Ok(()))
            .await?;
        self.wait_for_health(count).await;
        Ok(())
    }

    async fn wait_for_health(&self, at_least: usize) {
        eventually("all templates are healthy", PATIENCE, async || {
            sleep(Duration::from_secs(2)).await;
            let states = self
                .control_plane
                .object("/evenkeel/reports/status")
                .await?["states"]
                .take();
            let is_complete = states["Healthy"].as_u64() > Some(at_least as u64)
                && states.as_object().is_some_and(|all| all.len() == 1);
            is_complete.then_some(()).ok_or(states.to_string())
        })
        .await;
    }

    async fn count_bytes(
        mut self,
        rest: Duration,
        missed: &mut MissedTargets,
    ) -> Result<(), LoadError> {
        sleep(Duration::from_secs(30)).await;
        let before = self.link.bytes();
        sleep(rest).await;
        let idle_rate = (self.link.bytes() - before) as f64 / rest.as_secs_f64();
        report(missed, "idle_megabytes", idle_rate * 86_400.0 / 1e6, 5.0);

        // What counts is the share of its allowance, which is 1.2 times its gzip size and 4 kB, that an object uses.
        let mut worst: f64 = 0.0;
        let lines = |count: usize| {
            String::from_iter(
                (0..count).map(|line| format!("rule {line}: limit {}\n", rand::random::<u16>())),
            )
        };
        for (index, text) in [
            lines(5),
            lines(400),
            noise(15_000),
            lines(20_000),
            noise(500_000),
        ]
        .iter()
        .enumerate()
        {
            for text in [text.clone(), format!("{text} changed")] {
                let started = Instant::now();
                let before = self.link.bytes();
                self.deliver(&format!("object-{index}"), &text).await?;
                let bytes = (self.link.bytes() - before) as f64
                    - idle_rate * started.elapsed().as_secs_f64();
                let compressed = gzip_size(&config_map("object", &text));
                println!(
                    "  {} bytes, {compressed} with gzip: {bytes:.0} on the link",
                    text.len()
                );
                worst = worst.max(bytes / (1.2 * compressed + 4000.0));
            }
        }
        report(missed, "allowance_used", worst, 1.0);

        let count = 10_000_000 / 15_000;
        self.fill(count).await?;
        sleep(Duration::from_secs(10)).await;
        let before = self.link.bytes();
        self.agent.restart();
        self.deliver("after-the-restart", "").await?;
        sleep(Duration::from_secs(20)).await;
        report(
            missed,
            "restart_percent",
            (self.link.bytes() - before) as f64 / 1e5,
            2.0,
        );
        Ok(())
    }

    async fn watch_memory(
        mut self,
        works: usize,
        missed: &mut MissedTargets,
    ) -> Result<(), LoadError> {
        let pid = self.agent.process().pid();
        let peak = peak_during(pid, self.fill(works)).await?;
        report(missed, "agent_mebibytes", peak, 40.0);
        self.agent.restart();
        let pid = self.agent.process().pid();
        let resync = async {
            self.deliver("after-the-restart", "").await?;
            sleep(Duration::from_mins(1)).await;
            Ok(())
        };
        report(
            missed,
            "restarted_agent_mebibytes",
            peak_during(pid, resync).await?,
            40.0,
        );
        Ok(())
    }

    async fn send_crds(self, file: &Path, missed: &mut MissedTargets) -> Result<(), LoadError> {
        let crds = read_crds(file)?;
        let conditions = self.control_plane.object(CLUSTER).await?["status"]["conditions"].take();
        self.link.set(Shape {
            kilobits_per_second: Some(64),
            round_trip: Duration::from_millis(600),
            is_down: false,
        });
        let started = Instant::now();
        let before = self.link.bytes();
        let sending = async {
            for crd in &crds {
                self.hub.create(CRDS, crd).await?;
            }
            self.wait_for_health(crds.len()).await;
            Ok::<_, LoadError>(())
        };
        let cutting = async {
            sleep(Duration::from_secs(20)).await;
            loop {
                self.link.cut();
                sleep(Duration::from_mins(1)).await;
            }
        };
        tokio::select! {
            sent = sending => sent?,
            () = cutting => {}
        }
        println!("{} CRDs", crds.len());
        report(
            missed,
            "crd_seconds",
            started.elapsed().as_secs_f64(),
            PATIENCE.as_secs_f64(),
        );
        report(
            missed,
            "crd_kilobytes",
            (self.link.bytes() - before) as f64 / 1e3,
            f64::INFINITY,
        );
        // A change of Ready would have changed its time.
        let has_changed =
            self.control_plane.object(CLUSTER).await?["status"]["conditions"] != conditions;
        report(
            missed,
            "crd_readiness_changes",
            f64::from(u8::from(has_changed)),
            0.0,
        );
        Ok(())
    }
}

/// Returns the most memory that a container's limit would count for a process during some work, in MiB.
async fn peak_during(
    pid: u32,
    work: impl Future<Output = Result<(), LoadError>>,
) -> Result<f64, LoadError> {
    let mut peak = 0;
    let sampling = async {
        loop {
            peak = peak.max(anonymous_resident(pid).unwrap_or(0));
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        done = work => done?,
        () = sampling => {}
    }
    Ok(peak as f64 / f64::from(1 << 20))
}
