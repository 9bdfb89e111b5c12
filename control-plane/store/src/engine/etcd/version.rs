//! Refuses an etcd that can lose a deletion.
//!
//! Older versions drop a deletion from a watch if they are compacted at exactly its revision. The replicas never do that, so such a
//! version is safe while the compaction is left to them.

use super::{client::Client, proto};
use crate::engine::EngineError;

fn is_supported(version: &str) -> bool {
    let mut parts = version.split(['.', '-']).map(str::parse::<u32>);
    match (parts.next(), parts.next(), parts.next()) {
        (Some(Ok(3)), Some(Ok(minor)), Some(Ok(patch))) => {
            (minor == 4 && patch >= 36) || (minor, patch) >= (5, 18)
        }
        _ => true,
    }
}

/// Asks one member for its version. Some versions tell only root, and those are supported.
pub(super) async fn check(client: &Client) -> Result<(), EngineError> {
    if let Ok(proto::StatusResponse { version }) = client.call(proto::STATUS, ()).await
        && !is_supported(&version)
    {
        return Err(EngineError::failed(format!(
            "version {version} can lose a deletion when something else compacts it: upgrade it to 3.4.36, 3.5.18 or later, or \
             leave the compaction to the control plane and remove --etcd-compaction=off"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn versions_with_the_watch_fault_are_not_supported() {
        let versions = [
            "3.3.99",
            "3.4.35",
            "3.4.36",
            "3.5.17",
            "3.5.18",
            "3.6.0-rc.1",
            "4.0.0",
        ];
        assert_eq!(
            versions.map(super::is_supported),
            [false, false, true, false, true, true, true]
        );
    }
}
