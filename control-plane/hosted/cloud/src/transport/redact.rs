//! Keeps credentials out of errors, logs and stored status.

use std::{collections::VecDeque, fmt, sync::Arc};

use parking_lot::Mutex;

/// The text that replaces a secret.
const REDACTED: &str = "[redacted]";
/// The maximum length of a cloud's message, in bytes. Longer messages are truncated.
const MAX_MESSAGE_BYTES: usize = 1024;
/// Shorter secrets are not redacted, because they would match ordinary words.
const MIN_SECRET_LEN: usize = 6;
/// The maximum number of registered secrets. A new one evicts the least recently registered.
const MAX_SECRETS: usize = 64;

/// A string whose `Debug` output is redacted.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a secret string.
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the secret, for use in a request.
    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

/// Removes the secrets of one credential from messages. Clouds echo what they receive: the error for a wrong AWS signature
/// contains the session token. The secrets are ordered from least to most recently registered.
#[derive(Clone, Default)]
pub struct Redactor(Arc<Mutex<VecDeque<String>>>);

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redactor")
    }
}

impl Redactor {
    /// Registers a secret to be redacted from all later messages.
    pub(crate) fn learn(&self, secret: &str) {
        if secret.len() < MIN_SECRET_LEN {
            return;
        }
        let mut known = self.0.lock();
        known.retain(|other| other != secret);
        if known.len() == MAX_SECRETS {
            known.pop_front();
        }
        known.push_back(secret.to_owned());
    }

    /// Redacts the registered secrets, replaces control characters with spaces, and truncates a long text.
    pub(crate) fn clean(&self, text: &str) -> String {
        let mut text = text.to_owned();
        let mut secrets = Vec::from(self.0.lock().clone());
        // Replace the longest first, because one secret may contain another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        for secret in &secrets {
            if text.contains(secret.as_str()) {
                text = text.replace(secret.as_str(), REDACTED);
            }
            let encoded =
                percent_encoding::utf8_percent_encode(secret, percent_encoding::NON_ALPHANUMERIC)
                    .to_string();
            if text.contains(&encoded) {
                text = text.replace(&encoded, REDACTED);
            }
        }
        let mut text = text
            .chars()
            .map(|c| if c.is_control() { ' ' } else { c })
            .collect::<String>();
        if text.len() > MAX_MESSAGE_BYTES {
            let end = (0..=MAX_MESSAGE_BYTES)
                .rev()
                .find(|end| text.is_char_boundary(*end));
            text.truncate(end.unwrap_or_default());
            text.push('…');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted() {
        let redactor = Redactor::default();
        redactor.learn("abc");
        redactor.learn("s3cret/part");
        redactor.learn("s3cret/part+whole=");
        let long = "x".repeat(MAX_MESSAGE_BYTES - 1) + "ää";
        let table = [
            ("plain", "nothing here", "nothing here".to_owned()),
            ("one", "key s3cret/part!", "key [redacted]!".to_owned()),
            ("the longer", "s3cret/part+whole=", REDACTED.to_owned()),
            (
                "as in a form",
                "t=s3cret%2Fpart%2Bwhole%3D&a=b",
                format!("t={REDACTED}&a=b"),
            ),
            ("too short to look for", "abc", "abc".to_owned()),
            ("lines", "a\nb\u{1b}[1m", "a b [1m".to_owned()),
            ("long", &long, "x".repeat(MAX_MESSAGE_BYTES - 1) + "…"),
        ];
        for (name, text, want) in table {
            assert_eq!(redactor.clean(text), want, "{name}");
        }
        assert_eq!(format!("{:?}", Secret::new("s3cret")), REDACTED);
        assert!(!format!("{redactor:?}").contains("s3cret"));
    }

    #[test]
    fn new_secrets_evict_the_oldest() {
        let redactor = Redactor::default();
        for i in 0..=MAX_SECRETS {
            redactor.learn(&format!("token-{i:04}"));
        }
        assert_eq!(redactor.0.lock().len(), MAX_SECRETS);
        let newest = format!("token-{MAX_SECRETS:04}");
        assert_eq!(redactor.clean(&newest), REDACTED);
        assert_eq!(redactor.clean("token-0000"), "token-0000");
    }

    #[test]
    fn a_token_in_use_is_never_evicted() {
        let redactor = Redactor::default();
        let current = "the longest of all tokens, by far";
        redactor.learn(current);
        for i in 0..3 * MAX_SECRETS {
            redactor.learn(&format!("token-{i:04}"));
            redactor.learn(current);
        }
        assert_eq!(redactor.clean(current), REDACTED);
        redactor.learn("one more");
        assert_eq!(redactor.clean(current), REDACTED);
        assert_eq!(redactor.0.lock().len(), MAX_SECRETS);
    }
}
