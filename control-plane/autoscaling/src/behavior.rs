//! The stabilization windows and the limits on the rate of change. What they remember is in the status, so it survives a restart, and it
//! changes only when the recommendation does.

use evenkeel_shared::autoscaling::{
    AutoscalerSpec, AutoscalerStatus, Recommendation, ScaleEvent, ScalingPolicy, ScalingRules,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::proposal::ceil;

const DEFAULT_DOWN_WINDOW_SECONDS: i32 = 300;
/// The longest `periodSeconds` of a policy.
const MAX_PERIOD_SECONDS: i32 = 1800;

fn rules(spec: &AutoscalerSpec) -> (Option<&ScalingRules>, Option<&ScalingRules>) {
    let behavior = spec.behavior.as_ref();
    (
        behavior.and_then(|one| one.scale_up.as_ref()),
        behavior.and_then(|one| one.scale_down.as_ref()),
    )
}

/// Returns whether a time is within the last `seconds`. No time stands for the present.
fn is_within(time: Option<&Time>, seconds: i32, now: Timestamp) -> bool {
    time.map_or(0, |time| now.as_second() - time.0.as_second()) < seconds.into()
}

/// Records a recommendation, and returns the replicas that the windows allow. The history starts with the current replicas.
pub(crate) fn stabilize(
    spec: &AutoscalerSpec,
    status: &mut AutoscalerStatus,
    recommended: i32,
    now: Timestamp,
) -> i32 {
    let window = |rules: Option<&ScalingRules>| rules?.stabilization_window_seconds;
    let (up, down) = rules(spec);
    let (up, down) = (
        window(up).unwrap_or(0),
        window(down).unwrap_or(DEFAULT_DOWN_WINDOW_SECONDS),
    );
    let (current, history) = (status.current_replicas, &mut status.recommendations);
    let open = |replicas| Recommendation {
        replicas,
        until: None,
    };
    history.extend(history.is_empty().then(|| open(current)));
    if history.last() != Some(&open(recommended)) {
        history.retain(|one| {
            one.replicas != recommended && is_within(one.until.as_ref(), up.max(down), now)
        });
        for earlier in history.iter_mut() {
            earlier.until.get_or_insert(Time(now));
        }
        history.push(open(recommended));
    }
    // The clock may have been set back.
    for until in history.iter_mut().filter_map(|one| one.until.as_mut()) {
        until.0 = until.0.min(now);
    }
    let recent = |seconds| {
        let recent =
            (history.iter()).filter(move |one| is_within(one.until.as_ref(), seconds, now));
        recent.map(|one| one.replicas)
    };
    let highest = recent(down).fold(recommended, i32::max);
    if spec.behavior.is_none() {
        return highest;
    }
    current.clamp(recent(up).fold(recommended, i32::min), highest)
}

/// Returns the fewest and the most replicas that the policies allow now.
pub(crate) fn rate_limits(
    spec: &AutoscalerSpec,
    status: &AutoscalerStatus,
    now: Timestamp,
) -> (i32, i32) {
    let current = status.current_replicas;
    let allowed = |policy: &ScalingPolicy, sign: i32| {
        let events = (status.scale_events.iter())
            .filter(|event| is_within(event.time.as_ref(), policy.period_seconds, now))
            .filter(|event| event.time.as_ref().is_some_and(|time| time.0 <= now));
        let start = events.fold(current, |count, event| count.saturating_sub(event.change));
        let factor = 1.0 + f64::from(sign) * f64::from(policy.value) / 100.0;
        match (policy.type_.as_str(), sign) {
            ("Pods", _) => start.saturating_add(sign.saturating_mul(policy.value)),
            (_, 1) => ceil(f64::from(start) * factor),
            _ => ceil((f64::from(start) * factor).floor()),
        }
    };
    let limit = |rules: Option<&ScalingRules>, sign: i32| {
        let limits = rules?.policies.iter().map(|policy| allowed(policy, sign));
        let change = |limit: &i32| i64::from(sign) * i64::from(*limit);
        match rules?.select_policy.as_deref() {
            Some("Disabled") => Some(current),
            Some("Min") => limits.min_by_key(change),
            _ => limits.max_by_key(change),
        }
    };
    let (up, down) = rules(spec);
    let doubled = current.saturating_mul(2).max(4);
    (
        limit(down, -1).unwrap_or(0).min(current),
        limit(up, 1).unwrap_or(doubled).max(current),
    )
}

/// Records a change of the replicas, if a policy may come to read it.
pub(crate) fn record_change(
    spec: &AutoscalerSpec,
    status: &mut AutoscalerStatus,
    change: i32,
    now: Timestamp,
) {
    let (up, down) = rules(spec);
    let policies = up.into_iter().chain(down).flat_map(|one| &one.policies);
    let longest = policies.map(|policy| policy.period_seconds).max();
    status.scale_events.push(ScaleEvent {
        time: Some(Time(now)),
        change,
    });
    let kept = longest.unwrap_or(0).min(MAX_PERIOD_SECONDS);
    (status.scale_events).retain(|event| is_within(event.time.as_ref(), kept, now));
}
