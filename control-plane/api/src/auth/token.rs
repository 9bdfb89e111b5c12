//! A string type for secrets such as tokens.

use std::fmt;

use sha2::{Digest, Sha256};

/// A secret string, which is printed as `[redacted]` and compared in constant time.
#[derive(Clone)]
pub struct SecretText(String);

impl SecretText {
    /// Wraps a secret string.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plain text. Callers must not log it.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Returns whether `other` is the secret. It compares digests, so that timing does not reveal the secret's content.
    pub(crate) fn matches(&self, other: &str) -> bool {
        let (a, b) = (
            Sha256::digest(self.0.as_bytes()),
            Sha256::digest(other.as_bytes()),
        );
        a.iter().zip(b.iter()).fold(0_u8, |difference, (a, b)| {
            std::hint::black_box(difference | (a ^ b))
        }) == 0
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[redacted]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_only_the_same_text_and_is_redacted() {
        let secret = SecretText::new("0123456789abcdef");
        assert!(secret.matches("0123456789abcdef"));
        for other in [
            "",
            "0123456789abcdeg",
            "0123456789abcde",
            "0123456789abcdef0",
        ] {
            assert!(!secret.matches(other), "{other}");
        }
        assert_eq!(format!("{secret:?}"), "[redacted]");
    }
}
