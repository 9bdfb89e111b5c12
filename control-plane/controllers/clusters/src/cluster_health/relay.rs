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
use evenkeel_control_plane_common::clock::Stopwatch;
use evenkeel_store::Store;
use tokio::time::MissedTickBehavior;

use super::{
    evaluate::MonitorConfig, heartbeats::Heartbeats, isolation::Isolation, tracker::Monotonic,
};

const AGENTS: &str = "agents/";
/// The prefix of the notice that every standby replica publishes.
pub const BEAT: &str = "beat/";

/// Returns a name that is unique across replicas and restarts. Host names are not used, because machines may share one.
pub fn replica_name() -> Arc<str> {
    uuid::Uuid::new_v4().simple().to_string().into()
}

/// The relay's period and heartbeat age thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayTiming {
    pub period: Duration,
    /// A cluster with a heartbeat up to this old is omitted from the beat notice, and the leader assumes exactly this age.
    usual_age: Duration,
    /// A cluster with an older heartbeat has moved to another replica or stopped, and is dropped from the list.
    max_age: Duration,
}

impl RelayTiming {
    /// Derives the timing from the grace period. An agent sends four heartbeats in it, and `usual_age + period` is far less.
    pub fn of(config: &MonitorConfig) -> Self {
        Self {
            period: config.grace / 8,
            usual_age: config.grace * 3 / 10,
            max_age: config.grace * 2,
        }
    }
}

/// The last heartbeat of each cluster that is connected to this replica.
#[derive(Debug, Default)]
struct LocalHeartbeats(BTreeMap<Arc<str>, Monotonic>);

impl LocalHeartbeats {
    fn merge(
        &mut self,
        last_seen: HashMap<Arc<str>, Monotonic>,
        now: Monotonic,
        timing: &RelayTiming,
    ) {
        self.0.extend(last_seen);
        self.0
            .retain(|_, at| now.saturating_sub(*at) <= timing.max_age);
    }

    fn agents_notice(&self) -> String {
        let mut text = String::new();
        for cluster in self.0.keys() {
            text.push_str(cluster);
            text.push('\n');
        }
        text
    }

    fn beat_notice(&self, count: u64, now: Monotonic, timing: &RelayTiming) -> String {
        let mut text = format!("{count}\n");
        for (cluster, at) in &self.0 {
            let age = now.saturating_sub(*at);
            if age > timing.usual_age {
                // Writing to a `String` cannot fail.
                let _ = writeln!(text, "{cluster} {}", age.as_millis());
            }
        }
        text
    }
}

/// Publishes this replica's heartbeats for the leader until the future is dropped.
pub async fn relay_heartbeats(
    store: &Store,
    replica: &str,
    heartbeats: &Heartbeats,
    isolation: &Isolation,
    stopwatch: Stopwatch,
    timing: RelayTiming,
) {
    let (agents, beat) = (format!("{AGENTS}{replica}"), format!("{BEAT}{replica}"));
    let mut last_seen = LocalHeartbeats::default();
    let mut ticks = tokio::time::interval(timing.period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for count in 0..u64::MAX {
        ticks.tick().await;
        let now = stopwatch.read();
        last_seen.merge(heartbeats.take(), now, &timing);
        let update = last_seen.agents_notice();
        let published = store.notices();
        let is_published = published
            .iter()
            .any(|(name, notice)| **name == *agents && *notice == update);
        let update = if is_published {
            Ok(())
        } else {
            store.post(&agents, update.into()).await
        };
        let update = match update {
            Ok(()) => {
                store
                    .post(&beat, last_seen.beat_notice(count, now, &timing).into())
                    .await
            }
            failed => failed,
        };
        // The leader extends the grace period of a replica's agents if that replica has published before.
        let is_known = published.iter().any(|(name, _)| **name == *beat);
        isolation.set_relay_failed(update.is_err() && !is_known);
        if let Err(error) = update {
            tracing::warn!(%error, "failed to relay heartbeats to the leader");
        }
    }
}

/// The leader's record of the notices that it has read from the other replicas.
#[derive(Debug, Default)]
pub(crate) struct RelayedHeartbeats(HashMap<Arc<str>, Replica>);

#[derive(Debug, Default)]
struct Replica {
    beat: Bytes,
    agents: Bytes,
    /// When the leader last saw the beat notice change.
    updated_at: Monotonic,
}

impl RelayedHeartbeats {
    /// Returns the heartbeats that other replicas have relayed since the last call. The clusters of a replica that is gone get a
    /// heartbeat at `now`, so their agents have time to reconnect. So do those of a replica whose notices stall because etcd
    /// renews its lease but rejects its writes. Notices that `own` published before it became leader are ignored.
    pub(crate) fn take(
        &mut self,
        own: &str,
        notices: &[(Arc<str>, Bytes)],
        now: Monotonic,
        timing: &RelayTiming,
    ) -> Vec<(Arc<str>, Monotonic)> {
        let mut last_seen = Vec::new();
        let mut present = HashSet::new();
        let agents: HashMap<&str, &Bytes> = notices
            .iter()
            .filter_map(|(name, notice)| Some((name.strip_prefix(AGENTS)?, notice)))
            .collect();
        for (name, beat) in notices {
            let Some(name) = name.strip_prefix(BEAT).filter(|name| *name != own) else {
                continue;
            };
            present.insert(name);
            let replica = self.0.entry(name.into()).or_default();
            if replica.beat == *beat {
                if now.saturating_sub(replica.updated_at) > timing.period * 3 {
                    last_seen
                        .extend(lines(&replica.agents).map(|cluster| (Arc::from(cluster), now)));
                }
                continue;
            }
            replica.updated_at = now;
            replica.beat = beat.clone();
            replica.agents = agents.get(name).copied().cloned().unwrap_or_default();
            let ages = heartbeat_ages(beat);
            last_seen.extend(lines(&replica.agents).map(|cluster| {
                let age = ages.get(cluster).copied().unwrap_or(timing.usual_age);
                (Arc::from(cluster), now.saturating_sub(age))
            }));
        }
        self.0.retain(|name, replica| {
            let stays = present.contains(&**name);
            if !stays {
                last_seen.extend(lines(&replica.agents).map(|cluster| (Arc::from(cluster), now)));
            }
            stays
        });
        last_seen
    }
}

fn lines(text: &Bytes) -> impl Iterator<Item = &str> {
    std::str::from_utf8(text).unwrap_or_default().lines()
}

fn heartbeat_ages(beat: &Bytes) -> HashMap<&str, Duration> {
    lines(beat)
        .filter_map(|line| {
            let (cluster, age) = line.split_once(' ')?;
            Some((cluster, Duration::from_millis(age.parse().ok()?)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn timing() -> RelayTiming {
        RelayTiming::of(&MonitorConfig::default())
    }

    /// Returns the notices that a replica publishes at `now`.
    fn notices(last_seen: &LocalHeartbeats, count: u64, now: Monotonic) -> Vec<(Arc<str>, Bytes)> {
        vec![
            ("agents/r1".into(), last_seen.agents_notice().into()),
            (
                "beat/r1".into(),
                last_seen.beat_notice(count, now, &timing()).into(),
            ),
        ]
    }

    #[test]
    fn recent_heartbeats_are_omitted_from_the_beat_notice() {
        let mut last_seen = LocalHeartbeats::default();
        let many = (0..10_000).map(|n| (Arc::from(format!("m{n}")), s(100)));
        last_seen.merge(many.collect(), s(105), &timing());
        assert_eq!(last_seen.beat_notice(7, s(105), &timing()), "7\n");
        last_seen.merge([(Arc::from("late"), s(90))].into(), s(105), &timing());
        assert_eq!(
            last_seen.beat_notice(8, s(105), &timing()),
            "8\nlate 15000\n"
        );
        last_seen.merge(HashMap::new(), s(181), &timing());
        assert!(last_seen.agents_notice().is_empty());
    }

    #[test]
    fn old_heartbeats_are_exact_and_a_lost_replica_extends_the_grace() {
        let mut last_seen = LocalHeartbeats::default();
        let times = [("a", s(100)), ("b", s(80))];
        last_seen.merge(
            times.map(|(name, at)| (Arc::from(name), at)).into(),
            s(102),
            &timing(),
        );
        let mut relayed = RelayedHeartbeats::default();
        let first = notices(&last_seen, 1, s(102));
        // The leader has a different monotonic clock.
        let mut taken = relayed.take("me", &first, s(1000), &timing());
        taken.sort();
        assert_eq!(
            taken,
            [("a".into(), s(988)), ("b".into(), s(978))],
            "a gets the usual age, b its exact age"
        );
        assert!(
            relayed.take("me", &first, s(1001), &timing()).is_empty(),
            "no new notice"
        );
        let mut taken = relayed.take("me", &[], s(1005), &timing());
        taken.sort();
        assert_eq!(taken, [("a".into(), s(1005)), ("b".into(), s(1005))]);
        assert!(
            relayed.take("me", &[], s(1006), &timing()).is_empty(),
            "once"
        );
    }

    /// Notices stall while etcd is out of space. The clusters of other replicas must not become Unknown when etcd recovers.
    #[test]
    fn a_replica_that_cannot_write_makes_no_cluster_overdue() {
        let mut last_seen = LocalHeartbeats::default();
        last_seen.merge([(Arc::from("a"), s(100))].into(), s(101), &timing());
        let mut relayed = RelayedHeartbeats::default();
        let published = notices(&last_seen, 1, s(101));
        relayed.take("me", &published, s(101), &timing());
        assert!(relayed.take("me", &published, s(110), &timing()).is_empty());
        for now in [s(117), s(200), s(500)] {
            assert_eq!(
                relayed.take("me", &published, now, &timing()),
                [("a".into(), now)]
            );
        }
        last_seen.merge(HashMap::new(), s(502), &timing());
        let next = notices(&last_seen, 2, s(502));
        assert!(relayed.take("me", &next, s(502), &timing()).is_empty());
    }

    /// Otherwise the stale notices from its time as a follower would keep its clusters alive forever.
    #[test]
    fn the_leader_ignores_its_own_notices() {
        let mut last_seen = LocalHeartbeats::default();
        last_seen.merge([(Arc::from("a"), s(100))].into(), s(101), &timing());
        let published = notices(&last_seen, 1, s(101));
        let mut relayed = RelayedHeartbeats::default();
        for now in [s(101), s(200)] {
            assert!(relayed.take("r1", &published, now, &timing()).is_empty());
        }
        assert_eq!(relayed.take("r2", &published, s(200), &timing()).len(), 1);
    }

    /// Replicas with the same name would overwrite each other's notices, and the clusters of followers would become Unknown.
    #[test]
    fn no_two_replicas_have_the_same_name() {
        assert_ne!(replica_name(), replica_name());
    }

    #[test]
    fn relay_delay_stays_within_the_grace_period() {
        let (config, relay_timing) = (MonitorConfig::default(), timing());
        // The worst case is a heartbeat of the usual age and one missed notice.
        assert!(relay_timing.usual_age + relay_timing.period * 2 + config.period < config.grace);
        // An agent renews every 10 s by default.
        assert!(relay_timing.usual_age > s(10));
    }

    #[test]
    fn malformed_notices_are_skipped() {
        let notices = vec![
            ("beat/r1".into(), Bytes::from_static(b"\xff\xfe")),
            ("beat/r2".into(), Bytes::from_static(b"1\nx y\n")),
            ("agents/r2".into(), Bytes::from_static(b"x\n")),
            ("else".into(), Bytes::new()),
        ];
        let taken = RelayedHeartbeats::default().take("me", &notices, s(100), &timing());
        assert_eq!(taken, [("x".into(), s(88))]);
    }
}
