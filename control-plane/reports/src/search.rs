//! The searches of the web UI: words, label selectors as kubectl takes them, and a state.

use evenkeel_api::{request::query::Query, status::StatusError};
use evenkeel_shared::selector::LabelSelector;

/// The value of the parameter `state` that selects every state which `status` lists.
const NEEDS_ATTENTION: &str = "NeedsAttention";
const MAX_TEXT_BYTES: usize = 1000;

#[derive(Default)]
pub(crate) struct Search {
    /// In lower case. Each has to be a part of a name, or the key of a label.
    words: Vec<String>,
    labels: LabelSelector,
    state: String,
}

fn is_selector(text: &str) -> bool {
    text.contains(['=', '!', '(', '<', '>'])
}

/// Splits a text at the commas that are not part of a set, as in `tier in (web,api)`.
fn split_terms(text: &str) -> impl Iterator<Item = &str> {
    let mut is_in_set = false;
    text.split(move |character| {
        match character {
            '(' => is_in_set = true,
            ')' => is_in_set = false,
            _ => {}
        }
        character == ',' && !is_in_set
    })
}

impl Search {
    /// Reads the parameters `search` and `state`.
    pub(crate) fn of(query: &Query) -> Result<Self, StatusError> {
        let text = query.text("search");
        if text.len() > MAX_TEXT_BYTES {
            return Err(StatusError::bad_request(format!(
                "a search may have at most {MAX_TEXT_BYTES} bytes"
            )));
        }
        let mut search = Self {
            state: query.text("state").to_owned(),
            ..Self::default()
        };
        for term in split_terms(text) {
            // A selector may have spaces within it, so spaces separate only what is no selector as a whole.
            if is_selector(term) && LabelSelector::parse(term).is_ok() {
                search.add(term)?;
            } else {
                term.split_whitespace()
                    .try_for_each(|word| search.add(word))?;
            }
        }
        Ok(search)
    }

    fn add(&mut self, term: &str) -> Result<(), StatusError> {
        if !is_selector(term) {
            self.words.push(term.to_lowercase());
            return Ok(());
        }
        let selector = LabelSelector::parse(term).map_err(|_| {
            StatusError::bad_request(format!(
                "{term} is no label selector; write them as in: tier=web, ring notin (canary,test), !legacy"
            ))
        })?;
        self.labels.requirements.extend(selector.requirements);
        Ok(())
    }

    pub(crate) fn has_selector(&self) -> bool {
        !self.labels.is_empty()
    }

    pub(crate) fn has_text(&self) -> bool {
        self.has_selector() || !self.words.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_text() && self.state.is_empty()
    }

    pub(crate) fn matches_state(&self, state: &str, needs_attention: bool) -> bool {
        self.state.is_empty()
            || self.state == state
            || (self.state == NEEDS_ATTENTION && needs_attention)
    }

    /// Returns whether an object matches the text, given the names that it can be found by, and its labels.
    pub(crate) fn matches_text<'a>(
        &self,
        names: &str,
        label: impl Fn(&str) -> Option<&'a str>,
    ) -> bool {
        let names = names.to_lowercase();
        let has_word = |word: &String| names.contains(word.as_str()) || label(word).is_some();
        self.words.iter().all(has_word) && self.labels.matches(&label)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_selectors_mix() {
        let table = [
            ("", Some(true)),
            ("WEB shop", Some(true)),
            ("cart", Some(false)),
            ("tier", Some(true)),
            ("web tier=front", Some(true)),
            ("tier = front", Some(true)),
            ("tier=fro", Some(false)),
            ("tier!=front", Some(false)),
            ("web, tier in (back, front), !legacy", Some(true)),
            ("tier notin (back,front)", Some(false)),
            ("tier in (", None),
            ("=", None),
        ];
        for (text, expected) in table {
            let query = Query::parse(&format!(
                "search={}",
                evenkeel_control_plane_proxy::escaped(text)
            ));
            let label = |key: &str| (key == "tier").then_some("front");
            let found =
                Search::of(&query).map(|search| search.matches_text("Deployment shop/web", label));
            assert_eq!(found.ok(), expected, "{text}");
        }
    }
}
