//! Nothing of a credential in anything that people or files see.

use std::{collections::VecDeque, fmt, sync::Arc};

use parking_lot::Mutex;

/// What stands where a secret stood.
const MARK: &str = "[redacted]";
/// The longest text of a cloud that is passed on, in bytes.
const LONGEST: usize = 1024;
/// Shorter secrets are not looked for: they would be found in innocent words.
const SHORTEST: usize = 6;
/// Secrets that are remembered; tokens that are renewed push out those that were not used for the longest time.
const MOST: usize = 64;

/// A text that shows itself to nobody by accident.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Hides a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text itself, for the request that needs it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MARK)
    }
}

/// Knows the secrets of one credential and takes them out of texts. Clouds repeat what they were sent: the answer to a
/// wrong signature holds the session token. They are in the order in which they were learnt last.
#[derive(Clone, Default)]
pub struct Redactor(Arc<Mutex<VecDeque<String>>>);

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redactor")
    }
}

impl Redactor {
    /// From now on this is taken out.
    pub fn learn(&self, secret: &str) {
        if secret.len() < SHORTEST {
            return;
        }
        let mut known = self.0.lock();
        known.retain(|other| other != secret);
        if known.len() == MOST {
            known.pop_front();
        }
        known.push_back(secret.to_owned());
    }

    /// The text without what was learnt, without control characters, and of a bounded length.
    pub fn clean(&self, text: &str) -> String {
        let mut text = text.to_owned();
        let mut secrets = Vec::from(self.0.lock().clone());
        // The longest first: one secret may be a part of another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        for secret in &secrets {
            if text.contains(secret.as_str()) {
                text = text.replace(secret.as_str(), MARK);
            }
            let encoded =
                percent_encoding::utf8_percent_encode(secret, percent_encoding::NON_ALPHANUMERIC)
                    .to_string();
            if text.contains(&encoded) {
                text = text.replace(&encoded, MARK);
            }
        }
        let mut text = text
            .chars()
            .map(|c| if c.is_control() { ' ' } else { c })
            .collect::<String>();
        if text.len() > LONGEST {
            let end = (0..=LONGEST).rev().find(|end| text.is_char_boundary(*end));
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
    fn secrets_do_not_show() {
        let redactor = Redactor::default();
        redactor.learn("abc");
        redactor.learn("s3cret/part");
        redactor.learn("s3cret/part+whole=");
        let long = "x".repeat(LONGEST - 1) + "ää";
        let table = [
            ("plain", "nothing here", "nothing here".to_owned()),
            ("one", "key s3cret/part!", "key [redacted]!".to_owned()),
            ("the longer", "s3cret/part+whole=", MARK.to_owned()),
            (
                "as in a form",
                "t=s3cret%2Fpart%2Bwhole%3D&a=b",
                format!("t={MARK}&a=b"),
            ),
            ("too short to look for", "abc", "abc".to_owned()),
            ("lines", "a\nb\u{1b}[1m", "a b [1m".to_owned()),
            ("long", &long, "x".repeat(LONGEST - 1) + "…"),
        ];
        for (name, text, want) in table {
            assert_eq!(redactor.clean(text), want, "{name}");
        }
        assert_eq!(format!("{:?}", Secret::new("s3cret")), MARK);
        assert!(!format!("{redactor:?}").contains("s3cret"));
    }

    #[test]
    fn renewed_tokens_push_out_the_oldest() {
        let redactor = Redactor::default();
        for i in 0..=MOST {
            redactor.learn(&format!("token-{i:04}"));
        }
        assert_eq!(redactor.0.lock().len(), MOST);
        let newest = format!("token-{MOST:04}");
        assert_eq!(redactor.clean(&newest), MARK);
        assert_eq!(redactor.clean("token-0000"), "token-0000");
    }

    #[test]
    fn a_token_that_is_used_stays_however_long_it_is() {
        let redactor = Redactor::default();
        let current = "the longest of all tokens, by far";
        redactor.learn(current);
        for i in 0..3 * MOST {
            redactor.learn(&format!("token-{i:04}"));
            redactor.learn(current);
        }
        assert_eq!(redactor.clean(current), MARK);
        redactor.learn("one more");
        assert_eq!(redactor.clean(current), MARK);
        assert_eq!(redactor.0.lock().len(), MOST);
    }
}
