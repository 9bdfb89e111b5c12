//! Relays heartbeats to the leader. A Lease renewal stays in the memory of the replica that served it, but only the leader
//! evaluates cluster health. Each other replica therefore publishes two notices through the store:
//!
//! - `agents/REPLICA` lists the clusters with a recent heartbeat, one per line. It is written when the list changes.
//! - `beat/REPLICA` holds a counter that increases every period, followed by the few clusters whose heartbeat is older than
//!   usual, each with its age in milliseconds.
//!
//! Heartbeats thus cost one small write per period and replica, whatever the number of agents.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Write as _,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use evenkeel_store::Store;
use tokio::time::MissedTickBehavior;

use super::{evaluate::Knobs, heartbeats::Hearing, isolation::Isolation, tracker::Monotonic};
use crate::clock::Stopwatch;

const AGENTS: &str = "agents/";
const BEAT: &str = "beat/";

/// Returns a name that is unique across replicas and restarts. Host names are not used, because machines may share one.
pub fn replica_name() -> Arc<str> {
    uuid::Uuid::new_v4().simple().to_string().into()
}

/// The relay's period and heartbeat age thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    pub period: Duration,
    /// A cluster with a heartbeat up to this old is omitted from the beat notice, and the leader assumes exactly this age.
    usual: Duration,
    /// A cluster with an older heartbeat has moved to another replica or stopped, and is dropped from the list.
    gone: Duration,
}

impl Pace {
    /// Derives the timing from the grace period. An agent sends four heartbeats in it, and `usual_age + period` is far less.
    pub fn of(knobs: &Knobs) -> Self {
        Self {
            period: knobs.grace / 8,
            usual: knobs.grace * 3 / 10,
            gone: knobs.grace * 2,
        }
    }
}

/// The last heartbeat of each cluster that is connected to this replica.
#[derive(Debug, Default)]
struct Heard(BTreeMap<Arc<str>, Monotonic>);

impl Heard {
    fn take(&mut self, heard: HashMap<Arc<str>, Monotonic>, now: Monotonic, pace: &Pace) {
        self.0.extend(heard);
        self.0.retain(|_, at| now.saturating_sub(*at) <= pace.gone);
    }

    fn agents(&self) -> String {
        let mut text = String::new();
        for cluster in self.0.keys() {
            text.push_str(cluster);
            text.push('\n');
        }
        text
    }

    fn beat(&self, count: u64, now: Monotonic, pace: &Pace) -> String {
        let mut text = format!("{count}\n");
        for (cluster, at) in &self.0 {
            let silence = now.saturating_sub(*at);
            if silence > pace.usual {
                // Writing to a `String` cannot fail.
                let _ = writeln!(text, "{cluster} {}", silence.as_millis());
            }
        }
        text
    }
}

/// Publishes this replica's heartbeats for the leader until the future is dropped.
pub async fn tell(
    store: &Store,
    replica: &str,
    hearing: &Hearing,
    isolation: &Isolation,
    stopwatch: Stopwatch,
    pace: Pace,
) {
    let (agents, beat) = (format!("{AGENTS}{replica}"), format!("{BEAT}{replica}"));
    let mut heard = Heard::default();
    let mut ticks = tokio::time::interval(pace.period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for count in 0.. {
        ticks.tick().await;
        let now = stopwatch.read();
        heard.take(hearing.take(), now, &pace);
        let told = heard.agents();
        let standing = store.notices();
        let is_told = standing
            .iter()
            .any(|(name, notice)| **name == *agents && *notice == told);
        let told = if is_told {
            Ok(())
        } else {
            store.post(&agents, told.into()).await
        };
        let told = match told {
            Ok(()) => {
                store
                    .post(&beat, heard.beat(count, now, &pace).into())
                    .await
            }
            failed => failed,
        };
        // The leader extends the grace period of a replica's agents if that replica has published before.
        let is_known = standing.iter().any(|(name, _)| **name == *beat);
        isolation.set_mute(told.is_err() && !is_known);
        if let Err(error) = told {
            tracing::warn!(%error, "failed to relay heartbeats to the leader");
        }
    }
}

/// The leader's record of the notices that it has read from the other replicas.
#[derive(Debug, Default)]
pub struct Relayed(HashMap<Arc<str>, Replica>);

#[derive(Debug, Default)]
struct Replica {
    beat: Bytes,
    agents: Bytes,
    /// When the leader last saw the beat notice change.
    told: Monotonic,
}

impl Relayed {
    /// Returns the heartbeats that other replicas have relayed since the last call. The clusters of a replica that is gone get a
    /// heartbeat at `now`, so their agents have time to reconnect. So do those of a replica whose notices stall because etcd
    /// renews its lease but rejects its writes. Notices that `own` published before it became leader are ignored.
    pub fn take(
        &mut self,
        own: &str,
        notices: &[(Arc<str>, Bytes)],
        now: Monotonic,
        pace: &Pace,
    ) -> Vec<(Arc<str>, Monotonic)> {
        let mut heard = Vec::new();
        let mut there = HashSet::new();
        let agents: HashMap<&str, &Bytes> = notices
            .iter()
            .filter_map(|(name, notice)| Some((name.strip_prefix(AGENTS)?, notice)))
            .collect();
        for (name, beat) in notices {
            let Some(name) = name.strip_prefix(BEAT).filter(|name| *name != own) else {
                continue;
            };
            there.insert(name);
            let replica = self.0.entry(name.into()).or_default();
            if replica.beat == *beat {
                if now.saturating_sub(replica.told) > pace.period * 3 {
                    heard.extend(lines(&replica.agents).map(|cluster| (Arc::from(cluster), now)));
                }
                continue;
            }
            replica.told = now;
            replica.beat = beat.clone();
            replica.agents = agents.get(name).copied().cloned().unwrap_or_default();
            let silent = silences(beat);
            heard.extend(lines(&replica.agents).map(|cluster| {
                let silence = silent.get(cluster).copied().unwrap_or(pace.usual);
                (Arc::from(cluster), now.saturating_sub(silence))
            }));
        }
        self.0.retain(|name, replica| {
            let stays = there.contains(&**name);
            if !stays {
                heard.extend(lines(&replica.agents).map(|cluster| (Arc::from(cluster), now)));
            }
            stays
        });
        heard
    }
}

fn lines(text: &Bytes) -> impl Iterator<Item = &str> {
    std::str::from_utf8(text).unwrap_or_default().lines()
}

fn silences(beat: &Bytes) -> HashMap<&str, Duration> {
    lines(beat)
        .filter_map(|line| {
            let (cluster, silence) = line.split_once(' ')?;
            Some((cluster, Duration::from_millis(silence.parse().ok()?)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn pace() -> Pace {
        Pace::of(&Knobs::default())
    }

    /// Returns the notices that a replica publishes at `now`.
    fn notices(heard: &Heard, count: u64, now: Monotonic) -> Vec<(Arc<str>, Bytes)> {
        vec![
            ("agents/r1".into(), heard.agents().into()),
            ("beat/r1".into(), heard.beat(count, now, &pace()).into()),
        ]
    }

    #[test]
    fn who_is_heard_as_usual_costs_nothing_in_a_beat() {
        let mut heard = Heard::default();
        let many = (0..10_000).map(|n| (Arc::from(format!("m{n}")), s(100)));
        heard.take(many.collect(), s(105), &pace());
        assert_eq!(heard.beat(7, s(105), &pace()), "7\n");
        heard.take([(Arc::from("late"), s(90))].into(), s(105), &pace());
        assert_eq!(heard.beat(8, s(105), &pace()), "8\nlate 15000\n");
        heard.take(HashMap::new(), s(181), &pace());
        assert!(heard.agents().is_empty());
    }

    #[test]
    fn silence_is_told_exactly_and_a_lost_replica_gives_time() {
        let mut heard = Heard::default();
        let times = [("a", s(100)), ("b", s(80))];
        heard.take(
            times.map(|(name, at)| (Arc::from(name), at)).into(),
            s(102),
            &pace(),
        );
        let mut relayed = Relayed::default();
        let first = notices(&heard, 1, s(102));
        // The leader has a different monotonic clock.
        let mut taken = relayed.take("me", &first, s(1000), &pace());
        taken.sort();
        assert_eq!(
            taken,
            [("a".into(), s(988)), ("b".into(), s(978))],
            "a gets the usual age, b its exact age"
        );
        assert!(
            relayed.take("me", &first, s(1001), &pace()).is_empty(),
            "no new notice"
        );
        let mut taken = relayed.take("me", &[], s(1005), &pace());
        taken.sort();
        assert_eq!(taken, [("a".into(), s(1005)), ("b".into(), s(1005))]);
        assert!(relayed.take("me", &[], s(1006), &pace()).is_empty(), "once");
    }

    /// Notices stall while etcd is out of space. The clusters of other replicas must not become Unknown when etcd recovers.
    #[test]
    fn nobody_is_blamed_for_a_replica_that_cannot_write() {
        let mut heard = Heard::default();
        heard.take([(Arc::from("a"), s(100))].into(), s(101), &pace());
        let mut relayed = Relayed::default();
        let standing = notices(&heard, 1, s(101));
        relayed.take("me", &standing, s(101), &pace());
        assert!(relayed.take("me", &standing, s(110), &pace()).is_empty());
        for now in [s(117), s(200), s(500)] {
            assert_eq!(
                relayed.take("me", &standing, now, &pace()),
                [("a".into(), now)]
            );
        }
        heard.take(HashMap::new(), s(502), &pace());
        let next = notices(&heard, 2, s(502));
        assert!(relayed.take("me", &next, s(502), &pace()).is_empty());
    }

    /// Otherwise the stale notices from its time as a follower would keep its clusters alive forever.
    #[test]
    fn who_leads_does_not_listen_to_itself() {
        let mut heard = Heard::default();
        heard.take([(Arc::from("a"), s(100))].into(), s(101), &pace());
        let standing = notices(&heard, 1, s(101));
        let mut relayed = Relayed::default();
        for now in [s(101), s(200)] {
            assert!(relayed.take("r1", &standing, now, &pace()).is_empty());
        }
        assert_eq!(relayed.take("r2", &standing, s(200), &pace()).len(), 1);
    }

    /// Replicas with the same name would overwrite each other's notices, and the clusters of followers would become Unknown.
    #[test]
    fn no_two_replicas_have_the_same_name() {
        assert_ne!(replica_name(), replica_name());
    }

    #[test]
    fn who_is_heard_elsewhere_is_never_overdue_for_that() {
        let (knobs, pace) = (Knobs::default(), pace());
        // The worst case is a heartbeat of the usual age and one missed notice.
        assert!(pace.usual + pace.period * 2 + knobs.period < knobs.grace);
        // An agent renews every 10 s by default.
        assert!(pace.usual > s(10));
    }

    #[test]
    fn what_cannot_be_read_is_passed_over() {
        let notices = vec![
            ("beat/r1".into(), Bytes::from_static(b"\xff\xfe")),
            ("beat/r2".into(), Bytes::from_static(b"1\nx y\n")),
            ("agents/r2".into(), Bytes::from_static(b"x\n")),
            ("else".into(), Bytes::new()),
        ];
        let taken = Relayed::default().take("me", &notices, s(100), &pace());
        assert_eq!(taken, [("x".into(), s(88))]);
    }
}
