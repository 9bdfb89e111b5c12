//! Judges a cluster by its heartbeats, and by the measurements of its stage's checks.
//!
//! 1. A check is measured once in each `interval`, from one interval into the soak until the whole change has ended.
//! 2. A cluster fails when a check has more failed measurements than its `failureLimit`.
//! 3. The soak stands still while a check has no data. A value from before the soak is none.
//! 4. The soak ends with the first heartbeat after its time is up, if the last measurement of each check is recent and has passed.

use evenkeel_shared::{
    condition::whole_second,
    gates::{
        checks::{
            CheckStatus, DEFAULT_INTERVAL, Measurement, MeasurementResult as Outcome, MetricCheck,
            Sample,
        },
        shortened,
    },
    names::fnv1a_64,
    rollout::{self, ClusterRolloutState as State, ClusterRolloutStatus},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::clock::{self, Health};

/// The seconds beyond its interval for which a measurement is recent. The next one may be under way.
const RECENT_SECONDS: i64 = 30;
/// The most measurements that a status lists: of one check in one cluster, and of all together.
const MAX_MEASUREMENTS: (usize, usize) = (20, 400);
/// How many of a stage's clusters are still measured after they have passed: the first by name. All would make the status too large.
pub const MAX_WATCHED: usize = 20;
/// The age from which a provider's value says nothing about the present. Prometheus looks back that far itself.
const MAX_SAMPLE_AGE_SECONDS: i64 = 300;
/// No event marks a heartbeat, so a stage that waits for one looks again this often.
pub const HEARTBEAT_CHECK_SECONDS: i64 = 1;
/// A soak that does not end.
const ENDLESS: i64 = i64::MAX / 2;

/// A check of a stage.
#[derive(Clone, Debug)]
pub struct Check {
    pub spec: MetricCheck,
    /// The interval in seconds.
    pub interval: i64,
    digest: String,
}

/// What the checks say about one cluster. The later variant counts for several checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Passed,
    /// A check has no recent measurement that has passed.
    Undecided,
    /// A check has no data, for this reason.
    NoData(String),
    Failed(String),
}

/// What is known about a cluster that has a change.
#[derive(Clone, Copy)]
pub struct Evidence<'a> {
    pub health: &'a Health,
    /// A number that changes when the workload is scaled.
    pub generation: Option<i64>,
    pub verdict: &'a Verdict,
    /// The seconds since its last heartbeat. It is `None` without one, and while its API server does not answer.
    pub silence: Option<i64>,
}

/// A cluster with the revision that is measured in it.
pub type Subject<'a> = (&'a str, i64);

fn seconds_of(measurement: &Measurement) -> i64 {
    measurement
        .time
        .as_ref()
        .map_or(0, |time| time.0.as_second())
}

/// Returns the value of a sample, or why it says nothing about a change that came at the time `came`.
pub fn value_of(sample: Sample, came: Option<Timestamp>, now: Timestamp) -> Result<String, String> {
    let Some(time) = sample.time else {
        return Ok(sample.value);
    };
    if came.is_some_and(|came| time < came.min(now).as_second()) {
        return Err("the provider's value is older than the change".to_owned());
    }
    if now.as_second().saturating_sub(time) > MAX_SAMPLE_AGE_SECONDS {
        return Err(format!(
            "the provider's value is more than {MAX_SAMPLE_AGE_SECONDS} s old"
        ));
    }
    Ok(sample.value)
}

/// Rounds a value to six significant digits.
fn rounded(value: f64) -> f64 {
    format!("{value:.5e}").parse().unwrap_or(value)
}

impl Check {
    pub(crate) fn new(spec: MetricCheck) -> Self {
        let identity =
            serde_json::json!([spec.provider, spec.query, spec.min, spec.max]).to_string();
        let interval = rollout::seconds(&spec.interval).or(rollout::seconds(DEFAULT_INTERVAL));
        Self {
            interval: interval.unwrap_or(0).max(1),
            digest: format!("{:016x}", fnv1a_64(identity.as_bytes())),
            spec,
        }
    }

    fn record_in<'a>(
        &self,
        records: &'a [CheckStatus],
        (cluster, revision): Subject<'_>,
    ) -> Option<&'a CheckStatus> {
        records.iter().find(|one| {
            one.cluster == cluster
                && one.name == self.spec.name
                && one.revision == revision
                && one.digest == self.digest
        })
    }

    /// Returns the seconds until the next measurement of a cluster that has been soaking `since`. There is none before the soak has run,
    /// and none after the check has failed.
    pub fn due_in(
        &self,
        records: &[CheckStatus],
        subject: Subject<'_>,
        since: Option<Timestamp>,
        now: Timestamp,
    ) -> Option<i64> {
        let record = self.record_in(records, subject);
        if record.is_some_and(|record| record.failures > self.spec.failure_limit) {
            return None;
        }
        let last = record.and_then(|record| record.measurements.last());
        let elapsed = now.as_second() - last.map(seconds_of).or(since.map(Timestamp::as_second))?;
        // A time in the future means that the clock was set back.
        Some(if elapsed < 0 {
            0
        } else {
            (self.interval - elapsed).max(0)
        })
    }

    /// Adds the answer of a provider to the records. An error says why there is no value.
    pub fn record(
        &self,
        records: &mut Vec<CheckStatus>,
        subject: Subject<'_>,
        answer: Result<&str, &str>,
        now: Timestamp,
    ) {
        let MetricCheck { name, min, max, .. } = &self.spec;
        let mut record =
            (self.record_in(records, subject).cloned()).unwrap_or_else(|| CheckStatus {
                name: name.clone(),
                cluster: subject.0.to_owned(),
                revision: subject.1,
                digest: self.digest.clone(),
                min: *min,
                max: *max,
                ..CheckStatus::default()
            });
        let number = answer.and_then(|text| {
            let number = text.parse::<f64>().ok().filter(|number| !number.is_nan());
            number.ok_or("the value is NaN, as after a division of zero by zero")
        });
        let value = number.map_or_default(|number| format!("{:?}", rounded(number)));
        let value = value.trim_end_matches(".0");
        let (result, message) = match (number, min, max) {
            (Err(why), ..) => (Outcome::NoData, shortened(why)),
            (Ok(number), Some(min), _) if number < *min => {
                (Outcome::Failed, format!("{value} is below {min}"))
            }
            (Ok(number), _, Some(max)) if number > *max => {
                (Outcome::Failed, format!("{value} is above {max}"))
            }
            _ => (Outcome::Passed, String::new()),
        };
        record.failures += i32::from(result == Outcome::Failed);
        record.message = message;
        record.measurements.push(Measurement {
            time: Some(Time(whole_second(now))),
            value: value.to_owned(),
            result: Some(result),
        });
        match (records.iter_mut()).find(|one| one.cluster == record.cluster && one.name == *name) {
            Some(known) => *known = record,
            None => records.push(record),
        }
    }

    fn judge(&self, records: &[CheckStatus], subject: Subject<'_>, now: Timestamp) -> Verdict {
        let Some((record, last)) = (self.record_in(records, subject))
            .and_then(|record| Some((record, record.measurements.last()?)))
        else {
            return Verdict::Undecided;
        };
        let (name, why) = (&record.name, &record.message);
        let is_recent =
            now.as_second() - seconds_of(last) <= self.interval.saturating_add(RECENT_SECONDS);
        match (&last.result, record.failures) {
            (Some(Outcome::Failed), 1) if self.spec.failure_limit < 1 => {
                Verdict::Failed(format!("the check {name} has failed: {why}"))
            }
            (_, failures) if failures > self.spec.failure_limit => {
                let why = if last.result == Some(Outcome::Failed) {
                    format!(": {why}")
                } else {
                    String::new()
                };
                Verdict::Failed(format!("the check {name} has failed {failures} times{why}"))
            }
            (Some(Outcome::NoData), _) => {
                Verdict::NoData(format!("the check {name} has no data: {why}"))
            }
            (Some(Outcome::Passed), _) if is_recent => Verdict::Passed,
            _ => Verdict::Undecided,
        }
    }
}

/// Returns what some checks say about a cluster.
pub fn judge<'a>(
    checks: impl IntoIterator<Item = &'a Check>,
    records: &[CheckStatus],
    subject: Subject<'_>,
    now: Timestamp,
) -> Verdict {
    let verdicts = checks
        .into_iter()
        .map(|check| check.judge(records, subject, now));
    verdicts.max().unwrap_or(Verdict::Passed)
}

/// Keeps the measurements within the size of an object.
pub fn trim(records: &mut [CheckStatus]) {
    let kept = (MAX_MEASUREMENTS.1 / records.len().max(1)).clamp(1, MAX_MEASUREMENTS.0);
    for CheckStatus { measurements, .. } in records {
        measurements.drain(..measurements.len().saturating_sub(kept));
    }
}

/// Returns whether a cluster has sent a heartbeat since the time of its soak was up.
fn is_heard_after_soak(
    cluster: &ClusterRolloutStatus,
    silence: Option<i64>,
    soak: i64,
    now: Timestamp,
) -> bool {
    let since = match &cluster.since {
        Some(since) if cluster.state == Some(State::Soaking) => since.0,
        _ => now,
    };
    let left = (soak - cluster.healthy_seconds.unwrap_or(0)).max(0);
    let end = since.as_second().saturating_add(left);
    silence.is_some_and(|silence| now.as_second() - silence >= end)
}

/// Moves a cluster to the state that the evidence calls for. Returns the seconds after which that may change by itself.
pub fn advance(
    cluster: &mut ClusterRolloutStatus,
    evidence: Evidence<'_>,
    soak: i64,
    deadline: i64,
    now: Timestamp,
) -> Option<i64> {
    let Evidence {
        health,
        generation,
        verdict,
        silence,
    } = evidence;
    if let Verdict::Failed(why) = verdict {
        cluster.state = Some(State::Failed);
        cluster.since = None;
        cluster.message.clone_from(why);
        return None;
    }
    // Without a soak, the report of its health is itself the sign of life.
    let is_alive = soak == 0 || is_heard_after_soak(cluster, silence, soak, now);
    if *health != Health::Healthy || (*verdict == Verdict::Passed && is_alive) {
        return clock::advance(cluster, (health, generation), soak, deadline, now);
    }
    if let Verdict::NoData(why) = verdict
        && cluster.state == Some(State::Soaking)
    {
        return clock::advance(
            cluster,
            (&Health::Waiting(why.clone()), generation),
            soak,
            deadline,
            now,
        );
    }
    let soaked = ENDLESS - clock::advance(cluster, (health, generation), ENDLESS, deadline, now)?;
    if *verdict != Verdict::Passed {
        cluster
            .soak_start_time
            .get_or_insert(Time(whole_second(now)));
    }
    if soaked < soak {
        return Some(soak - soaked);
    }
    // A measurement is written into the status, which is an event.
    (*verdict == Verdict::Passed).then_some(HEARTBEAT_CHECK_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUBJECT: Subject<'static> = ("paris", 2);

    fn check(max: f64) -> Check {
        Check::new(MetricCheck {
            name: "errors".to_owned(),
            max: Some(max),
            interval: "10s".to_owned(),
            failure_limit: 1,
            ..MetricCheck::default()
        })
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn healthy(verdict: &Verdict, silence: Option<i64>) -> Evidence<'_> {
        Evidence {
            health: &Health::Healthy,
            generation: None,
            verdict,
            silence,
        }
    }

    #[test]
    fn a_soak_ends_with_the_first_heartbeat_after_its_time() {
        let end = |heartbeats: &[i64]| {
            let mut cluster = ClusterRolloutStatus::default();
            (0..100).find(|second| {
                let silence = heartbeats
                    .iter()
                    .rev()
                    .find(|heard| *heard <= second)
                    .map(|heard| second - heard);
                advance(
                    &mut cluster,
                    healthy(&Verdict::Passed, silence),
                    30,
                    60,
                    at(*second),
                );
                cluster.state == Some(State::Updated)
            })
        };
        assert_eq!(end(&[7, 17, 27, 37]), Some(37));
        assert_eq!(end(&[10, 20, 30]), Some(30));
        assert_eq!(end(&[9, 19, 29]), None);
        assert_eq!(end(&[]), None);
    }

    #[test]
    fn a_value_from_before_the_change_or_from_long_ago_is_none() {
        let value = |time, came: i64| {
            value_of(
                Sample {
                    value: "0".to_owned(),
                    time,
                },
                Some(at(came)),
                at(1000),
            )
        };
        assert!(value(Some(970), 970).is_ok());
        assert!(value(None, 970).is_ok());
        assert!(
            value(Some(969), 970)
                .unwrap_err()
                .contains("older than the change")
        );
        assert!(value(Some(699), 0).unwrap_err().contains("300 s old"));
    }

    /// Soaks a healthy cluster for 30 s with one answer in each interval, and returns its state and when it reached that.
    fn soak(answers: &[Result<&str, &str>]) -> (State, i64) {
        let (checks, mut records, mut answers) = ([check(0.05)], Vec::new(), answers.iter());
        let mut cluster = ClusterRolloutStatus::default();
        for second in 0..200 {
            let since = cluster.since.as_ref().map(|since| since.0);
            if checks[0].due_in(&records, SUBJECT, since, at(second)) == Some(0)
                && let Some(answer) = answers.next()
            {
                checks[0].record(&mut records, SUBJECT, *answer, at(second));
            }
            let verdict = judge(&checks, &records, SUBJECT, at(second));
            advance(&mut cluster, healthy(&verdict, Some(0)), 30, 60, at(second));
            if cluster.state != Some(State::Soaking) {
                return (cluster.state.unwrap(), second);
            }
        }
        (State::Soaking, 200)
    }

    #[test]
    fn a_check_that_has_failed_is_not_measured_again() {
        let check = check(0.05);
        let mut records = Vec::new();
        check.record(&mut records, SUBJECT, Ok("1"), at(10));
        assert_eq!(check.due_in(&records, SUBJECT, None, at(20)), Some(0));
        check.record(&mut records, SUBJECT, Ok("1"), at(20));
        assert_eq!(check.due_in(&records, SUBJECT, None, at(30)), None);
    }

    #[test]
    fn measurements_decide_a_soak() {
        let (good, bad, none) = (Ok("0.05"), Ok("+Inf"), Err("no series"));
        for (answers, expected) in [
            (vec![good, good, good], (State::Updated, 30)),
            (vec![good, good, bad, good], (State::Updated, 40)),
            (vec![bad, good, bad], (State::Failed, 30)),
            (
                vec![good, none, Ok("NaN"), good, good],
                (State::Updated, 50),
            ),
            (vec![none; 30], (State::Soaking, 200)),
            (vec![], (State::Soaking, 200)),
        ] {
            assert_eq!(soak(&answers), expected, "{answers:?}");
        }
    }

    #[test]
    fn only_recent_measurements_of_the_same_check_and_revision_count() {
        let mut records = Vec::new();
        check(1.0).record(&mut records, SUBJECT, Ok("0.123456789"), at(0));
        assert_eq!(records[0].measurements[0].value, "0.123457");
        let verdict = |max, subject, second| judge(&[check(max)], &records, subject, at(second));
        assert_eq!(verdict(1.0, SUBJECT, 40), Verdict::Passed);
        for (max, subject, second) in [
            (1.0, SUBJECT, 41),
            (2.0, SUBJECT, 0),
            (1.0, ("paris", 3), 0),
            (1.0, ("ohio", 2), 0),
        ] {
            assert_eq!(verdict(max, subject, second), Verdict::Undecided);
        }
    }

    #[test]
    fn a_wide_rollout_keeps_its_failures_and_few_measurements() {
        let mut records = Vec::new();
        for second in 0..3 {
            for cluster in 0..600 {
                check(1.0).record(&mut records, (&cluster.to_string(), 2), Ok("2"), at(second));
            }
        }
        trim(&mut records);
        assert_eq!(records.len(), 600);
        assert!(
            records
                .iter()
                .all(|one| (one.failures, one.measurements.len()) == (3, 1))
        );
    }
}
