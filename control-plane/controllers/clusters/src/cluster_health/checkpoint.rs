//! Persists each cluster's last heartbeat time across restarts. The times appear in conditions and events, but decide nothing.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use jiff::Timestamp;

/// The key of the checkpoint in the store's state.
pub const NAME: &str = "liveness/last-heard";

/// Encodes one line per cluster: the Unix time in seconds, a space, and the cluster's name.
pub(crate) fn encode(times: &[(Arc<str>, Timestamp)]) -> Bytes {
    let mut text = String::new();
    for (cluster, last_heartbeat) in times {
        text.push_str(&last_heartbeat.as_second().to_string());
        text.push(' ');
        text.push_str(cluster);
        text.push('\n');
    }
    text.into()
}

/// Decodes a checkpoint, skipping malformed lines.
pub fn decode(text: &[u8]) -> BTreeMap<String, Timestamp> {
    String::from_utf8_lossy(text)
        .lines()
        .filter_map(|line| {
            let (seconds, cluster) = line.split_once(' ')?;
            let last_heartbeat = Timestamp::from_second(seconds.parse().ok()?).ok()?;
            Some((cluster.to_owned(), last_heartbeat))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_round_trips() {
        let last_heartbeat = Timestamp::from_second(1_700_000_000).unwrap();
        let text = encode(&[("a".into(), last_heartbeat), ("b-2".into(), last_heartbeat)]);
        let times = decode(&text);
        assert_eq!(times.len(), 2);
        assert_eq!(times["b-2"], last_heartbeat);
        assert!(decode(b"garbage\n12\n\xff\xfe x\nx y\n").is_empty());
    }
}
