//! Client certificates with any number of groups.

use std::time::Duration;

use jiff::Timestamp;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyUsagePurpose, PublicKeyData};
use yasna::models::ObjectIdentifier;

use super::{CertificateAuthority, PkiError, subject};

const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
const ORGANIZATION: [u64; 4] = [2, 5, 4, 10];
/// The position of the subject in a TBSCertificate.
const SUBJECT: usize = 5;

fn elements(sequence: &[u8]) -> Result<Vec<Vec<u8>>, PkiError> {
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "the method is not general over the reader's lifetimes"
    )]
    yasna::parse_der(sequence, |reader| {
        reader.collect_sequence_of(|element| element.read_der())
    })
    .map_err(|error| PkiError::Issue(error.to_string()))
}

fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            for element in elements {
                writer.next().write_der(element);
            }
        });
    })
}

fn attribute(type_: &[u64], text: &str) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_set(|writer| {
            writer.next().write_sequence(|writer| {
                writer
                    .next()
                    .write_oid(&ObjectIdentifier::from_slice(type_));
                writer.next().write_utf8_string(text);
            });
        });
    })
}

impl CertificateAuthority {
    /// Issues a client certificate, in DER. rcgen's subjects hold one organization, so the subject is replaced and signed again.
    pub fn issue_to_user(
        &self,
        user: &str,
        groups: &[String],
        key: &impl PublicKeyData,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<Vec<u8>, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = subject(user, None);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let mut certificate = elements(self.issue(params, key, lifetime, now)?.der())?;
        let mut fields = elements(&certificate[0])?;
        let names = groups
            .iter()
            .map(|group| attribute(&ORGANIZATION, group))
            .chain([attribute(&COMMON_NAME, user)]);
        fields[SUBJECT] = sequence(&names.collect::<Vec<_>>());
        certificate[0] = sequence(&fields);
        let signature = self.sign(&certificate[0])?;
        certificate[2] = yasna::construct_der(|writer| {
            writer.write_bitvec_bytes(&signature, signature.len() * 8);
        });
        Ok(sequence(&certificate))
    }
}
