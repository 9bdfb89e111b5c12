//! The events and the metrics of the pods that the `fleet` context shows.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use evenkeel_api::{
    auth::{Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_member::proxy::stream;
use futures::StreamExt as _;
use http::{Request, StatusCode, header};
use serde_json::{Value, json};

use super::{
    CONCURRENCY, FleetPods, Outcome, decode, escaped,
    format::Format,
    list::{self, MAX_LIST_BYTES},
    member_objects::MemberKind,
    placed::Placements,
    respond,
    selection::{Selection, scope, unqualified},
};

/// Returns the value that a request's field selector requires of a field.
pub(super) fn required<'a>(request: &'a Attributes, field: &str) -> Option<&'a str> {
    let mut terms = request.field_selector.as_deref()?.split(',');
    terms.find_map(|term| {
        Some(
            term.strip_prefix(field)?
                .strip_prefix('=')?
                .trim_start_matches('='),
        )
    })
}

/// Returns whether a request for events may concern pods, or another object that is named with its cluster.
pub(crate) fn claims_events(request: &Attributes) -> bool {
    let may_concern_pods =
        required(request, "involvedObject.kind").is_none_or(|kind| kind == "Pod");
    request.verb == "list" && (may_concern_pods || MemberKind::of_events(request).is_some())
}

/// A list in each member whose items describe pods.
struct Related<'a> {
    pods: Selection,
    path: String,
    format: Format,
    /// The JSON pointer to the namespace and the name of an item's pod.
    reference: &'a str,
}

#[derive(Default)]
struct Gathered {
    items: Vec<Value>,
    failures: Vec<(String, StatusError)>,
    asked: usize,
}

impl FleetPods {
    /// Lists the control plane's events, followed by those of the visible pods.
    pub(super) async fn events(
        &self,
        user: Arc<UserInfo>,
        request: &Attributes,
        format: Format,
    ) -> Outcome {
        let format = if format.is_table() {
            Format::Rows { with_pods: true }
        } else {
            Format::Pods
        };
        let [fields, labels] = [&request.field_selector, &request.label_selector]
            .map(|selector| selector.as_deref().unwrap_or_default());
        let path = |fields: &str| {
            format!(
                "/api/v1{}/events?{}&labelSelector={}&fieldSelector={}",
                scope(&request.namespace),
                format.query(),
                escaped(labels),
                escaped(fields)
            )
        };
        let own = Request::get(path(fields))
            .header(header::ACCEPT, format.accept(true))
            .body(stream::whole(""));
        let own = own.map_err(|error| StatusError::bad_request(error.to_string()))?;
        let own = self
            .server
            .answer_as(Arc::clone(&user), own)
            .await
            .map(stream::boxed);
        if !own.status().is_success() {
            return Ok(own);
        }
        let (mut list, name) = (
            decode(own.into_body()).await?,
            required(request, "involvedObject.name").unwrap_or_default(),
        );
        if let Some(kind) = MemberKind::of_events(request) {
            // kubectl has the object's UID in the selector, so the control plane has no such event.
            let path = path(&fields.replace(name, unqualified(name)));
            list[format.items_field()] = self
                .events_of(kind, user, (&request.namespace, name), &path, format)
                .await?
                .into();
            return Ok(respond(stream::whole(list.to_string()), &[]));
        }
        let pods = Attributes {
            namespace: request.namespace.clone(),
            name: name.to_owned(),
            ..Attributes::default()
        };
        let gathered = self
            .gather(&Related {
                pods: Selection::new(&self.index, &pods, Format::Metadata),
                path: path(&format!(
                    "involvedObject.kind=Pod,{}",
                    fields.replace(name, unqualified(name))
                )),
                format,
                reference: if format.is_table() {
                    "/object/involvedObject"
                } else {
                    "/involvedObject"
                },
            })
            .await;
        let items = &mut list[format.items_field()];
        *items = items
            .as_array_mut()
            .map(std::mem::take)
            .into_iter()
            .flatten()
            .chain(gathered.items)
            .collect();
        Ok(respond(stream::whole(list.to_string()), &gathered.failures))
    }

    /// Serves `metrics.k8s.io` for the visible pods.
    pub(super) async fn metrics(&self, request: &Attributes) -> Outcome {
        const VERSION: &str = "metrics.k8s.io/v1beta1";
        let Gathered {
            mut items,
            mut failures,
            asked,
        } = self
            .gather(&Related {
                pods: Selection::new(&self.index, request, Format::Metadata),
                path: format!("/apis/{VERSION}{}/pods", scope(&request.namespace)),
                format: Format::Pods,
                reference: "/metadata",
            })
            .await;
        for (_, error) in failures
            .iter_mut()
            .filter(|(_, error)| error.code == StatusCode::NOT_FOUND)
        {
            error.message = format!("it does not serve {VERSION}; install metrics-server there");
        }
        list::check(&failures, asked)?;
        let (name, mut body) = (
            &request.name,
            json!({"kind": "PodMetricsList", "metadata": {}}),
        );
        match &mut items[..] {
            _ if request.verb == "list" => body["items"] = items.into(),
            [] => return Err(StatusError::not_found("metrics.k8s.io", "pods", name)),
            [only] => {
                body = only.take();
                body["kind"] = "PodMetrics".into();
            }
            _ => {
                return Err(StatusError::new(
                    StatusCode::CONFLICT,
                    "Conflict",
                    format!("several clusters have a pod {name}; name one as in {name}@CLUSTER"),
                ));
            }
        }
        body["apiVersion"] = VERSION.into();
        Ok(respond(stream::whole(body.to_string()), &failures))
    }

    async fn gather(&self, related: &Related<'_>) -> Gathered {
        let (placements, size) = (
            &*self.index.read(&related.pods.namespace),
            &AtomicUsize::new(0),
        );
        let requests: Vec<_> = (related.pods.clusters(placements).into_iter())
            .map(|cluster| async move {
                (
                    self.related_in(&cluster, related, placements, size).await,
                    cluster,
                )
            })
            .collect();
        let mut gathered = Gathered {
            asked: requests.len(),
            ..Gathered::default()
        };
        for (result, cluster) in futures::stream::iter(requests)
            .buffered(CONCURRENCY)
            .collect::<Vec<_>>()
            .await
        {
            match result {
                Ok(items) => gathered.items.extend(items),
                Err(error) => gathered.failures.push((cluster, error)),
            }
        }
        gathered
    }

    async fn related_in(
        &self,
        cluster: &str,
        related: &Related<'_>,
        placements: &Placements,
        size: &AtomicUsize,
    ) -> Result<Vec<Value>, StatusError> {
        let key = |pod: &Value| {
            format!(
                "{}/{}",
                pod["namespace"],
                unqualified(pod["name"].as_str().unwrap_or_default())
            )
        };
        let listing = self
            .list_in(cluster, &related.pods, placements, size)
            .await?;
        let pods = listing
            .items
            .iter()
            .filter_map(|text| serde_json::from_str::<Value>(text).ok());
        let names: HashMap<_, _> = pods
            .map(|pod| (key(&pod["metadata"]), pod["metadata"]["name"].clone()))
            .collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut list = self
            .get(cluster, &related.path, related.format.accept(true))
            .await?;
        let mut found = Vec::new();
        for mut item in list[related.format.items_field()]
            .as_array_mut()
            .map_or_default(std::mem::take)
        {
            if let Some(pod) = item
                .pointer_mut(related.reference)
                .filter(|pod| pod.is_object())
                && let Some(name) = names.get(&key(pod))
            {
                pod["name"] = name.clone();
                related.format.annotate(&mut item, cluster);
                if size.fetch_add(item.to_string().len(), Ordering::Relaxed) > MAX_LIST_BYTES {
                    return Err(list::too_large());
                }
                found.push(item);
            }
        }
        Ok(found)
    }
}
