//! Runs the planner against a provider that confirms at once, unless it is down.

use evenkeel_shared::traffic::{DNSZone, GlobalEndpoint, Target, TargetReason};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    forecast::shares,
    input::{Answer, Backend, Inputs, Readiness, Site},
    manifests,
    plan::plan,
    records::Records,
    report::{describe_shares, problem},
    zone::{self, Output},
};

const WEB: &str = "deployments.apps/web";
const TIMEOUT: i64 = 600;

#[derive(Default)]
struct World {
    endpoint: GlobalEndpoint,
    zones: Vec<DNSZone>,
    sites: std::collections::BTreeMap<String, Site>,
    records: Option<Records>,
    is_provider_down: bool,
    is_cut_off: bool,
    is_paused: bool,
    started: i64,
    now: i64,
}

impl World {
    /// `sites` are the addresses of the clusters `a`, `b` and so on. The first has one pod, the second two.
    fn new(spec: &Value, zone: &Value, sites: &[&str]) -> Self {
        let merged = |mut base: Value, more: &Value| {
            base.as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            json!({"metadata": {"name": "own", "namespace": "shop"}, "spec": base})
        };
        let spec = merged(
            json!({"hostname": "shop.example.com", "ttl": "30s", "source": {"kind": "Service", "name": "web"}}),
            spec,
        );
        let zone = merged(json!({"zone": "example.com", "namespaces": ["shop"]}), zone);
        let mut world = Self {
            endpoint: serde_json::from_value(spec).unwrap(),
            zones: vec![serde_json::from_value(zone).unwrap()],
            ..Self::default()
        };
        for ((name, addresses), pods) in ["a", "b", "c"].into_iter().zip(sites).zip(1..) {
            world.site(name).addresses = manifests::normalized(addresses.split(' '));
            world.set_pods(name, pods);
        }
        world.after(0);
        world
    }

    fn plain(sites: &[&str]) -> Self {
        Self::new(&json!({}), &json!({}), sites)
    }

    fn site(&mut self, name: &str) -> &mut Site {
        self.sites.entry(name.to_owned()).or_default()
    }

    fn set_pods(&mut self, name: &str, pods: i64) {
        self.site(name).backends.insert(
            "web".to_owned(),
            Backend {
                workloads: [(WEB.to_owned(), pods)].into(),
                is_leaving: false,
            },
        );
    }

    fn target(&self, name: &str) -> &Target {
        let targets = &self.endpoint.status.as_ref().unwrap().targets;
        targets.iter().find(|one| one.cluster == name).unwrap()
    }

    /// Lets some seconds pass, plans until nothing changes, and returns the shares.
    fn after(&mut self, seconds: i64) -> String {
        self.now += seconds;
        for _ in 0..10 {
            let plan = plan(&Inputs {
                endpoint: &self.endpoint,
                has_source: true,
                sites: self.sites.clone(),
                templates: [WEB.to_owned()].into(),
                zone: zone::find(&self.zones, ("shop", &self.endpoint.spec.hostname), ""),
                has_former_zone: true,
                answer: (self.records.clone()).map(|records| Answer {
                    records,
                    result: Ok(()),
                }),
                is_cut_off: self.is_cut_off,
                is_paused: self.is_paused,
                timeout: TIMEOUT,
                running_since: Timestamp::from_second(self.started).unwrap(),
                now: Timestamp::from_second(self.now).unwrap(),
            });
            let order = (plan.order).filter(|one| {
                one.may_write
                    && !self.is_provider_down
                    && Some(&one.records) != self.records.as_ref()
            });
            match order {
                _ if self.endpoint.status.as_ref() != Some(&plan.status) => {
                    self.endpoint.status = Some(plan.status);
                }
                Some(order) => self.records = Some(order.records),
                None => return describe_shares(&shares(&plan.status.targets)),
            }
        }
        panic!("the plan does not settle");
    }

    fn may_leave_after(&mut self, seconds: i64) -> bool {
        self.site("a").leaving.insert(WEB.to_owned());
        self.after(seconds);
        self.target("a").may_leave == [WEB]
    }
}

const TWO: [&str; 2] = ["192.0.2.1", "192.0.2.2"];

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
fn pods_leave_after_their_replacement_is_published_and_the_longest_cached_answer_has_expired() {
    let mut world = World::new(
        &json!({"ttl": "100s"}),
        &json!({"propagationDelay": "5s"}),
        &["192.0.2.1", ""],
    );
    assert!(!world.may_leave_after(0) && !world.may_leave_after(200));
    world.endpoint.spec.ttl = "1s".to_owned();
    assert_eq!(world.after(0), "a 100%");
    world.site("b").addresses = vec![TWO[1].to_owned()];
    assert_eq!(world.after(10), "b 100%");
    assert!(!world.may_leave_after(95) && world.may_leave_after(1));
    world.site("a").leaving.clear();
    assert_eq!(world.after(0), "a 50%, b 50%");
    assert!(world.target("a").may_leave.is_empty());
}

#[test]
fn a_move_waits_for_a_silent_provider_until_a_deadline_that_no_pause_or_outage_uses_up() {
    let mut world = World::plain(&TWO);
    world.is_provider_down = true;
    assert!(!world.may_leave_after(0) && !world.may_leave_after(TIMEOUT));
    world.is_paused = true;
    assert!(!world.may_leave_after(TIMEOUT));
    world.is_paused = false;
    assert!(!world.may_leave_after(0));
    world.started = world.now + 2 * TIMEOUT;
    assert!(
        !world.may_leave_after(2 * TIMEOUT)
            && !world.may_leave_after(TIMEOUT + 30)
            && world.may_leave_after(1)
    );
}

#[test]
fn a_move_does_not_wait_if_no_request_depends_on_it_or_if_no_other_cluster_has_pods() {
    let mut world = World::plain(&TWO);
    world
        .site("a")
        .backends
        .get_mut("web")
        .unwrap()
        .workloads
        .insert("deployments.apps/other".to_owned(), 1);
    assert!(world.may_leave_after(0));
    assert_eq!(world.after(0), "a 50%, b 50%");
    let mut alone = World::plain(&TWO[..1]);
    assert!(alone.may_leave_after(0));
    assert_eq!(alone.after(0), "a 100%");
}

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
    world
        .site("a")
        .backends
        .get_mut("web")
        .unwrap()
        .workloads
        .clear();
    assert_eq!(world.after(0), "b 100%");
    world
        .site("b")
        .backends
        .get_mut("web")
        .unwrap()
        .workloads
        .clear();
    world.after(0);
    // The last target's pods start later.
    world.set_pods("a", 1);
    world.set_pods("b", 0);
    assert_eq!(world.after(0), "a 100%");
    world.set_pods("b", 1);
    assert_eq!(world.after(0), "a 50%, b 50%");
}

#[test]
fn the_last_target_waits_for_a_replacement_that_lacks_another_backend() {
    let mut world = World::plain(&TWO);
    world
        .site("b")
        .backends
        .insert("api".to_owned(), Backend::default());
    world
        .site("a")
        .backends
        .entry("api".to_owned())
        .or_default()
        .workloads
        .insert("deployments.apps/api".to_owned(), 1);
    assert!(!world.may_leave_after(0) && !world.may_leave_after(180));
    let problem = problem(&world.endpoint, Timestamp::from_second(180).unwrap()).unwrap();
    assert!(
        problem
            .message
            .ends_with("The Service api has no available pods in b."),
        "{problem:?}"
    );
}

#[test]
fn a_gateway_stays_while_its_cluster_alone_has_the_pods() {
    let mut world = World::plain(&TWO[..1]);
    (world.site("a").is_entry_leaving, world.site("a").leaving) =
        (true, ["gateways/infra/edge".to_owned()].into());
    world.after(0);
    assert!(world.target("a").may_leave.is_empty() && world.target("a").deadline.is_some());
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
fn only_a_gateway_that_the_route_names_counts() {
    let parent = |name| json!({"parentRef": {"name": name}, "conditions": [{"type": "Accepted", "status": "True"}]});
    let route = json!({"spec": {"parentRefs": [{"name": "edge", "namespace": "shop"}, {"name": "refusing"}]}});
    assert_eq!(
        manifests::gateways(
            &route,
            &json!({"parents": [parent("edge"), parent("invented")]}),
            "shop"
        ),
        [("shop", "edge")].into()
    );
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
fn the_backends_of_an_ingress_are_those_of_the_closest_host() {
    let rule = |host: Value, name| json!({"host": host, "http": {"paths": [{"backend": {"service": {"name": name}}}]}});
    let rules = [
        rule("a.example.com".into(), "exact"),
        rule("*.example.com".into(), "wildcard"),
        rule(Value::Null, "any"),
    ];
    for (hostname, count, expected) in [
        ("a.example.com", 3, &["exact"][..]),
        ("b.example.com", 3, &["wildcard"]),
        ("c.b.example.com", 3, &["any"]),
        ("example.org", 2, &["exact", "wildcard"]),
    ] {
        let ingress = json!({"spec": {"rules": rules[..count]}});
        assert!(
            manifests::backends(&ingress, hostname).iter().eq(expected),
            "{hostname}"
        );
    }
}

#[test]
fn the_last_targets_stay_without_an_available_cluster_when_cut_off_and_when_paused() {
    let mut world = World::plain(&TWO);
    world.sites.clear();
    assert_eq!(world.after(0), "a 50%, b 50%");
    assert_eq!(world.target("a").reason, Some(TargetReason::LastTarget));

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
fn a_cluster_needs_pods_for_each_backend_that_has_any() {
    let mut world = World::plain(&TWO);
    for name in ["a", "b"] {
        world
            .site(name)
            .backends
            .insert("admin".to_owned(), Backend::default());
    }
    assert_eq!(world.after(0), "a 50%, b 50%");
    world
        .site("b")
        .backends
        .get_mut("admin")
        .unwrap()
        .workloads
        .insert("deployments.apps/admin".to_owned(), 1);
    assert_eq!(world.after(0), "b 100%");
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
