//! What is ordered, under which name and with which mark.

use evenkeel_shared::traffic::{DNSZone, TargetState};
use serde_json::{Value, json};

use super::{TWO, World};
use crate::{
    evidence::Failure,
    records::Records,
    zone::{self, Output},
};

#[test]
fn the_records_have_what_their_output_can_express() {
    let (none, aws) = (json!({}), json!({"externalDNS": {"provider": "AWS"}}));
    let (apex, names, mixed) = (
        json!({"hostname": "example.com"}),
        ["a.lb.net", "B.lb.net."],
        ["a.lb.net", "192.0.2.2"],
    );
    for (spec, zone, sites, expected) in [
        (&none, &none, TWO, "a 50%, b 50%"),
        (&none, &aws, TWO, "a 33%, b 67%"),
        (
            &none,
            &json!({"zone": "example.org"}),
            mixed,
            "a 33%, b 67%",
        ),
        (
            &json!({"weighting": {"type": "Equal"}}),
            &aws,
            TWO,
            "a 50%, b 50%",
        ),
        (
            &json!({"weighting": {"type": "Ordered", "clusters": ["c", "b"]}}),
            &aws,
            TWO,
            "b 100%",
        ),
        (&none, &none, ["2001:db8::1", "192.0.2.2"], "a 50%, b 50%"),
        (&none, &none, names, "a 100%"),
        (&none, &aws, names, "a 33%, b 67%"),
        (&none, &none, mixed, "b 100%"),
        (&none, &aws, mixed, "b 100%"),
        (&apex, &none, names, "<none>"),
        (&apex, &aws, names, "a 33%, b 67%"),
        (&none, &none, ["shop.example.com", "0.0.0.0"], "<none>"),
        (
            &none,
            &json!({"allowedAddresses": ["192.0.2.2/32"]}),
            TWO,
            "b 100%",
        ),
        (
            &none,
            &json!({"allowedAddresses": ["lb.net"]}),
            ["evil-lb.net", "b.lb.net"],
            "b 100%",
        ),
    ] {
        assert_eq!(
            World::new(spec, zone, &sites).after(0),
            expected,
            "{spec} {zone} {sites:?}"
        );
    }
}

#[test]
fn only_route_53_gets_set_identifiers_and_only_its_apex_aliases() {
    let spec = |hostname: &str, provider: &str, sites: &[&str]| {
        let world = World::new(
            &json!({"hostname": hostname}),
            &json!({"externalDNS": {"provider": provider}}),
            sites,
        );
        (world.records.unwrap()).to_dns_endpoint(Output {
            zone: world.zones.first(),
            hostname,
        })["endpoints"]
            .take()
    };
    let plain = |type_, targets| json!({"dnsName": "example.com", "recordType": type_, "recordTTL": 30, "targets": targets});
    for provider in ["Azure", "Google"] {
        assert_eq!(
            spec(
                "example.com",
                provider,
                &["192.0.2.1 2001:db8::1", "192.0.2.2"]
            ),
            json!([
                plain("A", json!(TWO)),
                plain("AAAA", json!(["2001:db8::1"]))
            ])
        );
    }
    assert_eq!(
        spec("example.com", "AWS", &["a.lb.net"]),
        json!([{"dnsName": "example.com", "recordType": "CNAME", "recordTTL": 60, "targets": ["a.lb.net"], "setIdentifier": "a",
            "providerSpecific": [{"name": "alias", "value": "true"}, {"name": "aws/weight", "value": "100"}]}])
    );
}

#[test]
fn a_ttl_that_is_not_written_is_not_confirmed() {
    let mut world = World::plain(&TWO[..1]);
    world.set_pods("a", 0);
    world.endpoint.spec.ttl = "1s".to_owned();
    world.after(0);
    assert_eq!(
        world.endpoint.status.as_ref().unwrap().ttl_seconds,
        Some(30)
    );
    world.set_pods("a", 1);
    world.after(0);
    assert_eq!(world.records.unwrap().ttl, 1);
}

#[test]
fn a_deleted_zone_gives_way_to_its_successor() {
    let zone = |name, deleted: Option<&str>| json!({"metadata": {"name": name, "deletionTimestamp": deleted}, "spec": {"zone": "example.com", "namespaces": ["*"]}});
    let zones: Vec<DNSZone> = serde_json::from_value(json!([
        zone("new", None),
        zone("old", Some("2030-01-01T00:00:00Z"))
    ]))
    .unwrap();
    let found = |zones| {
        zone::find(zones, ("shop", "example.com"), "old")
            .unwrap()
            .name()
    };
    assert_eq!([found(&zones[..]), found(&zones[1..])], ["new", "old"]);
}

#[test]
fn records_go_when_the_zone_no_longer_allows_the_namespace() {
    let mut world = World::plain(&TWO);
    world.zones[0].spec.namespaces.clear();
    world.after(0);
    assert_eq!(world.records, Some(Records::default()));
    let status = world.endpoint.status.unwrap();
    assert_eq!((status.hostname.as_str(), status.templates.len()), ("", 0));
}

#[test]
fn route_53_gets_one_value_in_each_set_and_a_withdrawal_as_the_weight_0() {
    let sets = |world: &World| {
        let output = Output {
            zone: world.zones.first(),
            hostname: "shop.example.com",
        };
        let spec = world.records.as_ref().unwrap().to_dns_endpoint(output);
        let describe = |set: &Value| {
            format!(
                "{} {} {}",
                set["setIdentifier"], set["targets"], set["providerSpecific"][0]["value"]
            )
            .replace('"', "")
        };
        spec["endpoints"]
            .as_array()
            .unwrap()
            .iter()
            .map(describe)
            .collect::<Vec<_>>()
    };
    let sites = ["192.0.2.1 2001:db8::1", "192.0.2.2 192.0.2.3"];
    let mut world = World::new(
        &json!({}),
        &json!({"externalDNS": {"provider": "AWS"}}),
        &sites,
    );
    assert_eq!(
        sets(&world),
        [
            "a [192.0.2.1] 33",
            "b [192.0.2.2] 33",
            "b.1 [192.0.2.3] 33",
            "a [2001:db8::1] 33"
        ]
    );
    // The only AAAA set would get all answers with any weight.
    world.sites.remove("a");
    world.after(0);
    assert_eq!(
        sets(&world),
        ["a [192.0.2.1] 0", "b [192.0.2.2] 50", "b.1 [192.0.2.3] 50"]
    );
    world.after(100);
    assert_eq!(sets(&world), ["b [192.0.2.2] 50", "b.1 [192.0.2.3] 50"]);
}

#[test]
fn no_confirmation_carries_over_to_another_name_or_into_a_zone() {
    let mut renamed = World::plain(&TWO);
    renamed.endpoint.spec.hostname = "www.example.com".to_owned();
    renamed.failure = Some(Failure::Provider(String::new()));
    assert_eq!(renamed.after(0), "<none>");
    assert_eq!(renamed.status().hostname, "shop.example.com");
    renamed.failure = None;
    assert_eq!(renamed.after(0), "a 50%, b 50%");
    assert_eq!(renamed.status().hostname, "www.example.com");

    let mut zoned = World::new(&json!({}), &json!({"zone": "example.org"}), &TWO);
    zoned.zones[0].spec.zone = "example.com".to_owned();
    zoned.failure = Some(Failure::Foreign);
    zoned.after(0);
    assert_eq!(zoned.target("a").state, Some(TargetState::Publishing));
}

#[test]
fn the_mark_is_the_id_of_the_store_and_follows_the_zone_once_that_is_confirmed() {
    let mut world = World::new(&json!({}), &json!({"rfc2136": {}}), &TWO);
    assert_eq!(world.status().owner_id, "store");
    world.zones[0].spec.rfc2136.as_mut().unwrap().owner_id = "named".to_owned();
    world.failure = Some(Failure::Provider(String::new()));
    world.after(0);
    let (_, order) = world.order.clone().unwrap();
    assert_eq!(
        (order.owner.as_str(), order.former_owner.as_deref()),
        ("named", Some("store"))
    );
    world.failure = None;
    world.after(0);
    assert_eq!(world.status().owner_id, "named");
    assert_eq!(world.order.unwrap().1.former_owner, None);
}
