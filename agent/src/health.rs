//! Serves `/healthz`, `/readyz` and `/metrics` over plain HTTP.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_member::clock;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::registry::Registry;
use tokio::{net::TcpListener, sync::Semaphore};

use crate::readiness::{Check, Readiness};

const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_CONNECTIONS: usize = 16;

/// Serves requests until the task is aborted.
pub(crate) async fn serve(listener: TcpListener, vitals: Arc<Readiness>, registry: Arc<Registry>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection on the health endpoint");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (vitals, registry) = (Arc::clone(&vitals), Arc::clone(&registry));
        connections.spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let answer = response(
                    request.method(),
                    request.uri().path(),
                    request.uri().query().unwrap_or_default(),
                    request
                        .headers()
                        .get(header::ACCEPT)
                        .and_then(|accept| accept.to_str().ok())
                        .unwrap_or_default(),
                    &vitals,
                    &registry,
                );
                std::future::ready(Ok::<_, Infallible>(answer))
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service);
            // Connection errors concern only the client, so they are ignored.
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
            drop(permit);
        });
    }
}

/// Binds the listener. The error names the flag.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    evenkeel_program::listen::listen(address)
        .and_then(TcpListener::from_std)
        .map_err(|error| io::Error::new(error.kind(), format!("--health-bind {address}: {error}")))
}

fn response(
    method: &Method,
    path: &str,
    query: &str,
    accept: &str,
    vitals: &Readiness,
    registry: &Registry,
) -> Response<Full<Bytes>> {
    if method != Method::GET && method != Method::HEAD {
        return text(
            StatusCode::METHOD_NOT_ALLOWED,
            "only GET and HEAD are allowed\n".to_owned(),
        );
    }
    match path {
        // Liveness means only that the process responds. A restart would not fix the failures that /readyz reports.
        "/healthz" | "/livez" => text(StatusCode::OK, "ok".to_owned()),
        "/readyz" => {
            let verbose = query.split('&').any(|part| part.starts_with("verbose"));
            let (code, body) = format_readyz(&vitals.checks(clock::now()), verbose);
            text(code, body)
        }
        "/metrics" => {
            let Ok((content_type, body)) = evenkeel_program::metrics::encode(registry, accept)
            else {
                return text(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "failed to encode metrics\n".to_owned(),
                );
            };
            let mut response = text(StatusCode::OK, body);
            response.headers_mut().insert(
                header::CONTENT_TYPE,
                header::HeaderValue::from_static(content_type),
            );
            response
        }
        _ => text(StatusCode::NOT_FOUND, "not found\n".to_owned()),
    }
}

/// Formats the checks like kube-apiserver's `/readyz`.
fn format_readyz(checks: &[Check], verbose: bool) -> (StatusCode, String) {
    let all_passed = checks.iter().all(|check| check.error.is_none());
    if all_passed && !verbose {
        return (StatusCode::OK, "ok".to_owned());
    }
    let mut body: String = checks
        .iter()
        .map(
            |Check {
                 name,
                 error: trouble,
             }| match trouble {
                None => format!("[+]{name} ok\n"),
                Some(why) => format!("[-]{name} failed: {why}\n"),
            },
        )
        .collect();
    if all_passed {
        body.push_str("readyz check passed\n");
        (StatusCode::OK, body)
    } else {
        body.push_str("readyz check failed\n");
        (StatusCode::SERVICE_UNAVAILABLE, body)
    }
}

fn text(code: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = code;
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    fn get(path: &str, query: &str, vitals: &Readiness, registry: &Registry) -> StatusCode {
        response(&Method::GET, path, query, "", vitals, registry).status()
    }

    #[test]
    fn readyz_lists_failed_checks_while_healthz_passes() {
        let mut registry = Registry::default();
        let vitals = Readiness::new(Metrics::new(&mut registry));
        assert_eq!(get("/healthz", "", &vitals, &registry), StatusCode::OK);
        assert_eq!(
            get("/readyz", "", &vitals, &registry),
            StatusCode::SERVICE_UNAVAILABLE
        );
        vitals.set_control_plane_reachable();
        vitals.set_control_plane_unreachable("connection refused");
        let (code, body) = format_readyz(&vitals.checks(clock::now()), true);
        assert_eq!(code, StatusCode::SERVICE_UNAVAILABLE);
        assert!(
            body.contains("[-]control-plane failed: connection refused"),
            "{body}"
        );
        assert_eq!(get("/metrics", "", &vitals, &registry), StatusCode::OK);
        assert_eq!(
            get("/nothing", "", &vitals, &registry),
            StatusCode::NOT_FOUND
        );
        let post = response(&Method::POST, "/healthz", "", "", &vitals, &registry);
        assert_eq!(post.status(), StatusCode::METHOD_NOT_ALLOWED);
    }

    #[test]
    fn metrics_have_their_names() {
        let mut registry = Registry::default();
        let metrics = Metrics::new(&mut registry);
        metrics.probes.get_or_create(&crate::metrics::OK).inc();
        metrics.member.drift_corrections.inc();
        let mut body = String::new();
        prometheus_client::encoding::text::encode(&mut body, &registry).unwrap();
        for line in [
            "evenkeel_agent_probes_total{outcome=\"ok\"} 1",
            "evenkeel_agent_drift_corrections_total 1",
            "evenkeel_agent_control_plane_up 0",
        ] {
            assert!(body.contains(line), "{body}");
        }
    }
}
