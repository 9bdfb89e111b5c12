//! Probes the health endpoint of the member's API server.

use std::time::Duration;

use evenkeel_shared::health::probe::{
    Answer, FALLBACK, HEALTH, LONGEST_ANSWER, Observation, verdict, wants_fallback,
};
use http::{Request, Response};
use kube::client::Body;
use tokio::time::Instant;

use crate::client::Failure;

/// Probes `/readyz`, or `/healthz` if that returns 404. Both requests share the timeout.
pub async fn probe(client: &kube::Client, deadline: Duration) -> Observation {
    let end = Instant::now() + deadline;
    let mut answer = ask(client, HEALTH, end, deadline).await;
    if wants_fallback(&answer) {
        answer = ask(client, FALLBACK, end, deadline).await;
    }
    verdict(&answer)
}

async fn ask(client: &kube::Client, path: &str, end: Instant, deadline: Duration) -> Answer {
    let request = match Request::get(path).body(Body::empty()) {
        Ok(request) => request,
        Err(error) => return Answer::Nothing(error.to_string()),
    };
    let asked = async {
        let answer = client.send(request).await?;
        let code = answer.status().as_u16();
        let body = if code == 200 {
            String::new()
        } else {
            beginning(answer).await?
        };
        Ok::<_, kube::Error>(Answer::Status { code, body })
    };
    match tokio::time::timeout_at(end, asked).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => match Failure::from(error) {
            Failure::Silent(why) => Answer::Nothing(why),
            failure => Answer::Nothing(failure.to_string()),
        },
        Err(_) => Answer::Nothing(format!(
            "no response within {}",
            humantime::format_duration(deadline)
        )),
    }
}

async fn beginning(answer: Response<Body>) -> Result<String, kube::Error> {
    use futures::StreamExt;
    let mut body = http_body_util::BodyDataStream::new(answer.into_body());
    let mut text = Vec::new();
    while let Some(bytes) = body.next().await {
        text.extend_from_slice(&bytes?);
        if text.len() >= LONGEST_ANSWER {
            text.truncate(LONGEST_ANSWER);
            break;
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;

    #[tokio::test(start_paused = true)]
    async fn a_member_without_readyz_is_judged_by_healthz() {
        let member = Fake::default();
        let is_healthy = async || {
            let caller = member.caller();
            probe(caller.client(), Duration::from_secs(5))
                .await
                .is_healthy()
        };
        assert!(!is_healthy().await);
        member.put(FALLBACK, serde_json::json!({}));
        assert!(is_healthy().await);
    }
}
