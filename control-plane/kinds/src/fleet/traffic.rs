//! `traffic.evenkeel.io/v1alpha1`: GlobalEndpoint, DNSZone and EndpointReport.

use std::{marker::PhantomData, sync::Arc};

use evenkeel_api::kind::{Kind, KindScope};
use evenkeel_shared::traffic::{
    AVAILABLE, DNSZone, GROUP, GlobalEndpoint, GlobalEndpointSpec, GlobalEndpointStatus, PUBLISHED,
    Target, ZoneSpec, ZoneStatus,
    report::{EndpointReport, EndpointReportSpec, EndpointReportStatus},
};
use evenkeel_traffic::{forecast::shares, plan::DEFAULT_TTL, report::describe_shares, validate};
use serde::Deserialize as _;
use serde_json::Value;

use super::{age_column, computed, typed::Typed};
use crate::json::{fill, items, text};

const ENDPOINT: Typed<GlobalEndpointSpec, GlobalEndpointStatus> = Typed {
    default: |spec| {
        fill(spec, "ttl", format!("{DEFAULT_TTL}s"));
        if let Some(weighting) = spec.get_mut("weighting").filter(|one| one.is_object()) {
            let is_ordered = !items(weighting, "/clusters").is_empty();
            fill(
                weighting,
                "type",
                if is_ordered { "Ordered" } else { "Replicas" },
            );
        }
    },
    validate: |spec, _| validate::endpoint(spec),
    warn: None,
    status: Some(PhantomData),
};

const ZONE: Typed<ZoneSpec, ZoneStatus> = Typed {
    default: |spec| {
        if let Some(updates) = spec.get_mut("rfc2136").filter(|one| one.is_object()) {
            fill(updates, "algorithm", "hmac-sha256");
        }
    },
    validate: |spec, _| validate::zone(spec),
    warn: None,
    status: Some(PhantomData),
};

const REPORT: Typed<EndpointReportSpec, EndpointReportStatus> = Typed {
    default: |_| {},
    validate: |_, _| Vec::new(),
    warn: None,
    status: Some(PhantomData),
};

/// Returns `True`, or the reason of a condition that is not.
fn summary(object: &Value, type_: &str) -> Value {
    let found = items(object, "/status/conditions")
        .iter()
        .find(|one| one["type"] == type_);
    found
        .map_or("", |one| {
            text(
                one,
                if one["status"] == "True" {
                    "/status"
                } else {
                    "/reason"
                },
            )
        })
        .into()
}

pub(super) fn kinds() -> [Kind; 3] {
    [
        Kind {
            short_names: &["gep"],
            subresources: vec![crate::status()],
            strategy: Arc::new(ENDPOINT),
            columns: vec![
                computed("Hostname", "The DNS name.", |object, _| {
                    text(object, "/spec/hostname").into()
                }),
                computed("Targets", "The clusters that get requests.", |object, _| {
                    describe_shares(&shares(
                        &Vec::<Target>::deserialize(&object["status"]["targets"])
                            .unwrap_or_default(),
                    ))
                    .into()
                }),
                computed(
                    "Available",
                    "Whether a cluster can take requests, or why not.",
                    |object, _| summary(object, AVAILABLE),
                ),
                computed(
                    "Published",
                    "Whether the name servers have the records, or why not.",
                    |object, _| summary(object, PUBLISHED),
                ),
                age_column(),
            ],
            ..Kind::new(
                GROUP,
                "v1alpha1",
                GlobalEndpoint::KIND,
                "globalendpoints",
                "globalendpoint",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            subresources: vec![crate::status()],
            strategy: Arc::new(ZONE),
            columns: vec![
                computed("Zone", "The name of the zone.", |object, _| {
                    text(object, "/spec/zone").into()
                }),
                computed(
                    "Output",
                    "The name server, or the provider of external-dns.",
                    |object, _| match text(object, "/spec/rfc2136/server") {
                        "" => format!(
                            "external-dns ({})",
                            text(object, "/spec/externalDNS/provider")
                        )
                        .into(),
                        server => server.into(),
                    },
                ),
                computed(
                    "Ready",
                    "Whether the output can be used, or why not.",
                    |object, _| summary(object, "Ready"),
                ),
                age_column(),
            ],
            ..Kind::new(GROUP, "v1alpha1", DNSZone::KIND, "dnszones", "dnszone")
        },
        Kind {
            subresources: vec![crate::status()],
            strategy: Arc::new(REPORT),
            columns: vec![
                computed(
                    "GlobalEndpoint",
                    "The GlobalEndpoint that asks.",
                    |object, _| text(object, "/spec/globalEndpoint").into(),
                ),
                computed("Addresses", "The addresses of its source.", |object, _| {
                    let addresses = items(object, "/status/addresses").iter();
                    let values: Vec<_> = addresses.map(|address| text(address, "/value")).collect();
                    values.join(",").into()
                }),
                age_column(),
            ],
            ..Kind::new(
                GROUP,
                "v1alpha1",
                EndpointReport::KIND,
                "endpointreports",
                "endpointreport",
            )
        },
    ]
}
