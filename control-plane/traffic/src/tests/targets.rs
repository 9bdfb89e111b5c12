//! Which clusters are chosen.

use std::collections::BTreeMap;

use evenkeel_shared::traffic::{TargetReason, report::EndpointReportStatus};
use serde_json::json;

use super::{DAY, SOURCE, TWO, WEB, World};
use crate::{
    forecast::{Prospect, forecast},
    records::Records,
    report::describe_shares,
    site::{Origin, Readiness, Site},
};

#[test]
fn each_failure_doubles_the_wait_unless_no_other_cluster_is_available() {
    let mut world = World::plain(&TWO);
    for wait in [10, 20, 40] {
        world.set_pods("a", 0);
        assert_eq!(world.after(1), "b 100%");
        world.set_pods("a", 1);
        assert_eq!(
            [world.after(1), world.after(wait - 1), world.after(1)],
            ["b 100%", "b 100%", "a 50%, b 50%"]
        );
    }
    world.site("a").readiness = Readiness::Down;
    assert_eq!(world.after(600), "b 100%");
    assert_eq!(world.target("a").failures, Some(1));
    world.site("a").readiness = Readiness::Ready;
    world.set_pods("b", 0);
    assert_eq!(world.after(0), "a 100%");
}

#[test]
fn a_scale_to_zero_is_no_failure() {
    let mut world = World::plain(&TWO);
    world.endpoints("a", "web").clear();
    assert_eq!(world.after(0), "b 100%");
    world.endpoints("b", "web").clear();
    world.after(0);
    // The last target's pods start later.
    world.set_pods("a", 1);
    world.set_pods("b", 0);
    assert_eq!(world.after(0), "a 100%");
    world.set_pods("b", 1);
    assert_eq!(world.after(0), "a 50%, b 50%");
}

#[test]
fn the_last_targets_stay_for_as_long_as_they_hold_their_addresses() {
    let mut world = World::plain(&TWO);
    world.site("a").readiness = Readiness::Unknown;
    world.set_pods("b", 0);
    assert_eq!(world.after(DAY), "a 50%, b 50%");
    assert_eq!(world.target("a").reason, Some(TargetReason::LastTarget));
    world.set_addresses("b", "");
    assert_eq!(world.after(0), "a 100%");
    world.sites.remove("a");
    assert_eq!(world.after(0), "<none>");
    assert_eq!(world.records, Some(Records::default()));
    assert_eq!(world.status().hostname, "shop.example.com");
}

#[test]
fn the_targets_stay_when_cut_off_and_when_paused() {
    let mut world = World::plain(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
    world.site("a").readiness = Readiness::Unknown;
    assert_eq!(world.after(0), "b 50%, c 50%");
    (world.site("b").readiness, world.is_cut_off) = (Readiness::Unknown, true);
    assert_eq!(
        [world.after(5), world.after(3600)],
        ["a 33%, b 34%, c 33%"; 2]
    );
    (world.is_cut_off, world.is_paused) = (false, true);
    assert_eq!(world.after(0), "a 33%, b 34%, c 33%");
    world.is_paused = false;
    assert_eq!(world.after(0), "c 100%");
}

#[test]
fn a_cluster_without_a_report_stays_as_it_was() {
    let mut world = World::plain(&[TWO[0], ""]);
    for name in ["a", "b"] {
        *world.site(name) = Site {
            has_source: true,
            unreported: Some(String::new()),
            ..Site::default()
        };
    }
    assert_eq!(world.after(DAY), "a 100%");
    assert_eq!(world.target("b").reason, Some(TargetReason::NotReported));
    assert!(world.published().starts_with("Published"));
}

#[test]
fn a_cluster_needs_endpoints_for_each_backend_that_has_any() {
    let mut world = World::plain(&TWO);
    for name in ["a", "b"] {
        world.endpoints(name, "admin");
    }
    assert_eq!(world.after(0), "a 50%, b 50%");
    world
        .endpoints("b", "admin")
        .insert("deployments.apps/admin".to_owned(), 1);
    assert_eq!(world.after(0), "b 100%");
}

#[test]
fn a_report_decides_whether_its_cluster_is_published() {
    let address = |reason: &str| json!([{"value": TWO[0], "obstacle": {"reason": reason, "object": "Service infra/edge"}}]);
    let service = |work: &str, ready: i64| json!([{"name": "web", "workloads": [{"work": work, "ready": ready}]}]);
    for (changes, reason) in [
        (json!({}), "Available"),
        (json!({"backends": service("", 1)}), "Available"),
        (
            json!({"backends": [], "hasOtherBackends": true}),
            "Available",
        ),
        (json!({"backends": service("live", 0)}), "NoPods"),
        (json!({"backends": service("ending", 1)}), "NoPods"),
        (json!({"holders": service("ending", 1)}), "IngressDown"),
        (json!({"lacksRule": true}), "IngressDown"),
        (json!({"addresses": address("NoEndpoints")}), "IngressDown"),
        (
            json!({"addresses": address("NotProgrammed")}),
            "IngressDown",
        ),
        (json!({"addresses": address("Released")}), "NoAddress"),
        (json!({"gatewayWorks": ["ending"]}), "NoAddress"),
        (
            json!({"addresses": [{"value": "not an address"}]}),
            "NoAddress",
        ),
    ] {
        let mut report = json!({"addresses": [{"value": TWO[0]}], "backends": service("live", 1)});
        report
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        let report: EndpointReportStatus = serde_json::from_value(report).unwrap();
        let mut world = World::plain(&TWO);
        *world.site("a") = Site {
            has_source: true,
            ..Site::default()
        };
        world.site("a").read(&report, &mut |work, _| match work {
            "" => Origin::Member,
            "ending" => Origin::Ending,
            _ => Origin::Template(WEB.to_owned()),
        });
        world.after(0);
        assert_eq!(world.target("a").reason, Some(reason.into()), "{changes}");
    }
}

#[test]
fn a_forecast_says_if_the_remaining_clusters_cannot_answer() {
    const GATEWAY: &str = "gateways.gateway.networking.k8s.io/infra/edge";
    let prospect = |readiness, templates: &[&str]| Prospect {
        readiness,
        templates: templates.iter().map(|name| (name.to_string(), 1)).collect(),
        ..Prospect::default()
    };
    for (templates, expected, why) in [
        (&[WEB, SOURCE, GATEWAY][..], "b 100%", None),
        (
            &[WEB, SOURCE],
            "a 100%",
            Some("Gateway is not in the cluster"),
        ),
        (
            &[WEB, GATEWAY],
            "a 100%",
            Some("No cluster can take the requests"),
        ),
        (&[SOURCE, GATEWAY], "a 100%", Some("has no ready endpoints")),
    ] {
        let mut world = World::plain(&TWO[..1]);
        world.site("a").gateways.insert(GATEWAY.to_owned());
        let mut inputs = world.inputs();
        inputs.templates.insert(GATEWAY.to_owned());
        let prospects = BTreeMap::from([
            (
                "a".to_owned(),
                prospect(Readiness::Unknown, &[WEB, SOURCE, GATEWAY]),
            ),
            ("b".to_owned(), prospect(Readiness::Ready, templates)),
        ]);
        let after = forecast(&inputs, &prospects);
        assert_eq!(describe_shares(&after.shares), expected);
        assert_eq!(after.outage.is_some(), why.is_some(), "{templates:?}");
        assert!(
            after
                .outage
                .unwrap_or_default()
                .contains(why.unwrap_or_default()),
            "{templates:?}"
        );
    }
}

#[test]
fn a_forecast_does_not_count_on_a_cluster_that_lacks_a_backend() {
    const BACKEND: &str = "services/backend";
    let mut world = World::plain(&TWO);
    world.site("a").backends.get_mut("web").unwrap().template = Some(BACKEND.to_owned());
    world.endpoints("b", "web").clear();
    world.after(0);
    let mut inputs = world.inputs();
    inputs.templates.insert(BACKEND.to_owned());
    let remaining = Prospect {
        templates: [(WEB.to_owned(), 3), (SOURCE.to_owned(), 0)].into(),
        changed: [WEB.to_owned()].into(),
        ..Prospect::default()
    };
    assert!(
        forecast(&inputs, &[("b".to_owned(), remaining)].into())
            .outage
            .is_some()
    );
}
