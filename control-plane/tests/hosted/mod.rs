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
    fake_cloud::Behaviour,
    fixture::{Fixture, INTERVAL, condition},
};

const SOON: Duration = Duration::from_secs(3);
const A_WHILE: Duration = Duration::from_mins(4);

fn is_active(object: &Value) -> bool {
    object["status"]["phase"] == "Active" && condition(object, "Synced") == "True"
}

fn calls(fixture: &Fixture, cluster: &str, call: &str) -> usize {
    let world = fixture.clouds.0.lock();
    let calls = world.calls.iter();
    calls
        .filter(|known| known.cluster == cluster && known.what == call)
        .count()
}

#[tokio::test(start_paused = true)]
async fn from_creation_to_deletion() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture
        .eks("one", &json!({"supportType": "STANDARD"}))
        .await;
    let object = fixture.until("one", A_WHILE, is_active).await;
    assert_eq!(
        object["spec"]["eksConfig"]["loggingTypes"],
        json!([]),
        "filled in from the cloud"
    );

    // An edit of the spec is pushed at once. An edit in the cloud's console is adopted at the next refresh.
    let edited = Instant::now();
    let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
    fixture.patch("one", &edit).await;
    fixture
        .until("one", SOON, |object| {
            object["status"]["operation"]["id"].is_string()
                && condition(object, "Updating") == "True"
        })
        .await;
    assert!(edited.elapsed() < SOON);
    fixture.until("one", A_WHILE, is_active).await;
    assert_eq!(
        fixture.clouds.0.lock().upstream["one"]["supportType"],
        "EXTENDED"
    );
    fixture.clouds.0.lock().upstream.get_mut("one").expect("it")["tags"] = json!({"team": "a"});
    let adopted = |object: &Value| object["spec"]["eksConfig"]["tags"]["team"] == "a";
    fixture
        .until("one", INTERVAL + Duration::from_secs(30), adopted)
        .await;

    fixture.delete("one").await;
    fixture.until("one", A_WHILE, Value::is_null).await;
    assert!(fixture.clouds.0.lock().upstream.is_empty());
    let accepted = fixture.clouds.0.lock().accepted.clone();
    let accepted = accepted.iter().map(|accepted| accepted.operation.title());
    let want = [
        "create the cluster",
        "update upgradePolicy",
        "delete the cluster",
    ];
    assert_eq!(accepted.collect::<Vec<_>>(), want);

    let events = fixture.events().await;
    for (reason, message) in [
        ("Pushed", "create the cluster"),
        ("PushSucceeded", "create the cluster"),
        ("Pushed", "update upgradePolicy"),
        ("PushSucceeded", "update upgradePolicy"),
        ("Adopted", "tags[team]: adopted from the cloud"),
        ("Pushed", "delete the cluster"),
    ] {
        let expected = (reason.to_owned(), message.to_owned());
        assert!(
            events.contains(&expected),
            "{expected:?} is not in {events:#?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_conflict_is_reported_once_and_counted() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture
        .eks("one", &json!({"supportType": "STANDARD"}))
        .await;
    fixture.until("one", A_WHILE, is_active).await;
    fixture.clouds.0.lock().upstream.get_mut("one").expect("it")["tags"] = json!({"team": "a"});
    let edit = json!({"spec": {"eksConfig": {"tags": {"team": "b"}}}});
    fixture.patch("one", &edit).await;
    let conflicted = |object: &Value| condition(object, "Conflicted") == "True";
    fixture.until("one", SOON, conflicted).await;
    tokio::time::sleep(3 * INTERVAL).await;
    let events = fixture.events().await;
    let conflicts = events.iter().filter(|(reason, _)| reason == "Conflict");
    assert_eq!(conflicts.count(), 1, "{events:#?}");
    let metric = "evenkeel_hosted_events_total{provider=\"EKS\",reason=\"Conflict\"}";
    assert_eq!(fixture.metric(metric), Some(1.0), "and not again");
    assert_eq!(
        fixture.metric("evenkeel_hosted_conflicts{provider=\"EKS\"}"),
        Some(1.0)
    );
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_is_refreshed_with_few_writes() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture.eks("one", &json!({})).await;
    fixture.until("one", A_WHILE, is_active).await;
    tokio::time::sleep(INTERVAL).await;
    let (revision, read) = (fixture.store.revision(), calls(&fixture, "one", "observe"));
    tokio::time::sleep(12 * INTERVAL).await;
    assert_eq!(calls(&fixture, "one", "observe") - read, 12);
    let written = fixture.store.revision().0 - revision.0;
    assert!(
        (2..=4).contains(&written),
        "{written} writes; lastRefreshTime should be written every 15 minutes"
    );
    let age = fixture.metric("evenkeel_hosted_oldest_refresh_age_seconds{provider=\"EKS\"}");
    assert!(
        age.is_some_and(|age| age <= INTERVAL.as_secs_f64()),
        "{age:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_requested_refresh_runs_at_once() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture.eks("one", &json!({})).await;
    fixture.until("one", A_WHILE, is_active).await;
    tokio::time::sleep(SOON).await;
    for ask in ["1", "2"] {
        let read = calls(&fixture, "one", "observe");
        let annotation = json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": ask}}});
        fixture.patch("one", &annotation).await;
        fixture
            .until("one", SOON, |object| {
                object["status"]["lastRefreshRequest"] == ask
            })
            .await;
        assert_eq!(calls(&fixture, "one", "observe"), read + 1);
    }
    // A label change triggers no refresh.
    let read = calls(&fixture, "one", "observe");
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    fixture.patch("one", &label).await;
    tokio::time::sleep(SOON).await;
    assert_eq!(calls(&fixture, "one", "observe"), read);
}

/// Covers rotated and revoked keys (rancher#25835, #29635, #24290).
#[tokio::test(start_paused = true)]
async fn a_rejected_credential_is_not_retried_until_its_secret_changes() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture.clouds.0.lock().key = Some("good".into());
    let config = json!({"amazonCredentialSecret": "clouds:aws"});
    fixture.eks("one", &config).await;
    let invalid = |object: &Value| condition(object, "CredentialsValid") == "False";
    let object = fixture.until("one", SOON, invalid).await;
    let message = object["status"]["conditions"].to_string();
    assert!(
        message.contains("spec.eksConfig.amazonCredentialSecret"),
        "{message}"
    );
    let call_count = || fixture.clouds.0.lock().calls.len();
    assert_eq!(call_count(), 0, "no call without a Secret");

    fixture.secret("aws", "bad").await;
    tokio::time::sleep(SOON).await;
    assert_eq!(call_count(), 1);
    fixture.secret("other", "good").await;
    tokio::time::sleep(2 * INTERVAL).await;
    assert_eq!(call_count(), 3, "a new key is retried twice");
    tokio::time::sleep(10 * INTERVAL).await;
    assert_eq!(call_count(), 3, "no further retry within an hour");
    assert!(invalid(&fixture.get("one").await.expect("it is there")));

    fixture.secret("aws", "good").await;
    fixture
        .until("one", SOON, |object| {
            condition(object, "CredentialsValid") == "True"
        })
        .await;
    fixture.until("one", A_WHILE, is_active).await;

    // A key that is rotated while the cluster is healthy is used at once.
    fixture.clouds.0.lock().key = Some("new".into());
    let before = call_count();
    fixture.secret("aws", "new").await;
    tokio::time::sleep(SOON).await;
    assert_eq!(call_count(), before + 1);
    assert!(is_active(&fixture.get("one").await.expect("it is there")));
    let events = fixture.events().await;
    assert!(
        !format!("{events:?}").contains("bad"),
        "the key leaked into an event"
    );
}

/// The process crashes at each request of each operation, before the cloud accepts it or before the response is read. The next
/// process must finish the operation, and the cloud must execute it exactly once.
#[tokio::test(start_paused = true)]
async fn a_crash_at_every_request() {
    let mut crashes = 0;
    for lives in 0..24 {
        let mut fixture = Fixture::new().await;
        fixture.start();
        fixture.clouds.0.lock().steps_left = Some(lives);
        fixture
            .eks("one", &json!({"supportType": "STANDARD"}))
            .await;
        tokio::time::sleep(A_WHILE).await;
        let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
        if fixture
            .get("one")
            .await
            .is_some_and(|object| is_active(&object))
        {
            fixture.patch("one", &edit).await;
            tokio::time::sleep(Duration::from_secs(50)).await;
        }
        crashes += usize::from(fixture.clouds.0.lock().steps_left == Some(0));
        fixture.kill().await;
        fixture.clouds.0.lock().steps_left = None;
        fixture.start();
        fixture.until("one", A_WHILE, is_active).await;
        fixture.patch("one", &edit).await;
        let extended = |object: &Value| {
            is_active(object)
                && object["status"]["eksStatus"]["upstreamSpec"]["supportType"] == "EXTENDED"
        };
        fixture.until("one", A_WHILE, extended).await;
        fixture.delete("one").await;
        fixture.until("one", A_WHILE, Value::is_null).await;
        let accepted = fixture.clouds.0.lock().accepted.clone();
        let titles = accepted.iter().map(|accepted| accepted.operation.title());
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
    assert!(crashes > 10, "only {crashes} crashes");
}

/// Covers throttling (eksctl#7875, #567, #2946, terraform-aws#44853).
#[tokio::test(start_paused = true)]
async fn retry_after_is_honoured() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    for i in 0..20 {
        fixture.eks(&format!("c{i}"), &json!({})).await;
    }
    fixture.until("c19", A_WHILE, is_active).await;
    tokio::time::sleep(INTERVAL).await;
    let behaviour = Behaviour::Throttles(Some(Duration::from_mins(3)));
    fixture
        .clouds
        .0
        .lock()
        .behaviours
        .insert(Provider::Eks, behaviour);
    let before = fixture.clouds.0.lock().calls.len();
    tokio::time::sleep(INTERVAL).await;
    let throttled = fixture.clouds.0.lock().calls.len() - before;
    assert!((1..=3).contains(&throttled), "{throttled} calls");
    let throttles = fixture.metric("evenkeel_hosted_throttles_total{provider=\"EKS\"}");
    assert_eq!(throttles, Some(throttled as f64));
    fixture.clouds.0.lock().behaviours.clear();
    tokio::time::sleep(Duration::from_mins(4) + INTERVAL).await;
    let age = fixture.metric("evenkeel_hosted_oldest_refresh_age_seconds{provider=\"EKS\"}");
    assert!(age.is_some_and(|age| age <= 320.0), "{age:?}");
}
