//! Finds the certificates that expire soon, and have not been renewed.

use evenkeel_control_plane_identity::{
    pki::{self, Pki},
    registration::cluster_record::EXPIRY_ANNOTATION,
};
use evenkeel_shared::verdict::{ClusterFacts, Severity};
use jiff::Timestamp;

use crate::status::Problem;

fn expiring(
    (kind, name): (&str, &str),
    expiry: Timestamp,
    days: i64,
    next_step: &str,
    now: Timestamp,
) -> Option<Problem> {
    (expiry.duration_since(now).as_hours() < days * 24).then(|| Problem {
        severity: if expiry <= now {
            Severity::Critical
        } else {
            Severity::Warning
        },
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: "CertificateExpires".to_owned(),
        message: format!("The certificate is valid until {expiry}."),
        next_step: next_step.to_owned(),
        ..Problem::default()
    })
}

pub(crate) fn of_control_plane(pki: &Pki, now: Timestamp) -> Vec<Problem> {
    let admin = pki::not_after(&pki.admin().certificate).unwrap_or_default();
    let certificates = [
        (
            "ca",
            pki.ca().not_after(),
            180,
            "evenkeel-control-plane ca rotate",
        ),
        (
            "serving",
            pki.serving_not_after(),
            14,
            "Replace the files of --tls-cert, or see the control plane's log",
        ),
        (
            "admin",
            admin,
            7,
            "See the control plane's log for why admin.kubeconfig is not renewed",
        ),
    ];
    certificates
        .into_iter()
        .filter_map(|(name, expiry, days, next_step)| {
            expiring(("Certificate", name), expiry, days, next_step, now)
        })
        .collect()
}

pub(crate) fn of_agent(cluster: &ClusterFacts, now: Timestamp) -> Option<Problem> {
    if !cluster.is_ready() {
        return None;
    }
    let expiry = cluster.annotation(EXPIRY_ANNOTATION)?.parse().ok()?;
    // An agent renews its certificate more than two days before the expiry.
    expiring(
        ("Cluster", cluster.name()),
        expiry,
        1,
        "See the agent's log for why it is not renewed",
        now,
    )
}
