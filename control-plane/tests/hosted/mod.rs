//! Tests the HostedCluster controller against fake clouds, in paused time.

mod fake_cloud;
mod fixture;
mod install;
mod load;
mod rejections;

use std::time::Duration;

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::{
    fake_cloud::Mood,
    fixture::{House, INTERVAL, condition},
};

const SOON: Duration = Duration::from_secs(3);
const A_WHILE: Duration = Duration::from_mins(4);

fn is_active(object: &Value) -> bool {
    object["status"]["phase"] == "Active" && condition(object, "Synced") == "True"
}

fn calls(house: &House, cluster: &str, call: &str) -> usize {
    let world = house.sky.0.lock();
    let calls = world.calls.iter();
    calls
        .filter(|known| known.cluster == cluster && known.what == call)
        .count()
}

#[tokio::test(start_paused = true)]
async fn from_creation_to_deletion() {
    let mut house = House::new().await;
    house.start();
    house.eks("one", &json!({"supportType": "STANDARD"})).await;
    let object = house.until("one", A_WHILE, is_active).await;
    assert_eq!(
        object["spec"]["eksConfig"]["loggingTypes"],
        json!([]),
        "filled in from the cloud"
    );

    // An edit of the spec is pushed at once. An edit in the cloud's console is adopted at the next refresh.
    let edited = Instant::now();
    let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
    house.patch("one", &edit).await;
    house
        .until("one", SOON, |object| {
            object["status"]["operation"]["id"].is_string()
                && condition(object, "Updating") == "True"
        })
        .await;
    assert!(edited.elapsed() < SOON);
    house.until("one", A_WHILE, is_active).await;
    assert_eq!(
        house.sky.0.lock().upstream["one"]["supportType"],
        "EXTENDED"
    );
    house.sky.0.lock().upstream.get_mut("one").expect("it")["tags"] = json!({"team": "a"});
    let adopted = |object: &Value| object["spec"]["eksConfig"]["tags"]["team"] == "a";
    house
        .until("one", INTERVAL + Duration::from_secs(30), adopted)
        .await;

    house.delete("one").await;
    house.until("one", A_WHILE, Value::is_null).await;
    assert!(house.sky.0.lock().upstream.is_empty());
    let taken = house.sky.0.lock().taken.clone();
    let taken = taken.iter().map(|taken| taken.operation.title());
    let want = [
        "create the cluster",
        "update upgradePolicy",
        "delete the cluster",
    ];
    assert_eq!(taken.collect::<Vec<_>>(), want);

    let events = house.events().await;
    for (reason, message) in [
        ("Pushed", "create the cluster"),
        ("PushSucceeded", "create the cluster"),
        ("Pushed", "update upgradePolicy"),
        ("PushSucceeded", "update upgradePolicy"),
        ("Adopted", "tags[team]: adopted from the cloud"),
        ("Pushed", "delete the cluster"),
    ] {
        let told = (reason.to_owned(), message.to_owned());
        assert!(events.contains(&told), "{told:?} is not in {events:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_conflict_is_told_once_and_counted() {
    let mut house = House::new().await;
    house.start();
    house.eks("one", &json!({"supportType": "STANDARD"})).await;
    house.until("one", A_WHILE, is_active).await;
    house.sky.0.lock().upstream.get_mut("one").expect("it")["tags"] = json!({"team": "a"});
    let edit = json!({"spec": {"eksConfig": {"tags": {"team": "b"}}}});
    house.patch("one", &edit).await;
    let conflicted = |object: &Value| condition(object, "Conflicted") == "True";
    house.until("one", SOON, conflicted).await;
    tokio::time::sleep(3 * INTERVAL).await;
    let events = house.events().await;
    let conflicts = events.iter().filter(|(reason, _)| reason == "Conflict");
    assert_eq!(conflicts.count(), 1, "{events:#?}");
    let metric = "evenkeel_hosted_events_total{provider=\"EKS\",reason=\"Conflict\"}";
    assert_eq!(house.metric(metric), Some(1.0), "and not again");
    assert_eq!(
        house.metric("evenkeel_hosted_conflicts{provider=\"EKS\"}"),
        Some(1.0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_cluster_at_rest_is_read_and_not_written() {
    let mut house = House::new().await;
    house.start();
    house.eks("one", &json!({})).await;
    house.until("one", A_WHILE, is_active).await;
    tokio::time::sleep(INTERVAL).await;
    let (revision, read) = (house.store.revision(), calls(&house, "one", "observe"));
    tokio::time::sleep(12 * INTERVAL).await;
    assert_eq!(calls(&house, "one", "observe") - read, 12);
    let written = house.store.revision().0 - revision.0;
    assert!(
        (2..=4).contains(&written),
        "{written} writes; lastRefreshTime should be written every 15 minutes"
    );
    let age = house.metric("evenkeel_hosted_oldest_refresh_age_seconds{provider=\"EKS\"}");
    assert!(
        age.is_some_and(|age| age <= INTERVAL.as_secs_f64()),
        "{age:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_is_asked_for_comes_at_once() {
    let mut house = House::new().await;
    house.start();
    house.eks("one", &json!({})).await;
    house.until("one", A_WHILE, is_active).await;
    tokio::time::sleep(SOON).await;
    for ask in ["1", "2"] {
        let read = calls(&house, "one", "observe");
        let annotation = json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": ask}}});
        house.patch("one", &annotation).await;
        house
            .until("one", SOON, |object| {
                object["status"]["lastRefreshRequest"] == ask
            })
            .await;
        assert_eq!(calls(&house, "one", "observe"), read + 1);
    }
    // A label change triggers no refresh.
    let read = calls(&house, "one", "observe");
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    house.patch("one", &label).await;
    tokio::time::sleep(SOON).await;
    assert_eq!(calls(&house, "one", "observe"), read);
}

/// Covers rotated and revoked keys (rancher#25835, #29635, #24290).
#[tokio::test(start_paused = true)]
async fn a_refused_credential_is_not_tried_again_until_its_secret_changes() {
    let mut house = House::new().await;
    house.start();
    house.sky.0.lock().key = Some("good".into());
    let config = json!({"amazonCredentialSecret": "clouds:aws"});
    house.eks("one", &config).await;
    let invalid = |object: &Value| condition(object, "CredentialsValid") == "False";
    let object = house.until("one", SOON, invalid).await;
    let message = object["status"]["conditions"].to_string();
    assert!(
        message.contains("spec.eksConfig.amazonCredentialSecret"),
        "{message}"
    );
    let asked = || house.sky.0.lock().calls.len();
    assert_eq!(asked(), 0, "no call without a Secret");

    house.secret("aws", "bad").await;
    tokio::time::sleep(SOON).await;
    assert_eq!(asked(), 1);
    house.secret("other", "good").await;
    tokio::time::sleep(2 * INTERVAL).await;
    assert_eq!(asked(), 3, "a new key is retried twice");
    tokio::time::sleep(10 * INTERVAL).await;
    assert_eq!(asked(), 3, "no further retry within an hour");
    assert!(invalid(&house.get("one").await.expect("it is there")));

    house.secret("aws", "good").await;
    house
        .until("one", SOON, |object| {
            condition(object, "CredentialsValid") == "True"
        })
        .await;
    house.until("one", A_WHILE, is_active).await;

    // A key that is rotated while the cluster is healthy is used at once.
    house.sky.0.lock().key = Some("new".into());
    let before = asked();
    house.secret("aws", "new").await;
    tokio::time::sleep(SOON).await;
    assert_eq!(asked(), before + 1);
    assert!(is_active(&house.get("one").await.expect("it is there")));
    let events = house.events().await;
    assert!(
        !format!("{events:?}").contains("bad"),
        "the key leaked into an event"
    );
}

/// The process crashes at each request of each operation, before the cloud accepts it or before the response is read. The next
/// process must finish the operation, and the cloud must execute it exactly once.
#[tokio::test(start_paused = true)]
async fn a_crash_at_every_request() {
    let mut deaths = 0;
    for lives in 0..24 {
        let mut house = House::new().await;
        house.start();
        house.sky.0.lock().lives = Some(lives);
        house.eks("one", &json!({"supportType": "STANDARD"})).await;
        tokio::time::sleep(A_WHILE).await;
        let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
        if house
            .get("one")
            .await
            .is_some_and(|object| is_active(&object))
        {
            house.patch("one", &edit).await;
            tokio::time::sleep(Duration::from_secs(50)).await;
        }
        deaths += usize::from(house.sky.0.lock().lives == Some(0));
        house.kill().await;
        house.sky.0.lock().lives = None;
        house.start();
        house.until("one", A_WHILE, is_active).await;
        house.patch("one", &edit).await;
        let extended = |object: &Value| {
            is_active(object)
                && object["status"]["eksStatus"]["upstreamSpec"]["supportType"] == "EXTENDED"
        };
        house.until("one", A_WHILE, extended).await;
        house.delete("one").await;
        house.until("one", A_WHILE, Value::is_null).await;
        let taken = house.sky.0.lock().taken.clone();
        let titles = taken.iter().map(|taken| taken.operation.title());
        assert_eq!(
            titles.collect::<Vec<_>>(),
            [
                "create the cluster",
                "update upgradePolicy",
                "delete the cluster"
            ],
            "crash at step {lives}"
        );
    }
    assert!(deaths > 10, "only {deaths} crashes");
}

/// Covers throttling (eksctl#7875, #567, #2946, terraform-aws#44853).
#[tokio::test(start_paused = true)]
async fn a_cloud_that_throttles_is_left_alone_for_as_long_as_it_asks() {
    let mut house = House::new().await;
    house.start();
    for i in 0..20 {
        house.eks(&format!("c{i}"), &json!({})).await;
    }
    house.until("c19", A_WHILE, is_active).await;
    tokio::time::sleep(INTERVAL).await;
    let mood = Mood::Throttles(Some(Duration::from_mins(3)));
    house.sky.0.lock().moods.insert(Provider::Eks, mood);
    let before = house.sky.0.lock().calls.len();
    tokio::time::sleep(INTERVAL).await;
    let throttled = house.sky.0.lock().calls.len() - before;
    assert!((1..=3).contains(&throttled), "{throttled} calls");
    let throttles = house.metric("evenkeel_hosted_throttles_total{provider=\"EKS\"}");
    assert_eq!(throttles, Some(throttled as f64));
    house.sky.0.lock().moods.clear();
    tokio::time::sleep(Duration::from_mins(4) + INTERVAL).await;
    let age = house.metric("evenkeel_hosted_oldest_refresh_age_seconds{provider=\"EKS\"}");
    assert!(age.is_some_and(|age| age <= 320.0), "{age:?}");
}
