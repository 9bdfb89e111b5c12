//! How a decision came about: every cluster with what speaks for or against it.
//!
//! The stages that decide write it down while they do, if somebody asks. There is no second opinion that could differ.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::binding::TargetCluster;

use crate::{
    candidates::Rejection, cluster_spread::order::Candidate,
    topology_spread::explain::ConstraintReport,
};

/// Everything that was looked at.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Account {
    /// The affinity terms that were tried, in their order. Where one was taken it is the last.
    pub terms: Vec<Term>,
}

/// One choice of clusters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Term {
    /// Its name; empty when the placement has no terms.
    pub name: String,
    /// Why it does not do; `None`: it was taken.
    pub refusal: Option<String>,
    /// Every cluster of the fleet.
    pub clusters: Vec<Verdict>,
    /// The topology spread constraints under the decision.
    pub planned: Vec<ConstraintReport>,
    /// The same under what the agents report.
    pub actual: Vec<ConstraintReport>,
}

/// One cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// Its name.
    pub cluster: String,
    /// Replicas that it could hold, those included that it holds; `None`: nobody asked.
    pub room: Option<i64>,
    /// What speaks for or against it.
    pub answer: Answer,
}

/// What speaks for or against a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// It gets so many replicas; 0 for what has none.
    Chosen(i32),
    /// It may not get it.
    Rejected(Rejection),
    /// It may, and others suit the constraints on groups of clusters better.
    LeftOut,
    /// It may, and has no room for a replica.
    Full,
    /// It may, and all replicas went to others.
    Spare,
    /// It may, and all that may do not do together.
    TooFew,
}

impl Answer {
    /// In words; those against it come behind a number of clusters.
    pub fn text(&self) -> String {
        match self {
            Self::Chosen(_) => "chosen".into(),
            Self::Rejected(rejection) => rejection.text(),
            Self::LeftOut => "cluster(s) were left out by the spread constraints".into(),
            Self::Full => "cluster(s) had no room for a replica".into(),
            Self::Spare => "cluster(s) got no share of the replicas".into(),
            Self::TooFew => "cluster(s) may get it, and do not do together".into(),
        }
    }
}

impl Account {
    /// One more term is tried.
    pub(super) fn begin(&mut self, name: &str) -> &mut Term {
        self.terms.push(Term {
            name: name.to_owned(),
            ..Term::default()
        });
        let last = self.terms.len() - 1;
        &mut self.terms[last]
    }
}

impl Term {
    pub(super) fn reject(&mut self, cluster: &str, rejection: &Rejection) {
        self.clusters.push(Verdict {
            cluster: cluster.to_owned(),
            room: None,
            answer: Answer::Rejected(rejection.clone()),
        });
    }

    /// Those that may get it, and those of them that the constraints on groups leave over.
    pub(super) fn choose(&mut self, candidates: &[Candidate<'_>], chosen: &[Candidate<'_>]) {
        let chosen: BTreeSet<&str> = chosen.iter().map(|one| &*one.cluster.name).collect();
        let verdict = |candidate: &Candidate<'_>| {
            let room = (candidate.available < super::choice::ANY).then_some(candidate.available);
            Verdict {
                cluster: candidate.cluster.name.clone(),
                room,
                answer: match room {
                    _ if !chosen.contains(&*candidate.cluster.name) => Answer::LeftOut,
                    Some(..=0) => Answer::Full,
                    _ => Answer::Spare,
                },
            }
        };
        self.clusters.extend(candidates.iter().map(verdict));
    }

    /// Nobody gets anything.
    pub(super) fn refuse(&mut self, why: &str) {
        self.refusal = Some(why.to_owned());
        for verdict in &mut self.clusters {
            if matches!(verdict.answer, Answer::Spare | Answer::LeftOut) {
                verdict.answer = Answer::TooFew;
            }
        }
        self.assign(&[]);
    }

    /// Who gets how much.
    pub(super) fn assign(&mut self, targets: &[TargetCluster]) {
        let targets: BTreeMap<&str, i32> = targets
            .iter()
            .map(|target| (target.name.as_str(), target.replicas))
            .collect();
        for verdict in &mut self.clusters {
            if let Some(&replicas) = targets.get(verdict.cluster.as_str()) {
                verdict.answer = Answer::Chosen(replicas);
            }
        }
        self.clusters.sort_by(|a, b| a.cluster.cmp(&b.cluster));
    }
}
