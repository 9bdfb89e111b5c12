//! Detects when the counts of a dimension equal those at a checkpoint, except for a common shift.

/// The change of each live domain's count since a checkpoint. Every update and query is O(1).
#[derive(Debug, Default)]
pub(super) struct Recurrence {
    /// For each domain, the checkpoint that its entry in `moves` belongs to. An older checkpoint means no change.
    since: Vec<u32>,
    moves: Vec<i64>,
    checkpoint: u32,
    /// The largest change of any domain. `domains_at_max` is the number of domains with that change.
    max_change: i64,
    domains_at_max: usize,
    live: usize,
}

impl Recurrence {
    pub(super) fn new(domains: usize) -> Self {
        Self {
            since: vec![0; domains],
            moves: vec![0; domains],
            ..Self::default()
        }
    }

    /// Adds a live domain.
    pub(crate) fn add_domain(&mut self) {
        self.live += 1;
    }

    /// Removes a live domain. The caller must call [`Self::restart`] afterwards.
    pub(crate) fn remove_domain(&mut self) {
        self.live -= 1;
    }

    /// Sets a new checkpoint.
    pub(super) fn restart(&mut self) {
        self.checkpoint += 1;
        self.max_change = 0;
        self.domains_at_max = self.live;
    }

    /// Records that a live domain gained or lost `replicas` replicas.
    pub(crate) fn record_change(&mut self, domain: u32, replicas: i64) {
        let at = domain as usize;
        if self.since[at] != self.checkpoint {
            self.since[at] = self.checkpoint;
            self.moves[at] = 0;
        }
        self.moves[at] += replicas;
        match self.moves[at].cmp(&self.max_change) {
            std::cmp::Ordering::Greater => {
                self.max_change = self.moves[at];
                self.domains_at_max = 1;
            }
            std::cmp::Ordering::Equal => self.domains_at_max += 1,
            std::cmp::Ordering::Less => {}
        }
    }

    /// Returns the change of the live domains if it is the same for all.
    pub(crate) fn common_change(&self) -> Option<i64> {
        (self.domains_at_max == self.live).then_some(self.max_change)
    }

    /// Returns the change of one domain.
    pub(crate) fn change_of(&self, domain: u32) -> i64 {
        let at = domain as usize;
        if self.since[at] == self.checkpoint {
            self.moves[at]
        } else {
            0
        }
    }
}
