//! Follows pages of the manual in the shell of `demo.sh --shell`, each with a fleet of its own. CONTRIBUTING.md says how a page is read.

use std::{fmt::Write as _, fs, process::Stdio};

use evenkeel_tests::harness::process::program;
use futures::StreamExt as _;
use tokio::io::AsyncWriteExt as _;

use crate::e2e::introspection::{files_below, repository};

/// `check COMMAND PATTERN SECONDS` runs a command until its output matches.
const PRELUDE: &str = r#"
set -eE
trap 'echo "FAILED: $BASH_COMMAND"' ERR
check() {
    local end=$((SECONDS + $3)) output
    until output=$(trap - ERR; eval "$1" 2>&1 </dev/null) || true; [[ $output =~ $2 ]]; do
        [ $SECONDS -lt $end ] || { printf 'FAILED: %s\n%s\n' "$1" "$output"; exit 1; }
        sleep 1
    done
}
"#;
/// A command with one of these words changes nothing, so it is repeated until the fleet has caught up.
const READING: [&str; 9] = [
    "get",
    "status",
    "where",
    "why",
    "diff",
    "history",
    "survivability",
    "--dry-run",
    "--dry-run=server",
];

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns the pattern for printed lines, between which there may be others. An age, a time and `…` match anything.
fn pattern(lines: &[&str]) -> String {
    let word = |word: &str| {
        let is_age = word.ends_with(['s', 'm'])
            && word
                .chars()
                .all(|one| one.is_ascii_digit() || "ms".contains(one));
        if word.starts_with(|one: char| one.is_ascii_digit()) && (is_age || word.ends_with('Z')) {
            return "[^[:space:]]+".to_owned();
        }
        let escape = |one: char| match one {
            '…' => ".*".to_owned(),
            _ if r"\.[]()*+?{}|^$".contains(one) => format!("\\{one}"),
            _ => one.to_string(),
        };
        word.chars().map(escape).collect()
    };
    let line = |line: &&str| {
        line.split_whitespace()
            .map(word)
            .collect::<Vec<_>>()
            .join("[[:space:]]+")
    };
    lines.iter().map(line).collect::<Vec<_>>().join(".*")
}

fn script(page: &str) -> String {
    let mut script = PRELUDE.to_owned();
    for block in page.split("```").skip(1).step_by(2) {
        let (info, text) = block.split_once('\n').unwrap();
        match info.split_once(" title=") {
            Some(("yaml", name)) => {
                writeln!(script, "printf %s {} > {name}", quoted(text)).unwrap();
            }
            _ if info == "yaml" => {
                writeln!(script, "printf %s {} | kubectl apply -f -", quoted(text)).unwrap();
            }
            _ if info == "sh" && !text.contains("./deploy/") => {
                writeln!(script, "{{\n{text}}} </dev/null").unwrap();
            }
            _ if info == "console" => {
                for step in format!("\n{text}").split("\n$ ").skip(1) {
                    let (command, output) = step.split_once('\n').unwrap_or((step, ""));
                    let lines: Vec<_> = output.lines().filter(|line| !line.is_empty()).collect();
                    let seconds = if command.split(' ').any(|word| READING.contains(&word)) {
                        120
                    } else {
                        0
                    };
                    match lines[..] {
                        [] => writeln!(script, "{{ {command}\n}} </dev/null"),
                        _ => writeln!(
                            script,
                            "check {} {} {seconds}",
                            quoted(command),
                            quoted(&pattern(&lines))
                        ),
                    }
                    .unwrap();
                }
            }
            _ => {}
        }
    }
    script
}

/// Follows the pages below a path that show the output of a command.
async fn follow(path: &str) {
    let path = repository().join(path);
    let pages = if path.is_dir() {
        files_below(&path)
    } else {
        vec![path]
    };
    let only = std::env::var("EVENKEEL_PAGE").unwrap_or_default();
    let pages: Vec<_> = (pages
        .into_iter()
        .map(|path| (fs::read_to_string(&path).unwrap(), path)))
    .filter(|(text, _)| text.contains("```console"))
    .collect();
    assert!(!pages.is_empty());
    let runs = (pages
        .iter()
        .filter(|(_, path)| path.to_string_lossy().contains(&only)))
    .map(async |(text, path)| {
        let mut demo = tokio::process::Command::new(repository().join("deploy/demo.sh"))
            .args(["--shell", "--bin-dir"])
            .arg(program("evenkeel-control-plane").parent().unwrap())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        demo.stdin
            .take()
            .unwrap()
            .write_all(script(text).as_bytes())
            .await
            .unwrap();
        let output = demo.wait_with_output().await.unwrap();
        let [printed, errors] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let (failure, errors) = (
            printed
                .split_once("FAILED")
                .map_or(&*printed, |(_, rest)| rest),
            errors.split("--- the end of").next().unwrap(),
        );
        (!output.status.success()).then(|| format!("{}{failure}{errors}", path.display()))
    });
    let failures: Vec<_> = futures::stream::iter(runs)
        .buffer_unordered(3)
        .collect()
        .await;
    let failures: Vec<_> = failures.into_iter().flatten().collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[tokio::test]
async fn the_readme_and_the_tutorial_run_as_written() {
    follow("README.md").await;
    follow("docs/tutorial.md").await;
}

#[tokio::test]
async fn the_concept_pages_run_as_written() {
    follow("docs/concepts").await;
}

#[tokio::test]
async fn the_guides_run_as_written() {
    follow("docs/guides").await;
}

#[test]
fn a_pattern_leaves_open_only_ages_times_and_gaps() {
    assert_eq!(
        pattern(&["web 4/4 2m5s", "a.b …"]),
        r"web[[:space:]]+4/4[[:space:]]+[^[:space:]]+.*a\.b[[:space:]]+.*"
    );
}

#[test]
fn the_manual_keeps_to_its_length() {
    let (docs, mut total) = (repository().join("docs"), 0);
    for path in files_below(&docs) {
        if path.extension().is_some_and(|one| one == "md")
            && !path.starts_with(docs.join("reference"))
        {
            let words = fs::read_to_string(&path)
                .unwrap()
                .split_whitespace()
                .count();
            assert!(
                words < 900 || !path.starts_with(docs.join("concepts")),
                "{} has {words} words",
                path.display()
            );
            total += words;
        }
    }
    assert!(
        total <= 30_000,
        "the pages outside the reference have {total} words"
    );
}
