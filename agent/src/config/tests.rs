use std::time::Duration;

use clap::Parser;

use super::*;

const PIN: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn environment() -> Environment {
    Environment {
        in_cluster: false,
        state_home: Some("/var/lib".into()),
        ..Environment::default()
    }
}

fn settings(args: &[&str]) -> Result<Settings, String> {
    let base = [
        "evenkeel-agent",
        "--server",
        "https://10.0.0.1:6443",
        "--cluster-name",
        "m1",
        "--kubeconfig",
        "k",
    ];
    let command = Command::try_parse_from(base.iter().chain(args)).map_err(|e| e.to_string())?;
    Settings::new(command.flags, &environment()).map_err(|e| e.to_string())
}

#[test]
fn defaults() {
    let settings = settings(&[]).unwrap();
    let timings = settings.timings.resolve(None);
    assert_eq!(timings.status_frequency, Duration::from_secs(10));
    assert_eq!(timings.lease_interval, Duration::from_secs(10));
    assert_eq!(settings.health_bind.to_string(), "127.0.0.1:10357");
    assert!(
        matches!(settings.identity, IdentityLocation::Directory(d) if d == std::path::Path::new("/var/lib/evenkeel-agent/m1"))
    );
}

#[test]
fn timings_are_the_control_planes_unless_a_flag_sets_them_and_no_flag_outlasts_its_grace_period() {
    let fleet = evenkeel_shared::timings::FleetTimings {
        grace_period: Duration::from_secs(8),
        status_frequency: Duration::from_secs(2),
        probe_timeout: Duration::from_millis(1500),
        ..Default::default()
    };
    let table: [(&[&str], _, _); 6] = [
        (&[], Some(fleet), [2000, 2000, 1500]),
        (
            &[
                "--cluster-lease-duration=4m",
                "--cluster-monitor-grace-period=5m",
            ],
            Some(fleet),
            [2000, 2000, 1500],
        ),
        (
            &[
                "--cluster-lease-duration=4s",
                "--cluster-status-update-frequency=1s",
            ],
            Some(fleet),
            [1000, 1000, 500],
        ),
        (&["--probe-timeout=9s"], Some(fleet), [2000, 2000, 1000]),
        (
            &["--cluster-monitor-grace-period=8s"],
            None,
            [2000, 10_000, 5000],
        ),
        (
            &["--cluster-status-update-frequency=5s"],
            None,
            [10_000, 5000, 2500],
        ),
    ];
    for (flags, fleet, expected) in table {
        let timings = settings(flags).unwrap().timings.resolve(fleet);
        let found = [
            timings.lease_interval,
            timings.status_frequency,
            timings.probe_timeout,
        ];
        assert_eq!(found, expected.map(Duration::from_millis), "{flags:?}");
    }
}

#[test]
fn errors_name_the_flag_and_the_reason() {
    let table: &[(&[&str], &str, &str)] = &[
        (
            &["--cluster-status-update-frequency", "0s"],
            "--cluster-status-update-frequency",
            "more than zero",
        ),
        (
            &["--cluster-failure-threshold=-5s"],
            "--cluster-failure-threshold",
            "negative",
        ),
        (
            &["--cluster-failure-threshold=500000000000years"],
            "--cluster-failure-threshold",
            "longer than a year",
        ),
        (
            &["--probe-timeout", "10s"],
            "--probe-timeout",
            "less than --cluster-status-update-frequency (10s)",
        ),
        (
            &["--cluster-lease-renew-interval-fraction", "1"],
            "--cluster-lease-renew-interval-fraction",
            "less than 1",
        ),
        (
            &["--cluster-lease-renew-interval-fraction", "nan"],
            "--cluster-lease-renew-interval-fraction",
            "more than 0",
        ),
        (
            &["--cluster-lease-renew-interval-fraction", "1e-12"],
            "--cluster-lease-renew-interval-fraction",
            "less than 100ms",
        ),
        (
            &["--cluster-lease-duration", "1500ms"],
            "--cluster-lease-duration",
            "whole seconds",
        ),
        (&["--ca-pin", "sha256:12"], "--ca-pin", "64 hex digits"),
        (
            &["--fallback-server", "https://a,http://b"],
            "--fallback-server http://b",
            "https://",
        ),
        (&["--token", "hello"], "--token", "6 characters"),
        (
            &["--ca-pin", PIN, "--ca-file", "x"],
            "--ca-file",
            "cannot be used with",
        ),
        (
            &["--cluster-region", "a b"],
            "--cluster-region",
            "alphanumeric",
        ),
        (&["--log-level", "=="], "--log-level", "not a level"),
        (
            &["--identity-secret", "x"],
            "--identity-secret",
            "in the member",
        ),
        (&["--health-bind", "nowhere"], "--health-bind", "invalid"),
    ];
    for (args, flag, reason) in table {
        let error = settings(args).expect_err(&format!("{args:?} was accepted"));
        assert!(
            error.contains(flag) && error.contains(reason),
            "{args:?}: {error}"
        );
    }
}

#[test]
fn missing_flags_are_named() {
    let parse = |args: &[&str]| {
        let command = Command::try_parse_from(std::iter::once(&"x").chain(args)).unwrap();
        Settings::new(command.flags, &environment())
            .expect_err("was accepted")
            .to_string()
    };
    assert!(parse(&[]).contains("--server is missing"));
    assert!(parse(&["--server", "https://a"]).contains("--cluster-name is missing"));
    assert!(
        parse(&["--server", "https://a", "--cluster-name", "m"])
            .contains("--kubeconfig is missing")
    );
    assert!(parse(&["--server", "http://a", "--cluster-name", "m"]).contains("https://"));
}

#[test]
fn a_token_is_never_printed() {
    let error = settings(&["--token", "SECRETSECRET"]).unwrap_err();
    assert!(!error.contains("SECRETSECRET"), "{error}");
    let token = TokenSource::Literal("abcdef.0123456789abcdef".into());
    assert!(!format!("{token:?}").contains("0123"));
}

#[test]
fn flags_override_the_config_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.yaml");
    std::fs::write(
        &path,
        "server: [https://file:1]\ncluster-name: from-file\nprobe-timeout: 2s\ntoken-file: /t\n",
    )
    .unwrap();
    let file = read_file(&path).unwrap();
    let command = Command::try_parse_from([
        "x",
        "--cluster-name",
        "from-flag",
        "--kubeconfig",
        "k",
        "--token",
        "abcdef.0123456789abcdef",
    ])
    .unwrap();
    let settings = Settings::new(command.flags.merged_over(file), &environment()).unwrap();
    assert_eq!(settings.cluster, "from-flag");
    assert_eq!(settings.servers.primary[0].host(), Some("file"));
    assert_eq!(
        settings.timings.resolve(None).probe_timeout,
        Duration::from_secs(2)
    );
    assert!(matches!(settings.token, Some(TokenSource::Literal(_))));
}

#[test]
fn unknown_config_keys_are_rejected_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.yaml");
    std::fs::write(&path, "cluster-nam: m1\n").unwrap();
    let error = read_file(&path).unwrap_err().to_string();
    assert!(error.contains("cluster-nam"), "{error}");
    std::fs::write(&path, "# nothing yet\n").unwrap();
    assert!(read_file(&path).unwrap().cluster_name.is_none());
}

#[test]
fn every_flag_has_its_variable_and_its_key() {
    use clap::CommandFactory;
    for argument in Command::command().get_arguments() {
        let Some(long) = argument.get_long().filter(|long| *long != "completion") else {
            continue;
        };
        let variable = format!("EVENKEEL_AGENT_{}", long.replace('-', "_").to_uppercase());
        assert_eq!(
            argument.get_env().and_then(|name| name.to_str()),
            Some(variable.as_str())
        );
        if long == "config" {
            continue;
        }
        // An unknown key is reported as an unknown field. A known key fails only because of its type.
        let error = serde_saphyr::from_str::<Flags>(&format!("{long}: {{a: []}}\n"))
            .expect_err("no flag accepts a map");
        assert!(
            !error.to_string().contains("unknown field"),
            "{long}: {error}"
        );
    }
}
