//! Flags and files as people type and save them.

use std::{
    fmt::Debug,
    fs,
    path::Path,
    process::{Command, Stdio},
};

use clap::Parser as _;
use evenkeel_agent::config as agent;
use evenkeel_control_plane_cli::Cli;
use evenkeel_control_plane_server::config::Settings;
use evenkeel_tests::harness::{
    Agent, ControlPlane, Folder, Target, Timings, free_port, process::program,
};

use super::assert_has;
use crate::e2e::JOINS;

const AGENT: &str = "--cluster-name=m1|--kubeconfig=k|--identity-dir=i";

type Resolve = fn(&str) -> String;

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

fn shown(settings: Result<impl Debug, impl ToString>) -> String {
    settings.map_or_else(
        |error| error.to_string(),
        |settings| format!("{settings:?}"),
    )
}

/// Returns the settings or the error. The flags are separated by `|`.
fn control_plane(flags: &str) -> String {
    match Cli::try_parse_from(
        ["control-plane", "--data-dir=d"]
            .into_iter()
            .chain(flags.split('|')),
    ) {
        Ok(cli) => shown(Settings::resolve(cli.serve).map(|settings| {
            (
                settings.advertise,
                settings.log_level,
                settings.cluster_health,
                settings.push,
                settings.spread_defaults,
            )
        })),
        Err(error) => error.to_string(),
    }
}

fn agent(flags: &str) -> String {
    let command = match agent::Command::try_parse_from(
        ["agent"]
            .into_iter()
            .chain(AGENT.split('|'))
            .chain(flags.split('|')),
    ) {
        Ok(command) => command,
        Err(error) => return error.to_string(),
    };
    let file = command
        .config
        .as_deref()
        .map_or_else(|| Ok(agent::Flags::default()), agent::read_file);
    shown(file.and_then(|file| {
        agent::Settings::new(
            command.flags.merged_over(file),
            &agent::Environment::default(),
        )
    }))
}

#[test]
fn flags_give_the_clean_result_or_their_cause() {
    let agent_with = |flags: &str| agent(&format!("--server=https://a|{flags}"));
    let pin = format!("--ca-pin=SHA256:{}", ["0A"; 32].join(":"));
    assert_has(&agent_with(&pin), &["Pin([10, 10,"]);
    assert_has(
        &agent_with("--server=https://b, https://c,|--cluster-zones=x, y"),
        &["https://c/", r#"["x", "y"]"#],
    );
    assert_has(
        &control_plane("--cluster-status-update-frequency=5s"),
        &["timeout: 2.5s"],
    );
    assert_has(
        &control_plane("--cluster-monitor-grace-period=4s"),
        &["period: 1s"],
    );
    assert_has(
        &control_plane("--cluster-monitor-period=1m"),
        &["grace: 120s"],
    );
    let table = [
        ("--log-level=warning", "\"warn\""),
        ("--log-level=verbose", "\"verbose\" is not a level"),
        ("--cluster-failure-threshold=1M", "1m for a minute"),
    ];
    for (flag, expected) in table {
        assert_has(&control_plane(flag), &[expected]);
        assert_has(&agent_with(flag), &[expected]);
    }
}

/// Reads a file with some content through the flag that names it.
fn read(resolve: Resolve, flag: &str, path: &Path, content: &[u8]) -> String {
    fs::write(path, content).unwrap();
    resolve(&format!("{flag}={}", path.display()))
}

#[test]
fn files_give_the_clean_result_or_their_cause() {
    let folder = Folder::new();
    let path = folder.path().join("file.yaml");
    let files: [(Resolve, _, _); 3] = [
        (
            control_plane,
            "--config",
            "log-level: debug\nadvertise: [a, b]\n",
        ),
        (
            agent,
            "--config",
            "log-level: debug\nserver: [https://a, https://b]\n",
        ),
        (
            control_plane,
            "--topology-spread-defaults",
            "defaultingType: List\ndefaultConstraints: [{maxSkew: 7, topologyKey: k, whenUnsatisfiable: ScheduleAnyway}]\n",
        ),
    ];
    for (resolve, flag, text) in files {
        let clean = read(resolve, flag, &path, text.as_bytes());
        assert!(!clean.starts_with("--"), "{clean}");
        let same = [
            format!("\u{feff}{text}"),
            format!("# a\n{text}").replace('\n', "\r"),
            text.replace('\n', "\r\n"),
            format!("---\n{text}---\n# end\n"),
            text.replace(['[', ']'], ""),
        ];
        for variant in same
            .iter()
            .map(|variant| variant.clone().into_bytes())
            .chain([utf16(text)])
        {
            assert_eq!(
                read(resolve, flag, &path, &variant),
                clean,
                "{:?}",
                String::from_utf8_lossy(&variant)
            );
        }
        let wrong = [
            (format!("{text}---\n{text}"), "2 YAML documents"),
            (format!("{text}{text}"), "duplicate"),
            (format!("{text}colour: blue\n"), "colour"),
            ("- a\n".to_owned(), "expected keys with values"),
        ];
        for (variant, cause) in wrong {
            let error = read(resolve, flag, &path, variant.as_bytes());
            assert_has(&error, &[flag, "file.yaml", cause]);
            assert!(
                !["Policy", "from_str", "Options", " start"]
                    .iter()
                    .any(|word| error.contains(word)),
                "{error}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_joins_with_files_that_windows_has_saved() {
    let (control_plane, member) = tokio::join!(
        ControlPlane::start_with(Timings::SHORT, &[]),
        Target::start("m1")
    );
    let join = control_plane.join_flags("m1");
    let value = |flag: &str| join[join.iter().position(|word| word == flag).unwrap() + 1].clone();
    let mut flags = vec![format!("--server={}", value("--server"))];
    for (name, text) in [
        ("token-file", value("--token") + "\n"),
        ("ca-file", control_plane.ca_pem()),
    ] {
        let path = control_plane.folder.path().join(name);
        fs::write(&path, utf16(&text.replace('\n', "\r\n"))).unwrap();
        flags.push(format!("--{name}={}", path.display()));
    }
    let _agent = Agent::start("m1", &flags, &member.kubeconfig, &control_plane, &[]);
    control_plane.wait_for_full_status("m1", JOINS).await;
}

/// Returns whether the command succeeds, and what it prints.
fn run_command(arguments: &[&str], variables: &[(&str, &str)], input: Stdio) -> (bool, String) {
    let output = Command::new(program("evenkeel-control-plane"))
        .args(arguments)
        .env_clear()
        .envs(variables.iter().copied())
        .stdin(input)
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), printed)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_take_the_proxy_settings_that_kubectl_takes() {
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let admin = control_plane.data_dir().join("admin.kubeconfig");
    let proxy = format!("http://127.0.0.1:{}", free_port());
    let list = |kubeconfig: &Path, direct: &str| {
        let arguments = [
            "token",
            "list",
            "--kubeconfig",
            kubeconfig.to_str().unwrap(),
        ];
        let variables = [("HTTPS_PROXY", proxy.as_str()), ("NO_PROXY", direct)];
        run_command(&arguments, &variables, Stdio::null())
    };
    for direct in ["localhost,", ",localhost", "<local>"] {
        let (succeeds, printed) = list(&admin, direct);
        assert!(succeeds, "{direct}: {printed}");
    }

    // The file's proxy is used although NO_PROXY lists its host, and nothing listens there.
    let mut file = kube::config::Kubeconfig::read_from(&admin).unwrap();
    for named in &mut file.clusters {
        named.cluster.as_mut().unwrap().proxy_url = Some(proxy.clone());
    }
    let text = serde_json::to_string(&file).unwrap();
    let (succeeds, printed) = list(&control_plane.folder.write("proxied", &text), "127.0.0.1");
    assert!(!succeeds && printed.contains("refused"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_decode_kubeconfigs_and_their_input_like_other_files() {
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let admin = control_plane.data_dir().join("admin.kubeconfig");
    let path = control_plane.folder.path().join("saved");
    let name = path.to_str().unwrap();

    let whole = utf16(&fs::read_to_string(&admin).unwrap());
    fs::write(&path, &whole[..whole.len() - 1]).unwrap();
    let by_flag = run_command(&["token", "list", "--kubeconfig", name], &[], Stdio::null());
    let by_variable = run_command(&["status"], &[("KUBECONFIG", name)], Stdio::null());
    for (_, printed) in [by_flag, by_variable] {
        assert_has(&printed, &[name, "save the file as UTF-8"]);
    }

    let manifest =
        "apiVersion: v1\r\nkind: ConfigMap\r\nmetadata: {name: a, namespace: default}\r\n";
    let preflight = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        let arguments = [
            "preflight",
            "-f",
            "-",
            "--kubeconfig",
            admin.to_str().unwrap(),
        ];
        run_command(&arguments, &[], fs::File::open(&path).unwrap().into())
    };
    let clean = preflight(manifest.as_bytes());
    assert!(clean.0, "{}", clean.1);
    assert_eq!(preflight(&utf16(manifest)), clean);
}
