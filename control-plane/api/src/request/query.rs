//! Query parameters, and the list and write options that are parsed from them.

use evenkeel_shared::field::{FieldError, FieldErrorKind};
use serde_json::json;

use super::quote::quote;
use crate::status::StatusError;

/// The query parameters of a request, in order. A name may occur more than once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

/// The maximum number of query parameters. Further ones are ignored.
const MAX_PARAMETERS: usize = 64;

impl Query {
    /// Adds a requirement to the `fieldSelector`.
    pub(crate) fn add_field_requirement(&mut self, requirement: &str) {
        let selector = match self.text("fieldSelector") {
            "" => requirement.to_owned(),
            given => format!("{requirement},{given}"),
        };
        self.0.retain(|(name, _)| name != "fieldSelector");
        self.0.push(("fieldSelector".to_owned(), selector));
    }

    /// Parses `a=b&c=d`. A pair with a malformed escape is skipped, as in kube-apiserver.
    pub fn parse(text: &str) -> Self {
        let mut pairs = Vec::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            if pairs.len() == MAX_PARAMETERS {
                break;
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decoded = |text: &str| super::path::decode(&text.replace('+', " "));
            if let (Some(name), Some(value)) = (decoded(name), decoded(value)) {
                pairs.push((name, value));
            }
        }
        Self(pairs)
    }

    /// Returns the first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns all values of a parameter.
    pub fn all<'a>(&'a self, name: &'static str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the first value of a parameter, or an empty string if it is absent.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Returns a boolean parameter. It is true unless it is absent, `0` or `false`.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// Returns an integer parameter. Fails with 400 if the value is not an integer.
    pub fn number(&self, name: &str) -> Result<Option<i64>, StatusError> {
        match self.get(name) {
            None => Ok(None),
            Some(value) => value.parse().map(Some).map_err(|_| {
                StatusError::bad_request(format!(
                    "invalid {name} {}: must be an integer",
                    quote(value)
                ))
            }),
        }
    }
}

impl Query {
    /// Checks that a parameter is absent, empty or a Go duration (`1m30s`).
    pub(crate) fn duration(&self, name: &str) -> Result<(), String> {
        let text = self.get(name).unwrap_or_default();
        let mut rest = text.trim_start_matches(['+', '-']);
        if rest.is_empty() && text.is_empty() || rest == "0" {
            return Ok(());
        }
        let is_number = |letter: char| letter.is_ascii_digit() || letter == '.';
        while !rest.is_empty() {
            let unit = rest.trim_start_matches(is_number);
            let has_number = unit.len() < rest.len();
            rest = unit.trim_start_matches(|letter| !is_number(letter));
            let unit = &unit[..unit.len() - rest.len()];
            if !has_number || !["ns", "us", "µs", "μs", "ms", "s", "m", "h"].contains(&unit) {
                return Err(format!(
                    "{name} must be a duration such as 30s or 1m30s, not {}",
                    quote(text)
                ));
            }
        }
        Ok(())
    }
}

/// `resourceVersionMatch`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResourceVersionMatch {
    /// The parameter is not set.
    #[default]
    Unset,
    /// `Exact`
    Exact,
    /// `NotOlderThan`
    NotOlderThan,
}

/// The options of a list and of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// `labelSelector`. An empty one selects everything.
    pub label_selector: String,
    /// `fieldSelector`. An empty one selects everything.
    pub field_selector: String,
    /// The page size, or `None` for no limit.
    pub limit: Option<usize>,
    /// `continue`; empty on the first page.
    pub continue_: String,
    /// `resourceVersion`. An empty one requests the most recent state.
    pub resource_version: String,
    /// `resourceVersionMatch`.
    pub version_match: ResourceVersionMatch,
    /// Whether the request is a watch.
    pub watch: bool,
    /// `allowWatchBookmarks`.
    pub bookmarks: bool,
    /// `sendInitialEvents`, or `None` if it is not set.
    pub send_initial_events: Option<bool>,
    /// The maximum duration of a watch, in seconds.
    pub timeout_seconds: Option<u64>,
}

impl ListOptions {
    /// Parses and validates the options of a list or a watch.
    pub fn parse(query: &Query, watch: bool) -> Result<Self, StatusError> {
        let limit = query.number("limit")?;
        let timeout = query.number("timeoutSeconds")?;
        let version_match = query.text("resourceVersionMatch");
        let options = Self {
            label_selector: query.text("labelSelector").to_owned(),
            field_selector: query.text("fieldSelector").to_owned(),
            limit: limit
                .and_then(|limit| usize::try_from(limit).ok())
                .filter(|limit| *limit > 0),
            continue_: query.text("continue").to_owned(),
            resource_version: query.text("resourceVersion").to_owned(),
            version_match: match version_match {
                "Exact" => ResourceVersionMatch::Exact,
                "NotOlderThan" => ResourceVersionMatch::NotOlderThan,
                _ => ResourceVersionMatch::Unset,
            },
            watch,
            bookmarks: query.flag("allowWatchBookmarks"),
            send_initial_events: query
                .get("sendInitialEvents")
                .map(|_| query.flag("sendInitialEvents")),
            timeout_seconds: timeout
                .and_then(|seconds| u64::try_from(seconds).ok())
                .filter(|seconds| *seconds > 0),
        };
        let errors = if watch {
            options.check_watch(version_match)
        } else {
            options.check_list(version_match)
        };
        if errors.is_empty() {
            Ok(options)
        } else {
            Err(StatusError::options("ListOptions", &errors))
        }
    }

    fn check_list(&self, version_match: &str) -> Vec<FieldError> {
        const PATH: &str = "resourceVersionMatch";
        let mut errors = Vec::new();
        if !version_match.is_empty() {
            if self.resource_version.is_empty() {
                errors.push(FieldError::forbidden(
                    PATH,
                    "resourceVersionMatch is forbidden unless resourceVersion is provided",
                ));
            }
            if !self.continue_.is_empty() {
                errors.push(FieldError::forbidden(
                    PATH,
                    "resourceVersionMatch is forbidden when continue is provided",
                ));
            }
            if self.version_match == ResourceVersionMatch::Unset {
                errors.push(FieldError::not_supported(
                    PATH,
                    &json!(version_match),
                    &["Exact", "NotOlderThan", ""],
                ));
            }
            if self.version_match == ResourceVersionMatch::Exact && self.resource_version == "0" {
                errors.push(FieldError::forbidden(
                    PATH,
                    "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
                ));
            }
        }
        if self.send_initial_events.is_some() {
            errors.push(FieldError::forbidden(
                "sendInitialEvents",
                "sendInitialEvents is forbidden for list",
            ));
        }
        errors
    }

    fn check_watch(&self, version_match: &str) -> Vec<FieldError> {
        const PATH: &str = "resourceVersionMatch";
        let mut errors = Vec::new();
        if self.send_initial_events.is_some()
            && self.version_match != ResourceVersionMatch::NotOlderThan
        {
            errors.push(FieldError::forbidden(
                PATH,
                "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ));
        }
        if !version_match.is_empty() {
            if self.send_initial_events.is_none() {
                errors.push(FieldError::forbidden(
                    PATH,
                    "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                ));
            }
            if self.version_match != ResourceVersionMatch::NotOlderThan {
                errors.push(FieldError::not_supported(
                    PATH,
                    &json!(version_match),
                    &["NotOlderThan"],
                ));
            }
        }
        if !self.continue_.is_empty() {
            errors.push(FieldError::forbidden(
                PATH,
                "resourceVersionMatch is forbidden when continue is provided",
            ));
        }
        errors
    }
}

/// The `fieldValidation` parameter: how unknown and duplicate fields are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// The fields are dropped silently.
    Ignore,
    /// The fields are dropped with a warning.
    #[default]
    Warn,
    /// The request is rejected.
    Strict,
}

/// The options of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether to process the request without storing the result.
    pub dry_run: bool,
    /// The field manager, or empty if it is not set.
    pub field_manager: String,
    /// The treatment of unknown and duplicate fields.
    pub field_validation: FieldValidation,
    /// Whether a server-side apply takes over conflicting fields.
    pub force: bool,
}

/// The longest name of a field manager, in bytes.
const MAX_FIELD_MANAGER_BYTES: usize = 128;

impl WriteOptions {
    /// Parses the options of `kind` (`CreateOptions`, …). For a patch, `apply` tells whether it is a server-side apply.
    pub fn parse(query: &Query, kind: &str, apply: Option<bool>) -> Result<Self, StatusError> {
        let mut errors = Vec::new();
        let manager = query.text("fieldManager");
        if apply == Some(false) && query.get("force").is_some() {
            errors.push(FieldError::forbidden(
                "force",
                "may not be specified for non-apply patch",
            ));
        }
        if apply == Some(true) && manager.is_empty() {
            errors.push(FieldError::required(
                "fieldManager",
                "is required for apply patch",
            ));
        }
        check_manager(manager, &mut errors);
        let dry_run = dry_run(&query.all("dryRun").collect::<Vec<_>>(), &mut errors);
        let field_validation = match query.text("fieldValidation") {
            "" | "Warn" => FieldValidation::Warn,
            "Ignore" => FieldValidation::Ignore,
            "Strict" => FieldValidation::Strict,
            other => {
                errors.push(FieldError::not_supported(
                    "fieldValidation",
                    &json!(other),
                    &["", "Ignore", "Strict", "Warn"],
                ));
                FieldValidation::Warn
            }
        };
        if !errors.is_empty() {
            return Err(StatusError::options(kind, &errors));
        }
        Ok(Self {
            dry_run,
            field_manager: manager.to_owned(),
            field_validation,
            force: query.flag("force"),
        })
    }
}

fn check_manager(manager: &str, errors: &mut Vec<FieldError>) {
    if manager.len() > MAX_FIELD_MANAGER_BYTES {
        errors.push(FieldError::too_long(
            "fieldManager",
            MAX_FIELD_MANAGER_BYTES,
        ));
    }
    if let Some((position, letter)) = manager
        .chars()
        .enumerate()
        .find(|(_, letter)| letter.is_control())
    {
        errors.push(FieldError {
            kind: FieldErrorKind::Invalid,
            path: "fieldManager".into(),
            message: format!(
                "Invalid value: {}: invalid character U+{:04X} (at position {position})",
                quote(manager),
                letter as u32
            ),
        });
    }
}

/// Returns whether the `dryRun` values request a dry run. Adds an error for values other than `All`.
pub(crate) fn dry_run(values: &[&str], errors: &mut Vec<FieldError>) -> bool {
    if values.iter().any(|value| *value != "All") {
        errors.push(FieldError::not_supported(
            "dryRun",
            &json!(values),
            &["All"],
        ));
    }
    !values.is_empty()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_boolean_parameters() {
        for (text, want) in [
            ("", false),
            ("watch", true),
            ("watch=1", true),
            ("watch=xyz", true),
            ("watch=0", false),
            ("watch=False", false),
        ] {
            assert_eq!(Query::parse(text).flag("watch"), want, "{text}");
        }
    }

    #[test]
    fn invalid_list_options_are_rejected() {
        for (text, watch, want) in [
            (
                "limit=abc",
                false,
                "invalid limit \"abc\": must be an integer",
            ),
            (
                "timeoutSeconds=30s",
                false,
                "invalid timeoutSeconds \"30s\": must be an integer",
            ),
            (
                "resourceVersionMatch=Exact&resourceVersion=0",
                false,
                "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
            ),
            (
                "sendInitialEvents=true",
                false,
                "ListOptions.meta.k8s.io \"\" is invalid: sendInitialEvents: Forbidden: sendInitialEvents is forbidden for list",
            ),
            (
                "sendInitialEvents=true",
                true,
                "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ),
        ] {
            let failure = ListOptions::parse(&Query::parse(text), watch).unwrap_err();
            assert_eq!(failure.message, want, "{text}");
        }
    }

    #[test]
    fn invalid_write_options_are_rejected() {
        for (text, apply, want) in [
            (
                "dryRun=",
                None,
                "X.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"\"]: supported values: \"All\"",
            ),
            (
                "force=true",
                Some(false),
                "X.meta.k8s.io \"\" is invalid: force: Forbidden: may not be specified for non-apply patch",
            ),
            (
                "",
                Some(true),
                "X.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
            ),
            (
                "fieldManager=bad%07name",
                None,
                "X.meta.k8s.io \"\" is invalid: fieldManager: Invalid value: \"bad\\aname\": invalid character U+0007 (at position 3)",
            ),
        ] {
            let failure = WriteOptions::parse(&Query::parse(text), "X", apply).unwrap_err();
            assert_eq!(failure.message, want, "{text}");
        }
        assert!(
            WriteOptions::parse(&Query::parse("dryRun=All&dryRun=All"), "X", None)
                .unwrap()
                .dry_run
        );
    }

    proptest! {
        /// Any text parses to a query of bounded size.
        #[test]
        fn never_panics(text in "[&=%+a-z0-9\\PC]{0,200}") {
            let query = Query::parse(&text);
            prop_assert!(query.0.len() <= MAX_PARAMETERS);
            let _ = ListOptions::parse(&query, false);
            let _ = WriteOptions::parse(&query, "X", Some(true));
        }
    }
}
