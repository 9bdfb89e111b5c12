//! Rejoins a cluster that was removed from the fleet. The agent polls its token source for a new bootstrap token, and tries
//! each token once.

use std::time::Duration;

use evenkeel_member::backoff::Backoff;
use evenkeel_shared::identity::REMOVED;

use super::{Enrolment, Identity, Store, bootstrap::obtain_anew};
use crate::config::TokenSource;

/// The backoff between polls. The kubelet takes about a minute to update a mounted Secret, so faster polling would not help.
const LOOK_FIRST: Duration = Duration::from_secs(1);
const LOOK_MOST: Duration = Duration::from_secs(30);

/// Waits for a new bootstrap token, and exchanges it for a new identity.
pub struct Comeback {
    enrolment: Enrolment,
    store: Store,
    /// The last token with which the agent tried to rejoin.
    tried: Option<String>,
}

impl Comeback {
    pub fn new(enrolment: Enrolment, store: Store) -> Self {
        Self {
            enrolment,
            store,
            tried: None,
        }
    }

    /// Returns a new identity as soon as a token is accepted. If the token does not come from a file, no new one can appear, so
    /// this returns `None`, or with `keep_waiting` waits until the agent is restarted.
    pub async fn identity(&mut self, stays: bool) -> Option<Identity> {
        let comes_from_file = matches!(self.enrolment.token, Some(TokenSource::File(_)));
        let mut looks = Backoff::new(LOOK_FIRST, LOOK_MOST);
        let mut told = false;
        loop {
            if let Some(token) = self.untried().await {
                let enrolment = Enrolment {
                    token: Some(TokenSource::Literal(token)),
                    ..self.enrolment.clone()
                };
                match obtain_anew(&enrolment, &self.store).await {
                    Ok(identity) => return Some(identity),
                    Err(error) => {
                        tracing::warn!(%error, "failed to rejoin the fleet with the bootstrap token");
                    }
                }
            }
            if !comes_from_file && !stays {
                return None;
            }
            if !told {
                let advice = self.advice();
                tracing::error!("{advice}");
                self.enrolment.vitals.registered(Some(&advice));
                told = true;
            }
            tokio::time::sleep(looks.wait()).await;
        }
    }

    /// Returns the token unless it was already tried or cannot be read.
    async fn untried(&mut self) -> Option<String> {
        let token = self.enrolment.token().await.ok()?;
        if self.tried.as_ref() == Some(&token) {
            return None;
        }
        self.tried = Some(token.clone());
        Some(token)
    }

    /// Returns the instructions for rejoining, for the log and `/readyz`.
    fn advice(&self) -> String {
        let how = match &self.enrolment.token {
            Some(TokenSource::File(path)) => format!("put a new token into {}", path.display()),
            Some(TokenSource::Literal(_)) => "restart the agent with a new --token".to_owned(),
            None => "restart the agent with --token or --token-file".to_owned(),
        };
        format!(
            "the cluster {REMOVED}: to rejoin, {how} (create one with `evenkeel-control-plane token create --cluster-name {}`)",
            self.enrolment.cluster
        )
    }
}

#[cfg(test)]
mod tests {
    use std::{path::PathBuf, sync::Arc};

    use super::*;
    use crate::{metrics::Metrics, readiness::Vitals, transport::Servers};

    const FIRST: &str = "abcdef.0123456789abcdef";
    const SECOND: &str = "abcdeg.0123456789abcdef";

    fn comeback(token: Option<TokenSource>) -> Comeback {
        let enrolment = Enrolment {
            servers: Servers {
                near: vec![http::Uri::from_static("https://127.0.0.1:1")],
                fallback: Vec::new(),
                cluster: "m1".to_owned(),
                spread: Duration::from_secs(5),
            },
            cluster: "m1".to_owned(),
            token,
            trust: None,
            vitals: Arc::new(Vitals::new(Metrics::default())),
        };
        Comeback::new(enrolment, Store::Directory(PathBuf::new()))
    }

    #[tokio::test]
    async fn each_token_is_tried_once() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("token");
        let mut comeback = comeback(Some(TokenSource::File(path.clone())));
        for (name, text, expected) in [
            ("no file yet", None, None),
            ("empty", Some(""), None),
            ("no token", Some("hello"), None),
            ("the first", Some(FIRST), Some(FIRST)),
            ("the same", Some(FIRST), None),
            (
                "the same, rewritten",
                Some("abcdef.0123456789abcdef\n"),
                None,
            ),
            ("another", Some(SECOND), Some(SECOND)),
            ("the second one again", Some(SECOND), None),
        ] {
            if let Some(text) = text {
                std::fs::write(&path, text).unwrap();
            }
            assert_eq!(comeback.untried().await.as_deref(), expected, "{name}");
        }
    }

    /// No CA is configured, so every token fails.
    #[tokio::test(start_paused = true)]
    async fn whoever_gets_no_other_token_says_what_to_do() {
        let literal = || Some(TokenSource::Literal(FIRST.to_owned()));
        let file = || Some(TokenSource::File("/nowhere/token".into()));
        for (name, token, stays, advice) in [
            ("a flag, at the start", literal(), false, None),
            ("none, at the start", None, false, None),
            ("a flag", literal(), true, Some("with a new --token (")),
            ("none", None, true, Some("--token or --token-file")),
            ("a file", file(), false, Some("into /nowhere/token")),
        ] {
            let mut comeback = comeback(token);
            let vitals = Arc::clone(&comeback.enrolment.vitals);
            let waited = tokio::time::timeout(Duration::from_hours(1), comeback.identity(stays));
            assert_eq!(waited.await.is_err(), advice.is_some(), "{name}");
            let checks = vitals.checks(jiff::Timestamp::UNIX_EPOCH);
            let told = checks
                .into_iter()
                .find(|check| check.name == "registration");
            let told = told.and_then(|check| check.trouble).unwrap_or_default();
            assert!(
                told.contains(advice.unwrap_or("not checked yet")),
                "{name}: {told}"
            );
        }
    }
}
