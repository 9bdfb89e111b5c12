//! `/healthz`, `/livez`, `/readyz`, each with `?verbose`, `?exclude=` and one path per check.

use std::fmt::Write as _;

use http::StatusCode;

use super::Server;
use crate::request::query::Query;

/// The plain-text response of a health endpoint.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HealthResponse {
    pub code: StatusCode,
    pub text: String,
}

type CheckResult<'a> = (&'a str, Result<(), String>);

impl Server {
    /// Serves a health path. Returns `None` if the path names an unknown check.
    pub(crate) fn health(&self, path: &str, query: &Query) -> Option<HealthResponse> {
        let path = path.trim_matches('/');
        let (endpoint, name) = match path.split_once('/') {
            Some((endpoint, name)) => (endpoint, Some(name)),
            None => (path, None),
        };
        let mut checks = self.checks(endpoint);
        if let Some(name) = name {
            // A readiness check can also be requested by name below `/livez`.
            let all = checks.into_iter().chain(self.checks("readyz"));
            let (_, outcome) = all.into_iter().find(|(found, _)| *found == name)?;
            return Some(match outcome {
                Ok(()) => HealthResponse {
                    code: StatusCode::OK,
                    text: "ok".into(),
                },
                Err(why) => HealthResponse {
                    code: StatusCode::INTERNAL_SERVER_ERROR,
                    text: format!("internal server error: {why}\n"),
                },
            });
        }
        let excluded = query.all("exclude").collect::<Vec<_>>();
        checks.retain(|(name, _)| !excluded.contains(name));
        let role = self.role.as_ref().filter(|_| endpoint == "readyz");
        let role = role.map(|role| role());
        Some(report(
            endpoint,
            &checks,
            role,
            query.get("verbose").is_some(),
        ))
    }

    /// Runs the checks of an endpoint. `/livez` has only `ping`. The others add the readiness checks and `shutdown`.
    fn checks(&self, endpoint: &str) -> Vec<CheckResult<'_>> {
        let mut checks = vec![("ping", Ok(()))];
        if endpoint != "livez" {
            checks.extend(
                self.readiness
                    .iter()
                    .map(|(name, check)| (name.as_str(), check())),
            );
            let running = if self.shutdown.is_cancelled() {
                Err("the server is shutting down".to_owned())
            } else {
                Ok(())
            };
            checks.push(("shutdown", running));
        }
        checks
    }
}

fn report(
    endpoint: &str,
    checks: &[CheckResult<'_>],
    role: Option<&str>,
    verbose: bool,
) -> HealthResponse {
    let healthy = checks.iter().all(|(_, outcome)| outcome.is_ok());
    if healthy && !verbose {
        return HealthResponse {
            code: StatusCode::OK,
            text: "ok".into(),
        };
    }
    let mut text = String::new();
    for (name, outcome) in checks {
        let _ = match outcome {
            Ok(()) => writeln!(text, "[+]{name} ok"),
            Err(why) => writeln!(text, "[-]{name} failed: {why}"),
        };
    }
    if let Some(role) = role {
        let _ = writeln!(text, "role: {role}");
    }
    let (code, summary) = if healthy {
        (StatusCode::OK, "passed")
    } else {
        (StatusCode::INTERNAL_SERVER_ERROR, "failed")
    };
    let _ = writeln!(text, "{endpoint} check {summary}");
    HealthResponse { code, text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports() {
        let bad = || ("store", Err("closed".to_owned()));
        let passing = || [("ping", Ok(()))];
        assert_eq!(
            report("readyz", &passing(), Some("leader"), false).text,
            "ok"
        );
        assert_eq!(
            report("livez", &passing(), None, true).text,
            "[+]ping ok\nlivez check passed\n"
        );
        assert_eq!(
            report("readyz", &passing(), Some("leader"), true).text,
            "[+]ping ok\nrole: leader\nreadyz check passed\n"
        );
        let health = report("readyz", &[("ping", Ok(())), bad()], None, false);
        assert_eq!(health.code, StatusCode::INTERNAL_SERVER_ERROR);
        assert_eq!(
            health.text,
            "[+]ping ok\n[-]store failed: closed\nreadyz check failed\n"
        );
    }
}
