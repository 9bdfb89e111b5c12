//! Tracks the agent's readiness checks for `/readyz` and the metrics, and logs each change in connectivity once.

use jiff::Timestamp;
use parking_lot::Mutex;

use crate::metrics::Metrics;

/// The state of one readiness check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pulse {
    /// The check has no result yet.
    Untried,
    Well,
    Ill(String),
}

#[derive(Debug)]
struct State {
    control_plane: Pulse,
    member: Pulse,
    registered: Pulse,
    expiry: Option<Timestamp>,
    identity: Pulse,
}

/// The readiness state and the metrics, which all tasks share.
#[derive(Debug)]
pub struct Vitals {
    state: Mutex<State>,
    pub metrics: Metrics,
}

/// One line of `/readyz?verbose`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub name: &'static str,
    /// The error message, if the check fails.
    pub trouble: Option<String>,
}

impl Vitals {
    pub fn new(metrics: Metrics) -> Self {
        Self {
            state: Mutex::new(State {
                control_plane: Pulse::Untried,
                member: Pulse::Untried,
                registered: Pulse::Untried,
                expiry: None,
                identity: Pulse::Untried,
            }),
            metrics,
        }
    }

    pub fn control_plane_answered(&self) {
        let mut state = self.state.lock();
        if state.control_plane != Pulse::Well {
            tracing::info!("connected to the control plane");
            state.control_plane = Pulse::Well;
            self.metrics.control_plane_up.set(1);
        }
    }

    pub fn control_plane_silent(&self, why: &str) {
        let mut state = self.state.lock();
        match &state.control_plane {
            Pulse::Ill(known) if known == why => return,
            Pulse::Well => {
                self.metrics.control_plane_losses.inc();
            }
            _ => {}
        }
        tracing::warn!(error = why, "failed to reach the control plane");
        state.control_plane = Pulse::Ill(why.to_owned());
        self.metrics.control_plane_up.set(0);
    }

    /// Records the result of a health probe of the member.
    pub fn member(&self, trouble: Option<&str>) {
        let pulse = trouble.map_or(Pulse::Well, |why| Pulse::Ill(why.to_owned()));
        let mut state = self.state.lock();
        if state.member == pulse {
            return;
        }
        if let Pulse::Ill(why) = &pulse {
            tracing::warn!(error = why, "member cluster failed its health probe");
        } else {
            tracing::info!("member cluster is healthy");
        }
        self.metrics.member_up.set(i64::from(pulse == Pulse::Well));
        state.member = pulse;
    }

    pub fn registered(&self, trouble: Option<&str>) {
        self.state.lock().registered =
            trouble.map_or(Pulse::Well, |why| Pulse::Ill(why.to_owned()));
    }

    /// Records that the agent has a client certificate with this expiry.
    pub fn identity(&self, expiry: Timestamp) {
        let mut state = self.state.lock();
        state.identity = Pulse::Well;
        state.expiry = Some(expiry);
        self.metrics
            .certificate_expiry_seconds
            .set(expiry.as_second());
    }

    pub fn no_identity(&self, why: &str) {
        self.state.lock().identity = Pulse::Ill(why.to_owned());
    }

    /// Returns the results of all readiness checks.
    pub fn checks(&self, now: Timestamp) -> Vec<Check> {
        let state = self.state.lock();
        let check = |name, pulse: &Pulse| Check {
            name,
            trouble: match pulse {
                Pulse::Well => None,
                Pulse::Untried => Some("not checked yet".to_owned()),
                Pulse::Ill(why) => Some(why.clone()),
            },
        };
        let identity = match state.expiry {
            Some(expiry) if expiry <= now => {
                Pulse::Ill(format!("the client certificate expired at {expiry}"))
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

    fn troubles(vitals: &Vitals, now: &str) -> Vec<&'static str> {
        let checks = vitals.checks(now.parse().unwrap());
        checks
            .into_iter()
            .filter(|check| check.trouble.is_some())
            .map(|check| check.name)
            .collect()
    }

    #[test]
    fn ready_only_when_everything_was_seen_to_work() {
        let vitals = Vitals::new(Metrics::default());
        let now = "2026-01-01T00:00:00Z";
        assert_eq!(
            troubles(&vitals, now),
            ["control-plane", "member", "identity", "registration"]
        );
        vitals.control_plane_answered();
        vitals.member(None);
        vitals.identity("2026-02-01T00:00:00Z".parse().unwrap());
        vitals.registered(None);
        assert_eq!(troubles(&vitals, now), Vec::<&str>::new());
        assert_eq!(troubles(&vitals, "2026-02-01T00:00:00Z"), ["identity"]);
        vitals.control_plane_silent("connection refused");
        vitals.member(Some("500"));
        assert_eq!(troubles(&vitals, now), ["control-plane", "member"]);
    }

    #[test]
    fn a_loss_is_counted_once() {
        let vitals = Vitals::new(Metrics::default());
        vitals.control_plane_silent("a");
        assert_eq!(vitals.metrics.control_plane_losses.get(), 0);
        vitals.control_plane_answered();
        vitals.control_plane_silent("a");
        vitals.control_plane_silent("b");
        assert_eq!(vitals.metrics.control_plane_losses.get(), 1);
    }
}
