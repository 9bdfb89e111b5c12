//! Tests lists and watches against a scripted server.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::Value;

use super::*;

/// A server that sends its responses in order, and then hangs.
#[derive(Clone, Default)]
struct ScriptedServer {
    responses: Arc<Mutex<std::collections::VecDeque<(u16, String)>>>,
    queries: Arc<Mutex<Vec<String>>>,
}

impl ScriptedServer {
    fn client(&self) -> kube::Client {
        let script = self.clone();
        kube::Client::new(
            tower::service_fn(move |request: Request<Body>| {
                let query = request.uri().query().unwrap_or_default().to_owned();
                script.queries.lock().push(query);
                let response = script.responses.lock().pop_front();
                async move {
                    let Some((code, text)) = response else {
                        return std::future::pending().await;
                    };
                    let mut response = Response::new(Full::new(Bytes::from(text)));
                    *response.status_mut() = code.try_into().unwrap_or_default();
                    Ok::<_, Infallible>(response)
                }
            }),
            "default",
        )
    }
}

#[derive(Clone, Default)]
struct RecordingSink(Arc<Mutex<Vec<String>>>);

impl Sink<Value> for RecordingSink {
    async fn take(&mut self, event: Event<Value>) {
        let name = |object: &Value| {
            object["metadata"]["name"]
                .as_str()
                .unwrap_or("?")
                .to_owned()
        };
        self.0.lock().push(match &event {
            Event::Restart => "restart".to_owned(),
            Event::Listed(object) => format!("listed {}", name(object)),
            Event::Synced => "synced".to_owned(),
            Event::Changed(object) => format!("changed {}", name(object)),
            Event::Deleted(object) => format!("deleted {}", name(object)),
        });
    }

    fn trouble(&mut self, failure: &RequestError) {
        self.0.lock().push(format!("error {:?}", failure.code()));
    }
}

fn list(names: &[&str], version: &str, more: &str) -> (u16, String) {
    let items: Vec<_> = names
        .iter()
        .map(|name| format!(r#"{{"metadata":{{"name":"{name}"}}}}"#))
        .collect();
    let text = format!(
        r#"{{"metadata":{{"resourceVersion":"{version}","continue":"{more}"}},"items":[{}]}}"#,
        items.join(",")
    );
    (200, text)
}

fn line(kind: &str, name: &str, version: &str) -> String {
    format!(
        r#"{{"type":"{kind}","object":{{"metadata":{{"name":"{name}","resourceVersion":"{version}"}}}}}}"#
    ) + "\n"
}

#[tokio::test(start_paused = true)]
async fn paginates_resumes_watches_and_relists_after_410() {
    let script = ScriptedServer::default();
    script.responses.lock().extend([
        list(&["a", "b"], "5", "next+page"),
        list(&["c"], "5", ""),
        (
            200,
            line("ADDED", "d", "6") + &line("BOOKMARK", "", "9") + &line("DELETED", "a", "10"),
        ),
        (200, line("BOOKMARK", "", "12")),
        (503, "busy".to_owned()),
        (
            200,
            r#"{"type":"ERROR","object":{"kind":"Status","code":410,"reason":"Expired"}}"#
                .to_owned()
                + "\n",
        ),
        list(&["b"], "20", ""),
    ]);
    let record = RecordingSink::default();
    let target = WatchTarget {
        path: "/api/v1/things".to_owned(),
        selector: "labelSelector=x".to_owned(),
    };
    let watching = list_and_watch(script.client(), target, Metrics::default(), record.clone());
    // The script ends with a request that hangs. Time is paused, so the timeout takes no real time.
    let ended = tokio::time::timeout(Duration::from_secs(12), watching).await;
    assert!(ended.is_err());
    assert_eq!(
        *record.0.lock(),
        [
            "restart",
            "listed a",
            "listed b",
            "listed c",
            "synced",
            "changed d",
            "deleted a",
            "error Some(503)",
            "error Some(410)",
            "restart",
            "listed b",
            "synced",
        ]
    );
    let queries = script.queries.lock().clone();
    assert!(
        queries
            .iter()
            .all(|query| query.starts_with("labelSelector=x&"))
    );
    assert!(
        queries[1].ends_with("continue=next%2Bpage"),
        "{}",
        queries[1]
    );
    for (index, version) in [(2, "5"), (3, "10"), (4, "12"), (5, "12"), (7, "20")] {
        let expected = format!("&resourceVersion={version}&");
        assert!(queries[index].contains(&expected), "{}", queries[index]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_version_that_expired_during_an_outage_is_listed_at_once() {
    let script = ScriptedServer::default();
    let outage = std::iter::repeat_n((503, "away".to_owned()), 10);
    let responses = std::iter::once(list(&["a"], "5", ""))
        .chain(outage)
        .chain([(410, "expired".to_owned()), list(&["b"], "20", "")]);
    script.responses.lock().extend(responses);
    let record = RecordingSink::default();
    let target = WatchTarget {
        path: "/x".to_owned(),
        selector: String::new(),
    };
    let watching = list_and_watch(script.client(), target, Metrics::default(), record.clone());
    let _watching = tokio::spawn(watching);
    let has = |step: &str| record.0.lock().iter().any(|one| one == step);
    while !has("error Some(410)") {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(has("listed b"));
}

#[tokio::test(start_paused = true)]
async fn a_truncated_list_is_not_synced() {
    let script = ScriptedServer::default();
    let (_, whole) = list(&["a", "b"], "5", "");
    script.responses.lock().extend([
        (200, whole[..whole.len() - 4].to_owned()),
        list(&["a"], "6", ""),
    ]);
    let record = RecordingSink::default();
    let target = WatchTarget {
        path: "/x".to_owned(),
        selector: String::new(),
    };
    let watching = list_and_watch(script.client(), target, Metrics::default(), record.clone());
    let _ = tokio::time::timeout(Duration::from_secs(5), watching).await;
    let record = record.0.lock().clone();
    assert_eq!(record[0], "restart");
    assert!(record.contains(&"error None".to_owned()), "{record:?}");
    assert_eq!(record.iter().filter(|step| *step == "synced").count(), 1);
    assert_eq!(record.last().map(String::as_str), Some("synced"));
}

/// Returns the events that the watcher emits for these responses.
async fn events_for(responses: Vec<(u16, String)>) -> Vec<String> {
    let script = ScriptedServer::default();
    script.responses.lock().extend(responses);
    let record = RecordingSink::default();
    let target = WatchTarget {
        path: "/x".to_owned(),
        selector: String::new(),
    };
    let watching = list_and_watch(script.client(), target, Metrics::default(), record.clone());
    let _ = tokio::time::timeout(Duration::from_secs(5), watching).await;
    record.0.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn an_endless_list_is_aborted() {
    let steps = events_for(vec![list(&[], "5", "more"); MAX_PAGES]).await;
    assert_eq!(steps, ["restart", "error None", "restart"]);
}

#[tokio::test(start_paused = true)]
async fn a_reserved_key_ends_neither_list_nor_watch() {
    let object = r#"{"metadata":{"name":"a"},"x":{"$serde_json::private::RawValue":"["}}"#;
    let page = format!(r#"{{"metadata":{{}},"items":[{object}]}}"#);
    let change = format!(r#"{{"type":"MODIFIED","object":{object}}}"#) + "\n";
    let steps = events_for(vec![(200, page), (200, change)]).await;
    assert_eq!(steps, ["restart", "listed a", "synced", "changed a"]);
}
