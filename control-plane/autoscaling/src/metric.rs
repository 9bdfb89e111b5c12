//! One view of the five types of metric.

use evenkeel_shared::{
    autoscaling::{
        AutoscalerSpec, AutoscalerStatus, MetricIdentifier, MetricScope, MetricSpec, MetricStatus,
        MetricTarget, MetricType, MetricValue, ObjectReference, SourceStatus,
    },
    quantity::Quantity,
};

/// Explains the field that an external metric needs.
pub const SCOPE_EXPLANATION: &str = "set Local if each cluster has its own value and they are to be added up, or Shared if all clusters see the same value, such as the length of one queue";

/// The value that a metric is to be kept at. Each is positive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// A percentage of the pods' requests.
    Utilization(i32),
    AverageValue(Quantity),
    Value(Quantity),
}

/// A metric of a FederatedHPA's spec.
#[derive(Clone, Debug)]
pub struct Metric<'a> {
    pub type_: &'a MetricType,
    /// The name of the resource or of the metric.
    pub name: &'a str,
    pub container: &'a str,
    pub identifier: Option<&'a MetricIdentifier>,
    pub object: Option<&'a ObjectReference>,
    pub target: Target,
    /// Whether all clusters see the same value.
    pub is_shared: bool,
}

impl<'a> Metric<'a> {
    /// Reads a metric. Only an object that was stored without validation can fail.
    pub(crate) fn of(spec: &'a MetricSpec) -> Option<Self> {
        let type_ = spec.type_.as_ref()?;
        let (mut container, mut identifier, mut object, mut scope) = ("", None, None, None);
        let (name, target) = match type_ {
            MetricType::Resource => spec.resource.as_ref().map(|one| (&one.name, &one.target))?,
            MetricType::ContainerResource => {
                let source = spec.container_resource.as_ref()?;
                container = &source.container;
                (&source.name, &source.target)
            }
            MetricType::Pods => {
                let source = spec.pods.as_ref()?;
                identifier = Some(&source.metric);
                (&source.metric.name, &source.target)
            }
            MetricType::Object => {
                let source = spec.object.as_ref()?;
                (identifier, object) = (Some(&source.metric), Some(&source.described_object));
                scope = source.scope.as_ref();
                (&source.metric.name, &source.target)
            }
            MetricType::External => {
                let source = spec.external.as_ref()?;
                (identifier, scope) = (Some(&source.metric), Some(source.scope.as_ref()?));
                (&source.metric.name, &source.target)
            }
            MetricType::Other(_) => return None,
        };
        Some(Self {
            type_,
            name,
            container,
            identifier,
            object,
            target: read_target(type_, target)?,
            is_shared: scope == Some(&MetricScope::Shared),
        })
    }

    /// Reads all metrics of a spec.
    pub fn all(spec: &'a AutoscalerSpec) -> Option<Vec<Self>> {
        spec.metrics.iter().map(Self::of).collect()
    }

    /// Returns whether each pod has its own value.
    pub(crate) fn is_of_pods(&self) -> bool {
        !matches!(self.type_, MetricType::Object | MetricType::External)
    }

    /// Returns a short name for messages and labels.
    pub(crate) fn label(&self) -> String {
        match (self.container, self.object) {
            ("", None) => self.name.to_owned(),
            (container, None) => format!("{} of the container {container}", self.name),
            (_, Some(object)) => format!("{} of {} {}", self.name, object.kind, object.name),
        }
    }

    /// Returns a value as a fraction of the target.
    pub fn ratio(&self, current: &MetricValue) -> Option<f64> {
        let divide = |value: Quantity, target: Quantity| {
            value.milli_value() as f64 / target.milli_value() as f64
        };
        Some(match self.target {
            Target::Utilization(target) => {
                f64::from(current.average_utilization?) / f64::from(target)
            }
            Target::AverageValue(target) => divide(current.average_value?, target),
            Target::Value(target) => divide(current.value?, target),
        })
    }

    /// Says what a value is, beside the target.
    pub fn describe(&self, current: Option<&MetricValue>) -> String {
        let (value, target) = match self.target {
            Target::Utilization(target) => (
                current.and_then(|one| Some(format!("{}%", one.average_utilization?))),
                format!("{target}%"),
            ),
            Target::AverageValue(target) => (
                current.and_then(|one| Some(format!("{} per pod", one.average_value?))),
                target.to_string(),
            ),
            Target::Value(target) => (
                current.and_then(|one| Some(one.value?.to_string())),
                target.to_string(),
            ),
        };
        let value = value.as_deref().unwrap_or("unknown");
        format!("{} is {value} (target {target})", self.label())
    }

    pub(crate) fn status(&self, current: Option<MetricValue>) -> MetricStatus {
        let mut status = MetricStatus {
            type_: Some(self.type_.clone()),
            ..MetricStatus::default()
        };
        let field = match self.type_ {
            MetricType::Resource => &mut status.resource,
            MetricType::ContainerResource => &mut status.container_resource,
            MetricType::Pods => &mut status.pods,
            MetricType::Object => &mut status.object,
            MetricType::External | MetricType::Other(_) => &mut status.external,
        };
        *field = current.map(|current| SourceStatus {
            name: (self.identifier).map_or_else(|| self.name.to_owned(), |_| String::new()),
            container: self.container.to_owned(),
            described_object: self.object.cloned(),
            metric: self.identifier.cloned(),
            current,
        });
        status
    }
}

/// Returns each metric of a spec with its value in a status.
pub fn with_values<'a>(
    spec: &'a AutoscalerSpec,
    status: Option<&'a AutoscalerStatus>,
) -> impl Iterator<Item = (Metric<'a>, Option<&'a MetricValue>)> {
    let metrics = spec.metrics.iter().enumerate();
    metrics.filter_map(move |(index, spec)| {
        let current = status.and_then(|status| status.current_metrics.get(index)?.current());
        Some((Metric::of(spec)?, current))
    })
}

/// As in Kubernetes, the fields that are set decide. `type` only chooses between two values.
fn read_target(type_: &MetricType, target: &MetricTarget) -> Option<Target> {
    let positive = |value: Option<Quantity>| value.filter(|value| value.milli_value() > 0);
    let average = positive(target.average_value).map(Target::AverageValue);
    let whole = positive(target.value).map(Target::Value);
    match type_ {
        MetricType::Resource | MetricType::ContainerResource => {
            let percent = target.average_utilization.filter(|percent| *percent > 0);
            average.or(percent.map(Target::Utilization))
        }
        MetricType::Pods => average,
        _ if target.type_ == "Value" => whole.or(average),
        _ => average.or(whole),
    }
}
