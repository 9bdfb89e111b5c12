//! Compares the scheduler with results recorded from Karmada (`tests/data/karmada-vectors` and `karmada-recorded`).
//! Set `EVENKEEL_KARMADA_VECTORS` to use another directory of recordings.
//!
//! Every case runs. A differing result fails, unless the test attributes it to a Karmada defect that the recordings' README
//! describes and that Evenkeel deliberately does not copy. For the repository's own recordings, `deviations.txt` lists each
//! such case, and a listed case that agrees with Karmada also fails.

mod affinity;
mod capacity;
mod completions;
mod division;
mod groups;
mod policies;
mod taints;
mod webster;

use std::{collections::BTreeMap, io::Read, panic::AssertUnwindSafe, path::PathBuf};

use serde_json::Value;

const DEVIATIONS: &str = include_str!("deviations.txt");

/// The result of comparing one case.
enum Outcome {
    /// The result equals Karmada's.
    Same,
    /// The result differs because of this known Karmada defect.
    Deviates(&'static str),
    /// The result differs for no known reason.
    Wrong(String),
}

/// Returns the directories of the vectors, and whether they are the repository's own.
fn folders() -> (Vec<PathBuf>, bool) {
    let own = |folder| {
        PathBuf::from(env!("CARGO_MANIFEST_DIR"))
            .join("../../tests/data")
            .join(folder)
    };
    match std::env::var_os("EVENKEEL_KARMADA_VECTORS") {
        Some(other) => (vec![other.into()], false),
        None => (
            ["karmada-vectors", "karmada-recorded"].map(own).to_vec(),
            true,
        ),
    }
}

/// Runs `rule` on all cases of a topic.
fn check(topic: &str, rule: impl Fn(&Value) -> Outcome) {
    let (folders, own) = folders();
    let mut text = String::new();
    for folder in &folders {
        // Not every directory has cases for every topic.
        if let Ok(file) = std::fs::File::open(folder.join(format!("{topic}.jsonl.gz"))) {
            flate2::read::GzDecoder::new(file)
                .read_to_string(&mut text)
                .unwrap_or_else(|error| panic!("{topic} in {}: {error}", folder.display()));
        }
    }
    let cases: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("a case is JSON"))
        .collect();
    assert!(!cases.is_empty(), "no case of {topic} in {folders:?}");
    let (mut wrong, mut deviations) = (Vec::new(), BTreeMap::new());
    for case in &cases {
        // Catch a panic so that its case is reported like any other failure.
        let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| rule(case)));
        match outcome.unwrap_or_else(|_| Outcome::Wrong("a panic".to_owned())) {
            Outcome::Same => {}
            Outcome::Deviates(defect) => {
                deviations.insert(case["id"].as_str().unwrap_or_default().to_owned(), defect);
            }
            Outcome::Wrong(got) => wrong.push(format!("got {got}\n{case}")),
        }
    }
    assert!(
        wrong.is_empty(),
        "{} of {} differ:\n{}",
        wrong.len(),
        cases.len(),
        wrong.join("\n")
    );
    if own {
        let prefix = format!("{topic}-");
        let listed: BTreeMap<String, &str> = DEVIATIONS
            .lines()
            .filter_map(|line| line.split_once(": "))
            .filter(|(id, _)| id.starts_with(&prefix))
            .map(|(id, defect)| (id.to_owned(), defect))
            .collect();
        assert_eq!(deviations, listed, "found on the left, listed on the right");
    }
}

/// Checks a topic without known deviations: every result must equal the recorded one.
fn exact(topic: &str, compute: impl Fn(&Value) -> Value, part: impl Fn(&Value) -> Value) {
    check(topic, |case| {
        let got = compute(&case["input"]);
        if got == part(&case["expect"]) {
            Outcome::Same
        } else {
            Outcome::Wrong(got.to_string())
        }
    });
}

fn from<T: serde::de::DeserializeOwned>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_else(|error| panic!("{error}: {value}"))
}
