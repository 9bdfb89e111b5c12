//! String interning for CRD names. Kinds hold their names as `&'static str`, without reference counts, so the names from CRDs
//! are leaked. There are few of them, and each is leaked only once, however often its CRD changes.

use std::{collections::HashSet, sync::OnceLock};

use parking_lot::Mutex;

/// The maximum number of bytes that are interned. A CRD that would exceed it is not served.
const MOST: usize = 8 << 20;

#[derive(Default)]
struct Words {
    single: HashSet<&'static str>,
    lists: HashSet<&'static [&'static str]>,
    bytes: usize,
}

fn words() -> &'static Mutex<Words> {
    static WORDS: OnceLock<Mutex<Words>> = OnceLock::new();
    WORDS.get_or_init(Mutex::default)
}

/// Returns the interned copy of a name, or `None` if the size limit is reached.
pub(super) fn keep(text: &str) -> Option<&'static str> {
    let mut words = words().lock();
    if let Some(kept) = words.single.get(text) {
        return Some(kept);
    }
    words.take(text.len())?;
    let kept: &'static str = Box::leak(text.into());
    words.single.insert(kept);
    Some(kept)
}

/// Returns the interned copy of a list of names, or `None` if the size limit is reached.
pub(super) fn keep_all(texts: &[&str]) -> Option<&'static [&'static str]> {
    let kept = texts
        .iter()
        .map(|text| keep(text))
        .collect::<Option<Vec<_>>>()?;
    let mut words = words().lock();
    if let Some(list) = words.lists.get(kept.as_slice()) {
        return Some(list);
    }
    words.take(size_of_val(kept.as_slice()))?;
    let list: &'static [&'static str] = Box::leak(kept.into_boxed_slice());
    words.lists.insert(list);
    Some(list)
}

impl Words {
    fn take(&mut self, bytes: usize) -> Option<()> {
        let sum = self.bytes + bytes;
        (sum <= MOST).then(|| self.bytes = sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_kept_once() {
        let (a, b) = (keep("words-test").unwrap(), keep("words-test").unwrap());
        assert!(std::ptr::eq(a, b));
        let list = ["words-test", "words-test-2"];
        let (a, b) = (keep_all(&list).unwrap(), keep_all(&list).unwrap());
        assert!(std::ptr::eq(a, b));
        assert_eq!(keep(&"x".repeat(MOST + 1)), None);
    }
}
