//! A snapshot of the process's environment variables, which configure the cloud clients as they do the clouds' own tools.

use std::collections::BTreeMap;

/// Environment variables by name. They are passed in explicitly; this crate never reads the process environment itself.
#[derive(Clone, Default)]
pub struct EnvVars(BTreeMap<String, String>);

impl std::fmt::Debug for EnvVars {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl EnvVars {
    /// Creates a snapshot from name and value pairs, such as `std::env::vars()`. An empty value counts as unset.
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let given = variables.into_iter().filter(|(_, value)| !value.is_empty());
        Self(given.collect())
    }

    /// Returns the value of a variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns whether a variable is `true` (in any case) or `1`.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true") || value == "1")
    }
}
