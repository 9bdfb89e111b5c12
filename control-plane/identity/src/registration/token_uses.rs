//! A bootstrap token is spent by the keys that it has admitted. They are recorded on its Secret.

use std::{fmt, str::FromStr, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{BOUND_CLUSTER, cluster_record::ClusterRecord};

/// On a token's Secret: its uses, as a JSON list. An unlimited token has none.
pub(crate) const USES_ANNOTATION: &str = "registration.evenkeel.io/uses";
/// On a token's Secret: the number of clusters that it may register, as [`MaxUses`]. Without it that is one.
pub(crate) const MAX_USES_ANNOTATION: &str = "registration.evenkeel.io/max-uses";
/// The time that an agent has to register after its request was approved. After that its key may be lost, and can be replaced.
const REGISTRATION_TIMEOUT: Duration = Duration::from_mins(2);

/// How many clusters a token may register that is bound to none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaxUses {
    Count(u16),
    Unlimited,
}

impl FromStr for MaxUses {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            // Each use is recorded on the Secret.
            Ok(count @ 1..=1000) => Ok(Self::Count(count)),
            _ if text == "unlimited" => Ok(Self::Unlimited),
            _ => Err("it must be a number from 1 to 1000, or unlimited"),
        }
    }
}

impl fmt::Display for MaxUses {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => count.fmt(formatter),
            Self::Unlimited => formatter.write_str("unlimited"),
        }
    }
}

/// One key that a token has admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenUse {
    pub cluster: String,
    /// The digest of the public key.
    pub key: String,
    pub approved: Timestamp,
    /// The expiry of the first certificate.
    pub expires: Timestamp,
}

/// What a token's Secret says about its use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenUses {
    pub created: Timestamp,
    pub is_bound: bool,
    pub max: Option<usize>,
    pub uses: Vec<TokenUse>,
}

impl TokenUses {
    /// Reads a token's Secret. Returns `None` if its records are malformed, in which case the token admits nothing.
    pub fn of(secret: &Value) -> Option<Self> {
        let annotation = |name: &str| secret["metadata"]["annotations"][name].as_str();
        let is_bound = annotation(BOUND_CLUSTER).is_some();
        let max = match annotation(MAX_USES_ANNOTATION)
            .map(str::parse)
            .transpose()
            .ok()?
        {
            Some(MaxUses::Count(count)) => Some(count.into()),
            None if !is_bound => Some(1),
            Some(MaxUses::Unlimited) | None => None,
        };
        Some(Self {
            created: secret["metadata"]["creationTimestamp"]
                .as_str()?
                .parse()
                .ok()?,
            is_bound,
            max,
            uses: serde_json::from_str(annotation(USES_ANNOTATION).unwrap_or("[]")).ok()?,
        })
    }

    /// Returns whether the token has admitted this key for this cluster. Such a key may ask again.
    pub(crate) fn has_admitted(&self, cluster: &str, key: &str) -> bool {
        self.uses
            .iter()
            .any(|used| used.cluster == cluster && used.key == key)
    }

    /// Checks that the token may admit a key for a cluster. `record` is that cluster, if it exists.
    pub(crate) fn check(
        &self,
        cluster: &str,
        key: &str,
        record: Option<&ClusterRecord>,
        now: Timestamp,
    ) -> Result<(), String> {
        if self.has_admitted(cluster, key) {
            return Ok(());
        }
        if let Some(max) = self.max.filter(|max| self.uses.len() >= *max) {
            return Err(format!(
                "the token has been used {max} time(s), which is its limit: create a new token, with --uses for several clusters"
            ));
        }
        let is_live = match (
            self.uses.last(),
            record.filter(|record| record.is_registered),
        ) {
            (Some(used), Some(record)) => {
                used.expires
                    .max(record.certificate_expiry.unwrap_or(used.expires))
                    > now
            }
            (Some(used), None) => {
                now.duration_since(used.approved).unsigned_abs() < REGISTRATION_TIMEOUT
            }
            // The cluster joined after this token was created: with another token, or with this one before uses were recorded.
            (None, Some(record)) => {
                self.created < record.created
                    && record.certificate_expiry.is_none_or(|expiry| expiry > now)
            }
            (None, None) => false,
        };
        if self.is_bound && is_live {
            return Err(format!(
                "the token is spent, because the cluster \"{cluster}\" already has a valid certificate for another key: if its agent \
                 has lost that, create a new token"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_token_admits_no_second_key_while_the_first_is_live() {
        let at = |minutes: u64| Timestamp::UNIX_EPOCH + Duration::from_mins(minutes);
        let used = TokenUse {
            cluster: "m1".into(),
            key: "first".into(),
            approved: at(10),
            expires: at(100),
        };
        let joined = |expiry: Option<u64>| ClusterRecord {
            created: at(10),
            is_registered: true,
            certificate_expiry: expiry.map(at),
            ..ClusterRecord::default()
        };
        for (case, created, uses, key, record, now, is_admitted) in [
            ("the first key", 0, None, "first", None, 10, true),
            (
                "the same key again",
                0,
                Some(&used),
                "first",
                Some(joined(None)),
                11,
                true,
            ),
            (
                "while the first joins",
                0,
                Some(&used),
                "second",
                None,
                11,
                false,
            ),
            (
                "after the first failed to join",
                0,
                Some(&used),
                "second",
                None,
                13,
                true,
            ),
            (
                "after the first joined",
                0,
                Some(&used),
                "second",
                Some(joined(None)),
                99,
                false,
            ),
            (
                "after the first expired",
                0,
                Some(&used),
                "second",
                Some(joined(None)),
                101,
                true,
            ),
            (
                "after a renewal",
                0,
                Some(&used),
                "second",
                Some(joined(Some(200))),
                101,
                false,
            ),
            (
                "used before uses were recorded",
                0,
                None,
                "second",
                Some(joined(None)),
                11,
                false,
            ),
            (
                "created to replace a lost key",
                20,
                None,
                "second",
                Some(joined(None)),
                21,
                true,
            ),
        ] {
            let token = TokenUses {
                created: at(created),
                is_bound: true,
                max: None,
                uses: uses.into_iter().cloned().collect(),
            };
            assert_eq!(
                token.check("m1", key, record.as_ref(), at(now)).is_ok(),
                is_admitted,
                "{case}"
            );
        }
    }
}
