//! What the answers of name servers prove.

use std::collections::BTreeSet;

use serde_json::json;

use super::{TWO, World};
use crate::{
    evidence::{Difference, DifferenceKind as Kind, Failure, Served, Survey},
    records::Records,
};

fn set(addresses: &str) -> BTreeSet<String> {
    addresses
        .split_whitespace()
        .map(|last| format!("192.0.2.{last}"))
        .collect()
}

#[test]
fn every_server_has_to_give_out_the_records() {
    let records = |provider: &str| {
        World::new(
            &json!({}),
            &json!({"externalDNS": {"provider": provider}}),
            &TWO,
        )
        .records
        .unwrap()
    };
    let (plain, weighted, removal) = (records("Generic"), records("AWS"), Records::default());
    for (records, served, wildcard, is_sampled, expected) in [
        (&plain, "1 2", "", true, None),
        (&plain, "1", "", true, Some(Kind::Outdated)),
        (&plain, "1 2 3", "", true, Some(Kind::Outdated)),
        (&plain, "", "", true, Some(Kind::Missing)),
        (&plain, "9", "9", true, Some(Kind::Missing)),
        (&plain, "9", "", true, Some(Kind::Unknown)),
        (&weighted, "1 2", "", true, None),
        (&weighted, "2", "", true, Some(Kind::Outdated)),
        (&weighted, "2", "", false, None),
        (&weighted, "3", "", false, Some(Kind::Outdated)),
        (&removal, "", "", true, None),
        (&removal, "9", "", true, None),
        (&removal, "3", "3", true, None),
        (&removal, "3", "", true, Some(Kind::NotDeleted)),
    ] {
        let answer = |addresses| Served { addresses, ttl: 60 };
        let answers = [
            ("ns1".to_owned(), answer(records.addresses(1))),
            ("ns2".to_owned(), answer(set(served))),
        ];
        let survey = Survey {
            records,
            own: &set("1 2 3"),
            baseline: &set(wildcard),
            answers: &answers,
            is_sampled,
        };
        let expected = expected.map(|kind| Difference {
            server: "ns2".to_owned(),
            kind,
        });
        assert_eq!(survey.difference(), expected, "{records:?} {served}");
    }
}

#[test]
fn a_difference_names_its_likely_cause() {
    let external = json!({"externalDNS": {"provider": "Generic"}});
    for (hostname, zone, kind, expected) in [
        (
            "shop.example.com",
            &json!({"rfc2136": {}}),
            Kind::Outdated,
            "check its zone transfers",
        ),
        ("shop.example.com", &external, Kind::Missing, "minimum TTL"),
        (
            "shop.example.com",
            &external,
            Kind::Unknown,
            "ForeignRecords",
        ),
        (
            "shop.example.com",
            &external,
            Kind::NotDeleted,
            "upsert-only",
        ),
        (
            "example.com",
            &external,
            Kind::Outdated,
            "--txt-prefix=%{record_type}.",
        ),
    ] {
        let mut world = World::new(&json!({"hostname": hostname}), zone, &TWO);
        world.failure = Some(Failure::NotServed(Difference {
            server: "ns2".to_owned(),
            kind,
        }));
        world.after(0);
        assert!(
            world.published().contains(expected) && world.published().contains("ns2"),
            "{}",
            world.published()
        );
    }
}
