//! The record of the certificates that one data directory's `admin.kubeconfig` has had. A renewal leaves the earlier ones valid,
//! because copies of the file are in use. Deleting the file revokes them all.

use std::{collections::BTreeMap, path::Path};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{PkiError, certificate_id, files};

/// The name of the record in the data directory. It is outside `pki/`, so that a restore of that directory revokes nothing.
pub const FILE_NAME: &str = "admin.issued";

/// Certificates by ID, each with its expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AdminLedger {
    valid: BTreeMap<String, Timestamp>,
    /// The certificates of a kubeconfig that was replaced.
    pub replaced: BTreeMap<String, Timestamp>,
}

impl AdminLedger {
    pub(super) fn read(path: &Path) -> Result<Self, PkiError> {
        let text = files::read_if_exists(path)?.unwrap_or_else(|| "{}".to_owned());
        serde_json::from_str(&text).map_err(|error| PkiError::file(path, error.to_string()))
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), PkiError> {
        let text = serde_json::to_vec_pretty(self)
            .map_err(|error| PkiError::file(path, error.to_string()))?;
        files::write_private(path, &text)
    }

    /// Records the certificate that is in the kubeconfig, and forgets expired ones.
    pub(super) fn record(&mut self, der: &[u8], now: Timestamp) {
        self.valid
            .extend(certificate_id(der).filter(|(id, _)| !self.replaced.contains_key(id)));
        for certificates in [&mut self.valid, &mut self.replaced] {
            certificates.retain(|_, expiry| *expiry >= now);
        }
    }

    pub(super) fn replace_all(&mut self) {
        self.replaced.append(&mut self.valid);
    }
}
