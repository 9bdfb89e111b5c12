//! Answers an agent's InquiryReport and a user's Preflight. A replica that does not lead passes answers and questions on.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{
    kind::{ActionHandler, RequestContext, Review},
    loopback::Client,
    status::StatusError,
};
use evenkeel_control_plane_workloads::{
    gates::{ANSWER_TIMEOUT, Endpoint, dry_run},
    propagation::simulation::Simulations,
};
use evenkeel_shared::{
    gates::{
        inquiry::{self, Answer, Answers, InquiryReport, Question},
        preflight::{Finding, Preflight, PreflightAnswer, PreflightSpec},
    },
    identity::agent_cluster,
    rollout::GROUP,
};
use evenkeel_store::{Key, Resource};
use futures::{StreamExt as _, future::BoxFuture, stream};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{
    leader::LeaderLink,
    peers::{Peers, is_replica},
};

/// The clusters that one Preflight asks at a time, and the questions that it has open in each.
const CONCURRENCY: (usize, usize) = (64, 16);

#[derive(Clone)]
pub struct Handler {
    endpoint: Endpoint,
    leader: Arc<LeaderLink>,
    simulations: Simulations,
}

impl Handler {
    pub fn new(endpoint: Endpoint, peers: Peers, simulations: Simulations) -> Self {
        Self {
            endpoint,
            leader: Arc::new(LeaderLink::new(peers)),
            simulations,
        }
    }

    async fn take_report(
        &self,
        request: RequestContext,
        body: Value,
    ) -> Result<Value, StatusError> {
        let mut report = InquiryReport::deserialize(&body).map_err(|error| {
            StatusError::bad_request(format!("invalid InquiryReport: {error:.300}"))
        })?;
        let (user, is_passed_on) = (&request.user, is_replica(&request.user));
        if !is_passed_on {
            let cluster = agent_cluster(&user.name, &user.groups).ok_or_else(|| {
                StatusError::forbidden(
                    GROUP,
                    "inquiryreports",
                    report.name(),
                    "only an agent answers for its cluster",
                )
            })?;
            (report.metadata.name, report.spec.passed_on) = (Some(cluster.to_owned()), None);
        }
        if request.dry_run {
            report.spec.answers.clear();
        }
        let (cluster, not_leading) = (report.name().to_owned(), || {
            StatusError::unavailable("this replica does not lead")
        });
        let mut response = InquiryReport::new(&cluster, Answers::default());
        if let Some(question) = &report.spec.passed_on {
            response.spec.answers.push(
                self.endpoint
                    .ask(&cluster, question)
                    .await
                    .ok_or_else(not_leading)?,
            );
            return Ok(json!(response));
        }
        response.status = self.endpoint.report(&cluster, &mut report.spec.answers);
        match response.status {
            Some(_) => Ok(json!(response)),
            None if is_passed_on => Err(not_leading()),
            None => self.leader.post(inquiry::PATH, &json!(report)).await,
        }
    }

    /// Asks the agent of a cluster, through the leader if that is another replica.
    async fn ask(&self, cluster: &str, question: Question) -> Result<Answer, StatusError> {
        if let Some(answer) = self.endpoint.ask(cluster, &question).await {
            return Ok(answer);
        }
        let report = InquiryReport::new(
            cluster,
            Answers {
                answers: Vec::new(),
                passed_on: Some(question),
            },
        );
        let response = self
            .leader
            .post_within(ANSWER_TIMEOUT, inquiry::PATH, &json!(report))
            .await?;
        Answer::deserialize(&response["spec"]["answers"][0])
            .map_err(|error| StatusError::internal(error.to_string()))
    }

    async fn preflight(
        self,
        client: Client,
        request: RequestContext,
        body: Value,
    ) -> Result<Value, StatusError> {
        let table = client.server().registry().table();
        let errors = (table.find_kind(GROUP, Preflight::KIND))
            .map_or_else(Vec::new, |kind| kind.strategy.validate(&body));
        if !errors.is_empty() {
            return Err(StatusError::invalid(GROUP, Preflight::KIND, "", &errors));
        }
        let mut preflight = Preflight::deserialize(&body)
            .map_err(|error| StatusError::bad_request(error.to_string()))?;
        let PreflightSpec { apply } = std::mem::take(&mut preflight.spec);
        let named = |one: &Value| [one["kind"].clone(), one["metadata"]["name"].clone()];
        let (applied, store) = (
            &apply.iter().map(named).collect::<Vec<_>>(),
            client.server().store(),
        );
        let (_ticket, rendered) = self
            .simulations
            .render(&client, &request.user, apply)
            .await?;
        let (this, failure) = (&self, &parking_lot::Mutex::new(None));
        let mut by_cluster = BTreeMap::<_, Vec<_>>::new();
        for one in rendered {
            by_cluster
                .entry(one.cluster.clone())
                .or_default()
                .push(async move {
                    let ask = |question| async {
                        let answer = this.ask(&one.cluster, question).await;
                        answer
                            .map_err(|error| *failure.lock() = Some(error))
                            .unwrap_or_default()
                    };
                    let namespace = (one.manifests.iter().flatten().next()).and_then(|first| {
                        Some(first["metadata"]["namespace"].as_str()?.to_owned())
                    });
                    // `propagateDeps` brings an account along that the control plane already has.
                    let is_coming = |kind: &str, name: &str| {
                        let account = Key::new(
                            Resource::new("", "serviceaccounts"),
                            namespace.as_deref(),
                            name,
                        );
                        applied.contains(&[kind, name].map(Value::from))
                            || (kind == "ServiceAccount" && store.get(&account).is_some())
                    };
                    let finding = dry_run(one.manifests, is_coming, ask)
                        .await
                        .pop()
                        .unwrap_or_default();
                    Finding {
                        object: one.object,
                        cluster: one.cluster,
                        ..finding
                    }
                });
        }
        let clusters: Vec<_> = (by_cluster.into_values())
            .map(|all| {
                stream::iter(all)
                    .buffered(CONCURRENCY.1)
                    .collect::<Vec<_>>()
            })
            .collect();
        let mut findings: Vec<_> = stream::iter(clusters)
            .buffer_unordered(CONCURRENCY.0)
            .concat()
            .await;
        // A control plane that cannot ask must not pass for members that do not answer.
        if let Some(error) = failure.lock().take() {
            return Err(error);
        }
        findings.sort_by(|a, b| (&a.object, &a.cluster).cmp(&(&b.object, &b.cluster)));
        preflight.status = Some(PreflightAnswer { findings });
        Ok(json!(preflight))
    }
}

impl Review for Handler {
    fn review(
        &self,
        request: RequestContext,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        Box::pin(self.take_report(request, body))
    }
}

impl ActionHandler for Handler {
    fn perform(
        &self,
        client: Client,
        request: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, StatusError>> {
        Box::pin(self.clone().preflight(client, request, body))
    }
}
