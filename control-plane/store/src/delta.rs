//! Encodes JSON as its difference from similar JSON. The cache uses the format, and so does the store file, where it must stay readable.
//!
//! A delta is a sequence of steps. Each step has the number of its literal bytes, those bytes, and then the offset and the length of a
//! range of the base to copy.

use memchr::{memchr, memmem};

/// Smaller objects stay whole, because a delta would save little.
pub(crate) const MIN_BYTES: usize = 1024;
/// The number of bases that are tried for one name. During a change, the objects of a name are in a few different states.
pub(crate) const BASES_PER_NAME: usize = 3;
/// The number of bytes that must be equal for the texts to count as aligned again.
const ANCHOR_BYTES: usize = 16;
/// The most bytes of the base that are searched for one text. It bounds the time that unrelated texts cost.
const MAX_SEARCHED_BYTES: usize = 16 << 20;

/// Appends a number in seven-bit groups.
pub(crate) fn put_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Removes a number of [`put_number`] from the front of `bytes`.
pub(crate) fn take_number(bytes: &mut &[u8]) -> usize {
    let (mut number, mut shift) = (0, 0);
    while let Some(&byte) = bytes.split_off_first() {
        number |= usize::from(byte & 0x7f) << shift;
        shift += 7;
        if byte < 0x80 {
            break;
        }
    }
    number
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let words = std::iter::zip(a.as_chunks::<16>().0, b.as_chunks::<16>().0);
    let whole = 16 * words.take_while(|(a, b)| a == b).count();
    whole
        + std::iter::zip(&a[whole..], &b[whole..])
            .take_while(|(a, b)| a == b)
            .count()
}

/// Returns the delta that turns a namesake into `text`, if it saves enough. Otherwise `text` had better become a base itself.
pub(crate) fn encode_if_small(base: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    encode_within(base, text, (text.len() / 6).max(MIN_BYTES / 2))
}

/// Returns the delta that turns `base` into `text`, unless that or the difference of their lengths has more than `limit` bytes. A small
/// object must neither search a large base nor keep it alive.
pub(crate) fn encode_within(base: &[u8], text: &[u8], limit: usize) -> Option<Vec<u8>> {
    (base.len().abs_diff(text.len()) <= limit).then(|| encode(base, text, limit))?
}

/// Returns the delta that turns `base` into `text`, or `None` if it would have more than `limit` bytes.
fn encode(base: &[u8], text: &[u8], limit: usize) -> Option<Vec<u8>> {
    let mut delta = Vec::with_capacity(limit.min(1024));
    let mut budget = MAX_SEARCHED_BYTES.min(64 * base.len());
    // `text[done..at]` is literal, and `text[at..]` is aligned with `base[from..]`.
    let (mut done, mut at, mut from) = (0, 0, 0);
    while done < text.len() {
        let length = common_prefix(&base[from..], &text[at..]);
        if delta.len() + at - done > limit {
            return None;
        }
        put_number(&mut delta, at - done);
        delta.extend_from_slice(&text[done..at]);
        put_number(&mut delta, from);
        put_number(&mut delta, length);
        (done, from) = (at + length, from + length);
        (at, from) = align(base, from, text, done, &mut budget).unwrap_or((text.len(), 0));
    }
    Some(delta)
}

/// Finds the next quote in `text[at..]` at which the text continues as somewhere in the base, preferably after `from`.
fn align(
    base: &[u8],
    from: usize,
    text: &[u8],
    mut at: usize,
    budget: &mut usize,
) -> Option<(usize, usize)> {
    let start = at;
    loop {
        at += memchr(b'"', text.get(at..)?)?;
        let anchor = text.get(at..at + ANCHOR_BYTES)?;
        // Most often one value differs, and both go on after it.
        let next = memchr(b'"', &base[from..]).filter(|&to| base[from + to..].starts_with(anchor));
        let later = next.or_else(|| memmem::find(&base[from..], anchor));
        *budget = budget.checked_sub(ANCHOR_BYTES + later.unwrap_or(base.len()))?;
        let earlier = || memmem::find(&base[..from], anchor);
        if let Some(found) = later.map(|offset| from + offset).or_else(earlier) {
            return Some((at, found));
        }
        // A long run of new text is crossed in growing steps.
        at += 1 + (at - start) / 4;
    }
}

/// Appends the text that a delta of [`encode`] stands for.
pub(crate) fn decode(base: &[u8], mut delta: &[u8], text: &mut Vec<u8>) {
    while !delta.is_empty() {
        let length = take_number(&mut delta);
        let (literal, rest) = delta.split_at(length);
        text.extend_from_slice(literal);
        delta = rest;
        let (from, length) = (take_number(&mut delta), take_number(&mut delta));
        text.extend_from_slice(&base[from..from + length]);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn round_trip(base: &[u8], text: &[u8]) -> usize {
        let delta = encode(base, text, usize::MAX).unwrap();
        let mut decoded = Vec::new();
        decode(base, &delta, &mut decoded);
        assert_eq!(decoded, text);
        delta.len()
    }

    proptest! {
        #[test]
        fn any_edit_is_restored(
            base in "[ab\"]{0,600}",
            edits in prop::collection::vec((0..600usize, 0..40usize, "[abc\"]{0,40}"), 0..8),
        ) {
            let mut text = base.clone();
            for (at, length, new) in edits {
                let at = at.min(text.len());
                text.replace_range(at..(at + length).min(text.len()), &new);
            }
            round_trip(base.as_bytes(), text.as_bytes());
        }
    }

    #[test]
    fn a_large_manifest_adds_nothing_to_the_delta() {
        let data: Vec<_> = (0..50_000).map(|n| format!(r#""key-{n}":"{n}""#)).collect();
        let text = |cluster: &str| {
            let data = data.join(",");
            format!(
                r#"{{"namespace":"{cluster}","data":{{{data}}},"for":"{cluster}","replicas":1234567}}"#
            )
        };
        assert!(round_trip(text("north").as_bytes(), text("south-2").as_bytes()) < 50);
        assert_eq!(encode(b"{}", text("north").as_bytes(), 1000), None);
    }
}
