//! Tracks the agent's readiness checks for `/readyz` and the metrics, and logs each change in connectivity once.

use jiff::Timestamp;
use parking_lot::Mutex;

use crate::metrics::Metrics;

/// The state of one readiness check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckState {
    /// The check has no result yet.
    Pending,
    Passing,
    Failing(String),
}

#[derive(Debug)]
struct State {
    control_plane: CheckState,
    member: CheckState,
    registered: CheckState,
    expiry: Option<Timestamp>,
    identity: CheckState,
    /// While the replica stands by: whether it could take over.
    standby: Option<Result<(), String>>,
    /// Why the pod must not replace an old one yet.
    trial: Option<String>,
}

/// The readiness state and the metrics, which all tasks share.
#[derive(Debug)]
pub struct Readiness {
    state: Mutex<State>,
    pub metrics: Metrics,
}

/// One line of `/readyz?verbose`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub name: &'static str,
    /// The error message, if the check fails.
    pub error: Option<String>,
}

impl Readiness {
    pub(crate) fn new(metrics: Metrics) -> Self {
        Self {
            state: Mutex::new(State {
                control_plane: CheckState::Pending,
                member: CheckState::Pending,
                registered: CheckState::Pending,
                expiry: None,
                identity: CheckState::Pending,
                standby: None,
                trial: None,
            }),
            metrics,
        }
    }

    pub(crate) fn set_control_plane_reachable(&self) {
        let mut state = self.state.lock();
        if state.control_plane != CheckState::Passing {
            tracing::info!("connected to the control plane");
            state.control_plane = CheckState::Passing;
            self.metrics.control_plane_up.set(1);
        }
    }

    pub(crate) fn set_control_plane_unreachable(&self, why: &str) {
        let mut state = self.state.lock();
        match &state.control_plane {
            CheckState::Failing(known) if known == why => return,
            CheckState::Passing => {
                self.metrics.control_plane_losses.inc();
            }
            _ => {}
        }
        tracing::warn!(error = why, "failed to reach the control plane");
        state.control_plane = CheckState::Failing(why.to_owned());
        self.metrics.control_plane_up.set(0);
    }

    /// Returns whether the last attempt to reach the control plane has failed.
    pub(crate) fn is_cut_off(&self) -> bool {
        matches!(self.state.lock().control_plane, CheckState::Failing(_))
    }

    /// Records the result of a health probe of the member.
    pub(crate) fn set_member_health(&self, trouble: Option<&str>) {
        let check_state = trouble.map_or(CheckState::Passing, |why| {
            CheckState::Failing(why.to_owned())
        });
        let mut state = self.state.lock();
        if state.member == check_state {
            return;
        }
        if let CheckState::Failing(why) = &check_state {
            tracing::warn!(error = why, "member cluster failed its health probe");
        } else {
            tracing::info!("member cluster is healthy");
        }
        self.metrics
            .member_up
            .set(i64::from(check_state == CheckState::Passing));
        state.member = check_state;
    }

    pub(crate) fn set_registration(&self, error: Option<&str>) {
        self.state.lock().registered = error.map_or(CheckState::Passing, |why| {
            CheckState::Failing(why.to_owned())
        });
    }

    /// Records that the agent has a client certificate with this expiry.
    pub(crate) fn set_certificate_expiry(&self, expiry: Timestamp) {
        let mut state = self.state.lock();
        state.identity = CheckState::Passing;
        state.expiry = Some(expiry);
        self.metrics
            .certificate_expiry_seconds
            .set(expiry.as_second());
    }

    pub(crate) fn set_identity_error(&self, why: &str) {
        self.state.lock().identity = CheckState::Failing(why.to_owned());
    }

    /// Records that the replica stands by and whether it could take over, or with `None` that it leads.
    pub(crate) fn set_standby(&self, standby: Option<Result<(), String>>) {
        self.metrics.standby.set(standby.is_some().into());
        self.state.lock().standby = standby;
    }

    /// Returns whether the replica stands by, and has reached both the member and the control plane.
    pub(crate) fn could_take_over(&self) -> bool {
        self.state.lock().standby == Some(Ok(()))
    }

    /// Records why the pod must not replace an old one yet, or with `None` that it may.
    pub(crate) fn set_trial(&self, trial: Option<&str>) {
        self.state.lock().trial = trial.map(str::to_owned);
    }

    pub(crate) fn is_on_trial(&self) -> bool {
        self.state.lock().trial.is_some()
    }

    /// Returns the results of all readiness checks.
    pub(crate) fn checks(&self, now: Timestamp) -> Vec<Check> {
        let mut checks = self.checks_of_role(now);
        if let Some(why) = self.state.lock().trial.clone() {
            checks.push(Check {
                name: "upgrade",
                error: Some(why),
            });
        }
        checks
    }

    fn checks_of_role(&self, now: Timestamp) -> Vec<Check> {
        let state = self.state.lock();
        if let Some(standby) = &state.standby {
            return vec![Check {
                name: "standby",
                error: standby.clone().err(),
            }];
        }
        let check = |name, check_state: &CheckState| Check {
            name,
            error: match check_state {
                CheckState::Passing => None,
                CheckState::Pending => Some("not checked yet".to_owned()),
                CheckState::Failing(why) => Some(why.clone()),
            },
        };
        let identity = match state.expiry {
            Some(expiry) if expiry <= now => {
                CheckState::Failing(format!("the client certificate expired at {expiry}"))
            }
            _ => state.identity.clone(),
        };
        vec![
            check("control-plane", &state.control_plane),
            check("member", &state.member),
            check("identity", &identity),
            check("registration", &state.registered),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing_checks(readiness: &Readiness, now: &str) -> Vec<&'static str> {
        let checks = readiness.checks(now.parse().unwrap());
        checks
            .into_iter()
            .filter(|check| check.error.is_some())
            .map(|check| check.name)
            .collect()
    }

    #[test]
    fn ready_only_when_all_checks_pass() {
        let readiness = Readiness::new(Metrics::default());
        let now = "2026-01-01T00:00:00Z";
        assert_eq!(
            failing_checks(&readiness, now),
            ["control-plane", "member", "identity", "registration"]
        );
        readiness.set_control_plane_reachable();
        readiness.set_member_health(None);
        readiness.set_certificate_expiry("2026-02-01T00:00:00Z".parse().unwrap());
        readiness.set_registration(None);
        assert_eq!(failing_checks(&readiness, now), Vec::<&str>::new());
        assert_eq!(
            failing_checks(&readiness, "2026-02-01T00:00:00Z"),
            ["identity"]
        );
        readiness.set_control_plane_unreachable("connection refused");
        readiness.set_member_health(Some("500"));
        assert_eq!(failing_checks(&readiness, now), ["control-plane", "member"]);
    }

    #[test]
    fn a_loss_is_counted_once() {
        let readiness = Readiness::new(Metrics::default());
        readiness.set_control_plane_unreachable("a");
        assert_eq!(readiness.metrics.control_plane_losses.get(), 0);
        readiness.set_control_plane_reachable();
        readiness.set_control_plane_unreachable("a");
        readiness.set_control_plane_unreachable("b");
        assert_eq!(readiness.metrics.control_plane_losses.get(), 1);
    }
}
