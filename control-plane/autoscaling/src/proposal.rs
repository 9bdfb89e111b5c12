//! The replicas that one metric asks for. For pods in one cluster this is the
//! [algorithm of Kubernetes](https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#algorithm-details).

use evenkeel_shared::{
    autoscaling::{Behavior, MetricValue, ScalingRules, report::PodSums},
    quantity::Quantity,
};

use crate::{
    metric::{Metric, Target},
    workload::{Reading, Workload},
};

const DEFAULT_TOLERANCE: f64 = 0.1;

/// Computes the proposal of one metric.
pub(crate) struct Calculator<'a> {
    pub workload: &'a Workload<'a>,
    pub metric: &'a Metric<'a>,
    pub reading: &'a Reading,
    pub behavior: Option<&'a Behavior>,
}

/// Rounds up, and saturates.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(crate) fn ceil(number: f64) -> i32 {
    number.ceil() as i32
}

impl Calculator<'_> {
    /// Returns the replicas and the measured value, or why the metric has no value.
    pub(crate) fn propose(&self) -> Result<(i32, MetricValue), String> {
        let (metric, reading) = (self.metric, self.reading);
        if !reading.has_value {
            let why = reading.silent.text().or_else(|| reading.unread.text());
            return Err(
                why.unwrap_or_else(|| format!("no ready pod has a value for {}", metric.label()))
            );
        }
        let (sums, value) = (&reading.sums, reading.counted.value as f64);
        let mut current = MetricValue::default();
        let replicas = match metric.target {
            Target::Value(target) => {
                current.value = Some(like(target, sums.value));
                let ratio = value / target.milli_value() as f64;
                if self.is_tolerated(ratio) {
                    self.workload.replicas
                } else {
                    self.replicas_for(ratio * reading.ready_pods as f64, reading.unreachable)
                }
            }
            Target::AverageValue(target) if !metric.is_of_pods() => {
                // A shared value includes the work of the silent clusters.
                let (known, unreachable) = match (metric.is_shared, self.workload.is_divided) {
                    (true, true) => (reading.pods + reading.unreachable, 0),
                    _ => (reading.pods, reading.unreachable),
                };
                let each = sums.value / known.max(1) + i64::from(sums.value % known.max(1) > 0);
                current.average_value = Some(like(target, each));
                let target = target.milli_value() as f64;
                let is_tolerated = self.is_tolerated(value / (target * known as f64));
                let pods = if is_tolerated {
                    known as f64
                } else {
                    value / target
                };
                self.replicas_for(pods, unreachable)
            }
            Target::AverageValue(target) => {
                current.average_value = Some(like(target, sums.value / sums.measured.count));
                self.for_pods()
            }
            Target::Utilization(_) if reading.counted.measured.requests == 0 => {
                return Err(format!("the pods request no {}", metric.label()));
            }
            Target::Utilization(_) => {
                let percent = i128::from(sums.value) * 100 / i128::from(sums.measured.requests);
                current.average_utilization = Some(percent.try_into().unwrap_or(i32::MAX));
                current.average_value =
                    Some(Quantity::from_milli(sums.value / sums.measured.count));
                self.for_pods()
            }
        };
        // Pods that a cluster fails to create must not make an overloaded workload look too large.
        let is_overloaded =
            reading.lacks_pods && metric.ratio(&current).is_some_and(|ratio| ratio > 1.0);
        let least = if is_overloaded && !metric.is_shared {
            self.workload.replicas
        } else {
            0
        };
        Ok((replicas.max(least), current))
    }

    fn is_tolerated(&self, ratio: f64) -> bool {
        let tolerance = |rules: Option<&ScalingRules>| {
            let given = rules.and_then(|rules| rules.tolerance);
            given.map_or(DEFAULT_TOLERANCE, |given| given.nanos() as f64 / 1e9)
        };
        let up = tolerance(self.behavior.and_then(|one| one.scale_up.as_ref()));
        let down = tolerance(self.behavior.and_then(|one| one.scale_down.as_ref()));
        (1.0 - down..=1.0 + up).contains(&ratio)
    }

    /// Returns the replicas with which the reporting clusters run so many pods.
    fn replicas_for(&self, pods: f64, unreachable: i64) -> i32 {
        let pods = pods - self.reading.pinned_pods as f64;
        if self.workload.is_divided {
            ceil(pods.ceil() + (unreachable + self.reading.pinned_shares) as f64)
        } else {
            ceil(pods / self.reading.copies.max(1) as f64)
        }
    }

    /// Returns the ratio to the target of a value over some pods. The division by the pods is in integers, as in Kubernetes.
    fn ratio(&self, value: i128, pods: &[&PodSums]) -> f64 {
        let sum = |part: fn(&PodSums) -> i64| -> i128 {
            pods.iter().map(|class| i128::from(part(class))).sum()
        };
        match self.metric.target {
            Target::Utilization(percent) => {
                (value * 100 / sum(|class| class.requests)) as f64 / f64::from(percent)
            }
            Target::AverageValue(target) | Target::Value(target) => {
                (value / sum(|class| class.count)) as f64 / target.milli_value() as f64
            }
        }
    }

    /// Proposes for a metric that each pod has. Pods without a value are assumed to have the one that speaks against the change.
    fn for_pods(&self) -> i32 {
        let (sums, current) = (&self.reading.counted, self.workload.replicas);
        let (mut value, mut counted) = (sums.value.into(), vec![&sums.measured]);
        let ratio = self.ratio(value, &counted);
        let is_certain = sums.missing.count == 0 && (ratio <= 1.0 || sums.unready.count == 0);
        if ratio > 1.0 {
            counted.extend([&sums.missing, &sums.unready]);
        } else if ratio < 1.0 {
            counted.push(&sums.missing);
            value += match self.metric.target {
                Target::Utilization(percent) => {
                    i128::from(sums.missing.requests) * i128::from(percent.max(100)) / 100
                }
                Target::AverageValue(target) | Target::Value(target) => {
                    i128::from(sums.missing.count) * i128::from(target.milli_value())
                }
            };
        }
        let assumed = self.ratio(value, &counted);
        if self.is_tolerated(assumed) || (ratio < 1.0) != (assumed < 1.0) {
            return current;
        }
        let pods: i64 = counted.iter().map(|class| class.count).sum();
        let proposal = self.replicas_for(assumed * pods as f64, self.reading.unreachable);
        match (is_certain, assumed < 1.0) {
            (true, _) => proposal,
            (false, true) => proposal.min(current),
            (false, false) => proposal.max(current),
        }
    }
}

/// Returns thousandths in the format of a target.
fn like(target: Quantity, milli: i64) -> Quantity {
    Quantity::from_milli(milli).with_format(target.format())
}
