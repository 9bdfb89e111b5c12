//! Follows a rotation of the control plane's CA. The bundle is read over the verified connection, so trust passes from one CA to
//! the next.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{Identity, certificates};

/// Starts a line of the stored bundle that names a CA that it had earlier. PEM parsers skip such lines.
const FORMERLY: &str = "Formerly trusted: ";

fn format_pin(digest: &[u8]) -> String {
    format!("sha256:{}", hex::encode(digest))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    Some(X509Certificate::from_der(certificate).ok()?.1)
}

/// Returns the pins of the certificates in a bundle.
fn pins(bundle: &str) -> BTreeSet<String> {
    let pin = |certificate: &CertificateDer<'_>| {
        Some(format_pin(&Sha256::digest(
            parse(certificate)?.public_key().raw,
        )))
    };
    certificates(bundle)
        .unwrap_or_default()
        .iter()
        .filter_map(pin)
        .collect()
}

fn former_pins(bundle: &str) -> BTreeSet<String> {
    bundle
        .lines()
        .filter_map(|line| line.strip_prefix(FORMERLY))
        .map(str::to_owned)
        .collect()
}

/// Returns whether a bundle has the pinned CA, or has replaced one that had it. `--ca-pin` thus stays valid after a rotation.
pub(crate) fn descends_from(bundle: &str, pin: &[u8; 32]) -> bool {
    let pin = format_pin(pin);
    pins(bundle).contains(&pin) || former_pins(bundle).contains(&pin)
}

/// Returns the bundle to store if `published` differs from `current`. A bundle from `--ca-file` may hold further CAs, and is kept
/// until the control plane rotates its CA.
pub(super) fn updated(current: &str, published: &str) -> Option<String> {
    let (own, theirs, mut former) = (pins(current), pins(published), former_pins(current));
    let is_current = if former.is_empty() {
        theirs.len() == 1 && theirs.is_subset(&own)
    } else {
        own == theirs
    };
    if theirs.is_empty() || is_current {
        return None;
    }
    former.extend(own);
    let header = former
        .iter()
        .fold(String::new(), |text, pin| text + FORMERLY + pin + "\n");
    Some(header + published)
}

/// Returns whether the client certificate was signed by the first CA of `published`, or that cannot be told.
pub(crate) fn has_current_issuer(identity: &Identity, published: &str) -> bool {
    let (chain, bundle) = (
        certificates(&identity.client).unwrap_or_default(),
        certificates(published).unwrap_or_default(),
    );
    let both = chain
        .first()
        .and_then(parse)
        .zip(bundle.first().and_then(parse));
    both.is_none_or(|(client, ca)| client.verify_signature(Some(ca.public_key())).is_ok())
}

#[cfg(test)]
mod tests {
    use rcgen::PublicKeyData as _;

    use super::*;

    fn ca() -> (String, [u8; 32]) {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default()
            .self_signed(&key)
            .unwrap();
        (
            certificate.pem(),
            Sha256::digest(key.subject_public_key_info()).into(),
        )
    }

    #[test]
    fn a_retired_ca_is_no_longer_trusted_but_its_pin_stays_valid() {
        let ((old, old_pin), (new, new_pin), (other, other_pin)) = (ca(), ca(), ca());
        assert_eq!(updated(&old, &old), None);
        assert_eq!(updated(&old, "not PEM"), None);
        assert_eq!(updated(&format!("{old}{other}"), &old), None);
        let both = updated(&old, &format!("{new}{old}")).unwrap();
        assert_eq!(certificates(&both).unwrap().len(), 2);
        assert!(
            updated(&format!("{new}{old}"), &format!("{new}{old}"))
                .is_some_and(|joined| updated(&joined, &new).is_some())
        );
        let retired = updated(&both, &new).unwrap();
        assert_eq!(certificates(&retired).unwrap(), certificates(&new).unwrap());
        assert_eq!(updated(&retired, &new), None);
        assert!(descends_from(&retired, &old_pin) && descends_from(&retired, &new_pin));
        assert!(!descends_from(&retired, &other_pin));
    }
}
