//! The lines in which two texts differ, in the unified format.

use std::fmt::Write as _;

/// Lines around a change that are shown as well.
const CONTEXT: usize = 3;

/// Lines are compared with each other up to this many pairs: what has changed more is shown as a whole.
const MOST_PAIRS: usize = 1 << 20;

/// A stretch of lines: the same in both, or what stands in one in the place of what stands in the other.
struct Run {
    same: bool,
    old: std::ops::Range<usize>,
    new: std::ops::Range<usize>,
}

/// What has to be done to one text to get the other; empty when they are equal.
pub fn unified(old: &str, new: &str) -> String {
    let (old, new) = (
        old.lines().collect::<Vec<_>>(),
        new.lines().collect::<Vec<_>>(),
    );
    let mut out = String::new();
    let mut hunk: Vec<Run> = Vec::new();
    for run in runs(&old, &new) {
        let length = run.old.len();
        if run.same && hunk.is_empty() {
            let from = length.saturating_sub(CONTEXT);
            hunk.push(part(&run, from, length));
        } else if run.same && length > 2 * CONTEXT {
            hunk.push(part(&run, 0, CONTEXT));
            write(&std::mem::take(&mut hunk), &old, &new, &mut out);
            hunk.push(part(&run, length - CONTEXT, length));
        } else {
            hunk.push(run);
        }
    }
    if let Some(last) = hunk.pop() {
        let end = last.old.len().min(CONTEXT);
        hunk.push(if last.same { part(&last, 0, end) } else { last });
    }
    write(&hunk, &old, &new, &mut out);
    out
}

/// Some of the lines of a stretch that is the same in both.
fn part(run: &Run, from: usize, to: usize) -> Run {
    Run {
        same: true,
        old: run.old.start + from..run.old.start + to,
        new: run.new.start + from..run.new.start + to,
    }
}

/// Splits both texts at their longest common stretch, and what is before and behind it likewise.
fn runs(old: &[&str], new: &[&str]) -> Vec<Run> {
    let head = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let (left, right) = (&old[head..], &new[head..]);
    let pairs = left.iter().rev().zip(right.iter().rev());
    let tail = pairs.take_while(|(a, b)| a == b).count();
    let same = |old: usize, new: usize, length: usize| Run {
        same: true,
        old: old..old + length,
        new: new..new + length,
    };
    let (old_end, new_end) = (old.len() - tail, new.len() - tail);
    let mut runs = vec![same(0, 0, head), same(old_end, new_end, tail)];
    let mut waiting = vec![(head..old_end, head..new_end)];
    while let Some((left, right)) = waiting.pop() {
        if left.is_empty() && right.is_empty() {
            continue;
        }
        let is_small = left.len().saturating_mul(right.len()) <= MOST_PAIRS;
        let found = is_small.then(|| longest(&old[left.clone()], &new[right.clone()]));
        let Some((from, to, length)) = found.filter(|(_, _, length)| *length > 0) else {
            runs.push(Run {
                same: false,
                old: left,
                new: right,
            });
            continue;
        };
        let (from, to) = (left.start + from, right.start + to);
        waiting.push((left.start..from, right.start..to));
        waiting.push((from + length..left.end, to + length..right.end));
        runs.push(same(from, to, length));
    }
    runs.retain(|run| !run.old.is_empty() || !run.new.is_empty());
    runs.sort_by_key(|run| (run.old.start, run.new.start));
    runs
}

/// The longest stretch that both have, the first of several: where it begins in each, and its length.
fn longest(old: &[&str], new: &[&str]) -> (usize, usize, usize) {
    let mut best = (0, 0, 0);
    let mut before = vec![0; new.len() + 1];
    for (i, line) in old.iter().enumerate() {
        let mut lengths = vec![0; new.len() + 1];
        for (k, other) in new.iter().enumerate() {
            if line == other {
                let length = before[k] + 1;
                lengths[k + 1] = length;
                if length > best.2 {
                    best = (i + 1 - length, k + 1 - length, length);
                }
            }
        }
        before = lengths;
    }
    best
}

fn write(hunk: &[Run], old: &[&str], new: &[&str], out: &mut String) {
    let (Some(first), Some(last)) = (hunk.first(), hunk.last()) else {
        return;
    };
    if hunk.iter().all(|run| run.same) {
        return;
    }
    let span = |start: usize, end: usize| match end - start {
        0 => format!("{start},0"),
        1 => format!("{}", start + 1),
        length => format!("{},{length}", start + 1),
    };
    let (before, after) = (
        span(first.old.start, last.old.end),
        span(first.new.start, last.new.end),
    );
    // Writing to a string does not fail.
    let _ = writeln!(out, "@@ -{before} +{after} @@");
    for run in hunk {
        let (gone, come) = if run.same {
            (' ', None)
        } else {
            ('-', Some('+'))
        };
        for line in &old[run.old.clone()] {
            let _ = writeln!(out, "{gone}{line}");
        }
        if let Some(sign) = come {
            for line in &new[run.new.clone()] {
                let _ = writeln!(out, "{sign}{line}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_far_apart_are_shown_apart() {
        let old = "a\nb\nc\nd\ne\nf\ng\nh\ni\nj\n";
        assert_eq!(unified(old, old), "");
        let new = old.replace("a\n", "A\n").replace("j\n", "j\nk\n");
        assert_eq!(
            unified(old, &new),
            "@@ -1,4 +1,4 @@\n-a\n+A\n b\n c\n d\n@@ -8,3 +8,4 @@\n h\n i\n j\n+k\n"
        );
        let near = old.replace("b\n", "").replace("f\n", "F\n");
        assert_eq!(
            unified(old, &near),
            "@@ -1,9 +1,8 @@\n a\n-b\n c\n d\n e\n-f\n+F\n g\n h\n i\n"
        );
    }
}
