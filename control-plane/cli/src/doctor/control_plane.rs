//! The checks of the control plane and of the way to it.

use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::registration::cluster_info::ClusterInfo;
use evenkeel_control_plane_server::config::advertise::is_loopback;
use http::{Method, header};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::{MAX_CLOCK_SKEW, Report, roughly};
use crate::{
    remote::{AdminClient, AdminClientError, REQUEST_TIMEOUT, text},
    token::CLUSTER_INFO,
};

/// What the checks of clusters need to know about the control plane.
pub(super) struct Server {
    pub version: String,
    /// How far the server's clock is ahead of this machine's.
    pub clock_offset: SignedDuration,
    /// Whether the server is one of several replicas, each of which sees only its own agents' Lease renewals.
    pub is_replicated: bool,
}

async fn get_text(client: &AdminClient, path: &str) -> Result<String, AdminClientError> {
    Ok(String::from_utf8_lossy(
        client
            .fetch(Method::GET, path, None, REQUEST_TIMEOUT)
            .await?
            .body(),
    )
    .into_owned())
}

pub(super) async fn check(
    client: &AdminClient,
    report: &mut Report,
) -> Result<Server, AdminClientError> {
    let response = client
        .fetch(Method::GET, "/version", None, REQUEST_TIMEOUT)
        .await?;
    let date = response.headers().get(header::DATE).and_then(|date| {
        jiff::fmt::rfc2822::DateTimeParser::new()
            .parse_timestamp(date.as_bytes())
            .ok()
    });
    let clock_offset = date.map_or_default(|date| date.duration_since(clock::now()));
    Report::pass("connection", &format!("{} answers", client.server()));
    if let Err(error) = get_text(client, "/readyz/store").await {
        report.fail(
            "store",
            &format!("the store takes no writes, and `status` says why: {error}"),
        );
    }
    let checks = get_text(client, "/readyz?verbose").await;
    match &checks {
        Ok(_) => Report::pass("readiness", "the control plane is ready"),
        Err(error) => report.fail(
            "readiness",
            &format!("the control plane is not ready, and its log says why: {error}"),
        ),
    }
    if clock_offset.abs() > MAX_CLOCK_SKEW {
        report.warn(
            "clock",
            &format!(
                "this machine and the control plane differ by {}: turn on NTP on both",
                roughly(clock_offset)
            ),
        );
    } else {
        Report::pass("clock", "this machine and the control plane agree");
    }
    check_permissions(client, report).await?;
    check_address(client, report).await;
    let metrics = get_text(client, "/metrics").await.unwrap_or_else(|error| {
        report.warn(
            "certificates",
            &format!(
                "the expiry dates and the version are in /metrics, which cannot be read: {error}"
            ),
        );
        String::new()
    });
    check_certificates(&metrics, clock::now() + clock_offset, report);
    let version = metrics.lines().find_map(|line| {
        line.strip_prefix("evenkeel_build_info{version=\"")?
            .split('"')
            .next()
    });
    match (version, env!("CARGO_PKG_VERSION")) {
        (Some(version), own) if version == own => Report::pass("version", &format!("the control plane and this command are {own}")),
        (Some(version), own) => report.warn("version", &format!("the control plane is {version} and this command is {own}: use the same version of both")),
        (None, _) => {}
    }
    Ok(Server {
        version: version.unwrap_or_default().to_owned(),
        clock_offset,
        is_replicated: !checks.is_ok_and(|checks| !checks.contains("etcd")),
    })
}

async fn check_permissions(
    client: &AdminClient,
    report: &mut Report,
) -> Result<(), AdminClientError> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let review = client
        .call(
            Method::POST,
            "/apis/authentication.k8s.io/v1/selfsubjectreviews",
            Some(&review),
            REQUEST_TIMEOUT,
        )
        .await?;
    let user = text(&review, "/status/userInfo/username");
    if review["status"]["userInfo"]["groups"]
        .as_array()
        .is_some_and(|groups| groups.contains(&evenkeel_api::auth::MASTERS.into()))
    {
        Report::pass("permissions", &format!("{user} is an administrator"));
    } else {
        report.warn("permissions", &format!("{user} is not in system:masters, which backup, revoke, ca and kubeconfig --user need: use the administrator's kubeconfig for those"));
    }
    Ok(())
}

async fn check_address(client: &AdminClient, report: &mut Report) {
    let info = client
        .get(CLUSTER_INFO)
        .await
        .map_err(|error| error.to_string());
    let url = match info.and_then(|info| ClusterInfo::read(&info)) {
        Ok(info) => info.server,
        Err(error) => {
            return report.fail(
                "address",
                &format!(
                    "agents cannot join without the ConfigMap kube-public/cluster-info: {error}"
                ),
            );
        }
    };
    if is_loopback(&url) {
        return report.warn("address", &format!("agents are told to dial {url}, which works only on the control plane's machine: set --advertise NAME[:PORT]"));
    }
    match async { client.at(&url)?.get("/version").await }.await {
        Ok(_) => Report::pass("address", &format!("agents are told to dial {url}, which answers with a valid certificate")),
        Err(error) => report.warn("address", &format!("agents are told to dial an address that fails from here, so check --advertise, DNS and the load balancer: {error}")),
    }
}

fn check_certificates(metrics: &str, now: Timestamp, report: &mut Report) {
    let certificates = [
        ("ca", 180, "rotate it with `ca rotate`"),
        (
            "serving",
            14,
            "replace the files of --tls-cert, or see the log for why it is not renewed",
        ),
        (
            "admin",
            7,
            "see the log for why admin.kubeconfig is not renewed",
        ),
    ];
    for (name, days, advice) in certificates {
        let series =
            format!("evenkeel_certificate_expiration_timestamp_seconds{{certificate=\"{name}\"}} ");
        let expiry = metrics.lines().find_map(|line| {
            Timestamp::from_second(line.strip_prefix(&series)?.parse().ok()?).ok()
        });
        match expiry.map(|expiry| expiry.duration_since(now)) {
            Some(left) if left.is_negative() => report.fail(
                "certificates",
                &format!(
                    "the {name} certificate expired {} ago: {advice}",
                    roughly(left)
                ),
            ),
            Some(left) if left.as_hours() < days * 24 => report.warn(
                "certificates",
                &format!(
                    "the {name} certificate expires in {}: {advice}",
                    roughly(left)
                ),
            ),
            Some(left) => Report::pass(
                "certificates",
                &format!("the {name} certificate is valid for {}", roughly(left)),
            ),
            None => {}
        }
    }
}
