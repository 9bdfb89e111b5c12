//! Rejoins a cluster that was removed from the fleet. The agent polls its token source for a new bootstrap token, and tries
//! each token once.

use std::time::Duration;

use evenkeel_member::backoff::Backoff;
use evenkeel_shared::identity::REMOVED;

use super::{Bootstrapper, Identity, IdentityStore, bootstrap::bootstrap_again};
use crate::config::TokenSource;

/// The backoff between polls. The kubelet takes about a minute to update a mounted Secret, so faster polling would not help.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Waits for a new bootstrap token, and exchanges it for a new identity.
pub(crate) struct Rejoiner {
    bootstrapper: Bootstrapper,
    store: IdentityStore,
    /// The last token with which the agent tried to rejoin.
    last_token: Option<String>,
}

impl Rejoiner {
    pub(crate) fn new(bootstrapper: Bootstrapper, store: IdentityStore) -> Self {
        Self {
            bootstrapper,
            store,
            last_token: None,
        }
    }

    /// Returns a new identity as soon as a token is accepted. If the token does not come from a file, no new one can appear, so
    /// this returns `None`, or with `keep_waiting` waits until the agent is restarted.
    pub(crate) async fn wait_for_identity(&mut self, keep_waiting: bool) -> Option<Identity> {
        let comes_from_file = matches!(self.bootstrapper.token, Some(TokenSource::File(_)));
        let mut poll_backoff = Backoff::new(INITIAL_POLL_INTERVAL, MAX_POLL_INTERVAL);
        let mut logged = false;
        loop {
            if let Some(token) = self.next_untried_token() {
                let bootstrapper = Bootstrapper {
                    token: Some(TokenSource::Literal(token)),
                    ..self.bootstrapper.clone()
                };
                match bootstrap_again(&bootstrapper, &self.store).await {
                    Ok(identity) => return Some(identity),
                    Err(error) => {
                        tracing::warn!(%error, "failed to rejoin the fleet with the bootstrap token");
                    }
                }
            }
            if !comes_from_file && !keep_waiting {
                return None;
            }
            if !logged {
                let advice = self.advice();
                tracing::error!("{advice}");
                self.bootstrapper.readiness.set_registration(Some(&advice));
                logged = true;
            }
            tokio::time::sleep(poll_backoff.wait()).await;
        }
    }

    /// Returns the token unless it was already tried or cannot be read.
    fn next_untried_token(&mut self) -> Option<String> {
        let token = self.bootstrapper.token().ok()?;
        if self.last_token.as_ref() == Some(&token) {
            return None;
        }
        self.last_token = Some(token.clone());
        Some(token)
    }

    /// Returns the instructions for rejoining, for the log and `/readyz`.
    fn advice(&self) -> String {
        let how = match &self.bootstrapper.token {
            Some(TokenSource::File(path)) => format!("put a new token into {}", path.display()),
            Some(TokenSource::Literal(_)) => "restart the agent with a new --token".to_owned(),
            None => "restart the agent with --token or --token-file".to_owned(),
        };
        format!(
            "the cluster {REMOVED}: to rejoin, {how} (create one with `evenkeel-control-plane token create --cluster-name {}`)",
            self.bootstrapper.cluster
        )
    }
}

#[cfg(test)]
mod tests {
    use std::{path::PathBuf, sync::Arc};

    use super::*;
    use crate::{metrics::Metrics, readiness::Readiness, transport::Servers};

    const FIRST: &str = "abcdef.0123456789abcdef";
    const SECOND: &str = "abcdeg.0123456789abcdef";

    fn rejoiner(token: Option<TokenSource>) -> Rejoiner {
        let bootstrapper = Bootstrapper {
            servers: Servers {
                primary: vec![http::Uri::from_static("https://127.0.0.1:1")],
                fallback: Vec::new(),
                cluster: "m1".to_owned(),
                reconnect_jitter: Duration::from_secs(5),
                proxy: None,
            },
            cluster: "m1".to_owned(),
            token,
            trust: None,
            pending_key: Arc::default(),
            readiness: Arc::new(Readiness::new(Metrics::default())),
        };
        Rejoiner::new(bootstrapper, IdentityStore::Directory(PathBuf::new()))
    }

    #[tokio::test]
    async fn each_token_is_tried_once() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("token");
        let mut comeback = rejoiner(Some(TokenSource::File(path.clone())));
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
            assert_eq!(comeback.next_untried_token().as_deref(), expected, "{name}");
        }
    }

    /// No CA is configured, so every token fails.
    #[tokio::test(start_paused = true)]
    async fn readyz_explains_how_to_rejoin() {
        let literal = || Some(TokenSource::Literal(FIRST.to_owned()));
        let file = || Some(TokenSource::File("/nowhere/token".into()));
        for (name, token, keep_waiting, advice) in [
            ("a flag, at the start", literal(), false, None),
            ("none, at the start", None, false, None),
            ("a flag", literal(), true, Some("with a new --token (")),
            ("none", None, true, Some("--token or --token-file")),
            ("a file", file(), false, Some("into /nowhere/token")),
        ] {
            let mut comeback = rejoiner(token);
            let readiness = Arc::clone(&comeback.bootstrapper.readiness);
            let waited = tokio::time::timeout(
                Duration::from_hours(1),
                comeback.wait_for_identity(keep_waiting),
            );
            assert_eq!(waited.await.is_err(), advice.is_some(), "{name}");
            let checks = readiness.checks(jiff::Timestamp::UNIX_EPOCH);
            let check_error = checks
                .into_iter()
                .find(|check| check.name == "registration");
            let check_error = check_error
                .and_then(|check| check.error)
                .unwrap_or_default();
            assert!(
                check_error.contains(advice.unwrap_or("not checked yet")),
                "{name}: {check_error}"
            );
        }
    }
}
