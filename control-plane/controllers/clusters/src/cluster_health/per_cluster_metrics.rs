//! The series of `--per-cluster-metrics`. They are read from the cache at each scrape, so that they end with their cluster.

use std::{fmt, sync::Arc};

use evenkeel_control_plane_common::cache::{fleet::Fleet, readiness::Ready};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{
        MetricType,
        gauge::{ConstGauge, Gauge},
    },
};

pub struct PerClusterMetrics {
    pub fleet: Arc<Fleet>,
    /// Only the leader's cache is current.
    pub is_leader: Gauge,
}

impl fmt::Debug for PerClusterMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PerClusterMetrics")
    }
}

impl Collector for PerClusterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 if the cluster's Ready condition is True, otherwise 0. Only the leader exports it, unless --per-cluster-metrics=false.";
        let mut family =
            encoder.encode_descriptor("evenkeel_cluster_ready", help, None, MetricType::Gauge)?;
        for name in self
            .fleet
            .names()
            .iter()
            .filter(|_| self.is_leader.get() == 1)
        {
            // A cluster that has not joined yet is not down.
            if let Some(ready) = self
                .fleet
                .get(name)
                .map(|summary| summary.readiness())
                .filter(|ready| *ready != Ready::Never)
            {
                // Prometheus setups often add a label `cluster` of their own.
                ConstGauge::new(i64::from(ready == Ready::True))
                    .encode(family.encode_family(&[("cluster_name", &**name)])?)?;
            }
        }
        Ok(())
    }
}
