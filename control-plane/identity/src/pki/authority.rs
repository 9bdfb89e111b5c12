//! The CA that signs, together with the further CAs whose client certificates are accepted.

use std::{path::Path, sync::Arc};

use jiff::Timestamp;
use rustls::pki_types::CertificateDer;

use super::{
    CaFiles, CertificateAuthority, PkiError, ca::certificate_pem, ca_files::StoredCa, files,
    inspect::is_signed_by,
};

/// The trust of a control plane at one time.
#[derive(Debug)]
pub struct Authority {
    pub ca: Arc<CertificateAuthority>,
    /// The CA before a rotation until it is retired, or those of `--extra-ca-cert`.
    pub others: Vec<CertificateDer<'static>>,
    /// See [`StoredCa::cross`].
    pub(super) cross: Vec<CertificateDer<'static>>,
    /// Whether other CAs were trusted earlier in this process.
    pub(super) is_successor: bool,
}

impl Authority {
    /// Loads the operator's CA, or else the one in `directory`, which is generated if it is missing.
    pub(super) fn open(
        operator: Option<&CaFiles>,
        directory: &Path,
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let (ca, others, cross) = if let Some(paths) = operator {
            let others = paths
                .extra
                .as_ref()
                .map(|path| files::certificates(path, &files::read(path)?));
            (
                CertificateAuthority::load(&paths.certificate, &paths.key, now)?,
                others.transpose()?.unwrap_or_default(),
                Vec::new(),
            )
        } else {
            let ca = CertificateAuthority::open_or_create(directory, now)?;
            let (previous, cross) =
                StoredCa::read(directory)?.map_or_default(|stored| (stored.previous, stored.cross));
            (ca, Vec::from_iter(previous), cross)
        };
        Ok(Self {
            others: others
                .into_iter()
                .filter(|der| **der != **ca.certificate())
                .map(CertificateDer::from)
                .collect(),
            cross: cross.into_iter().map(CertificateDer::from).collect(),
            ca: Arc::new(ca),
            is_successor: false,
        })
    }

    /// Returns the trusted CAs, starting with the one that signs.
    pub fn trusted(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        std::iter::once(self.ca.certificate()).chain(&self.others)
    }

    /// Returns the trusted CAs in PEM.
    pub(crate) fn bundle(&self) -> String {
        self.trusted()
            .map(|certificate| certificate_pem(certificate))
            .collect()
    }

    /// Returns whether agents that know `earlier` can go on: the key that signs is the same, or both signers are trusted on both sides.
    pub(super) fn follows(&self, earlier: &Self) -> bool {
        let trusts =
            |one: &Self, other: &Self| one.trusted().any(|ca| ca == other.ca.certificate());
        self.ca.pin() == earlier.ca.pin() || (trusts(self, earlier) && trusts(earlier, self))
    }

    /// Returns whether there is or was another CA.
    pub(crate) fn is_rotated(&self) -> bool {
        !self.others.is_empty() || !self.cross.is_empty()
    }

    /// Returns whether a client certificate that a TLS handshake once verified is from a CA that has not been retired since.
    pub(crate) fn still_trusts(&self, der: &[u8]) -> bool {
        (self.cross.is_empty() && !self.is_successor)
            || self.trusted().any(|ca| is_signed_by(der, ca))
    }
}
