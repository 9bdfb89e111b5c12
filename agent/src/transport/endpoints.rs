//! Which of the control plane's servers an agent talks to, and when it dials another one.
//!
//! 1. Each agent has an order of its own, by its name: a fleet spreads evenly, and an agent that starts again comes back.
//! 2. Fallback servers come after all others.
//! 3. It stays where it is for as long as it is served.
//! 4. When its connection breaks it waits for a random part of [`spread`](Servers::spread): of ten thousand that lost the
//!    same server few come at the same moment.
//! 5. A server that does not serve is avoided, for longer each time. While all of them are, it dials seldom, and keeps a
//!    connection whose other end refuses heartbeats: that one may serve again any moment.
//! 6. A server that was lost is the last choice for some minutes. Then the agent goes back to it, so that servers that were
//!    restarted one after the other end up with their share.

use std::time::Duration;

use evenkeel_shared::backoff;
use http::Uri;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// An agent goes back to a server that it lost after so many spreads at least, and ten times as many at most.
const AWAY: u32 = 12;
/// A server that does not serve is avoided for one spread, and up to this many after further failures. One that was in use
/// for longer begins anew.
const MOST_AVOIDED: u32 = 12;
/// With all servers in trouble, the longest rest between two dials, in spreads.
const MOST_RESTED: u32 = 4;

/// Where the control plane is, as the agent was told.
#[derive(Clone, Debug)]
pub struct Servers {
    /// At least one.
    pub near: Vec<Uri>,
    /// Used while none of the others answers.
    pub fallback: Vec<Uri>,
    /// Whose order of them it is: the name of the cluster.
    pub cluster: String,
    /// Within what time agents that lose a server come to another one.
    pub spread: Duration,
}

/// Why a server is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The connection ended.
    Lost,
    /// There was none.
    Unreachable,
    /// It takes no heartbeats, or leaves them unanswered.
    Refuses,
}

#[derive(Debug)]
struct Candidate {
    uri: Uri,
    /// It was lost, and may be gone again soon.
    lost_until: Option<Instant>,
    /// It did not serve.
    avoided_until: Option<Instant>,
    failures: u32,
}

impl Candidate {
    fn is_avoided(&self, now: Instant) -> bool {
        self.avoided_until.is_some_and(|until| until > now)
    }

    /// For longer than the last time.
    fn avoid(&mut self, spread: Duration, now: Instant, draw: f64) {
        let delay = backoff::exponential(spread, spread * MOST_AVOIDED, self.failures);
        self.failures = self.failures.saturating_add(1);
        self.avoided_until = Some(now + delay.mul_f64(0.5 + draw / 2.0));
    }

    /// `None`, which comes first: there is nothing against it.
    fn lost(&self, now: Instant) -> Option<Instant> {
        self.lost_until.filter(|until| *until > now)
    }
}

/// See the [module](self).
#[derive(Debug)]
pub struct Choice {
    candidates: Vec<Candidate>,
    spread: Duration,
    current: usize,
    /// When that became the current one.
    since: Instant,
}

impl Choice {
    pub fn new(servers: &Servers, now: Instant) -> Self {
        let in_order = |uris: &[Uri]| {
            let mut uris = uris.to_vec();
            uris.sort_by_cached_key(|uri| Sha256::digest(format!("{} {uri}", servers.cluster)));
            uris
        };
        let uris = in_order(&servers.near)
            .into_iter()
            .chain(in_order(&servers.fallback));
        Self {
            candidates: uris
                .map(|uri| Candidate {
                    uri,
                    lost_until: None,
                    avoided_until: None,
                    failures: 0,
                })
                .collect(),
            spread: servers.spread,
            current: 0,
            since: now,
        }
    }

    pub fn count(&self) -> usize {
        self.candidates.len()
    }

    /// The server in use.
    pub fn current(&self) -> &Uri {
        &self.candidates[self.current].uri
    }

    /// Leaves the server in use, and says how long to wait before the next one is dialled, which may be the same. `None`: it
    /// is better to stay. `draw` is random, from 0 to 1.
    pub fn leave(&mut self, why: Trouble, now: Instant, draw: f64) -> Option<Duration> {
        let spread = self.spread;
        let other = (0..self.candidates.len())
            .filter(|at| *at != self.current && !self.candidates[*at].is_avoided(now))
            .min_by_key(|at| self.candidates[*at].lost(now));
        let served = now.saturating_duration_since(self.since);
        let left = &mut self.candidates[self.current];
        let rest = match (why, other) {
            (Trouble::Refuses, None) => return None,
            (Trouble::Lost, _) => {
                let back = f64::from(AWAY) * (1.0 + 9.0 * draw);
                left.lost_until = Some(now + spread.mul_f64(back));
                spread.mul_f64(draw)
            }
            (Trouble::Unreachable | Trouble::Refuses, _) => {
                if served > spread * MOST_AVOIDED {
                    left.failures = 0;
                }
                left.avoid(spread, now, draw);
                Duration::ZERO
            }
        };
        self.since = now;
        if let Some(other) = other {
            self.current = other;
            return Some(rest);
        }
        if why == Trouble::Lost {
            return Some(rest);
        }
        let until = |at: &usize| self.candidates[*at].avoided_until.unwrap_or(now);
        self.current = (0..self.candidates.len())
            .min_by_key(until)
            .unwrap_or_default();
        let rest = until(&self.current).saturating_duration_since(now);
        Some(rest.min(spread * MOST_RESTED).mul_f64(0.5 + draw / 2.0))
    }

    /// A server that comes before the one in use, and may be tried again.
    pub fn better(&self, now: Instant) -> Option<(usize, Uri)> {
        let before = self.candidates[..self.current].iter().enumerate();
        before
            .filter(|(_, candidate)| !candidate.is_avoided(now) && candidate.lost(now).is_none())
            .map(|(at, candidate)| (at, candidate.uri.clone()))
            .next()
    }

    /// How it went with the one that [`better`](Self::better) gave: it is the one in use now, or is avoided for longer.
    pub fn tried(&mut self, at: usize, serves: bool, now: Instant) {
        if serves {
            self.current = at;
            self.since = now;
        } else {
            self.candidates[at].avoid(self.spread, now, 1.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPREAD: Duration = Duration::from_secs(5);

    fn choice(cluster: &str, near: &[&str], fallback: &[&str]) -> Choice {
        let uris = |names: &[&str]| {
            let uri = |name: &&str| format!("https://{name}:6443").parse().unwrap();
            names.iter().map(uri).collect()
        };
        let servers = Servers {
            near: uris(near),
            fallback: uris(fallback),
            cluster: cluster.to_owned(),
            spread: SPREAD,
        };
        Choice::new(&servers, Instant::now())
    }

    fn name(choice: &Choice) -> String {
        choice.current().host().unwrap_or_default().to_owned()
    }

    fn shares(fleet: &[Choice]) -> [usize; 3] {
        ["a", "b", "c"].map(|server| fleet.iter().filter(|choice| name(choice) == server).count())
    }

    #[tokio::test(start_paused = true)]
    async fn ten_thousand_spread_and_come_elsewhere_without_a_stampede() {
        let mut fleet: Vec<_> = (0..10_000)
            .map(|n| choice(&format!("m{n}"), &["a", "b", "c"], &[]))
            .collect();
        assert!(
            shares(&fleet)
                .iter()
                .all(|share| (3_100..3_600).contains(share)),
            "{:?}",
            shares(&fleet)
        );
        let now = Instant::now();
        let mut dials = [0; 50];
        for choice in fleet.iter_mut().filter(|choice| name(choice) == "a") {
            let wait = choice.leave(Trouble::Lost, now, rand::random_range(0.0..1.0));
            let wait = wait.expect("it goes");
            let tenth = usize::try_from(wait.as_millis() / 100).unwrap();
            dials[tenth] += 1;
        }
        // 3,300 in 5 s are 66 in a tenth of a second.
        assert!(dials.iter().all(|dials| *dials < 120), "{dials:?}");
        let [a, b, c] = shares(&fleet);
        assert_eq!(a, 0);
        assert!(b.abs_diff(c) < 500, "{b} {c}");

        // It comes back, and so do they: a few at a time.
        let mut returned = Vec::new();
        for minute in 1..=10 {
            let now = now + Duration::from_mins(minute) + SPREAD;
            let mut moved = 0;
            for choice in &mut fleet {
                if let Some((at, _)) = choice.better(now) {
                    choice.tried(at, true, now);
                    moved += 1;
                }
            }
            returned.push(moved);
        }
        assert!(returned.iter().all(|moved| *moved < 700), "{returned:?}");
        assert!(
            shares(&fleet).iter().all(|share| *share > 3_100),
            "{:?}",
            shares(&fleet)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_fallback_is_for_when_nobody_else_answers() {
        let now = Instant::now();
        for cluster in ["m1", "m2", "m3", "m4", "m5"] {
            let mut choice = choice(cluster, &["a", "b"], &["far"]);
            assert_ne!(name(&choice), "far");
            let wait = choice.leave(Trouble::Unreachable, now, 0.5);
            assert_eq!(wait, Some(Duration::ZERO));
            assert_ne!(name(&choice), "far");
            choice.leave(Trouble::Unreachable, now, 0.5);
            assert_eq!(name(&choice), "far");
            assert!(choice.better(now).is_none());
            let (at, _) = choice.better(now + SPREAD).expect("a near one");
            choice.tried(at, true, now + SPREAD);
            assert_ne!(name(&choice), "far");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn while_nobody_serves_few_dial_and_all_are_soon_back() {
        for why in [Trouble::Unreachable, Trouble::Refuses] {
            let mut now = Instant::now();
            let end = now + Duration::from_mins(30);
            let mut choice = choice("m1", &["a", "b", "c"], &[]);
            let mut dials = 0;
            while now < end {
                let draw = rand::random_range(0.0..1.0);
                // Who is refused, and has nowhere to go, says again that it is alive.
                let wait = choice.leave(why, now, draw);
                assert!(wait.is_none_or(|wait| wait <= SPREAD * MOST_RESTED));
                dials += u32::from(wait.is_some());
                now += wait.unwrap_or(Duration::from_secs(2));
            }
            assert!(
                (30..200).contains(&dials),
                "{why:?}: {dials} in half an hour"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn servers_that_are_restarted_one_after_the_other_are_all_used() {
        let mut now = Instant::now();
        let mut choice = choice("m1", &["a", "b", "c"], &[]);
        let mut last = name(&choice);
        for _ in 0..9 {
            now += Duration::from_secs(8);
            let wait = choice.leave(Trouble::Lost, now, 0.5);
            assert_eq!(wait, Some(SPREAD / 2));
            assert_ne!(name(&choice), last);
            last = name(&choice);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_server_is_waited_for() {
        let now = Instant::now();
        let mut choice = choice("m1", &["a"], &[]);
        for draw in [0.0, 0.3, 0.99] {
            let wait = choice.leave(Trouble::Lost, now, draw);
            assert_eq!(wait, Some(SPREAD.mul_f64(draw)));
            assert_eq!(name(&choice), "a");
        }
        assert!(choice.better(now + SPREAD * 1000).is_none());
        assert_eq!(choice.leave(Trouble::Refuses, now, 0.5), None);
    }
}
