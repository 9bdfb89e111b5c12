//! Remembers what a `fieldOverrider` made of a text, because each reconcile asks again, for each cluster.

use std::{collections::HashMap, sync::LazyLock};

use evenkeel_shared::overrides::FieldOverrider;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::OverriderError;

/// The bytes of the outcomes in each of the two generations.
const GENERATION_BYTES: usize = 8 << 20;
/// About what an outcome takes besides its text.
const ENTRY_BYTES: usize = 256;

type Input = [u8; 32];
type Outcome = Result<Difference, OverriderError>;

/// An edited text, without the beginning and the end that it shares with the original.
#[derive(Clone)]
struct Difference {
    same_start: usize,
    middle: String,
    same_end: usize,
}

#[derive(Default)]
struct Generations {
    current: HashMap<Input, Outcome>,
    current_bytes: usize,
    previous: HashMap<Input, Outcome>,
}

static OUTCOMES: LazyLock<Mutex<Generations>> = LazyLock::new(Mutex::default);

/// Returns what `edit` returns, which is called only if this text and overrider have not met lately.
pub(super) fn edited(
    text: &str,
    overrider: &FieldOverrider,
    edit: impl FnOnce() -> Result<String, OverriderError>,
) -> Result<String, OverriderError> {
    let input: Input = Sha256::new()
        .chain_update(serde_json::json!(overrider).to_string())
        .chain_update(text)
        .finalize()
        .into();
    let known = OUTCOMES.lock().get(input);
    let outcome = known.unwrap_or_else(|| {
        let outcome = edit().map(|edited| Difference::between(text, &edited));
        OUTCOMES.lock().insert(input, outcome.clone());
        outcome
    });
    let Difference {
        same_start,
        middle,
        same_end,
    } = outcome?;
    Ok([&text[..same_start], &middle, &text[text.len() - same_end..]].concat())
}

impl Generations {
    fn get(&mut self, input: Input) -> Option<Outcome> {
        if let Some(outcome) = self.previous.remove(&input) {
            self.insert(input, outcome);
        }
        self.current.get(&input).cloned()
    }

    fn insert(&mut self, input: Input, outcome: Outcome) {
        if self.current_bytes > GENERATION_BYTES {
            self.previous = std::mem::take(&mut self.current);
            self.current_bytes = 0;
        }
        self.current_bytes += ENTRY_BYTES
            + outcome
                .as_ref()
                .map_or(0, |difference| difference.middle.len());
        self.current.insert(input, outcome);
    }
}

impl Difference {
    fn between(original: &str, edited: &str) -> Self {
        let is_same = |(left, right): &(char, char)| left == right;
        let length = |(letter, _): (char, char)| letter.len_utf8();
        let same_start = original
            .chars()
            .zip(edited.chars())
            .take_while(is_same)
            .map(length)
            .sum();
        let from_end = original[same_start..]
            .chars()
            .rev()
            .zip(edited[same_start..].chars().rev());
        let same_end = from_end.take_while(is_same).map(length).sum();
        Self {
            same_start,
            middle: edited[same_start..edited.len() - same_end].to_owned(),
            same_end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_input_is_edited_once() {
        let overrider = FieldOverrider::default();
        let first = edited("é once é", &overrider, || Ok("é twice é".to_owned()));
        let again = edited("é once é", &overrider, || {
            unreachable!("it is remembered")
        });
        assert_eq!(again, first);
        assert_eq!(first.unwrap(), "é twice é");
        let other = edited("é once è", &overrider, || Ok(String::new()));
        assert_eq!(other.unwrap(), "");
    }
}
