//! The list of known violations, in known.yaml.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::{
    checker::{Rule, Violation},
    history::file,
    source::Source,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    pub rule: Rule,
    /// The circumstances that a violation of the rule has to have.
    #[serde(default)]
    pub with: BTreeSet<String>,
    /// Words that its message has to have.
    #[serde(default)]
    pub says: String,
    /// The name of the file in the folder `known` that shows it.
    pub history: String,
    pub cause: String,
}

impl Known {
    pub fn source(&self) -> Source {
        let extension = if self.is_script() { "txt" } else { "json" };
        Source::File(file::stored(&format!("known/{}.{extension}", self.history)))
    }

    pub fn is_script(&self) -> bool {
        self.rule == Rule::DiffersFromPlainCluster
    }

    pub fn matches(&self, violation: &Violation) -> bool {
        self.rule == violation.rule
            && self.with.is_subset(&violation.circumstances)
            && violation.message.contains(&self.says)
    }
}

pub fn load() -> Result<Vec<Known>, String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/known.yaml");
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    serde_saphyr::from_str(&text).map_err(|error| format!("{path}: {error}"))
}

pub fn is_known(known: &[Known], violation: &Violation) -> bool {
    known.iter().any(|entry| entry.matches(violation))
}
