//! Answers the control plane's questions about the member: the value of a metric, or the outcome of a dry run.

use std::time::Duration;

use evenkeel_shared::gates::{
    inquiry::{Answer, Answers, InquiryReport, PATH, Question, REQUEST_ANNOTATION},
    preflight::{Finding, PreflightResult},
};
use futures::{StreamExt as _, future::join_all, stream};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    annotations,
    client::ApiClient,
    deliver::preflight,
    prometheus,
    status::watchers::{ClusterState, DiscoveryState},
};

const RETRY_DELAY: Duration = Duration::from_secs(2);
const MIN_PERIOD: Duration = Duration::from_millis(100);
/// The time for all dry runs of one question, and how many of them run at once.
const DRY_RUNS: (Duration, usize) = (Duration::from_secs(25), 2);

/// Fetches and answers questions for as long as the Cluster asks for it, until the task is aborted.
pub(crate) async fn run(
    control: ApiClient,
    member: ApiClient,
    mut cluster: watch::Receiver<ClusterState>,
    mut served: watch::Receiver<DiscoveryState>,
) {
    let mut answers = Vec::new();
    loop {
        let asked =
            cluster.wait_for(|state| !annotations::read(state, REQUEST_ANNOTATION).is_empty());
        let Ok(name) = asked.await.map(|state| state.cluster.name().to_owned()) else {
            return std::future::pending().await;
        };
        let Ok(served) = served
            .wait_for(|served| served.known)
            .await
            .map(|served| served.clone())
        else {
            return std::future::pending().await;
        };
        let spec = Answers {
            answers: std::mem::take(&mut answers),
            passed_on: None,
        };
        // The questions of lost answers are asked again.
        let pause = match control
            .create::<_, InquiryReport>(PATH, &InquiryReport::new(&name, spec))
            .await
        {
            Ok(response) => {
                let asked = response.status.unwrap_or_default();
                answers = join_all(
                    asked
                        .questions
                        .iter()
                        .map(|one| answer(&member, &served, one)),
                )
                .await;
                Duration::from_millis(asked.period_milliseconds).max(MIN_PERIOD)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to fetch the questions of rollouts");
                RETRY_DELAY
            }
        };
        if answers.is_empty() {
            tokio::time::sleep(pause).await;
        }
    }
}

async fn answer(member: &ApiClient, served: &DiscoveryState, question: &Question) -> Answer {
    let mut answer = Answer::default();
    if let Some(service) = &question.service {
        match prometheus::query(
            member.client(),
            &prometheus::path_of(service),
            &question.query,
        )
        .await
        {
            Ok(sample) => {
                answer.value = sample.value;
                answer.time = sample.time;
            }
            Err(why) => answer = Answer::failed(&why),
        }
    }
    let deadline = Instant::now() + DRY_RUNS.0;
    let dry_runs = stream::iter(0..question.manifests.len()).map(|index| async move {
        let finding = timeout_at(
            deadline,
            preflight::check(member, &served.catalogue, &question.manifests[index]),
        )
        .await;
        finding.unwrap_or_else(|_| {
            Finding::new(
                PreflightResult::Unchecked,
                "the member has not answered in time",
            )
        })
    });
    Answer {
        id: question.id.clone(),
        findings: dry_runs.buffered(DRY_RUNS.1).collect().await,
        ..answer
    }
}
