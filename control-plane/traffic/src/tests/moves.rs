//! What a move waits for.

use evenkeel_shared::traffic::TargetReason;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::{DAY, SOURCE, TWO, WEB, World};
use crate::{
    evidence::Failure,
    report::problem,
    site::{Service, Site},
};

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
    world.set_addresses("b", TWO[1]);
    assert_eq!(world.after(10), "b 100%");
    assert!(!world.may_leave_after(95) && world.may_leave_after(1));
    world.site("a").leaving.clear();
    assert_eq!(world.after(0), "a 50%, b 50%");
    assert!(world.target("a").may_leave.is_empty());
}

#[test]
fn no_timer_ends_the_wait_for_a_confirmation_or_for_the_address_of_the_replacement() {
    let mut unconfirmed = World::plain(&TWO);
    unconfirmed.failure = Some(Failure::NameServer("ns2 does not answer".to_owned()));
    for mut world in [unconfirmed, World::plain(&[TWO[0], ""])] {
        assert!(!world.may_leave_after(0) && !world.may_leave_after(DAY));
        let problem = problem(&world.endpoint, Timestamp::from_second(DAY).unwrap()).unwrap();
        assert!(
            problem
                .message
                .contains("The move of deployments.apps/web out of a waits"),
            "{problem:?}"
        );
    }
}

#[test]
fn beside_an_available_cluster_a_move_waits_only_for_a_new_one() {
    for (age, waits) in [(0, true), (DAY, false)] {
        let mut world = World::plain(&[TWO[0], TWO[1], ""]);
        world.after(age);
        world.may_leave_after(0);
        assert_eq!(world.may_leave_after(DAY), !waits, "{age}");
    }
}

#[test]
fn a_move_waits_for_the_ttl_that_is_served_and_for_one_that_was_repaired() {
    let mut raised = World::plain(&TWO);
    raised.ttls.see(None, Some(600), 0);
    raised.after(0);
    assert!(
        raised.published().starts_with("TTLDiffers"),
        "{}",
        raised.published()
    );
    let mut repaired = World::plain(&TWO);
    repaired.ttls.see(Some(600), Some(30), 0);
    for mut world in [raised, repaired] {
        assert!(
            !world.may_leave_after(0) && !world.may_leave_after(600) && world.may_leave_after(1)
        );
    }
}

#[test]
fn a_deletion_during_a_move_waits_for_the_caches() {
    for is_moving in [true, false] {
        let mut world = World::plain(&TWO);
        world.site("a").is_moving = is_moving;
        world.endpoint.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        assert_eq!(world.after(0), "<none>");
        assert_eq!(world.status().templates.is_empty(), !is_moving);
        if is_moving {
            assert!(!world.may_leave_after(30) && world.may_leave_after(1));
            assert!(world.status().templates.is_empty());
        }
    }
}

#[test]
fn a_foreign_name_holds_a_move_only_if_it_leads_to_the_cluster() {
    for (address, may_leave) in [("198.51.100.1", true), (TWO[0], false)] {
        let mut world = World::plain(&TWO);
        world.failure = Some(Failure::Foreign);
        world.foreign = Some(address);
        world.may_leave_after(0);
        assert_eq!(world.may_leave_after(DAY), may_leave);
    }
}

#[test]
fn a_cluster_that_was_let_go_is_not_published_again_when_its_replacement_fails() {
    let mut world = World::plain(&TWO);
    assert!(!world.may_leave_after(0) && world.may_leave_after(31));
    world.set_pods("b", 0);
    assert_eq!(world.after(0), "b 100%");
    world.site("a").leaving.clear();
    assert_eq!(world.after(0), "a 100%");
}

#[test]
fn a_new_host_name_waits_unless_nothing_else_serves() {
    let mut world = World::plain(&["a.lb.net", ""]);
    world.set_addresses("b", "b.lb.net");
    world.site("b").is_warming_up = true;
    assert!(!world.may_leave_after(0) && !world.may_leave_after(290));
    assert_eq!(
        (world.after(0), world.target("b").reason.clone()),
        ("a 100%".to_owned(), Some(TargetReason::WarmingUp))
    );
    world.set_pods("a", 0);
    assert_eq!(world.after(0), "b 100%");
}

#[test]
fn a_move_does_not_wait_if_no_request_depends_on_it_or_if_no_other_cluster_has_pods() {
    let mut world = World::plain(&TWO);
    world
        .endpoints("a", "web")
        .insert("deployments.apps/other".to_owned(), 1);
    assert!(world.may_leave_after(0));
    assert_eq!(world.after(0), "a 50%, b 50%");
    let mut alone = World::plain(&TWO[..1]);
    assert!(alone.may_leave_after(0));
    assert_eq!(alone.after(0), "a 100%");
}

#[test]
fn the_last_target_waits_for_a_replacement_that_lacks_another_backend() {
    let mut world = World::plain(&TWO);
    world.endpoints("b", "api");
    world
        .endpoints("a", "api")
        .insert("deployments.apps/api".to_owned(), 1);
    assert!(!world.may_leave_after(0) && !world.may_leave_after(180));
    let problem = problem(&world.endpoint, Timestamp::from_second(180).unwrap()).unwrap();
    assert!(
        problem
            .message
            .contains("In b: The Service api has no ready endpoints"),
        "{problem:?}"
    );
}

#[test]
fn a_gateway_and_an_ingress_controller_stay_while_their_cluster_alone_has_the_pods() {
    const GATEWAY: &str = "gateways.gateway.networking.k8s.io/infra/edge";
    const PROXY: &str = "deployments.apps/infra/edge";
    const SPARE: &str = "deployments.apps/infra/spare";
    for (leaving, waits) in [
        (&[GATEWAY][..], true),
        (&[PROXY, SPARE], true),
        (&[PROXY], false),
    ] {
        let mut world = World::plain(&TWO[..1]);
        let site = world.site("a");
        site.gateways.insert(GATEWAY.to_owned());
        site.holders.push(Service {
            template: None,
            workloads: [(PROXY.to_owned(), 1), (SPARE.to_owned(), 1)].into(),
        });
        site.leaving.extend(leaving.iter().map(ToString::to_string));
        assert_eq!(world.after(DAY), "a 100%");
        assert_eq!(world.target("a").may_leave.is_empty(), waits, "{leaving:?}");
    }
}

#[test]
fn the_proxies_of_one_of_two_addresses_wait_too() {
    let mut world = World::plain(&TWO);
    for proxy in [WEB, "deployments.apps/infra/other"] {
        world.site("a").holders.push(Service {
            template: None,
            workloads: [(proxy.to_owned(), 1)].into(),
        });
    }
    world.endpoints("a", "web").insert("web".to_owned(), 1);
    assert!(!world.may_leave_after(0) && world.may_leave_after(31));
}

#[test]
fn a_service_in_front_of_the_members_own_pods_waits_for_its_replacement() {
    let mut world = World::plain(&TWO[..1]);
    *world.site("b") = Site {
        has_source: true,
        unreported: Some(String::new()),
        ..Site::default()
    };
    world.site("a").backends.get_mut("web").unwrap().template = Some(SOURCE.to_owned());
    world.site("a").leaving.insert(SOURCE.to_owned());
    world.after(0);
    assert_eq!(world.target("a").waiting, [SOURCE]);
}

#[test]
fn a_replacement_is_awaited_although_another_workload_leaves_it() {
    let mut world = World::plain(&[TWO[0], ""]);
    world
        .site("b")
        .leaving
        .insert("deployments.apps/canary".to_owned());
    assert!(!world.may_leave_after(0));
}
