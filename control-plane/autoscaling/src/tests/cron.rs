use evenkeel_shared::autoscaling::cron::CronFederatedHPA;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{cron, schedule::Schedule};

fn at(time: &str) -> Timestamp {
    format!("2027-{time}:00Z").parse().unwrap()
}

fn with_rules(rules: &Value) -> CronFederatedHPA {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    serde_json::from_value(json!({"spec": {"scaleTargetRef": target, "rules": rules}})).unwrap()
}

fn day_and_night() -> CronFederatedHPA {
    with_rules(&json!([
        {"name": "day", "schedule": "0 8 * * *", "targetReplicas": 10},
        {"name": "night", "schedule": "0 20 * * *", "targetReplicas": 0, "failedHistoryLimit": 0},
    ]))
}

/// Reconciles at a time, and returns the replicas that are set.
fn reconcile(object: &mut CronFederatedHPA, time: &str, failure: Option<&str>) -> Option<i32> {
    let replicas = cron::due(object, at(time)).and_then(|(_, change)| change.replicas);
    object.status = Some(cron::next_status(object, failure, at(time)));
    replicas
}

#[test]
fn daylight_saving_neither_skips_nor_repeats_a_fixed_time() {
    let schedule = Schedule::parse(
        "30 2 * * *",
        evenkeel_shared::time_zone::named("Europe/Paris").unwrap(),
    )
    .unwrap();
    for times in [
        ["03-27T01:30", "03-28T01:00", "03-29T00:30"],
        ["10-30T00:30", "10-31T00:30", "11-01T01:30"],
    ] {
        let times = times.map(at);
        for pair in times.windows(2) {
            assert_eq!(schedule.next_after(pair[0]), Some(pair[1]));
            assert_eq!(schedule.latest_until(pair[1]), Some(pair[1]));
        }
    }
}

#[test]
fn a_rule_is_executed_once_and_missed_times_end_at_the_latest() {
    let mut object = day_and_night();
    for (time, expected) in [
        ("01-01T09:00", None),
        ("01-01T19:59", None),
        ("01-01T20:00", Some(0)),
        ("01-01T20:00", None),
        ("01-04T08:30", Some(10)),
        ("01-09T07:00", Some(0)),
        ("01-09T07:01", None),
    ] {
        assert_eq!(reconcile(&mut object, time, None), expected, "{time}");
    }
    let day = &object.status.unwrap().execution_histories[0];
    assert_eq!(
        day.successful_executions[0]
            .schedule_time
            .as_ref()
            .unwrap()
            .0,
        at("01-08T08:00")
    );
}

#[test]
fn a_suspended_or_edited_rule_makes_up_for_nothing() {
    let mut object = day_and_night();
    reconcile(&mut object, "01-01T07:00", None);
    object.spec.rules[0].suspend = Some(true);
    assert_eq!(reconcile(&mut object, "01-01T08:00", None), None);
    object.spec.rules[0].suspend = None;
    assert_eq!(reconcile(&mut object, "01-01T09:00", None), None);
    object.spec.rules[1].time_zone = Some("Asia/Tokyo".into());
    assert_eq!(reconcile(&mut object, "01-01T21:00", None), None);
    assert_eq!(reconcile(&mut object, "01-02T11:00", None), Some(0));
}

#[test]
fn a_failure_is_listed_until_the_rule_succeeds() {
    let mut object = day_and_night();
    reconcile(&mut object, "01-01T07:00", None);
    for (time, failure, expected) in [
        ("01-01T21:00", Some("gone"), [true, false]),
        ("01-02T09:00", None, [false; 2]),
    ] {
        reconcile(&mut object, time, failure);
        let histories = &object.status.as_ref().unwrap().execution_histories;
        assert_eq!(
            [0, 1].map(|rule| cron::latest_failure(&histories[rule]).is_some()),
            expected
        );
    }
}

#[test]
fn validation_names_the_field() {
    for (field, value, is_valid) in [
        ("schedule", json!("0/15 8-18 * * MON-FRI"), true),
        ("schedule", json!("@daily"), true),
        ("schedule", json!("0 0 29 2 *"), true),
        ("schedule", json!("0 0 30 2 *"), false),
        ("schedule", json!("* * * * * *"), false),
        ("schedule", json!("61 * * * *"), false),
        ("schedule", json!(""), false),
        ("timeZone", json!("Local"), false),
        ("name", json!("n".repeat(33)), false),
        ("targetReplicas", json!(null), false),
        ("targetReplicas", json!(-1), false),
        ("targetMinReplicas", json!(2), false),
        ("successfulHistoryLimit", json!(0), false),
        ("failedHistoryLimit", json!(33), false),
    ] {
        let mut rule = json!({"name": "a", "schedule": "0 8 * * *", "targetReplicas": 0});
        rule[field] = value;
        let errors = cron::validate(&with_rules(&json!([rule])).spec);
        let paths: Vec<_> = errors.into_iter().map(|error| error.path).collect();
        let expected = (!is_valid).then(|| format!("spec.rules[0].{field}"));
        assert_eq!(paths, Vec::from_iter(expected), "{rule}");
    }
}
