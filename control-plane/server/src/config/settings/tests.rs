use super::*;
use crate::config::resolve;

#[test]
fn audit_flags_are_validated() {
    let log = |target, level, max_size, max_backups| audit::Options {
        target,
        level,
        max_size,
        max_backups,
    };
    let file = || audit::Target::File("a.log".into());
    for (flags, expected) in [
        (vec![], Ok(None)),
        (
            vec!["--audit-log=a.log"],
            Ok(Some(log(file(), Level::Metadata, 100 << 20, 10))),
        ),
        (
            vec![
                "--audit-log=a.log",
                "--audit-level=RequestResponse",
                "--audit-max-size=1Ki",
                "--audit-max-backups=0",
            ],
            Ok(Some(log(file(), Level::RequestResponse, 1024, 0))),
        ),
        (
            vec!["--audit-log=-", "--audit-level=None"],
            Ok(Some(log(audit::Target::Stdout, Level::None, 100 << 20, 10))),
        ),
        (
            vec!["--audit-level=Request"],
            Err("--audit-level: needs --audit-log"),
        ),
        (
            vec!["--audit-max-size=1Mi"],
            Err("--audit-max-size: needs --audit-log"),
        ),
        (
            vec!["--audit-log=-", "--audit-max-backups=3"],
            Err("standard output"),
        ),
        (vec!["--audit-log="], Err("--audit-log")),
        (
            vec!["--audit-log=a", "--audit-max-backups=2000"],
            Err("more than 1000"),
        ),
        (
            vec!["--audit-log=a", "--audit-max-size=0"],
            Err("--audit-max-size"),
        ),
        (
            vec!["--audit-log=a", "--audit-level=Everything"],
            Err("RequestResponse"),
        ),
    ] {
        match (resolve(&flags), expected) {
            (Ok(settings), Ok(expected)) => assert_eq!(settings.audit, expected, "{flags:?}"),
            (Err(error), Err(expected)) => {
                assert!(error.contains(expected), "{flags:?}: {error}");
            }
            (found, _) => panic!("{flags:?}: {found:?}"),
        }
    }
}

#[test]
fn the_hosted_refresh_interval_is_bounded() {
    let table = [
        (&[][..], Ok(300)),
        (&["--hosted-refresh-interval=30s"], Ok(30)),
        (
            &["--hosted-refresh-interval=10ms"],
            Err("10ms is not between 1s and 1day"),
        ),
        (
            &["--hosted-refresh-interval=2days"],
            Err("--hosted-refresh-interval"),
        ),
    ];
    for (flags, expected) in table {
        match (resolve(flags), expected) {
            (Ok(settings), Ok(seconds)) => {
                assert_eq!(settings.hosted_interval.as_secs(), seconds, "{flags:?}");
            }
            (Err(error), Err(expected)) => {
                assert!(error.contains(expected), "{flags:?}: {error}");
            }
            (found, _) => panic!("{flags:?}: {found:?}"),
        }
    }
}

#[test]
fn failover_is_off_by_default() {
    let table = [
        (&[][..], Ok((false, 300, 600))),
        (&["--failover"], Ok((true, 300, 600))),
        (&["--failover=false"], Ok((false, 300, 600))),
        (
            &[
                "--failover=true",
                "--failover-toleration=1m",
                "--graceful-eviction-timeout=2m",
            ],
            Ok((true, 60, 120)),
        ),
        (&["--failover-toleration=1m"], Ok((false, 60, 600))),
        (&["--failover-interval=1m"], Ok((false, 300, 600))),
        (
            &["--failover", "--graceful-eviction-timeout=10ms"],
            Err("10ms is not between 1s and 30days"),
        ),
        (
            &["--failover", "--failover-interval=1h"],
            Err("more than 10m"),
        ),
    ];
    for (flags, expected) in table {
        match (resolve(flags), expected) {
            (Ok(settings), Ok(expected)) => {
                let rules = settings.failover.rules;
                let found = (rules.enabled, rules.toleration, rules.timeout);
                assert_eq!(found, expected, "{flags:?}");
            }
            (Err(error), Err(expected)) => {
                assert!(error.contains(expected), "{flags:?}: {error}");
            }
            (found, _) => panic!("{flags:?}: {found:?}"),
        }
    }
}

#[test]
fn flags_override_the_config_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.yaml");
    std::fs::write(
        &path,
        "audit-log: a.log\naudit-level: Request\naudit-max-size: 2Mi\naudit-max-backups: 3\n",
    )
    .unwrap();
    let config = format!("--config={}", path.display());
    let settings = resolve(&[&config, "--audit-level=None"]).unwrap();
    let audit = settings.audit.unwrap();
    assert_eq!(
        (audit.level, audit.max_size, audit.max_backups),
        (Level::None, 2 << 20, 3)
    );
}

#[test]
fn a_malformed_config_file_is_described_for_its_author() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.yaml");
    for (text, expected) in [
        ("advertise: {a: b}\n", "a list such as [a, b]"),
        (
            "failover: true\nfailover: false\n",
            "`failover` is not allowed",
        ),
        (
            "failover: true\n---\nfailover: false\n",
            "2 YAML documents; remove the --- in line 2",
        ),
    ] {
        std::fs::write(&path, text).unwrap();
        let error = resolve(&[&format!("--config={}", path.display())]).unwrap_err();
        assert!(
            error.contains(expected) && error.contains("line"),
            "{error}"
        );
    }
}
