//! Finds out what the gates of rollouts and upgrades need, and records it in their statuses. The planners judge it from there, so a
//! restart loses nothing. See docs/reference/rolloutstrategy.md.
//!
//! - `change`: a rollout or an upgrade, as far as its gates concern it
//! - `controller`: measures the checks that are due, and makes the preflight
//! - `providers`: the clients of MetricProviders
//! - `exchange`: the open questions to agents, in the leader's memory
//! - `requests`: the annotation that makes an agent fetch them

mod change;
mod controller;
mod exchange;
mod providers;
mod requests;

use std::{sync::Arc, time::Duration};

use evenkeel_api::loopback::Client;
use evenkeel_hosted::provider::Clouds;
use evenkeel_planner::gates::{Manifests, Undeliverable};
use evenkeel_runtime::Runtime;
use evenkeel_shared::gates::{
    inquiry::{Answer, Question},
    preflight::{Finding, PreflightResult},
};

pub use self::exchange::Endpoint;
use self::exchange::Exchange;
use crate::propagation::Scheduler;

/// How long an agent may take to answer. It is longer than the time after which a silent cluster stops being Ready.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(50);

/// Starts the controllers. The error is the name of a kind that is not served.
pub fn start(
    runtime: &Runtime,
    client: &Client,
    scheduler: Arc<Scheduler>,
    endpoint: &Endpoint,
    clouds: Arc<dyn Clouds>,
) -> Result<(), &'static str> {
    let table = client.server().registry().table();
    let exchange = Arc::new(Exchange::new(Arc::clone(scheduler.fleet())));
    endpoint.lead(&exchange);
    runtime.spawn(requests::Controller {
        client: client.clone(),
        clusters: (table.find_kind("cluster.karmada.io", "Cluster").cloned()).ok_or("Cluster")?,
        exchange: Arc::clone(&exchange),
    });
    runtime.spawn(controller::Controller {
        store: runtime.store.clone(),
        client: client.clone(),
        providers: providers::Providers::new(clouds),
        scheduler,
        exchange,
    });
    Ok(())
}

/// Returns a finding for each of a cluster's manifests, or one that says why it has none. `ask` puts a question to its agent.
/// `is_coming` knows by its kind and name an object that is delivered with them.
pub async fn dry_run<F: Future<Output = Answer>>(
    manifests: Manifests,
    is_coming: impl Fn(&str, &str) -> bool,
    ask: impl FnOnce(Question) -> F,
) -> Vec<Finding> {
    let manifests = match manifests {
        Ok(manifests) => manifests,
        Err(Undeliverable::Forbidden(why)) => {
            return vec![Finding::new(PreflightResult::Unchecked, &why)];
        }
        Err(Undeliverable::Unrenderable(why)) => {
            return vec![Finding::new(PreflightResult::Rejected, &why)];
        }
    };
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let objects: Vec<_> = (manifests.iter())
        .map(|one| format!("{} {}", text(&one["kind"]), text(&one["metadata"]["name"])))
        .collect();
    let answer = ask(Question {
        manifests,
        ..Question::default()
    })
    .await;
    if answer.findings.len() != objects.len() {
        return vec![Finding::new(PreflightResult::Unchecked, &answer.error)];
    }
    let is_coming = |kind: &str, name: &str| {
        objects.contains(&format!("{kind} {name}")) || is_coming(kind, name)
    };
    let named = answer
        .findings
        .iter()
        .zip(&objects)
        .map(|(finding, object)| {
            let result = finding.result.clone().filter(PreflightResult::is_known);
            let finding = match missing_object(&finding.message)
                .filter(|(kind, name)| is_coming(kind, name))
            {
                // The agent has tried the pod with the default account too.
                Some(("ServiceAccount", _)) if result == Some(PreflightResult::Rejected) => {
                    Finding::new(PreflightResult::Accepted, "")
                }
                Some((kind, name)) => Finding::new(
                    PreflightResult::Unchecked,
                    &format!("the {kind} {name} does not exist yet"),
                ),
                None => Finding::new(
                    result.unwrap_or(PreflightResult::Unchecked),
                    &finding.message,
                ),
            };
            Finding {
                object: object.clone(),
                ..finding
            }
        });
    named.collect()
}

/// Returns the kind and the name of the object for whose lack Kubernetes' admission has refused a pod.
fn missing_object(message: &str) -> Option<(&'static str, &str)> {
    [
        ("ServiceAccount", ": serviceaccount \"", "\" not found"),
        ("PriorityClass", "no PriorityClass with name ", " was found"),
        ("RuntimeClass", "RuntimeClass \"", "\" not found"),
    ]
    .into_iter()
    .find_map(|(kind, before, after)| {
        Some((kind, message.split_once(before)?.1.split_once(after)?.0))
    })
}
