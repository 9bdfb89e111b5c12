//! Linearizability checker for one register: each call must appear to take effect at one instant between its start and its
//! end. It uses Wing and Gong's search with Lowe's memoization. Each API object is checked as a separate register, which
//! keeps the histories short.

use std::{cmp::Reverse, collections::HashSet, fmt};

/// A client's request. Each value is written only once, so a value identifies its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    Read,
    /// Succeeds only if the register is empty.
    Create(u64),
    /// Succeeds only if the register has a value.
    Put(u64),
    /// Compare-and-swap: succeeds only if the register holds `from`.
    Swap {
        from: u64,
        to: u64,
    },
    Delete,
}

/// The response that the client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a read.
    Found(Option<u64>),
    Done,
    /// The precondition failed.
    Rejected,
    /// No definite response: the call may have taken effect, may still take effect, or may never do so.
    Unknown,
}

/// The register's value.
type State = Option<u64>;

/// The operation's outcome is impossible in the given state.
struct Impossible;

/// One call of one client. All times come from the same clock.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub client: usize,
    pub call: Call,
    pub outcome: Outcome,
    pub begun: u64,
    pub ended: u64,
}

impl Operation {
    /// Returns the time by which the operation has taken effect, or `None` if its outcome is unknown.
    fn completed_at(&self) -> Option<u64> {
        (self.outcome != Outcome::Unknown).then_some(self.ended)
    }

    /// Returns the value that the operation writes.
    fn value(&self) -> Option<u64> {
        match self.call {
            Call::Create(value) | Call::Put(value) | Call::Swap { to: value, .. } => Some(value),
            Call::Read | Call::Delete => None,
        }
    }

    /// Returns the value that the register must have held before the operation.
    fn required_value(&self) -> Option<u64> {
        match (self.call, self.outcome) {
            (_, Outcome::Found(found)) => found,
            (Call::Swap { from, .. }, Outcome::Done) => Some(from),
            _ => None,
        }
    }

    /// Applies the operation to `state`, and returns the next state.
    fn after(&self, state: State) -> Result<State, Impossible> {
        let (holds, next) = match self.call {
            Call::Read => (true, state),
            Call::Create(value) => (state.is_none(), Some(value)),
            Call::Put(value) => (state.is_some(), Some(value)),
            Call::Swap { from, to } => (state == Some(from), Some(to)),
            Call::Delete => (state.is_some(), None),
        };
        match self.outcome {
            Outcome::Found(found) if found == state => Ok(state),
            Outcome::Rejected if !holds => Ok(state),
            Outcome::Done | Outcome::Unknown if holds => Ok(next),
            _ => Err(Impossible),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            client,
            call,
            outcome,
            begun,
            ended,
        } = self;
        write!(
            f,
            "{begun:>12} {ended:>12} #{client}: {call:?} → {outcome:?}"
        )
    }
}

/// A bit set of the indexes of the operations that are already linearized.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Ordered(Box<[u64]>);

impl Ordered {
    fn has(&self, number: usize) -> bool {
        self.0[number / 64] & (1 << (number % 64)) != 0
    }

    fn with(&self, number: usize) -> Self {
        let mut words = self.0.clone();
        words[number / 64] |= 1 << (number % 64);
        Self(words)
    }
}

/// Replaces every value that no operation observes. Such values are interchangeable.
const UNOBSERVED: u64 = u64::MAX;

/// Replaces the values that no read returned and no swap compares with [`UNOBSERVED`].
fn merge_unobserved_values(history: &mut [Operation]) {
    let observed: HashSet<u64> = history
        .iter()
        .filter_map(|operation| match (operation.call, operation.outcome) {
            (Call::Swap { from, .. }, _) => Some(from),
            (_, Outcome::Found(found)) => found,
            _ => None,
        })
        .collect();
    for operation in history {
        if let Call::Create(value) | Call::Put(value) | Call::Swap { to: value, .. } =
            &mut operation.call
            && !observed.contains(value)
        {
            *value = UNOBSERVED;
        }
    }
}

/// Returns whether the history of an initially empty register is linearizable.
pub fn is_linearizable(history: &[Operation]) -> bool {
    let mut history = history.to_vec();
    history.sort_by_key(|operation| operation.begun);
    merge_unobserved_values(&mut history);
    let nothing = Ordered(vec![0; history.len().div_ceil(64)].into());
    let mut tried = HashSet::new();
    let mut open = vec![(nothing, None)];
    while let Some((ordered, state)) = open.pop() {
        let rest = || (0..history.len()).filter(|number| !ordered.has(*number));
        // An operation that started after this time must follow the operation that ended at it.
        let Some(first_end) = rest()
            .filter_map(|number| history[number].completed_at())
            .min()
        else {
            return true;
        };
        let next = rest().take_while(|number| history[*number].begun <= first_end);
        // Among identical calls with an unknown outcome, trying the first one is enough.
        let mut same = HashSet::new();
        let next = next.filter(|number| {
            let operation = &history[*number];
            operation.completed_at().is_some() || same.insert(operation.call)
        });
        let mut next: Vec<_> = next.collect();
        // Try a call with an unknown outcome early only if a following operation needs its value. Otherwise each such call
        // would double the search. The last candidate in this order is tried first.
        let required: HashSet<u64> = next
            .iter()
            .filter(|number| history[**number].completed_at().is_some())
            .filter_map(|number| history[*number].required_value())
            .collect();
        next.sort_by_key(|number| {
            let operation = &history[*number];
            let is_required = operation
                .value()
                .is_some_and(|value| required.contains(&value));
            Reverse((operation.completed_at().unwrap_or(u64::MAX), !is_required))
        });
        for number in next {
            if let Ok(next) = history[number].after(state) {
                let step = (ordered.with(number), next);
                if tried.insert(step.clone()) {
                    open.push(step);
                }
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn operation(call: Call, outcome: Outcome, begun: u64, ended: u64) -> Operation {
        Operation {
            client: 0,
            call,
            outcome,
            begun,
            ended,
        }
    }

    /// Call, outcome, start time and end time.
    type Calls<'a> = &'a [(Call, Outcome, u64, u64)];

    #[test]
    fn histories_are_accepted_or_rejected() {
        use Call::{Create, Delete, Put, Read, Swap};
        use Outcome::{Done, Found, Rejected, Unknown};
        let swap = |from, to| Swap { from, to };
        let table: &[(&str, bool, Calls<'_>)] = &[
            ("nothing", true, &[]),
            (
                "one after the other",
                true,
                &[(Create(1), Done, 0, 1), (Read, Found(Some(1)), 2, 3)],
            ),
            (
                "a stale read",
                false,
                &[(Create(1), Done, 0, 1), (Read, Found(None), 2, 3)],
            ),
            (
                "a read at the same time",
                true,
                &[(Create(1), Done, 0, 5), (Read, Found(None), 2, 3)],
            ),
            (
                "back in time",
                false,
                &[
                    (Create(1), Done, 0, 9),
                    (Read, Found(Some(1)), 2, 3),
                    (Read, Found(None), 4, 5),
                ],
            ),
            (
                "two win",
                false,
                &[
                    (Create(1), Done, 0, 1),
                    (swap(1, 2), Done, 2, 9),
                    (swap(1, 3), Done, 2, 9),
                ],
            ),
            (
                "one wins",
                true,
                &[
                    (Create(1), Done, 0, 1),
                    (swap(1, 2), Done, 2, 9),
                    (swap(1, 3), Rejected, 2, 9),
                ],
            ),
            (
                "rejected although the precondition held",
                false,
                &[(Create(1), Done, 0, 1), (swap(1, 2), Rejected, 2, 3)],
            ),
            (
                "acknowledged and lost",
                false,
                &[
                    (Create(1), Done, 0, 1),
                    (Put(2), Done, 2, 3),
                    (Read, Found(Some(1)), 4, 5),
                ],
            ),
            (
                "unknown, and done late",
                true,
                &[
                    (Create(1), Done, 0, 1),
                    (Put(2), Unknown, 2, 3),
                    (Read, Found(Some(1)), 4, 5),
                    (Read, Found(Some(2)), 6, 7),
                ],
            ),
            (
                "unknown, and done twice",
                false,
                &[
                    (Create(1), Done, 0, 1),
                    (Put(2), Unknown, 2, 3),
                    (Read, Found(Some(2)), 4, 5),
                    (Put(3), Done, 6, 7),
                    (Read, Found(Some(2)), 8, 9),
                ],
            ),
            (
                "updated after deletion",
                false,
                &[
                    (Create(1), Done, 0, 1),
                    (Delete, Done, 2, 3),
                    (Put(2), Done, 4, 5),
                ],
            ),
        ];
        for (name, expected, history) in table {
            let history: Vec<_> = history
                .iter()
                .map(|(call, outcome, begun, ended)| operation(*call, *outcome, *begun, *ended))
                .collect();
            assert_eq!(is_linearizable(&history), *expected, "{name}");
        }
    }

    /// The search must stay fast with the many unknown outcomes that a long fault causes.
    #[test]
    fn unknown_outcomes_do_not_blow_up_the_search() {
        let mut history = vec![operation(Call::Create(1), Outcome::Done, 0, 1)];
        for number in 0..40 {
            let unknown = operation(Call::Put(100 + number), Outcome::Unknown, 2 + number, 50);
            let found = Outcome::Found(Some(100 + number));
            let read = operation(Call::Read, found, 100 + number * 2, 101 + number * 2);
            history.extend([unknown, read]);
        }
        assert!(is_linearizable(&history));
    }

    /// The search must also stay fast if no client reads the values that were written during the fault.
    #[test]
    fn unread_unknown_outcomes_do_not_blow_up_the_search() {
        let mut history = vec![operation(Call::Create(1), Outcome::Done, 0, 1)];
        for number in 0..30 {
            let calls = [
                Call::Put(100 + number),
                Call::Create(200 + number),
                Call::Delete,
            ];
            let unknown = |call| operation(call, Outcome::Unknown, 2 + number, 50);
            history.extend(calls.map(unknown));
        }
        assert!(is_linearizable(&history));
        let never = Outcome::Found(Some(77_777));
        history.push(operation(Call::Read, never, 100, 101));
        assert!(!is_linearizable(&history));
    }

    /// Generates valid histories, in which call N takes effect at time 1000 + 10 N, between its start and its end.
    fn histories() -> impl Strategy<Value = Vec<Operation>> {
        let step = (0..5_u8, 0..25_u64, 0..25_u64, any::<bool>());
        prop::collection::vec(step, 1..50).prop_map(|steps| {
            let mut state = None;
            let mut history = Vec::new();
            for (number, (kind, before, after, is_stale)) in (1_u64..).zip(steps) {
                let from = state.filter(|_| !is_stale).unwrap_or(1_000_000);
                let call = match kind {
                    0 => Call::Read,
                    1 => Call::Create(number),
                    2 => Call::Put(number),
                    3 => Call::Swap { from, to: number },
                    _ => Call::Delete,
                };
                let at = 1_000 + number * 10;
                let mut made = operation(call, Outcome::Done, at - before, at + after);
                if call == Call::Read {
                    made.outcome = Outcome::Found(state);
                } else if let Ok(next) = made.after(state) {
                    state = next;
                } else {
                    made.outcome = Outcome::Rejected;
                }
                history.push(made);
            }
            history
        })
    }

    proptest! {
        /// A valid history is accepted, and is rejected after adding a read of a value that was never written.
        #[test]
        fn a_real_register_is_linearizable(history in histories(), at in any::<prop::sample::Index>()) {
            prop_assert!(is_linearizable(&history));
            let mut broken = history;
            let begun = broken[at.index(broken.len())].begun;
            broken.push(operation(Call::Read, Outcome::Found(Some(77_777)), begun, begun + 5));
            prop_assert!(!is_linearizable(&broken));
        }
    }
}
