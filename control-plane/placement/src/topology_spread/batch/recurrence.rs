//! Detects when the counts of a dimension equal those at a checkpoint, except for a common shift.

/// The change of each live domain's count since a checkpoint. Every update and query is O(1).
#[derive(Debug, Default)]
pub(super) struct Recurrence {
    /// For each domain, the checkpoint that its entry in `moves` belongs to. An older checkpoint means no change.
    since: Vec<u32>,
    moves: Vec<i64>,
    checkpoint: u32,
    /// The largest change of any domain. `domains_at_max` is the number of domains with that change.
    most: i64,
    at_most: usize,
    live: usize,
}

impl Recurrence {
    pub fn new(domains: usize) -> Self {
        Self {
            since: vec![0; domains],
            moves: vec![0; domains],
            ..Self::default()
        }
    }

    /// Adds a live domain.
    pub fn join(&mut self) {
        self.live += 1;
    }

    /// Removes a live domain. The caller must call [`Self::restart`] afterwards.
    pub fn part(&mut self) {
        self.live -= 1;
    }

    /// Sets a new checkpoint.
    pub fn restart(&mut self) {
        self.checkpoint += 1;
        self.most = 0;
        self.at_most = self.live;
    }

    /// Records that a live domain gained or lost `replicas` replicas.
    pub fn moved(&mut self, domain: u32, replicas: i64) {
        let at = domain as usize;
        if self.since[at] != self.checkpoint {
            self.since[at] = self.checkpoint;
            self.moves[at] = 0;
        }
        self.moves[at] += replicas;
        match self.moves[at].cmp(&self.most) {
            std::cmp::Ordering::Greater => {
                self.most = self.moves[at];
                self.at_most = 1;
            }
            std::cmp::Ordering::Equal => self.at_most += 1,
            std::cmp::Ordering::Less => {}
        }
    }

    /// Returns the change of the live domains if it is the same for all.
    pub fn common(&self) -> Option<i64> {
        (self.at_most == self.live).then_some(self.most)
    }

    /// Returns the change of one domain.
    pub fn of(&self, domain: u32) -> i64 {
        let at = domain as usize;
        if self.since[at] == self.checkpoint {
            self.moves[at]
        } else {
            0
        }
    }
}
