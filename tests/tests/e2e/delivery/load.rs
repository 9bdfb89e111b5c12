//! The requests that an agent makes of its member.

use std::{collections::BTreeSet, time::Duration};

use evenkeel_tests::harness::Target;

use super::fixture::{APP, Fleet, binding, workload};

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_takes_three_requests_an_object_and_neither_rest_nor_a_restart_writes() {
    const COUNT: usize = 60;
    // Under the name that other tests give this member, what they leave behind would be leftovers, which the agent keeps listing.
    let member = Target::real("burst", 0).await.with_proxy().await;
    let mut fleet = Fleet::with_members(vec![member], &[]).await;
    fleet
        .apply_policy("apps/v1/Deployment", "burst", "", "")
        .await;
    // At its start the agent scans each of the member's kinds once, which on a busy machine ends at any time.
    let scanned = std::cell::RefCell::new(BTreeSet::new());
    let requests = || {
        let mut all = fleet.members[0].take_requests();
        let is_probe = |path: &str| {
            [
                "/readyz",
                "/version",
                "/api",
                "/apis",
                "/api/v1/namespaces/kube-system",
            ]
            .contains(&path)
        };
        all.retain(|request| {
            let is_first_scan = request.ends_with("&limit=500&continue=")
                && scanned.borrow_mut().insert(request.clone());
            !(is_first_scan
                || request.contains("watch=")
                || request.ends_with("/selfsubjectrulesreviews")
                || request.strip_prefix("GET ").is_some_and(is_probe))
        });
        all
    };
    loop {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if requests().is_empty() {
            break;
        }
    }
    let manifests: Vec<_> = (0..COUNT)
        .map(|index| {
            workload(
                "Deployment",
                &format!("a{index}"),
                &format!("replicas: {}", u8::from(index < 3)),
                APP,
            )
        })
        .collect();
    fleet
        .hub
        .run_with("create -f -", &manifests.join("\n---\n"))
        .await;
    for index in 0..COUNT {
        fleet
            .hub
            .wait_for_value(
                &binding(&format!("a{index}-deployment")),
                "/status/aggregatedStatus/0/health",
                "Healthy",
            )
            .await;
    }
    let burst = requests();
    assert!((COUNT..=3 * COUNT).contains(&burst.len()), "{burst:#?}");
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(requests(), [""; 0]);

    fleet.agents[0].kill();
    fleet.agents[0].restart();
    // The queue is in order, so this Work comes last.
    fleet
        .hub
        .apply(&workload("Deployment", "z", "replicas: 0", APP))
        .await;
    fleet.m[0].wait_for_object("apps/v1/deployments/z").await;
    let writes: Vec<_> = requests()
        .into_iter()
        .filter(|request| !request.starts_with("GET ") && !request.contains("/z?"))
        .collect();
    assert_eq!(writes, [""; 0]);
}
