//! String interning for CRD names. Kinds hold their names as `&'static str`, without reference counts, so the names from CRDs
//! are leaked. There are few of them, and each is leaked only once, however often its CRD changes.

use std::{collections::HashSet, sync::OnceLock};

use parking_lot::Mutex;

/// The maximum number of bytes that are interned. A CRD that would exceed it is not served.
const MAX_BYTES: usize = 8 << 20;

#[derive(Default)]
struct Interner {
    strings: HashSet<&'static str>,
    lists: HashSet<&'static [&'static str]>,
    bytes: usize,
}

fn interner() -> &'static Mutex<Interner> {
    static INTERNER: OnceLock<Mutex<Interner>> = OnceLock::new();
    INTERNER.get_or_init(Mutex::default)
}

/// Returns the interned copy of a name, or `None` if the size limit is reached.
pub(super) fn intern_name(text: &str) -> Option<&'static str> {
    let mut words = interner().lock();
    if let Some(interned) = words.strings.get(text) {
        return Some(interned);
    }
    words.reserve(text.len())?;
    let interned: &'static str = Box::leak(text.into());
    words.strings.insert(interned);
    Some(interned)
}

/// Returns the interned copy of a list of names, or `None` if the size limit is reached.
pub(super) fn intern_names(texts: &[&str]) -> Option<&'static [&'static str]> {
    let interned = texts
        .iter()
        .map(|text| intern_name(text))
        .collect::<Option<Vec<_>>>()?;
    let mut words = interner().lock();
    if let Some(list) = words.lists.get(interned.as_slice()) {
        return Some(list);
    }
    words.reserve(size_of_val(interned.as_slice()))?;
    let list: &'static [&'static str] = Box::leak(interned.into_boxed_slice());
    words.lists.insert(list);
    Some(list)
}

impl Interner {
    fn reserve(&mut self, bytes: usize) -> Option<()> {
        let sum = self.bytes + bytes;
        (sum <= MAX_BYTES).then(|| self.bytes = sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_interned_once() {
        let (a, b) = (
            intern_name("words-test").unwrap(),
            intern_name("words-test").unwrap(),
        );
        assert!(std::ptr::eq(a, b));
        let list = ["words-test", "words-test-2"];
        let (a, b) = (intern_names(&list).unwrap(), intern_names(&list).unwrap());
        assert!(std::ptr::eq(a, b));
        assert_eq!(intern_name(&"x".repeat(MAX_BYTES + 1)), None);
    }
}
