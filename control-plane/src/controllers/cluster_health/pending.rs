//! The queue of clusters that are waiting to be set to Unknown. After an outage, thousands can wait here for seconds while their
//! agents reconnect, so each cluster is evaluated again when it is dequeued.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use super::{
    evaluate::Knobs,
    tracker::{Ledger, Overdue},
};

/// Overdue clusters whose Ready condition has not been written yet.
#[derive(Debug, Default)]
pub struct Docket {
    waiting: VecDeque<Arc<str>>,
    /// The clusters that are queued or being written.
    open: HashSet<Arc<str>>,
}

impl Docket {
    /// Enqueues every overdue cluster that is not already queued or being written.
    pub fn fill(&mut self, ledger: &Ledger, knobs: &Knobs) {
        for Overdue { cluster, .. } in ledger.overdue(knobs) {
            if self.open.insert(Arc::clone(&cluster)) {
                self.waiting.push_back(cluster);
            }
        }
    }

    /// Dequeues the next cluster that is still overdue. It is not enqueued again until [`finish`](Self::finish) is called.
    pub fn next(&mut self, ledger: &Ledger, knobs: &Knobs) -> Option<Overdue> {
        loop {
            let cluster = self.waiting.pop_front()?;
            match ledger.verdict(&cluster, knobs) {
                Some(overdue) => return Some(overdue),
                None => self.close(&cluster),
            }
        }
    }

    pub fn close(&mut self, cluster: &str) {
        self.open.remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cache::readiness::{Mode, Ready, Standing};

    #[test]
    fn a_cluster_that_is_heard_while_its_verdict_waits_is_not_called_unknown() {
        let minute = Duration::from_mins(1);
        let knobs = Knobs {
            period: minute,
            grace: minute / 2,
            startup_grace: minute,
        };
        let mut ledger = Ledger::new(minute);
        ledger.advance(Duration::ZERO);
        for name in ["back", "gone"] {
            let standing = Standing {
                uid: name.into(),
                mode: Mode::Pull,
                ready: Ready::True,
            };
            ledger.observe(&name.into(), standing, Duration::ZERO, None);
        }
        let mut docket = Docket::default();
        let written = |docket: &mut Docket, ledger: &Ledger| {
            let all = std::iter::from_fn(|| docket.next(ledger, &knobs));
            all.map(|one| one.cluster.to_string()).collect::<Vec<_>>()
        };
        ledger.advance(minute);
        docket.fill(&ledger, &knobs);
        ledger.hear("back", minute, jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(written(&mut docket, &ledger), ["gone"]);
        // The first cluster misses its heartbeats again while the other one is still being written.
        ledger.advance(minute * 2);
        docket.fill(&ledger, &knobs);
        assert_eq!(written(&mut docket, &ledger), ["back"]);
    }
}
