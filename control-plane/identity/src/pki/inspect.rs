//! Reads facts from certificates in DER.

use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, X509Certificate};

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(X509Certificate::from_der(der).ok()?.1)
}

pub fn not_after(der: &[u8]) -> Option<Timestamp> {
    Timestamp::from_second(parse(der)?.validity().not_after.timestamp()).ok()
}

/// Returns the ID by which a certificate is revoked, and its expiry. The ID is a digest of the signed part only, because anyone
/// can turn an ECDSA signature into another valid one.
pub fn certificate_id(der: &[u8]) -> Option<(String, Timestamp)> {
    let digest = Sha256::digest(parse(der)?.tbs_certificate.as_ref());
    Some((hex::encode(digest), not_after(der)?))
}

/// Returns whether the key of `ca` has signed a certificate.
pub(crate) fn is_signed_by(der: &[u8], ca: &[u8]) -> bool {
    let both = parse(der).zip(parse(ca));
    both.is_some_and(|(certificate, ca)| {
        certificate.verify_signature(Some(ca.public_key())).is_ok()
    })
}
