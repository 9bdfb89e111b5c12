//! Decodes a CertificateSigningRequest and the PKCS #10 request inside it.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use x509_parser::{
    certification_request::X509CertificationRequest, extensions::ParsedExtension,
    prelude::FromDer as _,
};

/// The group of the certificates that `karmadactl register` gets in place of its RBAC generator's.
pub(crate) const REGISTRARS_GROUP: &str = "system:karmada:registrars";
/// Their user name.
pub(crate) const REGISTRAR_USER: &str = "system:karmada:registrar";

/// The fields of a CertificateSigningRequest that approval and signing use.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct CertificateRequest {
    pub metadata: Metadata,
    pub spec: Spec,
    pub status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub creation_timestamp: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    /// The PKCS #10 request, as base64-encoded PEM.
    pub request: String,
    pub signer_name: String,
    pub usages: Vec<String>,
    pub expiration_seconds: Option<i64>,
    pub username: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    pub conditions: Option<Vec<Condition>>,
    pub certificate: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    #[serde(rename = "type")]
    pub type_: String,
    pub last_update_time: Option<Timestamp>,
}

/// The identity and the key that a request asks to have certified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub common_name: String,
    pub organizations: Vec<String>,
    /// Whether the subject has attributes other than the common name and organizations.
    pub has_other_attributes: bool,
    /// A description of the first requested extension that a client certificate must not have.
    pub forbidden_extension: Option<&'static str>,
    /// The DER-encoded SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
    pub der: Vec<u8>,
}

impl Subject {
    /// Returns whether this is the identity of `karmadactl register`, which has no permissions.
    pub(crate) fn is_registrar(&self) -> bool {
        self.common_name == REGISTRAR_USER && self.organizations == [REGISTRARS_GROUP]
    }

    /// Returns the SHA-256 digest of the public key, in base64.
    pub(crate) fn key_digest(&self) -> String {
        BASE64_STANDARD.encode(Sha256::digest(&self.public_key))
    }
}

impl CertificateRequest {
    pub(crate) fn read(object: &Value) -> Result<Self, String> {
        Self::deserialize(object).map_err(|error| error.to_string())
    }

    pub(crate) fn condition(&self, type_: &str) -> Option<&Condition> {
        self.status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == type_)
    }

    pub(crate) fn is_issued(&self) -> bool {
        self.status
            .certificate
            .as_ref()
            .is_some_and(|certificate| !certificate.is_empty())
    }

    /// Parses `spec.request` and verifies its signature, which proves that the requester holds the private key.
    pub(crate) fn subject(&self) -> Result<Subject, String> {
        let text = BASE64_STANDARD
            .decode(&self.spec.request)
            .map_err(|_| "spec.request is not base64")?;
        let block = pem::parse(&text).map_err(|_| "spec.request holds no PEM block")?;
        if block.tag() != "CERTIFICATE REQUEST" {
            return Err("spec.request holds no CERTIFICATE REQUEST block".into());
        }
        let (rest, request) = X509CertificationRequest::from_der(block.contents())
            .map_err(|_| "spec.request is not a certificate request in DER")?;
        if !rest.is_empty() {
            return Err("spec.request has trailing data".into());
        }
        request
            .verify_signature()
            .map_err(|_| "the request's signature does not match its public key")?;
        let info = &request.certification_request_info;
        let text = |name: &x509_parser::x509::AttributeTypeAndValue<'_>| {
            name.as_str()
                .map(str::to_owned)
                .map_err(|_| "the subject is not text".to_owned())
        };
        let mut names = info
            .subject
            .iter_common_name()
            .map(text)
            .collect::<Result<Vec<_>, _>>()?;
        let organizations = info
            .subject
            .iter_organization()
            .map(text)
            .collect::<Result<Vec<_>, _>>()?;
        let parts = info.subject.iter_attributes().count();
        if names.len() != 1 {
            return Err("the subject must have exactly one common name".into());
        }
        let forbidden_extension = request
            .requested_extensions()
            .into_iter()
            .flatten()
            .find_map(|extension| match extension {
                ParsedExtension::KeyUsage(_) | ParsedExtension::ExtendedKeyUsage(_) => None,
                ParsedExtension::BasicConstraints(constraints) if !constraints.ca => None,
                ParsedExtension::BasicConstraints(_) => Some("CA basic constraints"),
                ParsedExtension::SubjectAlternativeName(_) => Some("subject alternative names"),
                _ => Some("an unsupported extension"),
            });
        let has_other_attributes = parts != 1 + organizations.len();
        // `karmadactl register` asks for its RBAC generator's certificate in the shape of an agent's.
        let (common_name, organizations) = match names.remove(0) {
            name if name == "system:karmada:agent:rbac-generator"
                && organizations == [evenkeel_shared::identity::AGENTS_GROUP]
                && self.metadata.name.starts_with("agent-rbac-generator-") =>
            {
                (REGISTRAR_USER.to_owned(), vec![REGISTRARS_GROUP.to_owned()])
            }
            name => (name, organizations),
        };
        Ok(Subject {
            common_name,
            has_other_attributes,
            organizations,
            forbidden_extension,
            public_key: info.subject_pki.raw.to_vec(),
            der: block.into_contents(),
        })
    }
}
