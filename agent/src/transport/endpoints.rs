//! Selects the control plane server that an agent connects to, with failover and failback.
//!
//! 1. Each agent orders the servers by a hash of its cluster name, so a fleet spreads evenly and a restart picks the same server.
//! 2. Fallback servers come after all others.
//! 3. An agent stays with a working server, except to fail back to one that is earlier in its order.
//! 4. When its connection breaks, an agent waits for a random part of [`Servers::reconnect_jitter`], so that ten thousand agents
//!    that lost the same server do not reconnect at once.
//! 5. A failing server is avoided with exponential backoff. While all servers are avoided, the agent dials rarely, and keeps a
//!    connection to a server that rejects heartbeats, because that server may recover at any moment.
//! 6. A server whose connection broke is the last choice for some minutes. Then the agent fails back to it, so that the load
//!    evens out after a rolling restart.

use std::time::Duration;

use evenkeel_shared::backoff;
use http::Uri;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// The minimum delay before failing back to a lost server, in multiples of the reconnect jitter. The maximum is ten times that.
const MIN_FAILBACK_FACTOR: u32 = 12;
/// The maximum time for which a failing server is avoided, in multiples of the reconnect jitter. The backoff starts at one, and
/// is reset for a server that was in use for longer than this.
const MAX_AVOID_FACTOR: u32 = 12;
/// The maximum delay between dials while all servers are failing, in multiples of the reconnect jitter.
const MAX_REDIAL_FACTOR: u32 = 4;

/// The configured control plane servers.
#[derive(Clone, Debug)]
pub struct Servers {
    /// The URLs from `--server`. There is at least one.
    pub primary: Vec<Uri>,
    /// The URLs that are used while every primary server is avoided after a failure.
    pub fallback: Vec<Uri>,
    /// The cluster name, which determines the agent's order of the servers.
    pub cluster: String,
    /// The time window over which agents that lose a server reconnect.
    pub reconnect_jitter: Duration,
    pub proxy: Option<evenkeel_program::dial::Proxy>,
}

/// The reason for leaving a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverReason {
    /// An established connection was closed.
    ConnectionLost,
    /// No connection could be established.
    Unreachable,
    /// The server rejects heartbeats or does not respond to them.
    HeartbeatFailed,
}

#[derive(Debug)]
struct Candidate {
    uri: Uri,
    /// The time until which the server is the last choice, after its connection broke.
    lost_until: Option<Instant>,
    /// The end of the backoff after a failure.
    avoided_until: Option<Instant>,
    failures: u32,
}

impl Candidate {
    fn is_avoided(&self, now: Instant) -> bool {
        self.avoided_until.is_some_and(|until| until > now)
    }

    /// Avoids the server for an exponentially growing time.
    fn avoid(&mut self, reconnect_jitter: Duration, now: Instant, random: f64) {
        let delay = backoff::exponential(
            reconnect_jitter,
            reconnect_jitter * MAX_AVOID_FACTOR,
            self.failures,
        );
        self.failures = self.failures.saturating_add(1);
        self.avoided_until = Some(now + delay.mul_f64(0.5 + random / 2.0));
    }

    /// Returns `lost_until` if it is in the future. `None` sorts first, so servers without a recent loss are preferred.
    fn lost(&self, now: Instant) -> Option<Instant> {
        self.lost_until.filter(|until| *until > now)
    }
}

/// The state of one agent's server selection, which follows the rules of this [module](self).
#[derive(Debug)]
pub struct EndpointSelector {
    candidates: Vec<Candidate>,
    pub(super) reconnect_jitter: Duration,
    current: usize,
    /// The time at which the current server was selected.
    since: Instant,
}

impl EndpointSelector {
    pub fn new(servers: &Servers, now: Instant) -> Self {
        let in_order = |uris: &[Uri]| {
            let mut uris = uris.to_vec();
            uris.sort_by_cached_key(|uri| Sha256::digest(format!("{} {uri}", servers.cluster)));
            uris
        };
        let uris = in_order(&servers.primary)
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
            reconnect_jitter: servers.reconnect_jitter,
            current: 0,
            since: now,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.candidates.len()
    }

    /// Returns the server in use.
    pub fn current(&self) -> &Uri {
        &self.candidates[self.current].uri
    }

    /// Leaves the current server, and returns the delay before dialling the next one, which may be the same. Returns `None` if
    /// the agent should stay connected. `random` is between 0 and 1.
    pub fn leave(&mut self, why: FailoverReason, now: Instant, random: f64) -> Option<Duration> {
        let reconnect_jitter = self.reconnect_jitter;
        let other = (0..self.candidates.len())
            .filter(|at| *at != self.current && !self.candidates[*at].is_avoided(now))
            .min_by_key(|at| self.candidates[*at].lost(now));
        let served = now.saturating_duration_since(self.since);
        let left = &mut self.candidates[self.current];
        let delay = match (why, other) {
            (FailoverReason::HeartbeatFailed, None) => return None,
            (FailoverReason::ConnectionLost, _) => {
                let back = f64::from(MIN_FAILBACK_FACTOR) * (1.0 + 9.0 * random);
                left.lost_until = Some(now + reconnect_jitter.mul_f64(back));
                reconnect_jitter.mul_f64(random)
            }
            (FailoverReason::Unreachable | FailoverReason::HeartbeatFailed, _) => {
                if served > reconnect_jitter * MAX_AVOID_FACTOR {
                    left.failures = 0;
                }
                left.avoid(reconnect_jitter, now, random);
                Duration::ZERO
            }
        };
        self.since = now;
        if let Some(other) = other {
            self.current = other;
            return Some(delay);
        }
        if why == FailoverReason::ConnectionLost {
            return Some(delay);
        }
        let until = |at: &usize| self.candidates[*at].avoided_until.unwrap_or(now);
        self.current = (0..self.candidates.len())
            .min_by_key(until)
            .unwrap_or_default();
        let delay = until(&self.current).saturating_duration_since(now);
        Some(
            delay
                .min(reconnect_jitter * MAX_REDIAL_FACTOR)
                .mul_f64(0.5 + random / 2.0),
        )
    }

    /// Returns a server that is preferred over the current one and may be tried again.
    pub fn failback_candidate(&self, now: Instant) -> Option<(usize, Uri)> {
        let before = self.candidates[..self.current].iter().enumerate();
        before
            .filter(|(_, candidate)| !candidate.is_avoided(now) && candidate.lost(now).is_none())
            .map(|(at, candidate)| (at, candidate.uri.clone()))
            .next()
    }

    /// Records the probe of a [`failback_candidate`](Self::failback_candidate): selects it, or extends its backoff.
    pub fn record_failback(&mut self, at: usize, is_ready: bool, now: Instant) {
        if is_ready {
            self.current = at;
            self.since = now;
        } else {
            self.candidates[at].avoid(self.reconnect_jitter, now, 1.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECONNECT_JITTER: Duration = Duration::from_secs(5);

    fn selector(cluster: &str, primary: &[&str], fallback: &[&str]) -> EndpointSelector {
        let uris = |names: &[&str]| {
            let uri = |name: &&str| format!("https://{name}:6443").parse().unwrap();
            names.iter().map(uri).collect()
        };
        let servers = Servers {
            primary: uris(primary),
            fallback: uris(fallback),
            cluster: cluster.to_owned(),
            reconnect_jitter: RECONNECT_JITTER,
            proxy: None,
        };
        EndpointSelector::new(&servers, Instant::now())
    }

    fn name(selector: &EndpointSelector) -> String {
        selector.current().host().unwrap_or_default().to_owned()
    }

    fn agents_per_server(fleet: &[EndpointSelector]) -> [usize; 3] {
        ["a", "b", "c"].map(|server| {
            fleet
                .iter()
                .filter(|selector| name(selector) == server)
                .count()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn ten_thousand_agents_spread_evenly_and_fail_over_gradually() {
        let mut fleet: Vec<_> = (0..10_000)
            .map(|n| selector(&format!("m{n}"), &["a", "b", "c"], &[]))
            .collect();
        assert!(
            agents_per_server(&fleet)
                .iter()
                .all(|share| (3_100..3_600).contains(share)),
            "{:?}",
            agents_per_server(&fleet)
        );
        let now = Instant::now();
        let mut dials = [0; 50];
        for choice in fleet.iter_mut().filter(|choice| name(choice) == "a") {
            let wait = choice.leave(
                FailoverReason::ConnectionLost,
                now,
                rand::random_range(0.0..1.0),
            );
            let wait = wait.expect("the agent leaves a lost server");
            let tenth = usize::try_from(wait.as_millis() / 100).unwrap();
            dials[tenth] += 1;
        }
        // 3,300 dials in 5 s average 66 per 100 ms.
        assert!(dials.iter().all(|dials| *dials < 120), "{dials:?}");
        let [a, b, c] = agents_per_server(&fleet);
        assert_eq!(a, 0);
        assert!(b.abs_diff(c) < 500, "{b} {c}");

        // The server recovers, and its agents fail back gradually.
        let mut returned = Vec::new();
        for minute in 1..=10 {
            let now = now + Duration::from_mins(minute) + RECONNECT_JITTER;
            let mut moved = 0;
            for choice in &mut fleet {
                if let Some((at, _)) = choice.failback_candidate(now) {
                    choice.record_failback(at, true, now);
                    moved += 1;
                }
            }
            returned.push(moved);
        }
        assert!(returned.iter().all(|moved| *moved < 700), "{returned:?}");
        assert!(
            agents_per_server(&fleet).iter().all(|share| *share > 3_100),
            "{:?}",
            agents_per_server(&fleet)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_fallback_is_used_only_when_all_primaries_fail() {
        let now = Instant::now();
        for cluster in ["m1", "m2", "m3", "m4", "m5"] {
            let mut choice = selector(cluster, &["a", "b"], &["far"]);
            assert_ne!(name(&choice), "far");
            let wait = choice.leave(FailoverReason::Unreachable, now, 0.5);
            assert_eq!(wait, Some(Duration::ZERO));
            assert_ne!(name(&choice), "far");
            choice.leave(FailoverReason::Unreachable, now, 0.5);
            assert_eq!(name(&choice), "far");
            assert!(choice.failback_candidate(now).is_none());
            let (at, _) = choice
                .failback_candidate(now + RECONNECT_JITTER)
                .expect("a primary server");
            choice.record_failback(at, true, now + RECONNECT_JITTER);
            assert_ne!(name(&choice), "far");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dials_are_rare_but_bounded_while_all_servers_fail() {
        for why in [FailoverReason::Unreachable, FailoverReason::HeartbeatFailed] {
            let mut now = Instant::now();
            let end = now + Duration::from_mins(30);
            let mut choice = selector("m1", &["a", "b", "c"], &[]);
            let mut dials = 0;
            while now < end {
                let random = rand::random_range(0.0..1.0);
                // An agent whose heartbeat is rejected and that has no other server retries on the same connection.
                let wait = choice.leave(why, now, random);
                assert!(wait.is_none_or(|wait| wait <= RECONNECT_JITTER * MAX_REDIAL_FACTOR));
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
        let mut choice = selector("m1", &["a", "b", "c"], &[]);
        let mut last = name(&choice);
        for _ in 0..9 {
            now += Duration::from_secs(8);
            let wait = choice.leave(FailoverReason::ConnectionLost, now, 0.5);
            assert_eq!(wait, Some(RECONNECT_JITTER / 2));
            assert_ne!(name(&choice), last);
            last = name(&choice);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_server_is_redialled() {
        let now = Instant::now();
        let mut choice = selector("m1", &["a"], &[]);
        for random in [0.0, 0.3, 0.99] {
            let wait = choice.leave(FailoverReason::ConnectionLost, now, random);
            assert_eq!(wait, Some(RECONNECT_JITTER.mul_f64(random)));
            assert_eq!(name(&choice), "a");
        }
        assert!(
            choice
                .failback_candidate(now + RECONNECT_JITTER * 1000)
                .is_none()
        );
        assert_eq!(
            choice.leave(FailoverReason::HeartbeatFailed, now, 0.5),
            None
        );
    }
}
