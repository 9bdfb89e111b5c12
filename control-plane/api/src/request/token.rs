//! Continue tokens of paginated lists. The format is that of kube-apiserver, because some tools inspect it.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use crate::status::StatusError;

const VERSION: &str = "meta.k8s.io/v1";

/// A decoded continue token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinueToken {
    /// The revision of the first page, never 0. With `None`, the list continues from the latest state.
    pub revision: Option<u64>,
    /// The path of the last object on the previous page, relative to the namespace of the list.
    pub path: String,
}

/// The JSON form of a token.
#[derive(Serialize, Deserialize)]
struct TokenJson {
    v: String,
    /// The resourceVersion, or -1 for the latest state.
    rv: i64,
    /// The path, followed by a NUL.
    start: String,
}

impl ContinueToken {
    /// Returns a token that continues after `path` in the snapshot at `revision`.
    pub(crate) fn at(revision: u64, path: &str) -> Self {
        Self {
            revision: Some(revision),
            path: path.to_owned(),
        }
    }

    /// Returns a token that continues after `path` in the latest state, so the list may be inconsistent.
    pub(crate) fn anew(path: &str) -> Self {
        Self {
            revision: None,
            path: path.to_owned(),
        }
    }

    /// Encodes the token for `metadata.continue`.
    pub fn encode(&self) -> String {
        let json = TokenJson {
            v: VERSION.to_owned(),
            rv: self
                .revision
                .map_or(-1, |revision| i64::try_from(revision).unwrap_or(i64::MAX)),
            start: format!("{}\0", self.path),
        };
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&json).unwrap_or_default())
    }

    /// Decodes the value of the `continue` parameter.
    ///
    /// # Errors
    /// Fails with 400 if the text is not a valid token.
    pub fn decode(text: &str) -> Result<Self, StatusError> {
        let invalid = |why: &str| {
            StatusError::bad_request(format!(
                "invalid continue token: continue key is not valid: {why}"
            ))
        };
        let text = text.trim_end_matches('=');
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| {
            let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
            let invalid_at = text.bytes().position(|byte| !is_letter(&byte));
            let offset = invalid_at.unwrap_or(text.len() - text.len() % 4);
            invalid(&format!("illegal base64 data at input byte {offset}"))
        })?;
        let json: TokenJson =
            serde_json::from_slice(&bytes).map_err(|error| invalid(&error.to_string()))?;
        if json.v != VERSION {
            return Err(invalid("server does not recognize this encoded version"));
        }
        if json.rv == 0 || json.rv < -1 {
            return Err(invalid("incorrect encoded start resourceVersion"));
        }
        if json.start.is_empty() || json.start.split('/').any(|part| part == "..") {
            return Err(invalid(&json.start));
        }
        Ok(Self {
            revision: u64::try_from(json.rv).ok(),
            path: json.start.trim_end_matches('\0').to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_a_kube_apiserver_token() {
        let token = ContinueToken::decode(
            "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6Miwic3RhcnQiOiJjMFx1MDAwMCJ9",
        );
        assert_eq!(token, Ok(ContinueToken::at(2, "c0")));
    }

    proptest! {
        /// A token survives a round trip, and decoding any other text does not panic.
        #[test]
        fn tokens_go_around(revision in proptest::option::of(1..i64::MAX.unsigned_abs()), path in "[a-z0-9/-]{1,40}", noise in "\\PC{0,60}") {
            let token = ContinueToken { revision, path };
            prop_assert_eq!(ContinueToken::decode(&token.encode()), Ok(token));
            let _ = ContinueToken::decode(&noise);
        }
    }
}
