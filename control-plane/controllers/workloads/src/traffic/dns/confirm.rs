//! Asks all name servers of a zone whether they have the ordered records. It is the same for both outputs.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::DNSZone;
use evenkeel_traffic::{
    evidence::{Failure, Served, Survey},
    records::RecordType as Type,
    zone::is_within,
};
use futures::future::join_all;
use hickory_proto::rr::RecordType;

use super::{
    Network, absolute,
    connection::Question,
    name_servers::{NameServer, look_up},
};
use crate::traffic::orders::{Job, Outcome};

/// How often each server is asked about weighted sets after a change. A set with a tenth of the requests is missed once in 850 times.
const SAMPLES: usize = 64;
/// A label that no zone has. What its name leads to comes from a wildcard.
const ABSENT_LABEL: &str = "evenkeel-absent";

/// Returns whether the name servers can add anything to an output's outcome.
pub(crate) fn is_due(job: &Job, outcome: &Outcome) -> bool {
    match outcome.result {
        Ok(()) | Err(Failure::Foreign | Failure::Obstructed) => true,
        // No answer shows the weights.
        Err(Failure::Unread(_)) => !job.order.records.is_weighted(),
        Err(_) => false,
    }
}

/// Returns the question about a job's name, and one about a name that only a wildcard can answer for.
fn questions(zone: &DNSZone, job: &Job) -> Result<Vec<Question>, String> {
    let records = &job.order.records;
    let mut question = Question::addresses(absolute(&job.hostname)?);
    if records.has(Type::Cname) {
        question.types = [RecordType::CNAME, RecordType::A];
    }
    if records.is_weighted() && !job.is_confirmed {
        question.samples = SAMPLES;
    }
    let mut all = vec![question];
    let base = job.hostname.trim_start_matches("*.");
    if let Some((_, parent)) = base.split_once('.')
        && is_within(parent, &zone.spec.zone)
        && zone.spec.external_dns.is_some()
        && (records.is_empty() || !job.is_confirmed)
    {
        all.push(Question::addresses(absolute(&format!(
            "{ABSENT_LABEL}.{parent}"
        ))?));
    }
    Ok(all)
}

/// Completes the outcomes of an output. `servers` may say why they are unknown.
pub(crate) async fn ask(
    network: &dyn Network,
    zone: &DNSZone,
    servers: Result<&[NameServer], &str>,
    jobs: &[Job],
    outcomes: &mut [Outcome],
) {
    let mut all = Vec::new();
    let mut ranges = BTreeMap::new();
    for (index, job) in jobs.iter().enumerate() {
        if !is_due(job, &outcomes[index]) {
            continue;
        }
        match questions(zone, job) {
            Ok(own) => {
                ranges.insert(index, all.len()..all.len() + own.len());
                all.extend(own);
            }
            Err(why) => fail(&mut outcomes[index], &why),
        }
    }
    let servers = match servers {
        Ok(servers) => servers,
        Err(why) => {
            return ranges
                .keys()
                .for_each(|index| fail(&mut outcomes[*index], why));
        }
    };
    let asked = servers
        .iter()
        .map(async |server| server.connect(network).await?.ask(&all).await);
    let replies = join_all(asked.collect::<Vec<_>>()).await;

    for (index, range) in ranges {
        let mut answers = Vec::new();
        let mut wildcard = BTreeSet::new();
        let mut error = None;
        for (server, reply) in servers.iter().zip(&replies) {
            let own = reply.as_ref().map(|all| &all[range.clone()]);
            match own.and_then(|own| own[0].as_ref()) {
                Ok(served) => answers.push((server.name.clone(), served.clone())),
                Err(why) => error = error.or(Some(why)),
            }
            if let Ok([_, Ok(absent)]) = own {
                wildcard.extend(absent.addresses.iter().cloned());
            }
        }
        let job = &jobs[index];
        if job.hostname == zone.spec.zone {
            name_aliases(job, &mut answers).await;
        }
        judge(job, &answers, &wildcard, error, &mut outcomes[index]);
    }
}

/// An earlier failure says more.
fn fail(outcome: &mut Outcome, why: &str) {
    if outcome.result.is_ok() {
        outcome.result = Err(Failure::NameServer(why.to_owned()));
    }
}

/// Route 53 answers for an alias with the IP addresses of its load balancer. This puts that one's host name in their place.
async fn name_aliases(job: &Job, answers: &mut [(String, Served)]) {
    let mut names = BTreeMap::new();
    for host in job
        .own
        .iter()
        .filter(|address| address.parse::<std::net::IpAddr>().is_err())
    {
        for ip in look_up(host).await.unwrap_or_default() {
            names.insert(ip.to_string(), host);
        }
    }
    for (_, served) in answers {
        let mut named = BTreeSet::new();
        let mut unknown = BTreeSet::new();
        for ip in &served.addresses {
            match names.get(ip) {
                Some(host) => named.insert((*host).clone()),
                None => unknown.insert(ip.clone()),
            };
        }
        // A load balancer gives out only some of its addresses at a time. An unknown one matters if it may be a withdrawn cluster's.
        if named.is_empty() || !job.order.withdrawn.is_empty() {
            named.append(&mut unknown);
        }
        served.addresses = named;
    }
}

fn judge(
    job: &Job,
    answers: &[(String, Served)],
    wildcard: &BTreeSet<String>,
    error: Option<&String>,
    outcome: &mut Outcome,
) {
    let baseline = outcome.baseline.take();
    let survey = Survey {
        records: &job.order.records,
        own: &job.own,
        baseline: baseline.as_ref().unwrap_or(wildcard),
        answers,
        is_sampled: !job.is_confirmed,
    };
    // A resolver counts the TTL down.
    outcome.ttl = survey.ttl().map(|ttl| ttl.max(job.order.records.ttl));
    if let Some(why) = error {
        fail(outcome, why);
        return;
    }
    match (&outcome.result, survey.difference()) {
        (Err(Failure::Foreign | Failure::Obstructed), _) => outcome.served = Some(survey.served()),
        (_, None) => outcome.result = Ok(()),
        (Ok(()), Some(_)) if !job.order.may_write => outcome.result = Err(Failure::Differs),
        (Ok(()), Some(difference)) => outcome.result = Err(Failure::NotServed(difference)),
        (Err(_), Some(_)) => {}
    }
}
