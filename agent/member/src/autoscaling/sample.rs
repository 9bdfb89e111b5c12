//! Answers one query from the member's pods and its metrics APIs.

use std::{collections::HashMap, time::Duration};

use evenkeel_shared::{
    autoscaling::{
        MetricType, ObjectReference,
        report::{MetricQuery, MetricSample, WorkloadQuery, WorkloadSample},
    },
    quantity::Quantity,
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, de::DeserializeOwned};

use super::pods::{self, Metadata, Pod, PodValue};
use crate::{
    client::{ApiClient, RequestError},
    clock,
    watcher::escape,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POD_PAGE_SIZE: usize = 500;
const RESOURCE_API: &str = "metrics.k8s.io";
const CUSTOM_API: &str = "custom.metrics.k8s.io";
const EXTERNAL_API: &str = "external.metrics.k8s.io";

#[derive(Deserialize)]
struct List<T> {
    #[serde(default)]
    metadata: ListMetadata,
    items: Option<Vec<T>>,
}

#[derive(Default, Deserialize)]
struct ListMetadata {
    #[serde(default, rename = "continue")]
    next_page: String,
}

#[derive(Deserialize)]
struct PodUsage {
    metadata: Metadata,
    timestamp: Option<Timestamp>,
    window: Option<SignedDuration>,
    containers: Option<Vec<ContainerUsage>>,
}

#[derive(Deserialize)]
struct ContainerUsage {
    name: String,
    usage: Option<HashMap<String, Quantity>>,
}

/// An item of the custom or the external metrics API.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Series {
    #[serde(default)]
    described_object: ObjectReference,
    value: Quantity,
}

#[derive(Deserialize)]
struct MemberAutoscaler {
    metadata: AutoscalerMetadata,
    spec: AutoscalerSpec,
}

#[derive(Deserialize)]
struct AutoscalerMetadata {
    namespace: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AutoscalerSpec {
    scale_target_ref: ObjectReference,
}

/// Reads the metrics of one member.
pub struct Sampler {
    member: ApiClient,
    /// The version of the custom metrics API.
    custom_version: &'static str,
    autoscalers: Vec<MemberAutoscaler>,
}

impl Sampler {
    pub fn new(member: &ApiClient) -> Self {
        Self {
            member: ApiClient::new(member.client().clone(), REQUEST_TIMEOUT),
            custom_version: "v1beta2",
            autoscalers: Vec::new(),
        }
    }

    /// Reads what changes rarely: the version of the custom metrics API, and the member's own autoscalers.
    pub(super) async fn discover(&mut self) {
        let (group, autoscalers) = (
            format!("/apis/{CUSTOM_API}"),
            "/apis/autoscaling/v2/horizontalpodautoscalers?resourceVersion=0",
        );
        let (group, autoscalers) = tokio::join!(
            self.member.get::<serde_json::Value>(&group),
            self.member.get::<List<MemberAutoscaler>>(autoscalers)
        );
        if let Some(versions) = group
            .as_ref()
            .ok()
            .and_then(|one| one["versions"].as_array())
        {
            let is_current = versions.iter().any(|one| one["version"] == "v1beta2");
            self.custom_version = if is_current { "v1beta2" } else { "v1beta1" };
        }
        match autoscalers {
            Ok(list) => self.autoscalers = list.items.unwrap_or_default(),
            Err(error) => tracing::debug!(%error, "failed to list HorizontalPodAutoscalers"),
        }
    }

    /// Measures one workload. A failure is a part of the sample.
    pub async fn sample(&self, query: &WorkloadQuery) -> WorkloadSample {
        self.sample_with_pods(query).await.0
    }

    /// Also returns the names of the pods.
    pub(super) async fn sample_with_pods(
        &self,
        query: &WorkloadQuery,
    ) -> (WorkloadSample, Vec<String>) {
        let own = self.autoscalers.iter().find(|one| {
            one.metadata.namespace == query.namespace
                && one.spec.scale_target_ref.is_same(&query.target)
        });
        let mut sample = WorkloadSample {
            id: query.id.clone(),
            member_autoscaler: own.map_or_default(|one| one.metadata.name.clone()),
            ..WorkloadSample::default()
        };
        let pods = match self.pods(query).await {
            Ok(pods) => pods,
            Err(error) => {
                sample.error = error.to_string();
                return (sample, Vec::new());
            }
        };
        let count = |holds: fn(&Pod) -> bool| pods.iter().map(|pod| i64::from(holds(pod))).sum();
        (sample.pods, sample.ready_pods) = (count(Pod::counts), count(Pod::is_ready));
        let mut metrics = Vec::new();
        for metric in &query.metrics {
            metrics.push(self.measure(query, metric, &pods));
        }
        let failed = |error| MetricSample {
            error,
            ..MetricSample::default()
        };
        let results = futures::future::join_all(metrics).await.into_iter();
        sample.metrics = results.map(|one| one.unwrap_or_else(failed)).collect();
        (sample, pods.into_iter().map(Pod::into_name).collect())
    }

    async fn pods(&self, query: &WorkloadQuery) -> Result<Vec<Pod>, RequestError> {
        let (mut pods, mut next_page) = (Vec::new(), String::new());
        while !query.selector.is_empty() {
            let path = format!(
                "/api/v1/namespaces/{}/pods?labelSelector={}&limit={POD_PAGE_SIZE}&continue={}",
                escape(&query.namespace),
                escape(&query.selector),
                escape(&next_page)
            );
            let page: List<Pod> = self.member.get(&path).await?;
            pods.extend(page.items.into_iter().flatten());
            next_page = page.metadata.next_page;
            if next_page.is_empty() {
                break;
            }
        }
        Ok(pods)
    }

    async fn measure(
        &self,
        workload: &WorkloadQuery,
        query: &MetricQuery,
        pods: &[Pod],
    ) -> Result<MetricSample, String> {
        let [namespace, of_pods, name, series] = [
            &workload.namespace,
            &workload.selector,
            &query.name,
            &query.selector,
        ]
        .map(|text| escape(text));
        let custom = format!("{}/namespaces/{namespace}", self.custom_version);
        let values = match &query.type_ {
            Some(MetricType::External) => {
                let path = format!("v1beta1/namespaces/{namespace}/{name}?labelSelector={series}");
                return total(&self.list(EXTERNAL_API, &path).await?);
            }
            Some(MetricType::Object) => {
                let object = match query.object_resource.as_str() {
                    // An autoscaler reads the metrics of its own namespace only.
                    "namespaces" => "metrics".to_owned(),
                    resource => format!("{}/{}", escape(resource), escape(&query.object_name)),
                };
                let path = format!("{custom}/{object}/{name}?metricLabelSelector={series}");
                return total(&self.list(CUSTOM_API, &path).await?);
            }
            // Adapters respond with an error if no pod has a value.
            _ if !pods.iter().any(Pod::is_measurable) => HashMap::new(),
            Some(MetricType::Pods) => {
                let path = format!(
                    "{custom}/pods/*/{name}?labelSelector={of_pods}&metricLabelSelector={series}"
                );
                let all = self.list::<Series>(CUSTOM_API, &path).await?.into_iter();
                let value = |milli| PodValue {
                    milli,
                    averaged_since: None,
                };
                all.map(|one| (one.described_object.name, value(one.value.milli_value())))
                    .collect()
            }
            Some(MetricType::Resource | MetricType::ContainerResource) => {
                let path = format!("v1beta1/namespaces/{namespace}/pods?labelSelector={of_pods}");
                let all = self
                    .list::<PodUsage>(RESOURCE_API, &path)
                    .await?
                    .into_iter();
                all.filter_map(|one| one.value(query).map(|value| (one.metadata.name, value)))
                    .collect()
            }
            _ => return Err("the agent does not know this type of metric; upgrade it".to_owned()),
        };
        pods::sum(pods, &values, query, clock::now())
    }

    async fn list<T: DeserializeOwned>(&self, api: &str, path: &str) -> Result<Vec<T>, String> {
        match self
            .member
            .get::<List<T>>(&format!("/apis/{api}/{path}"))
            .await
        {
            Ok(list) => Ok(list.items.unwrap_or_default()),
            Err(error) if error.is_not_found() && api == RESOURCE_API => {
                Err(format!("{api} is not served; install metrics-server"))
            }
            Err(error) if error.is_not_found() && error.to_string().contains("page not found") => {
                Err(format!("{api} is not served"))
            }
            Err(error) if error.is_not_found() => Err(format!(
                "{api} is not served, or does not have the metric: {error}"
            )),
            Err(error) => Err(format!("{api}: {error}")),
        }
    }
}

fn total(series: &[Series]) -> Result<MetricSample, String> {
    if series.is_empty() {
        return Err("no series matches".to_owned());
    }
    let values = series.iter().map(|one| one.value.milli_value());
    Ok(MetricSample {
        value: values.fold(0, i64::saturating_add),
        ..MetricSample::default()
    })
}

impl PodUsage {
    /// Returns the usage of one container or of all. A pod has none unless each of them has.
    fn value(&self, query: &MetricQuery) -> Option<PodValue> {
        let usages = (self.containers.iter().flatten())
            .filter(|one| query.container.is_empty() || one.name == query.container)
            .map(|one| Some(one.usage.as_ref()?.get(&query.name)?.milli_value()));
        let milli = usages.reduce(|sum, one| Some(sum?.saturating_add(one?)))??;
        let end = self.timestamp.unwrap_or(Timestamp::UNIX_EPOCH);
        let start = end.checked_sub(self.window.unwrap_or_default());
        Some(PodValue {
            milli,
            averaged_since: (query.name == "cpu").then(|| start.unwrap_or(end)),
        })
    }
}
