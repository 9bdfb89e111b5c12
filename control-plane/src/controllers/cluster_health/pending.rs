//! Clusters that were found overdue, until that is written. After an outage thousands wait here for seconds, while their agents
//! come back: each is judged again when its turn comes.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use super::{
    evaluate::Knobs,
    tracker::{Ledger, Overdue},
};

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Docket {
    waiting: VecDeque<Arc<str>>,
    /// Those, and the ones that are being written.
    open: HashSet<Arc<str>>,
}

impl Docket {
    /// Adds everybody who is overdue, once.
    pub fn fill(&mut self, ledger: &Ledger, knobs: &Knobs) {
        for Overdue { cluster, .. } in ledger.overdue(knobs) {
            if self.open.insert(Arc::clone(&cluster)) {
                self.waiting.push_back(cluster);
            }
        }
    }

    /// The next one that still is overdue. It is not added again before it is [`close`](Self::close)d.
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
        // It falls silent again, while the other one is still being written.
        ledger.advance(minute * 2);
        docket.fill(&ledger, &knobs);
        assert_eq!(written(&mut docket, &ledger), ["back"]);
    }
}
