//! Sorts pods into the classes of Kubernetes' autoscaler, with the defaults of kube-controller-manager, and sums each class.

use std::collections::{BTreeMap, HashMap};

use evenkeel_shared::{
    autoscaling::report::{MetricQuery, MetricSample},
    quantity::Quantity,
};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

/// For how long after its start a pod's CPU usage counts only once the pod is Ready.
const CPU_INITIALIZATION: SignedDuration = SignedDuration::from_mins(5);
/// A pod that turned unready within this time of its start has never been Ready.
const INITIAL_READINESS_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// The fields of a pod that autoscaling reads.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub name: String,
    deletion_timestamp: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    resources: Resources,
    overhead: BTreeMap<String, Quantity>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    restart_policy: String,
    resources: Resources,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Resources {
    requests: BTreeMap<String, Quantity>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    start_time: Option<Timestamp>,
    conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    r#type: String,
    status: String,
    last_transition_time: Option<Timestamp>,
}

/// The value of a metric for one pod.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PodValue {
    pub milli: i64,
    /// The start of the time over which CPU usage was averaged. Other metrics have none.
    pub averaged_since: Option<Timestamp>,
}

impl Pod {
    pub(crate) fn into_name(self) -> String {
        self.metadata.name
    }

    /// Returns whether the pod neither terminates nor has failed.
    pub(super) fn counts(&self) -> bool {
        self.metadata.deletion_timestamp.is_none() && self.status.phase != "Failed"
    }

    /// Returns whether the pod may have a value.
    pub(crate) fn is_measurable(&self) -> bool {
        self.counts() && self.status.phase != "Pending"
    }

    pub(super) fn is_ready(&self) -> bool {
        self.status.phase == "Running" && self.readiness().is_some_and(|one| one.status == "True")
    }

    fn readiness(&self) -> Option<&Condition> {
        let mut conditions = self.status.conditions.iter();
        conditions.find(|one| one.r#type == "Ready")
    }

    /// Returns whether CPU usage that was averaged from `since` on may be that of the pod's start.
    fn is_starting(&self, since: Timestamp, now: Timestamp) -> bool {
        let Some((ready, started)) = self.readiness().zip(self.status.start_time) else {
            return true;
        };
        let changed = ready.last_transition_time.unwrap_or(Timestamp::UNIX_EPOCH);
        if now.duration_since(started) < CPU_INITIALIZATION {
            ready.status == "False" || since < changed
        } else {
            ready.status == "False" && changed.duration_since(started) < INITIAL_READINESS_DELAY
        }
    }

    /// Returns the request of one container, or of the pod with its sidecars, in thousandths.
    fn request(&self, query: &MetricQuery) -> Result<i64, String> {
        let (spec, resource) = (&self.spec, &query.name);
        if query.container.is_empty()
            && let Some(own) = spec.resources.requests.get(resource)
        {
            let overhead = spec.overhead.get(resource).copied().unwrap_or_default();
            return Ok(own.plus(overhead).milli_value());
        }
        let sidecars = (spec.init_containers.iter()).filter(|one| one.restart_policy == "Always");
        let mut containers = (spec.containers.iter().chain(sidecars))
            .filter(|one| query.container.is_empty() || one.name == query.container);
        // The pod's name is left out, so that the message does not change with the pods.
        containers.try_fold(0, |sum: i64, container| {
            let request = container.resources.requests.get(resource);
            let request = request.ok_or_else(|| {
                format!("the container {} requests no {resource}", container.name)
            })?;
            Ok(sum.saturating_add(request.milli_value()))
        })
    }
}

/// Sums the values and the requests of some pods by class.
pub(super) fn sum(
    pods: &[Pod],
    values: &HashMap<String, PodValue>,
    query: &MetricQuery,
    now: Timestamp,
) -> Result<MetricSample, String> {
    let mut sample = MetricSample::default();
    for pod in pods.iter().filter(|pod| pod.counts()) {
        let is_starting = |value: &PodValue| {
            (value.averaged_since).is_some_and(|since| pod.is_starting(since, now))
        };
        let class = match values.get(&pod.metadata.name) {
            _ if !pod.is_measurable() => &mut sample.unready,
            None => &mut sample.missing,
            Some(value) if is_starting(value) => &mut sample.unready,
            Some(value) => {
                sample.value = sample.value.saturating_add(value.milli);
                &mut sample.measured
            }
        };
        class.count += 1;
        if query.needs_requests {
            class.requests = class.requests.saturating_add(pod.request(query)?);
        }
    }
    Ok(sample)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn cpu(container: &str) -> MetricQuery {
        MetricQuery {
            name: "cpu".into(),
            container: container.into(),
            needs_requests: true,
            ..MetricQuery::default()
        }
    }

    #[test]
    fn cpu_usage_counts_once_a_pod_has_started() {
        // The time is 0, and the usage is averaged from -30 on.
        for (started, ready, changed, is_measured) in [
            (-100, "True", -40, true),
            (-100, "True", -20, false),
            (-100, "False", -40, false),
            (-900, "False", -890, false),
            (-900, "False", -40, true),
            (-900, "True", -20, true),
        ] {
            let pod = json!({"metadata": {"name": "a"}, "status": {"phase": "Running", "startTime": at(started),
                "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": at(changed)}]}});
            let value = PodValue {
                milli: 7,
                averaged_since: Some(at(-30)),
            };
            let pods = [serde_json::from_value(pod).unwrap()];
            let sums = sum(&pods, &[("a".into(), value)].into(), &cpu(""), at(0)).unwrap();
            let expected = if is_measured { (7, 1, 0) } else { (0, 0, 1) };
            let found = (sums.value, sums.measured.count, sums.unready.count);
            assert_eq!(found, expected, "{started} {ready} {changed}");
        }
    }

    #[test]
    fn requests_include_sidecars_and_give_way_to_those_of_the_pod() {
        let container =
            |name: &str, cpu: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
        let mut sidecar = container("proxy", "50m");
        sidecar["restartPolicy"] = "Always".into();
        let mut spec = json!({"containers": [container("app", "200m")], "initContainers": [container("setup", "4"), sidecar]});
        let request = |spec: &Value, container: &str| {
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            pod.request(&cpu(container))
        };
        assert_eq!(
            [request(&spec, ""), request(&spec, "proxy")],
            [Ok(250), Ok(50)]
        );
        spec["containers"][0] = json!({"name": "app"});
        assert_eq!(
            request(&spec, "").unwrap_err(),
            "the container app requests no cpu"
        );
        spec["resources"] = json!({"requests": {"cpu": "1"}});
        assert_eq!(request(&spec, ""), Ok(1000));
    }
}
