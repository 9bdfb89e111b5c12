//! Requests for one pod: finds its cluster, and passes the request on.

use evenkeel_api::{
    server::relay::{AnsweredBy, RelayRequest},
    status::StatusError,
};
use evenkeel_member::proxy::stream;
use evenkeel_shared::validate::names;
use futures::StreamExt as _;
use http::{Method, StatusCode};

use super::{
    CONCURRENCY, FleetPods, METADATA_ONLY, Outcome, describe, escaped, format::Format, respond,
    unavailable, warn,
};

impl FleetPods {
    /// Answers a request for `NAME`, or for `NAME@CLUSTER` if several clusters have a pod of that name.
    pub(super) async fn single(&self, call: RelayRequest, format: Format) -> Outcome {
        let RelayRequest {
            attributes,
            mut request,
            ..
        } = call;
        if matches!(*request.method(), Method::PUT | Method::PATCH) {
            let why = "the pod of a member cannot be edited in the fleet context; edit its workload, or use the context of its cluster for kubectl debug";
            return Err(StatusError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "MethodNotAllowed",
                why,
            ));
        }
        let (namespace, requested) = (&attributes.namespace, attributes.name.as_str());
        let (name, only) = requested
            .split_once('@')
            .map_or((requested, None), |(name, cluster)| (name, Some(cluster)));
        let not_found = || StatusError::not_found("", "pods", requested);
        if namespace.is_empty() || !names::subdomain(name).is_empty() {
            return Err(not_found());
        }
        let path = &format!("/api/v1/namespaces/{}/pods/{name}", escaped(namespace));
        let placements = &*self.index.read(namespace);
        let clusters = placements
            .clusters()
            .into_iter()
            .filter(|cluster| only.is_none_or(|only| only == cluster));
        let lookups: Vec<_> = clusters
            .map(|cluster| async move {
                let is_there = match self.get(&cluster, path, METADATA_ONLY).await {
                    Ok(pod) => self.is_placed(placements, &cluster, &pod["metadata"]).await,
                    Err(error) if error.code == StatusCode::NOT_FOUND => Ok(false),
                    Err(error) => Err(error),
                };
                (cluster, is_there)
            })
            .collect();
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for (cluster, is_there) in futures::stream::iter(lookups)
            .buffered(CONCURRENCY)
            .collect::<Vec<_>>()
            .await
        {
            match is_there {
                Ok(is_there) => found.extend(is_there.then_some(cluster)),
                Err(error) => failures.push((cluster, error)),
            }
        }
        let cluster = match &found[..] {
            [] if failures.is_empty() => return Err(not_found()),
            [] => {
                return Err(unavailable(format!(
                    "pod {requested} was not found, but {}",
                    describe(&failures).join("; ")
                )));
            }
            [one] if attributes.verb == "delete" && !failures.is_empty() => {
                let why = format!(
                    "another cluster may have a pod {name} too, so name it as {name}@{one}: {}",
                    describe(&failures).join("; ")
                );
                return Err(StatusError::new(StatusCode::CONFLICT, "Conflict", why));
            }
            [only] => only,
            [first, ..] => {
                let why = format!(
                    "the clusters {:.500} each have a pod {name}; name one as in {name}@{first}",
                    found.join(", ")
                );
                return Err(StatusError::new(StatusCode::CONFLICT, "Conflict", why));
            }
        };
        if attributes.subresource.is_empty() && attributes.verb != "delete" {
            let mut object = self
                .get(
                    cluster,
                    &format!("{path}?{}", format.query()),
                    format.accept(false),
                )
                .await?;
            let columns = object
                .get_mut("columnDefinitions")
                .map_or_default(serde_json::Value::take);
            let mut item = format.unwrap(object);
            // kubectl makes its further requests with the name in the response.
            format.mark(&mut item, cluster, requested);
            let mut response = respond(
                stream::whole(format.wrap(item, &columns).to_string()),
                &failures,
            );
            response
                .extensions_mut()
                .insert(AnsweredBy(cluster.clone()));
            return Ok(response);
        }
        let separator = if attributes.subresource.is_empty() {
            ""
        } else {
            "/"
        };
        let uri = format!(
            "{path}{separator}{}?{}",
            attributes.subresource,
            request.uri().query().unwrap_or_default()
        );
        *request.uri_mut() = uri.parse().map_err(|_| not_found())?;
        let mut response = self.members.send(&self.server, cluster, request).await?;
        warn(response.headers_mut(), &failures);
        Ok(response)
    }
}
