//! Gives the store the certificates for etcd again when their files change.

use std::time::Duration;

use evenkeel_store::engine::etcd::{EtcdOptions, TlsRenewal};

use super::periodic;
use crate::config::storage::EtcdTlsFiles;

const PERIOD: Duration = Duration::from_secs(10);

/// Follows the files until the store is dropped. `options` has their content at the start.
pub(super) async fn reload(files: EtcdTlsFiles, mut options: EtcdOptions, renewal: TlsRenewal) {
    let mut step = || {
        let mut next = options.clone();
        files
            .read_into(&mut next)
            .map_err(|error| error.to_string())?;
        if (&next.ca, &next.identity) != (&options.ca, &options.identity) {
            renewal.renew(&next).map_err(|error| error.to_string())?;
            tracing::info!("the certificates for etcd were reloaded");
            options = next;
        }
        Ok(())
    };
    let reloading = periodic::repeat("reload the certificates for etcd", PERIOD, || {
        std::future::ready(step())
    });
    tokio::select! {
        () = reloading => {}
        () = renewal.closed() => {}
    }
}
