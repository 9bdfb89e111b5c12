//! Verifies AWS Signature Version 4. It follows AWS's documentation, and shares no code with Evenkeel's signer.

use std::{collections::BTreeMap, fmt::Write};

use aws_lc_rs::{digest, hmac};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::call::{CloudRequest, CloudResponse};

/// Secret access keys, by access key ID.
pub(super) type Keys = BTreeMap<String, String>;

/// The characters that are percent-encoded: all except the unreserved ones.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// The characters that are percent-encoded in a path, which keeps its slashes.
const PATH: &AsciiSet = &ENCODED.remove(b'/');
/// The maximum clock skew of a request.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(15);
const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The region and service that a request was signed for.
#[derive(Debug)]
pub(super) struct Scope {
    pub region: String,
    pub service: String,
}

/// Verifies the request's signature, and returns its scope.
pub(super) fn check(
    call: &CloudRequest,
    keys: &Keys,
    now: Timestamp,
) -> Result<Scope, CloudResponse> {
    let missing = || {
        CloudResponse::error(
            403,
            "MissingAuthenticationTokenException",
            "Missing Authentication Token",
        )
    };
    let value = call
        .header("authorization")
        .strip_prefix(ALGORITHM)
        .ok_or_else(missing)?;
    let part = |name: &str| {
        let mut parts = value.split(',').map(str::trim);
        parts.find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
    };
    let incomplete = || {
        CloudResponse::error(
            403,
            "IncompleteSignatureException",
            "the signature is not complete",
        )
    };
    let credential = part("Credential").ok_or_else(incomplete)?;
    let headers = part("SignedHeaders").ok_or_else(incomplete)?;
    let signature = part("Signature").ok_or_else(incomplete)?;
    let scope = credential.split('/').collect::<Vec<_>>();
    let [id, date, region, service, "aws4_request"] = scope[..] else {
        return Err(incomplete());
    };
    let unknown = "The security token included in the request is invalid.";
    let unknown = || CloudResponse::error(403, "UnrecognizedClientException", unknown);
    let secret = keys.get(id).ok_or_else(unknown)?;
    let time = call.header("x-amz-date");
    let sent = DateTime::strptime("%Y%m%dT%H%M%SZ", time).map_err(|_| incomplete())?;
    let sent = sent
        .to_zoned(TimeZone::UTC)
        .map_err(|_| incomplete())?
        .timestamp();
    let wrong = |why: &str| CloudResponse::error(403, "InvalidSignatureException", why);
    if now.duration_since(sent).abs() > MAX_CLOCK_SKEW || !time.starts_with(date) {
        return Err(wrong("Signature expired"));
    }
    let canonical = canonical(call, headers);
    let text = format!(
        "{ALGORITHM}\n{time}\n{date}/{region}/{service}/aws4_request\n{}",
        hash(canonical.as_bytes())
    );
    let mut key = format!("AWS4{secret}").into_bytes();
    for part in [date, region, service, "aws4_request"] {
        key = sign(&key, part.as_bytes());
    }
    let has_required_headers = ["host", "x-amz-date"]
        .iter()
        .all(|name| headers.split(';').any(|signed| signed == *name));
    if !has_required_headers || hex::encode(sign(&key, text.as_bytes())) != signature {
        // Like AWS, return the canonical request in the error, including the session token.
        return Err(wrong(&format!(
            "The Canonical String for this request should have been\n{canonical}"
        )));
    }
    Ok(Scope {
        region: region.to_owned(),
        service: service.to_owned(),
    })
}

fn canonical(call: &CloudRequest, headers: &str) -> String {
    let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
    let mut query = call
        .query
        .iter()
        .map(|(name, value)| (encode(name), encode(value)))
        .collect::<Vec<_>>();
    query.sort();
    let query = query
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>();
    let mut text = format!(
        "{}\n{}\n{}\n",
        call.method,
        utf8_percent_encode(&call.path, PATH),
        query.join("&")
    );
    for name in headers.split(';') {
        let words = call.header(name).split_whitespace().collect::<Vec<_>>();
        let _ = writeln!(text, "{name}:{}", words.join(" "));
    }
    let _ = write!(text, "\n{headers}\n{}", hash(&call.body));
    text
}

fn sign(key: &[u8], text: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text)
        .as_ref()
        .to_vec()
}

fn hash(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes).as_ref())
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    /// The worked example in AWS' documentation of the signature ("Create a signed request": ListUsers of IAM).
    #[test]
    fn the_example_from_the_aws_documentation_is_verified() {
        let request = Request::get("/?Action=ListUsers&Version=2010-05-08")
            .header("host", "iam.amazonaws.com")
            .header(
                "content-type",
                "application/x-www-form-urlencoded; charset=utf-8",
            )
            .header("x-amz-date", "20150830T123600Z")
            .header(
                "authorization",
                "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/iam/aws4_request, \
                 SignedHeaders=content-type;host;x-amz-date, \
                 Signature=5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7",
            );
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let call = CloudRequest::new(&parts, bytes::Bytes::new());
        let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
        let right = Keys::from([("AKIDEXAMPLE".to_owned(), secret.to_owned())]);
        let wrong = Keys::from([("AKIDEXAMPLE".to_owned(), "another".to_owned())]);
        let then = "2015-08-30T12:36:00Z".parse::<Timestamp>().unwrap();
        let later = "2015-08-30T12:52:00Z".parse::<Timestamp>().unwrap();
        let scope = check(&call, &right, then).unwrap();
        assert_eq!(
            (scope.service.as_str(), scope.region.as_str()),
            ("iam", "us-east-1")
        );
        let table = [
            (&wrong, then, "InvalidSignatureException"),
            (&right, later, "InvalidSignatureException"),
            (&Keys::new(), then, "UnrecognizedClientException"),
        ];
        for (keys, now, want) in table {
            let rejection = check(&call, keys, now).expect_err(want);
            assert!(
                rejection.headers.iter().any(|(_, value)| value == want),
                "{rejection:?}"
            );
        }
    }
}
