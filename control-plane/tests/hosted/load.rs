//! Load tests: refreshes are spread evenly over the interval, and a cloud that hangs does not delay the others.

use std::{collections::HashMap, time::Duration};

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    fake_cloud::Behaviour,
    fixture::{Fixture, INTERVAL},
};

/// Adds `count` imported EKS clusters and as many GKE clusters to both the fake clouds and the API server.
async fn fill(fixture: &Fixture, count: usize) {
    for i in 0..count {
        let (eks, gke) = (format!("eks-{i}"), format!("gke-{i}"));
        let region = ["eu-west-1", "us-east-2", "ap-south-1"][i % 3];
        let configs: [(&str, &str, Value); 2] = [
            (
                &eks,
                "eksConfig",
                json!({"displayName": eks, "region": region, "imported": true, "tags": {"a": "b"}}),
            ),
            (
                &gke,
                "gkeConfig",
                json!({"clusterName": gke, "projectID": "p", "region": region, "imported": true, "labels": {"a": "b"}}),
            ),
        ];
        for (name, field, config) in configs {
            let upstream = config.clone();
            let before = fixture
                .clouds
                .0
                .lock()
                .upstream
                .insert(name.to_owned(), upstream);
            assert!(before.is_none(), "{name} is new");
            let object = json!({"metadata": {"name": name}, "spec": {field: config}});
            fixture
                .create("hosted.evenkeel.io", "HostedCluster", None, object)
                .await;
        }
    }
}

/// Returns the longest time that any cluster of a provider has gone without a refresh since `since`.
fn longest_gap(fixture: &Fixture, provider: Provider, since: Instant) -> Duration {
    let world = fixture.clouds.0.lock();
    let mut last = HashMap::<&str, Instant>::new();
    let mut longest = Duration::ZERO;
    for call in world
        .calls
        .iter()
        .filter(|call| call.provider == provider && call.what == "observe" && call.at >= since)
    {
        let before = last.insert(&call.cluster, call.at).unwrap_or(since);
        longest = longest.max(call.at - before);
    }
    let ends = last.values().map(Instant::elapsed);
    longest.max(ends.max().unwrap_or(Duration::MAX))
}

#[tokio::test(start_paused = true)]
async fn two_thousand_are_read_evenly() {
    let mut fixture = Fixture::new().await;
    fill(&fixture, 1_000).await;
    fixture.start();
    // New clusters are read as fast as the rate limits allow. After that, each is read in its slot.
    tokio::time::sleep(2 * INTERVAL).await;
    let since = Instant::now();
    let writes = fixture.store.revision().0;
    tokio::time::sleep(2 * INTERVAL).await;
    let world = fixture.clouds.0.lock();
    let mut seconds = HashMap::<u64, usize>::new();
    let calls = world.calls.iter().filter(|call| call.at >= since);
    for call in calls {
        let second = (call.at - since).as_secs();
        *seconds.entry(second).or_default() += 1;
    }
    let total = seconds.values().sum::<usize>();
    assert!(
        (3_980..=4_020).contains(&total),
        "{total} calls in two intervals"
    );
    let busiest = seconds.values().max().copied().unwrap_or_default();
    assert!(
        busiest <= 13,
        "{busiest} calls in one second, the mean is 6.7"
    );
    assert!(
        seconds.len() >= 590,
        "seconds without any: {}",
        600 - seconds.len()
    );
    let writes = fixture.store.revision().0 - writes;
    assert!(writes <= 2_010, "{writes} writes");
    println!(
        "2,000 clusters, two intervals: {total} calls, at most {busiest} in a second, {writes} writes"
    );
}

/// EKS hangs for ten minutes and then throttles for ten. GKE clusters must be refreshed on schedule throughout.
#[tokio::test(start_paused = true)]
async fn a_hanging_cloud_does_not_delay_the_others() {
    let mut fixture = Fixture::new().await;
    fill(&fixture, 200).await;
    fixture.start();
    tokio::time::sleep(2 * INTERVAL).await;
    let lag = |since: Instant| longest_gap(&fixture, Provider::Gke, since);
    let ten = Duration::from_mins(10);
    let mut gaps = Vec::new();
    for behaviour in [
        Behaviour::Healthy,
        Behaviour::Hangs,
        Behaviour::Throttles(None),
        Behaviour::Healthy,
    ] {
        fixture
            .clouds
            .0
            .lock()
            .behaviours
            .insert(Provider::Eks, behaviour);
        let since = Instant::now();
        tokio::time::sleep(ten).await;
        gaps.push(lag(since));
    }
    let longest = gaps.iter().max().copied().unwrap_or_default();
    assert!(longest <= INTERVAL + Duration::from_secs(1), "{gaps:?}");
    // The EKS clusters recover.
    let gap = longest_gap(
        &fixture,
        Provider::Eks,
        Instant::now() - INTERVAL - Duration::from_secs(30),
    );
    assert!(gap <= INTERVAL + Duration::from_secs(30), "{gap:?}");
    println!("longest time between two refreshes of a GKE cluster: {gaps:?}");
}
