//! Validates the placement flags.

use std::{path::Path, time::Duration};

use evenkeel_placement::topology_spread::{config::DefaultConstraints, defaults::Defaults};
use evenkeel_planner::{eviction_limiter::MIN_READY_PERCENT, objects::skipped::SkippedNamespaces};
use evenkeel_program::{text, yaml};
use evenkeel_shared::{decode, policy::StatusAggregation};
use serde_json::{Map, Value};

use super::{
    flags::ServeFlags,
    settings::{MAX_FAILOVER, MIN_FAILOVER, SettingsError, invalid_flag},
};

/// The default of `--rebalance-after`.
const REBALANCE_AFTER: Duration = Duration::from_mins(5);
const DEFAULTS_FLAG: &str = "topology-spread-defaults";

/// Returns the default topology spread constraints, for workloads that have none.
pub(super) fn defaults(flags: &ServeFlags) -> Result<Defaults, SettingsError> {
    let Some(path) = &flags.topology_spread_defaults else {
        return Ok(Defaults::fleet());
    };
    let invalid = |why: String| invalid_flag(DEFAULTS_FLAG, format!("{}: {why}", path.display()));
    let given = match read(path) {
        Ok(given) => given,
        Err(why) => return invalid(why),
    };
    given.read(Defaults::fleet(), "").or_else(|errors| {
        let errors = errors.iter();
        let errors: Vec<_> = errors
            .map(|error| format!("{}: {}", error.path, error.message))
            .collect();
        invalid(errors.join("; "))
    })
}

/// Returns the namespaces whose objects are not propagated.
pub(crate) fn skipped_namespaces(flags: &ServeFlags) -> Result<SkippedNamespaces, SettingsError> {
    match &flags.skipped_propagating_namespaces {
        None => Ok(SkippedNamespaces::default()),
        Some(patterns) => SkippedNamespaces::parse(patterns)
            .or_else(|why| invalid_flag("skipped-propagating-namespaces", why)),
    }
}

/// Returns the percentage of Ready clusters below which evictions are held.
pub(crate) fn min_ready_percent(flags: &ServeFlags) -> Result<usize, SettingsError> {
    const FLAG: &str = "failover-min-ready-percent";
    match flags.failover_min_ready_percent {
        None => Ok(MIN_READY_PERCENT),

        Some(percent @ 0..=100) => Ok(percent),
        Some(percent) => invalid_flag(FLAG, format!("{percent} is not between 0 and 100")),
    }
}

/// Returns the `statusAggregation` of policies that set none.
pub(crate) fn status_aggregation(flags: &ServeFlags) -> Result<StatusAggregation, SettingsError> {
    let given = flags.status_aggregation.as_deref().unwrap_or("WorstReady");
    match StatusAggregation::KNOWN
        .iter()
        .find(|known| known.eq_ignore_ascii_case(given))
    {
        Some(known) => Ok(StatusAggregation::from(*known)),
        None => invalid_flag(
            "status-aggregation",
            format!("{given:?} is not Sum, Worst or WorstReady"),
        ),
    }
}

/// Reads the file, which may be a copy of kube-scheduler's PodTopologySpreadArgs with its `apiVersion` and `kind`.
fn read(path: &Path) -> Result<DefaultConstraints, String> {
    let text = text::read(path).map_err(|error| error.to_string())?;
    let mut fields: Map<String, Value> = yaml::parse(&text)?.unwrap_or_default();
    for (field, expected) in [
        ("apiVersion", "kubescheduler.config.k8s.io/v1"),
        ("kind", "PodTopologySpreadArgs"),
    ] {
        if fields.remove(field).is_some_and(|given| {
            !given
                .as_str()
                .is_some_and(|given| given.starts_with(expected))
        }) {
            return Err(format!("{field}: must be {expected}, or left out"));
        }
    }
    if let Some(one) = fields
        .get_mut("defaultConstraints")
        .filter(|given| given.is_object())
    {
        *one = vec![one.take()].into();
    }
    let fields = Value::Object(fields);
    let decoded = decode::read::<DefaultConstraints>(&fields, "")
        .map_err(|error| format!("{}: {}", error.path, error.message))?;
    match decoded
        .dropped
        .iter()
        .find(|path| decode::value_at(&fields, path).is_some_and(|value| !value.is_null()))
    {
        Some(unknown) => Err(format!("{}: unknown field", decode::path("", unknown))),
        None => Ok(decoded.value),
    }
}

/// Returns how many seconds constraints must be violated before replicas move, or `None` if rebalancing is off.
pub(super) fn rebalance(flags: &ServeFlags) -> Result<Option<i64>, SettingsError> {
    const FLAG: &str = "rebalance-after";
    let enabled = flags.rebalance.unwrap_or(true);
    let after = flags.rebalance_after;
    if !enabled && after.is_some() {
        return invalid_flag(FLAG, "cannot be used with --rebalance=false");
    }
    let after = after.map_or(REBALANCE_AFTER, |span| span.0);
    if !(MIN_FAILOVER..=MAX_FAILOVER).contains(&after) {
        let humanize = humantime::format_duration;
        return invalid_flag(
            FLAG,
            format!(
                "{} is not between {} and {}",
                humanize(after),
                humanize(MIN_FAILOVER),
                humanize(MAX_FAILOVER)
            ),
        );
    }
    Ok(enabled.then(|| i64::try_from(after.as_secs()).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use crate::config::resolve;

    #[test]
    fn rebalancing_is_on_by_default() {
        let table = [
            (&[][..], Ok(Some(300))),
            (&["--rebalance=false"], Ok(None)),
            (&["--rebalance-after=1m"], Ok(Some(60))),
            (
                &["--rebalance-after=10ms"],
                Err("--rebalance-after: 10ms is not between 1s and 30days"),
            ),
            (
                &["--rebalance=false", "--rebalance-after=1m"],
                Err("--rebalance=false"),
            ),
        ];
        for (flags, expected) in table {
            match (resolve(flags), expected) {
                (Ok(settings), Ok(expected)) => {
                    assert_eq!(settings.failover.rules.rebalance, expected, "{flags:?}");
                }
                (Err(error), Err(expected)) => {
                    assert!(error.contains(expected), "{flags:?}: {error}");
                }
                (found, _) => panic!("{flags:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn default_constraints_are_read_from_a_file_and_validated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("spread.yaml");
        let flag = format!("--topology-spread-defaults={}", path.display());
        let one = "{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway}";
        let table = [
            (String::new(), Ok(2)),
            ("defaultingType: System\n".to_owned(), Ok(2)),
            ("defaultingType: List\n".to_owned(), Ok(0)),
            (
                format!("defaultingType: List\ndefaultConstraints: [{one}]\n"),
                Ok(1),
            ),
            (
                format!("defaultConstraints: [{one}]\n"),
                Err("defaultingType: "),
            ),
            (
                "defaultingType: List\ndefaultConstraints: [{maxSkew: 0}]\n".to_owned(),
                Err("defaultConstraints[0].maxSkew: "),
            ),
            ("defaults: []\n".to_owned(), Err("defaults")),
            (
                format!(
                    "apiVersion: kubescheduler.config.k8s.io/v1\nkind: PodTopologySpreadArgs\ndefaultingType: List\ndefaultConstraints: {one}\n---\n"
                ),
                Ok(1),
            ),
            (
                "kind: KubeSchedulerConfiguration\n".to_owned(),
                Err("kind: must be PodTopologySpreadArgs"),
            ),
            (
                format!(
                    "defaultingType: List\ndefaultConstraints: [{}]",
                    one.replace('}', ", minDomain: 2}")
                ),
                Err("defaultConstraints[0].minDomain: unknown field"),
            ),
        ];
        assert!(
            resolve(&[&flag])
                .unwrap_err()
                .contains("--topology-spread-defaults")
        );
        for (text, expected) in table {
            std::fs::write(&path, &text).unwrap();
            match (resolve(&[&flag]), expected) {
                (Ok(settings), Ok(count)) => {
                    assert_eq!(settings.spread_defaults.list().len(), count, "{text}");
                }
                (Err(error), Err(expected)) => {
                    assert!(
                        error.contains(expected) && error.contains("spread.yaml"),
                        "{text}: {error}"
                    );
                }
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
