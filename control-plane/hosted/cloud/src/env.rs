//! What the process was started with, read once: the variables that clouds' tools go by.

use std::collections::BTreeMap;

/// Variables by name. Everything that wants one is given these; nothing reads the environment by itself.
#[derive(Clone, Default)]
pub struct Surroundings(BTreeMap<String, String>);

impl std::fmt::Debug for Surroundings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Surroundings {
    /// From pairs, `std::env::vars()` in the program. Empty values count as not there.
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let given = variables.into_iter().filter(|(_, value)| !value.is_empty());
        Self(given.collect())
    }

    /// A variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether a variable says yes.
    pub fn is_on(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true") || value == "1")
    }
}
