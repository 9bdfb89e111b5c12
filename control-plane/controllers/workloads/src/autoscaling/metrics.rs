//! The Prometheus metrics of autoscaling. Those of each FederatedHPA are read from its status at a scrape, so that they end with it.

use std::fmt;

use evenkeel_autoscaling::{decision, metric};
use evenkeel_control_plane_common::cache::decoded::DecodedCache;
use evenkeel_shared::autoscaling::FederatedHPA;
use evenkeel_store::Store;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::Counter, family::Family, gauge::ConstGauge},
    registry::Registry,
};

type ValueOf = fn(&Series) -> i64;
type IsLeader = Box<dyn Fn() -> bool + Send + Sync>;

#[derive(Clone, Debug, Default)]
pub(super) struct Metrics {
    scalings: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Metrics {
    pub(super) fn register(&self, registry: &mut Registry, store: Store, is_leader: IsLeader) {
        // A counter that starts at zero shows its first step in a rate.
        for direction in ["up", "down"] {
            self.scalings
                .get_or_create(&[("direction", direction)])
                .inc_by(0);
        }
        registry.register(
            "evenkeel_autoscaler_scalings",
            "Changes of a template's replicas by a FederatedHPA or a CronFederatedHPA",
            self.scalings.clone(),
        );
        registry.register_collector(Box::new(Gauges {
            store,
            is_leader,
            series: DecodedCache::default(),
        }));
    }

    pub(crate) fn count_scaling(&self, is_up: bool) {
        let direction = if is_up { "up" } else { "down" };
        self.scalings
            .get_or_create(&[("direction", direction)])
            .inc();
    }
}

/// The values of one FederatedHPA.
struct Series {
    namespace: String,
    name: String,
    desired_replicas: i32,
    has_problem: bool,
    ratios: Vec<(String, f64)>,
}

impl Series {
    fn of(autoscaler: &FederatedHPA) -> Self {
        let status = autoscaler.status.as_ref();
        let values = metric::with_values(&autoscaler.spec, status).enumerate();
        // A label value is written as it is, and two metrics may have one name.
        let label = |index: usize, name: &str| {
            let is_plain = |letter: char| letter.is_ascii_graphic() && !"\"\\".contains(letter);
            format!("{index}:{}", name.replace(|letter| !is_plain(letter), "_"))
        };
        let ratios = values.map(|(index, (metric, current))| {
            let ratio = current.and_then(|current| metric.ratio(current));
            (label(index, metric.name), ratio.unwrap_or(f64::NAN))
        });
        Self {
            namespace: autoscaler.namespace().to_owned(),
            name: autoscaler.name().to_owned(),
            desired_replicas: status.map_or(0, |status| status.desired_replicas),
            has_problem: status
                .is_some_and(|status| status.conditions.iter().any(decision::is_problem)),
            ratios: ratios.collect(),
        }
    }

    fn labels(&self) -> Vec<(&'static str, &str)> {
        // Prometheus setups often add a label `namespace` of their own.
        vec![
            ("autoscaler_namespace", &self.namespace),
            ("autoscaler", &self.name),
        ]
    }
}

struct Gauges {
    store: Store,
    is_leader: IsLeader,
    series: DecodedCache<Series>,
}

impl fmt::Debug for Gauges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Gauges")
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if !(self.is_leader)() {
            return Ok(());
        }
        let all = self
            .series
            .all(&self.store, super::autoscalers(), |object| {
                Series::of(&serde_json::from_slice(&object.json).unwrap_or_default())
            });
        let gauges: [(_, _, ValueOf); 2] = [
            (
                "evenkeel_autoscaler_desired_replicas",
                "The replicas that a FederatedHPA has last decided on. Only the leader exports it.",
                |one| one.desired_replicas.into(),
            ),
            (
                "evenkeel_autoscaler_impaired",
                "1 if a FederatedHPA cannot scale, lacks metrics, or is stopped by maxReplicas, a quota or capacity, otherwise 0. Only the leader exports it.",
                |one| one.has_problem.into(),
            ),
        ];
        for (name, help, value) in gauges {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for one in &all {
                ConstGauge::new(value(one)).encode(family.encode_family(&one.labels())?)?;
            }
        }
        let help = "A metric of a FederatedHPA as a fraction of its target, or NaN if it has no value. Only the leader exports it.";
        let mut family = encoder.encode_descriptor(
            "evenkeel_autoscaler_metric_ratio",
            help,
            None,
            MetricType::Gauge,
        )?;
        for one in &all {
            for (metric, ratio) in &one.ratios {
                let mut labels = one.labels();
                labels.push(("metric", metric));
                ConstGauge::new(*ratio).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
