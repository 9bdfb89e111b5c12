//! Parses the completion index lists of an Indexed Job, such as `1,3-5`.

use serde_json::Value;

/// Counts the indexes in a list. Each must be less than `completions`.
pub(super) fn count(text: &str, completions: i64) -> Result<i64, String> {
    if text.is_empty() {
        return Ok(0);
    }
    let (mut total, mut previous) = (0, None);
    for part in text.split(',') {
        let (first, last) = interval(part, completions)?;
        if let Some(previous) = previous.filter(|previous| *previous >= first) {
            return Err(unordered(previous, first));
        }
        total += last - first + 1;
        previous = Some(last);
    }
    Ok(total)
}

/// Returns the first index that is in both lists. Unparsable intervals are skipped.
pub(crate) fn first_overlap(one: &str, other: &str, completions: i64) -> Option<i64> {
    let read = |text: &str| {
        let parts = text.split(',').filter(|part| !part.is_empty());
        let parts = parts.filter_map(|part| interval(part, completions).ok());
        parts.collect::<Vec<_>>().into_iter().peekable()
    };
    let (mut one, mut other) = (read(one), read(other));
    while let (Some((first, last)), Some((start, end))) = (one.peek(), other.peek()) {
        if first <= end && start <= last {
            return Some(*first.max(start));
        }
        if first <= start {
            one.next();
        } else {
            other.next();
        }
    }
    None
}

fn unordered(previous: i64, current: i64) -> String {
    format!("non-increasing order, previous: {previous}, current: {current}")
}

/// Parses `3-5` or `3` into its first and last index.
fn interval(part: &str, completions: i64) -> Result<(i64, i64), String> {
    let quoted = |text: &str| Value::from(text).to_string();
    let index = |text: &str| match text.parse::<i64>() {
        Err(_) => Err(format!(
            "cannot convert string to integer for index: {}",
            quoted(text)
        )),
        Ok(index) if index >= completions => Err(format!("too large index: {}", quoted(text))),
        Ok(index) => Ok(index),
    };
    let ends = part.split('-').collect::<Vec<_>>();
    match ends[..] {
        [only] => index(only).map(|only| (only, only)),
        [first, last] => {
            let (first, last) = (index(first)?, index(last)?);
            if first >= last {
                return Err(unordered(first, last));
            }
            Ok((first, last))
        }
        _ => Err(format!(
            "the fragment {} violates the requirement that an index interval can have at most two parts separated by '-'",
            quoted(part)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_counted() {
        for (text, found) in [
            ("", Ok(0)),
            ("0,2-4", Ok(4)),
            ("2,1", Err("non-increasing order, previous: 2, current: 1")),
            ("3-3", Err("non-increasing order, previous: 3, current: 3")),
            ("5", Err("too large index: \"5\"")),
            (
                "a",
                Err("cannot convert string to integer for index: \"a\""),
            ),
        ] {
            assert_eq!(count(text, 5), found.map_err(str::to_owned), "{text}");
        }
        assert!(count("1-2-3", 5).is_err());
    }

    #[test]
    fn overlaps_are_found() {
        for (one, other, found) in [
            ("1-3", "3,4", Some(3)),
            ("0,2", "1,3", None),
            ("x,2", "2", Some(2)),
            ("", "1", None),
        ] {
            assert_eq!(first_overlap(one, other, 9), found, "{one} {other}");
        }
    }
}
