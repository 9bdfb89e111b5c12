//! Validates the placement flags.

use std::{path::Path, time::Duration};

use evenkeel_placement::topology_spread::{config::DefaultConstraints, defaults::Defaults};
use evenkeel_propagation::skipped::SkippedNamespaces;
use evenkeel_shared::policy::StatusAggregation;

use super::{
    flags::ServeFlags,
    settings::{
        MAX_FAILOVER, MAX_FILE_BYTES, MIN_FAILOVER, SettingsError, describe_yaml_error,
        invalid_flag,
    },
};

/// The default of `--rebalance-after`.
const REBALANCE_AFTER: Duration = Duration::from_mins(5);
const DEFAULTS_FLAG: &str = "topology-spread-defaults";

/// Returns the default topology spread constraints, for workloads that have none.
pub fn defaults(flags: &ServeFlags) -> Result<Defaults, SettingsError> {
    let Some(path) = &flags.topology_spread_defaults else {
        return Ok(Defaults::fleet());
    };
    let invalid = |why: String| invalid_flag(DEFAULTS_FLAG, format!("{}: {why}", path.display()));
    let text = match read(path) {
        Ok(text) => text,
        Err(error) => return invalid(error.to_string()),
    };
    if text.trim().is_empty() {
        return Ok(Defaults::fleet());
    }
    let given: DefaultConstraints = match serde_saphyr::from_str(&text) {
        Ok(given) => given,
        Err(error) => return invalid(describe_yaml_error(&error)),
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
pub fn skipped_namespaces(flags: &ServeFlags) -> Result<SkippedNamespaces, SettingsError> {
    match &flags.skipped_propagating_namespaces {
        None => Ok(SkippedNamespaces::default()),
        Some(patterns) => SkippedNamespaces::parse(patterns)
            .or_else(|why| invalid_flag("skipped-propagating-namespaces", why)),
    }
}

/// Returns the `statusAggregation` of policies that set none.
pub fn status_aggregation(flags: &ServeFlags) -> Result<StatusAggregation, SettingsError> {
    let given = flags.status_aggregation.as_deref().unwrap_or("Sum");
    match StatusAggregation::KNOWN
        .iter()
        .find(|known| known.eq_ignore_ascii_case(given))
    {
        Some(known) => Ok(StatusAggregation::from(*known)),
        None => invalid_flag(
            "status-aggregation",
            format!("{given:?} is neither Sum nor Worst"),
        ),
    }
}

fn read(path: &Path) -> std::io::Result<String> {
    let size = std::fs::metadata(path)?.len();
    if size > MAX_FILE_BYTES {
        return Err(std::io::Error::other(format!(
            "file too large: {size} bytes"
        )));
    }
    std::fs::read_to_string(path)
}

/// Returns how many seconds constraints must be violated before replicas move, or `None` if rebalancing is off.
pub fn rebalance(flags: &ServeFlags) -> Result<Option<i64>, SettingsError> {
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
    use clap::Parser as _;

    use crate::{cli::Cli, config::Settings};

    fn resolve(flags: &[&str]) -> Result<Settings, String> {
        let start = ["evenkeel-control-plane", "--data-dir", "d"];
        let cli =
            Cli::try_parse_from(start.iter().chain(flags)).map_err(|error| error.to_string())?;
        Settings::resolve(cli.serve).map_err(|error| error.to_string())
    }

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
