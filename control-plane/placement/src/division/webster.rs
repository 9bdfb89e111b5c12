//! Webster's (Sainte-Laguë) method allocates seats (replicas) in proportion to votes (weights): each seat goes to the party
//! (cluster) with the largest `votes / (2 × seats + 1)`. As in Karmada, ties go to the party with fewer seats, then by name.
//! The workload's UID decides whether names ascend or descend, so that not every workload favours the same cluster.

use std::{cmp::Ordering, collections::BinaryHeap};

/// A participant in the allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Party<'a> {
    /// The party's name, which breaks ties.
    pub name: &'a str,
    /// The party's weight; never negative.
    pub votes: i64,
    /// The initial seats, to which [`allocate`] adds; never negative.
    pub seats: i64,
}

/// The order in which names break ties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TieBreak {
    /// The name that sorts first wins.
    Ascending,
    /// The name that sorts last wins.
    Descending,
}

impl TieBreak {
    /// Returns `Descending` if the 32-bit FNV-1a hash of the UID is odd, and `Ascending` if it is even or the UID is empty.
    pub fn of_uid(uid: &str) -> Self {
        let hash = evenkeel_shared::names::fnv1a_32(uid.as_bytes());
        if !uid.is_empty() && hash % 2 == 1 {
            Self::Descending
        } else {
            Self::Ascending
        }
    }
}

/// Returns the priority of a party's next seat. It uses `f64` so that ties are exactly those of Karmada.
fn priority(votes: i64, seats: i64) -> f64 {
    votes as f64 / (2 * seats + 1) as f64
}

/// Allocates `seats` more seats. The order of the parties is unchanged.
pub fn allocate(parties: &mut [Party<'_>], seats: i64, tie: TieBreak) {
    if parties.is_empty() || seats <= 0 {
        return;
    }
    let left = seats - allocate_in_bulk(parties, seats);
    let mut queue: BinaryHeap<_> = parties
        .iter()
        .enumerate()
        .map(|(index, party)| NextSeat::new(index, party, tie))
        .collect();
    for _ in 0..left {
        let Some(next) = queue.pop() else { break };
        let party = &mut parties[next.index];
        party.seats += 1;
        queue.push(NextSeat::new(next.index, party, tie));
    }
}

/// Allocates in bulk all seats whose priority is above a bound, and returns their number. The bound is chosen so that these
/// are at most `seats`. The remainder is proportional to the number of parties, so the cost of [`allocate`] does not depend
/// on the number of seats.
fn allocate_in_bulk(parties: &mut [Party<'_>], seats: i64) -> i64 {
    if usize::try_from(seats).is_ok_and(|seats| seats <= parties.len()) {
        return 0;
    }
    let total: f64 = parties.iter().map(|party| party.votes as f64).sum();
    if total <= 0.0 {
        return level(parties, seats);
    }
    // A party has about votes / 2t seats above a bound t. Find the bound by bisection.
    let count = |bound: f64| -> i64 {
        parties
            .iter()
            .map(|party| seats_above(party, bound))
            .fold(0, i64::saturating_add)
    };
    let mut fits = parties
        .iter()
        .map(|party| priority(party.votes, party.seats))
        .fold(0.0, f64::max);
    let mut exceeds = 0.0;
    for _ in 0..64 {
        let middle = f64::midpoint(fits, exceeds);
        let Ok(left) = usize::try_from(seats - count(middle)) else {
            exceeds = middle;
            continue;
        };
        fits = middle;
        if left <= parties.len() {
            break;
        }
    }
    let mut given = 0;
    for party in parties {
        let more = seats_above(party, fits);
        party.seats += more;
        given += more;
    }
    given
}

/// Returns how many of a party's next seats have a priority above the bound.
#[expect(
    clippy::cast_possible_truncation,
    reason = "a float to integer cast saturates, and the loops below correct the estimate"
)]
fn seats_above(party: &Party<'_>, bound: f64) -> i64 {
    if bound <= 0.0 {
        return if party.votes > 0 { i64::MAX } else { 0 };
    }
    let passes = |seats: i64| priority(party.votes, seats) > bound;
    // The estimate can be off because of rounding, so the exact comparison corrects it.
    let mut last = (((party.votes as f64 / bound) - 1.0) / 2.0) as i64;
    last = last.clamp(party.seats, i64::MAX / 4);
    while last > party.seats && !passes(last - 1) {
        last -= 1;
    }
    while passes(last) {
        last += 1;
    }
    last - party.seats
}

/// Allocates in bulk when no party has votes. Seats then go to the party with the fewest, so the lowest rise to one level.
fn level(parties: &mut [Party<'_>], seats: i64) -> i64 {
    let missing = |level: i64| -> i64 {
        parties
            .iter()
            .map(|party| (level - party.seats).max(0))
            .fold(0, i64::saturating_add)
    };
    let (mut fits, mut exceeds) = (0, i64::MAX / 2);
    while exceeds - fits > 1 {
        let middle = i64::midpoint(fits, exceeds);
        if missing(middle) <= seats {
            fits = middle;
        } else {
            exceeds = middle;
        }
    }
    let given = missing(fits);
    for party in parties {
        party.seats = party.seats.max(fits);
    }
    given
}

struct NextSeat<'a> {
    priority: f64,
    seats: i64,
    name: &'a str,
    tie: TieBreak,
    index: usize,
}

impl<'a> NextSeat<'a> {
    fn new(index: usize, party: &Party<'a>, tie: TieBreak) -> Self {
        let priority = priority(party.votes, party.seats);
        Self {
            priority,
            seats: party.seats,
            name: party.name,
            tie,
            index,
        }
    }
}

impl Ord for NextSeat<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.priority
            .total_cmp(&other.priority)
            .then_with(|| other.seats.cmp(&self.seats))
            .then_with(|| match self.tie {
                TieBreak::Ascending => other.name.cmp(self.name),
                TieBreak::Descending => self.name.cmp(other.name),
            })
    }
}

impl PartialOrd for NextSeat<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for NextSeat<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for NextSeat<'_> {}
