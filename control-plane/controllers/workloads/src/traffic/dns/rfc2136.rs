//! Writes the records of many names by [dynamic updates](https://www.rfc-editor.org/rfc/rfc2136).
//!
//! Queries show the TTL that a write replaces, and which update will probably succeed. Only the prerequisites of an update decide whose a
//! name is, because a wildcard may answer a query. A message that fails is halved until the name at fault is found.

use std::net::IpAddr;

use evenkeel_traffic::evidence::{Failure, Served};
use hickory_proto::{
    op::{Query, ResponseCode},
    rr::RecordType,
};

use super::{
    change::{Change, Operation},
    connection::Question,
    primary::Primary,
};
use crate::traffic::orders::{Job, Outcome};

/// The most bytes of a message's records. A message has at most 65,535.
const MAX_BYTES: usize = 60_000;

/// The changes for which an operation has succeeded, and those whose prerequisites have failed.
#[derive(Default)]
struct Applied {
    done: Vec<usize>,
    unmet: Vec<usize>,
}

struct Session<'a> {
    primary: Primary<'a>,
    jobs: &'a [Job],
    changes: Vec<Change>,
    /// What the server gave out for each name before any update.
    before: Vec<Option<Served>>,
    /// The outcome of each job, once it is known.
    outcomes: &'a mut [Option<Outcome>],
}

/// Carries out the jobs that have no outcome yet. After an error, some still have none.
pub(crate) async fn publish<'a>(
    primary: Primary<'a>,
    jobs: &'a [Job],
    outcomes: &'a mut [Option<Outcome>],
) -> Result<(), String> {
    let mut session = Session {
        primary,
        jobs,
        changes: jobs.iter().map(Change::new).collect::<Result<_, _>>()?,
        before: Vec::new(),
        outcomes,
    };
    session.look().await?;
    let renamed = session.open(|job| job.order.former_owner.is_some());
    session.apply(Operation::Remark, renamed).await?;
    session.write_records().await?;
    session.remove_records().await
}

impl Session<'_> {
    /// Returns the selected jobs that have no outcome.
    fn open(&self, select: impl Fn(&Job) -> bool) -> Vec<usize> {
        let all = 0..self.jobs.len();
        all.filter(|index| self.outcomes[*index].is_none() && select(&self.jobs[*index]))
            .collect()
    }

    async fn ask(&mut self, indices: &[usize]) -> Result<Vec<Option<Served>>, String> {
        let question = |index: &usize| Question::addresses(self.changes[*index].name.clone());
        let questions: Vec<_> = indices.iter().map(question).collect();
        let answers = self.primary.connection.ask(&questions).await?;
        Ok(answers.into_iter().map(Result::ok).collect())
    }

    async fn look(&mut self) -> Result<(), String> {
        self.before = self.ask(&Vec::from_iter(0..self.jobs.len())).await?;
        let is_alias = |served: &Served| {
            served
                .addresses
                .iter()
                .any(|address| address.parse::<IpAddr>().is_err())
        };
        let mut new_aliases = self.open(|job| job.order.may_write);
        new_aliases.retain(|index| {
            self.changes[*index].has(RecordType::CNAME)
                && !self.before[*index].as_ref().is_some_and(is_alias)
        });
        let everything =
            |index: &usize| Query::query(self.changes[*index].name.clone(), RecordType::ANY);
        let queries: Vec<_> = new_aliases.iter().map(everything).collect();
        let answers = self.primary.connection.query(&queries).await?;
        for (index, answer) in new_aliases.into_iter().zip(answers) {
            self.changes[index].exclude_other_types(
                answer
                    .answers
                    .iter()
                    .map(hickory_proto::rr::Record::record_type),
            );
        }
        Ok(())
    }

    async fn write_records(&mut self) -> Result<(), String> {
        let mut changed = Vec::new();
        let mut new = Vec::new();
        let mut compared = Vec::new();
        for index in self.open(|job| !job.order.records.is_empty()) {
            let order = &self.jobs[index].order;
            match &self.before[index] {
                Some(served) if order.may_write && served.addresses.is_empty() => new.push(index),
                Some(served)
                    if order.may_write
                        && (served.addresses != order.records.addresses(0)
                            || served.ttl != order.records.ttl) =>
                {
                    changed.push(index);
                }
                _ => compared.push(index),
            }
        }
        // Changes go first, because a withdrawal is among them.
        let mut unmarked = self.write(Operation::Replace, changed).await?;
        let mut others = self.write(Operation::Claim, new).await?;
        let compared = self.apply(Operation::Compare, compared).await?;
        self.settle(&compared.done, &Ok(()));
        for index in compared.unmet {
            if self.jobs[index].order.may_write {
                others.push(index);
            } else {
                self.settle(&[index], &Err(Failure::Differs));
            }
        }
        unmarked.extend(self.write(Operation::Replace, others).await?);
        let refused = self.write(Operation::Claim, unmarked).await?;
        let inspected = self.apply(Operation::Inspect, refused).await?;
        self.settle(&inspected.done, &Err(Failure::Foreign));
        let mut stale = inspected.unmet.clone();
        stale.retain(|index| self.jobs[*index].order.must_withdraw);
        self.apply(Operation::Clear, stale).await?;
        self.settle(&inspected.unmet, &Err(Failure::Obstructed));
        Ok(())
    }

    async fn remove_records(&mut self) -> Result<(), String> {
        let removals = self.open(|job| job.order.records.is_empty());
        // A server refuses to delete what it has refused to write.
        let marked = self.apply(Operation::Find, removals).await?.done;
        self.apply(Operation::Replace, marked).await?;
        let removed = self.open(|job| job.order.records.is_empty());
        let remains = self.ask(&removed).await?;
        for (index, served) in removed.into_iter().zip(remains) {
            self.outcomes[index] = Some(Outcome {
                replaced_ttl: self.own_ttl(index),
                baseline: served.map(|served| served.addresses),
                ..Ok(()).into()
            });
        }
        Ok(())
    }

    /// Returns the TTL that a name had before the updates, if it led to the GlobalEndpoint's clusters.
    fn own_ttl(&self, index: usize) -> Option<i64> {
        let served = self.before[index].as_ref()?;
        if served.addresses.is_disjoint(&self.jobs[index].own) {
            None
        } else {
            Some(served.ttl)
        }
    }

    /// Writes some changes, and compares the result. Returns those whose prerequisites have failed.
    async fn write(
        &mut self,
        operation: Operation,
        indices: Vec<usize>,
    ) -> Result<Vec<usize>, String> {
        let written = self.apply(operation, indices).await?;
        let compared = self.apply(Operation::Compare, written.done).await?;
        for index in compared.done {
            self.outcomes[index] = Some(Outcome {
                has_written: true,
                replaced_ttl: self.own_ttl(index),
                ..Ok(()).into()
            });
        }
        let why = format!(
            "{} has accepted the update, and has other records",
            self.primary.connection.label
        );
        self.settle(&compared.unmet, &Err(Failure::Provider(why)));
        Ok(written.unmet)
    }

    fn batches(&self, indices: Vec<usize>) -> Vec<Vec<usize>> {
        let mut batches = Vec::<Vec<usize>>::new();
        let mut bytes = 0;
        for index in indices {
            let size = self.changes[index].size();
            bytes += size;
            match batches.last_mut() {
                Some(batch) if bytes <= MAX_BYTES => batch.push(index),
                _ => {
                    batches.push(vec![index]);
                    bytes = size;
                }
            }
        }
        batches
    }

    /// Applies an operation to some changes. One that the server refuses gets its outcome.
    async fn apply(
        &mut self,
        operation: Operation,
        indices: Vec<usize>,
    ) -> Result<Applied, String> {
        let mut batches = self.batches(indices);
        let mut applied = Applied::default();
        while let Some(mut batch) = batches.pop() {
            let mut message = self.primary.empty_update();
            for index in &batch {
                self.changes[*index].add_to(&mut message, operation, &self.primary.zone);
            }
            match self.primary.exchange(message).await?.response_code {
                ResponseCode::NoError => applied.done.extend(batch),
                _ if batch.len() > 1 => batches.extend([batch.split_off(batch.len() / 2), batch]),
                ResponseCode::NXRRSet | ResponseCode::YXRRSet => applied.unmet.extend(batch),
                code => self.settle(
                    &batch,
                    &Err(Failure::Provider(self.primary.describe_refusal(code))),
                ),
            }
        }
        Ok(applied)
    }

    fn settle(&mut self, indices: &[usize], result: &Result<(), Failure>) {
        for index in indices {
            self.outcomes[*index] = Some(result.clone().into());
        }
    }
}
