//! What the clusters have reported about a workload, and which of that is believed.

use evenkeel_shared::autoscaling::report::{MetricSample, PodSums, WorkloadSample};

use evenkeel_shared::well_known::RETAIN_REPLICAS_LABEL;

use crate::{
    clauses::Clauses,
    metric::{Metric, Target},
};

/// The most that one cluster's value counts, as a multiple of the target. Also the most by which its pods' requests may exceed those of
/// the other clusters.
const MAX_FACTOR: i64 = 10;

/// A resource template with its clusters.
#[derive(Clone, Debug, Default)]
pub struct Workload<'a> {
    /// The replicas of the template.
    pub replicas: i32,
    /// Whether the clusters share the replicas. Otherwise each runs all of them.
    pub is_divided: bool,
    /// Whether the label selector of its pods is known.
    pub has_selector: bool,
    /// The clusters that have replicas, and the Ready ones that it is leaving.
    pub clusters: Vec<ClusterShare<'a>>,
}

/// The workload in one cluster.
#[derive(Clone, Debug)]
pub struct ClusterShare<'a> {
    pub name: &'a str,
    /// The replicas that the binding assigns to the cluster, or did before it began to leave.
    pub assigned: i64,
    pub is_leaving: bool,
    pub is_ready: bool,
    /// What keeps the cluster's pods from following its share.
    pub pin: Option<Pin>,
    /// Whether the policy gives the cluster a part of the replicas that are added.
    pub takes_growth: bool,
    /// The latest sample, or a clause that says why there is none.
    pub sample: Result<&'a WorkloadSample, &'a str>,
}

/// Why the pods of a cluster do not follow its share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pin {
    Override,
    Suspension,
    RetainLabel,
    /// The member rejects the manifest or its pods.
    Rejection,
}

impl ClusterShare<'_> {
    /// Returns a clause that names the cluster and its pin.
    pub(crate) fn describe_pin(&self) -> Option<String> {
        let name = self.name;
        Some(match self.pin? {
            Pin::Override => format!("an override sets the replicas in {name}"),
            Pin::Suspension => format!("dispatching to {name} is suspended"),
            Pin::RetainLabel => {
                format!("the label {RETAIN_REPLICAS_LABEL} leaves the replicas to {name}")
            }
            Pin::Rejection => format!("{name} rejects the workload or its pods"),
        })
    }

    /// Returns the pods that an autoscaler in the member runs, if there is one and the number can be.
    fn self_scaled_pods(&self) -> Option<i64> {
        let sample = self.sample.ok()?;
        (!sample.member_autoscaler.is_empty() && sample.error.is_empty())
            .then_some(sample.pods.clamp(0, i32::MAX.into()))
    }
}

/// One metric over the clusters that have reported it.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    /// The sums as they were reported.
    pub sums: MetricSample,
    /// The sums that count for the decision.
    pub counted: MetricSample,
    pub has_value: bool,
    pub pods: i64,
    pub ready_pods: i64,
    /// The reporting clusters that have pods, keep them, and follow their share.
    pub copies: i64,
    /// The pods of the reporting clusters that are pinned.
    pub pinned_pods: i64,
    /// The replicas that are assigned to those clusters.
    pub pinned_shares: i64,
    /// Whether a reporting cluster has fewer pods than are assigned to it.
    pub lacks_pods: bool,
    /// The replicas in silent clusters, which come on top of what the others need. Those of a Ready one do not if it takes all the
    /// growth, or each growth would cause the next.
    pub unreachable: i64,
    /// Whether a reporting cluster that follows its share gets some of the growth.
    pub is_relieved: bool,
    /// The clusters that keep the workload from shrinking.
    pub silent: Clauses,
    /// The clusters whose value is bounded.
    pub bounded: Clauses,
    /// The clusters that cannot read a shared metric.
    pub unread: Clauses,
}

fn classes(sample: &MetricSample) -> [&PodSums; 3] {
    [&sample.measured, &sample.unready, &sample.missing]
}

fn mean_request(sample: &MetricSample) -> Option<i64> {
    let sum = |part: fn(&PodSums) -> i64| {
        classes(sample)
            .map(part)
            .into_iter()
            .fold(0, i64::saturating_add)
    };
    sum(|one| one.requests).checked_div(sum(|one| one.count))
}

impl Workload<'_> {
    /// Returns whether the others have to make up for a cluster. If there are none, one that rejects still follows, so that it can shrink.
    pub(crate) fn is_pinned(&self, cluster: &ClusterShare<'_>) -> bool {
        cluster.pin.is_some_and(|pin| {
            pin != Pin::Rejection || self.clusters.iter().any(|other| other.pin.is_none())
        })
    }

    /// Returns the replicas with which no fewer pods run once the members' own autoscalers are gone, or `None` if they have none.
    pub(crate) fn takeover_size(&self) -> Option<i32> {
        let staying = || self.clusters.iter().filter(|cluster| !cluster.is_leaving);
        // A share that cannot grow still holds the pods that it has, or the template would fall and rise without end.
        let own = |cluster: &ClusterShare<'_>| {
            let pods = cluster.self_scaled_pods()?;
            Some(if cluster.takes_growth {
                pods
            } else {
                pods.min(cluster.assigned)
            })
        };
        let largest = staying().filter_map(own).max()?;
        let all = staying()
            .map(|cluster| own(cluster).unwrap_or(cluster.assigned))
            .sum();
        Some(
            (if self.is_divided { all } else { largest })
                .try_into()
                .unwrap_or(i32::MAX),
        )
    }

    /// Returns a cluster's sample of a metric, or a clause that says why it is not believed.
    fn sample_of<'a>(
        &self,
        cluster: &ClusterShare<'a>,
        (index, metric): (usize, &Metric<'_>),
        max_replicas: i32,
    ) -> Result<(&'a WorkloadSample, &'a MetricSample), String> {
        let sample = cluster.sample?;
        if !sample.error.is_empty() {
            return Err(format!("cannot read the pods: {}", sample.error));
        }
        let sums = sample.metrics.get(index).ok_or("omits a metric")?;
        // An update may double the pods.
        let most = 2 * i64::from(max_replicas.max(self.replicas)) + MAX_FACTOR;
        let counts = classes(sums).map(|class| class.count);
        let mut counts = counts.into_iter().chain([sample.pods, sample.ready_pods]);
        if let Some(count) = counts.find(|count| !(0..=most).contains(count)) {
            return Err(format!("reports {count} pods, which is not plausible"));
        }
        if !sums.error.is_empty() && !metric.is_shared {
            return Err(format!("cannot read {}: {}", metric.label(), sums.error));
        }
        // A metric such as a balance may be negative by itself, and then asks for no replicas.
        let is_negative = classes(sums).iter().any(|class| class.requests < 0)
            || (sums.value < 0 && metric.identifier.is_none());
        if is_negative {
            return Err(format!("reports a negative {}", metric.label()));
        }
        Ok((sample, sums))
    }

    /// Adds up one metric.
    ///
    /// 1. A cluster is silent if it has no sample, cannot read a metric that is not shared, or reports numbers that cannot be.
    /// 2. A cluster counts with no more pods than an update of its share can have, or of `max_replicas` if it is pinned or scales itself. Its
    ///    value counts as at least 0, and as at most [`MAX_FACTOR`] times the target for those pods.
    /// 3. Its requests weigh at most as many times those of the median cluster. Otherwise it could outweigh all others.
    /// 4. A shared metric has the median of the clusters that can read it. Of two it has the higher.
    pub(crate) fn read(&self, index: usize, metric: &Metric<'_>, max_replicas: i32) -> Reading {
        let samples: Vec<_> = (self.clusters.iter())
            .map(|cluster| self.sample_of(cluster, (index, metric), max_replicas))
            .collect();
        let mut requests: Vec<_> = (samples.iter().flatten())
            .filter_map(|(_, sums)| mean_request(sums).filter(|mean| *mean > 0))
            .collect();
        requests.sort_unstable();
        let usual = requests.get(requests.len().saturating_sub(1) / 2);
        let most_requests = usual.map_or(i64::MAX, |usual| usual.saturating_mul(MAX_FACTOR));
        let (mut reading, mut shared) = (Reading::default(), Vec::new());
        reading.is_relieved = (self.clusters.iter().zip(&samples)).any(|(cluster, sample)| {
            sample.is_ok() && cluster.takes_growth && cluster.pin.is_none() && !cluster.is_leaving
        });
        for (cluster, sample) in self.clusters.iter().zip(samples) {
            let name = cluster.name;
            let (sample, sums) = match sample {
                Ok(believed) => believed,
                Err(why) => {
                    reading.silent.add(name, why);
                    if !cluster.is_ready || (reading.is_relieved && !cluster.is_leaving) {
                        reading.unreachable += cluster.assigned;
                    }
                    continue;
                }
            };
            let most_pods = if cluster.pin.is_some() || cluster.self_scaled_pods().is_some() {
                2 * i64::from(max_replicas) + 1
            } else {
                2 * cluster.assigned + 1
            };
            let [pods, ready_pods] = [sample.pods, sample.ready_pods].map(|count| {
                if self.has_selector {
                    count.min(most_pods)
                } else {
                    cluster.assigned
                }
            });
            reading.pods += pods;
            reading.ready_pods += ready_pods;
            if self.is_pinned(cluster) {
                reading.pinned_pods += pods;
                reading.pinned_shares += cluster.assigned;
            } else if !cluster.is_leaving {
                reading.copies += i64::from(pods > 0);
                reading.lacks_pods |= pods < cluster.assigned;
            }
            if !metric.is_shared {
                let mut counted = with_most_pods(sums, most_pods);
                if let Some(mean) = mean_request(sums).filter(|mean| *mean > most_requests) {
                    let MetricSample {
                        value,
                        measured,
                        unready,
                        missing,
                        ..
                    } = &mut counted;
                    for amount in [
                        value,
                        &mut measured.requests,
                        &mut unready.requests,
                        &mut missing.requests,
                    ] {
                        *amount = part(*amount, most_requests, mean);
                    }
                    reading.silent.add(name, format!("reports requests of more than {MAX_FACTOR} times those of the other clusters"));
                }
                reading.add(name, metric, (sums, counted), pods);
            } else if sums.error.is_empty() {
                shared.push((name, sums));
            } else {
                let why = format!("cannot read {}: {}", metric.label(), sums.error);
                reading.unread.add(name, why);
            }
        }
        shared.sort_by_key(|(_, sums)| sums.value);
        if let Some(&(cluster, sums)) = shared.get(shared.len() / 2) {
            reading.add(cluster, metric, (sums, sums.clone()), reading.pods);
        }
        reading
    }
}

/// Returns a part of an amount, rounded up.
fn part(amount: i64, numerator: i64, denominator: i64) -> i64 {
    let [amount, numerator, denominator] = [amount, numerator, denominator].map(i128::from);
    ((amount * numerator + denominator - 1) / denominator)
        .try_into()
        .unwrap_or(i64::MAX)
}

/// Returns the sums with at most so many pods in each class. Those then bear the whole value.
fn with_most_pods(sums: &MetricSample, most: i64) -> MetricSample {
    let mut counted = sums.clone();
    for class in [
        &mut counted.measured,
        &mut counted.unready,
        &mut counted.missing,
    ] {
        if class.count > most {
            (class.requests, class.count) = (part(class.requests, most, class.count), most);
        }
    }
    counted
}

fn add_to(all: &mut MetricSample, sums: &MetricSample) {
    all.value = all.value.saturating_add(sums.value);
    let totals = [&mut all.measured, &mut all.unready, &mut all.missing];
    for (total, class) in totals.into_iter().zip(classes(sums)) {
        total.count += class.count;
        total.requests = total.requests.saturating_add(class.requests);
    }
}

impl Reading {
    fn add(
        &mut self,
        cluster: &str,
        metric: &Metric<'_>,
        (reported, mut counted): (&MetricSample, MetricSample),
        pods: i64,
    ) {
        let measured = &counted.measured;
        let at_target = match metric.target {
            Target::Utilization(percent) => part(measured.requests, percent.into(), 100),
            Target::AverageValue(target) if metric.is_of_pods() => {
                target.milli_value().saturating_mul(measured.count)
            }
            Target::AverageValue(target) => target.milli_value().saturating_mul(pods.max(1)),
            Target::Value(target) => target.milli_value(),
        };
        let most = at_target.saturating_mul(MAX_FACTOR);
        if counted.value > most {
            self.bounded.add(
                cluster,
                format!(
                    "reports {} at more than {MAX_FACTOR} times its target, and no more counts",
                    metric.label()
                ),
            );
        }
        self.has_value |= !metric.is_of_pods() || measured.count > 0;
        counted.value = counted.value.clamp(0, most);
        add_to(&mut self.counted, &counted);
        add_to(&mut self.sums, reported);
    }
}
