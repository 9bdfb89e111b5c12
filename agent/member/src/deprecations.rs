//! Reports the deprecated APIs that the member's API server has had requests for, in an annotation of the Cluster.
//!
//! The gauge is part of `/metrics`, which has megabytes. So it is read once an hour, and when a FleetUpgrade asks for it.

use std::{collections::BTreeSet, time::Duration};

use evenkeel_shared::upgrade::{
    DeprecatedApi, DeprecationReport, MAX_DEPRECATED_APIS, REPORT_ANNOTATION, SCAN_ANNOTATION,
    minor,
};
use futures::StreamExt as _;
use http::Request;
use kube::client::Body;
use serde_json::json;
use tokio::{sync::watch, time::timeout};

use crate::{
    annotations,
    client::{ApiClient, RequestError},
    status::watchers::ClusterState,
};

const GAUGE: &str = "apiserver_requested_deprecated_apis{";
const PERIOD: Duration = Duration::from_hours(1);
/// The period while the member does not serve its metrics to the agent.
const ERROR_PERIOD: Duration = Duration::from_mins(5);

const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The rest of a longer line is dropped. No line of the gauge is that long.
const MAX_LINE_BYTES: usize = 1024;

/// Keeps the report current, until the task is aborted.
pub(crate) async fn run(
    control: ApiClient,
    member: ApiClient,
    mut cluster: watch::Receiver<ClusterState>,
) {
    loop {
        let scan = annotations::read(&cluster.borrow(), SCAN_ANNOTATION);
        let mut report = DeprecationReport {
            scan: scan.clone(),
            ..DeprecationReport::default()
        };
        match timeout(READ_TIMEOUT, read(&member))
            .await
            .unwrap_or(Err(RequestError::Late(READ_TIMEOUT)))
        {
            Ok(apis) => report.apis = apis,
            Err(error) => report.error = format!("{:.200}", error.to_string()),
        }
        annotations::write(
            &control,
            &cluster,
            REPORT_ANNOTATION,
            &json!(report).to_string(),
        )
        .await;
        let period = if report.error.is_empty() {
            PERIOD
        } else {
            ERROR_PERIOD
        };
        let asked = cluster.wait_for(|state| annotations::read(state, SCAN_ANNOTATION) != scan);
        if timeout(period, asked)
            .await
            .is_ok_and(|asked| asked.is_err())
        {
            return std::future::pending().await;
        }
    }
}

/// Reads the gauge, and keeps no more of the response than one line.
async fn read(member: &ApiClient) -> Result<Vec<DeprecatedApi>, RequestError> {
    let request = Request::get("/metrics").body(Body::empty());
    let request = request.map_err(|error| RequestError::Garbled(error.to_string()))?;
    let response = member.client().send(request).await?;
    let code = response.status();
    if !code.is_success() {
        let body = crate::response::read_body(response, crate::client::DEFAULT_TIMEOUT).await?;
        return Err(crate::response::status_error(code, &body, "Unknown"));
    }
    let mut body = http_body_util::BodyDataStream::new(response.into_body());
    let mut gauge = Gauge::default();
    while let Some(bytes) = body.next().await {
        gauge.feed(&bytes?);
    }
    Ok(gauge.finish())
}

/// Collects the series of the gauge from a stream in Prometheus' text format.
#[derive(Default)]
struct Gauge {
    line: Vec<u8>,
    /// The release that removes each API, its group and version, and its resource.
    apis: BTreeSet<(u64, String, String)>,
}

impl Gauge {
    fn feed(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line
                .extend(&part[..part.len().min(MAX_LINE_BYTES - self.line.len())]);
            if part.ends_with(b"\n") {
                self.apis
                    .extend(std::str::from_utf8(&self.line).ok().and_then(parse));
                self.line.clear();
                if self.apis.len() > MAX_DEPRECATED_APIS {
                    self.apis.pop_last();
                }
            }
        }
    }

    fn finish(mut self) -> Vec<DeprecatedApi> {
        self.feed(b"\n");
        let api = |(removed_in, api_version, resource)| DeprecatedApi {
            api_version,
            resource,
            removed_in,
        };
        self.apis.into_iter().map(api).collect()
    }
}

/// Parses a series of the gauge, unless no release is planned that removes its API.
fn parse(line: &str) -> Option<(u64, String, String)> {
    let (labels, _) = line.strip_prefix(GAUGE)?.rsplit_once('}')?;
    let label = |name: &str| {
        let mut pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(key, _)| *key == name)
            .map_or("", |(_, value)| value.trim_matches('"'))
    };
    let api_version = format!("{}/{}", label("group"), label("version"));
    Some((
        minor(label("removed_release"))?,
        api_version.trim_start_matches('/').to_owned(),
        label("resource").to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gauge_is_found_however_the_stream_is_cut() {
        let series = |labels: &str| format!("{GAUGE}{labels}}} 1\n");
        let text = [
            format!("# HELP apiserver_requested_deprecated_apis {}\n", "x".repeat(3000)),
            series(r#"group="",removed_release="",resource="endpoints",subresource="",version="v1""#),
            series(r#"group="batch",removed_release="1.25",resource="cronjobs",subresource="status",version="v1beta1""#),
            series(r#"group="batch",removed_release="1.25",resource="cronjobs",subresource="",version="v1beta1""#),
            series(r#"group="",removed_release="1.9",resource="old",subresource="",version="v1""#),
        ]
        .concat();
        for size in [1, 7, 5000] {
            let mut gauge = Gauge::default();
            text.trim_end()
                .as_bytes()
                .chunks(size)
                .for_each(|chunk| gauge.feed(chunk));
            assert_eq!(
                json!(gauge.finish()),
                json!([{"apiVersion": "v1", "resource": "old", "removedIn": 9}, {"apiVersion": "batch/v1beta1", "resource": "cronjobs", "removedIn": 25}])
            );
        }
    }
}
