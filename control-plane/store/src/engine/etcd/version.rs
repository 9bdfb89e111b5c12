//! Warns of a version of etcd whose watch can lose a deletion at a compacted revision.

use super::{client::Client, proto};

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
pub(super) async fn check(client: &Client) {
    if let Ok(proto::StatusResponse { version }) = client.call(proto::STATUS, ()).await
        && !is_supported(&version)
    {
        tracing::warn!(
            version,
            "this etcd can lose a deletion in a watch; upgrade it to 3.4.36, 3.5.18 or later"
        );
    }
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
