//! Compares this crate with results recorded from Karmada, in `tests/data/karmada-vectors` or in the directory that
//! `EVENKEEL_KARMADA_VECTORS` names.

mod debounce;
mod names;
mod tolerations;
mod validation;

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use serde_json::Value;

/// Loads all cases of a topic.
fn cases(topic: &str) -> Vec<Value> {
    let folders = match std::env::var_os("EVENKEEL_KARMADA_VECTORS") {
        Some(other) => vec![PathBuf::from(other)],
        None => ["karmada-vectors", "karmada-recorded"]
            .map(|folder| {
                Path::new(env!("CARGO_MANIFEST_DIR"))
                    .join("../tests/data")
                    .join(folder)
            })
            .to_vec(),
    };
    let mut text = String::new();
    for folder in &folders {
        // A topic need not have a file in every directory.
        if let Ok(file) = std::fs::File::open(folder.join(format!("{topic}.jsonl.gz"))) {
            flate2::read::GzDecoder::new(file)
                .read_to_string(&mut text)
                .expect("vectors are gzip text");
        }
    }
    let cases = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("a case is JSON"))
        .collect::<Vec<_>>();
    assert!(!cases.is_empty(), "no case of {topic} in {folders:?}");
    cases
}

/// Runs `evaluate` on each case and reports every result that differs from the recorded one.
fn check(cases: &[Value], evaluate: impl Fn(&Value) -> Value) {
    let mismatches = cases
        .iter()
        .filter_map(|case| {
            let got = evaluate(&case["input"]);
            (got != case["expect"]).then(|| {
                format!(
                    "{}: expected {}, got {got}; input {}",
                    case["id"], case["expect"], case["input"]
                )
            })
        })
        .collect::<Vec<_>>();
    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}
