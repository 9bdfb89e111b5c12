//! Lua's string patterns, with every step charged to the budget.
//!
//! Lua's own matcher backtracks inside one C call, where a short pattern can run for hours or overflow the stack.

use std::{ops::Range, rc::Rc};

use mlua::{Error, IntoLua as _, Lua, LuaString, MultiValue, Table};

use super::budget::Budget;

/// The maximum number of repetitions and captures in a pattern. Each is one level of recursion.
const MAX_RECURSION: usize = 200;

/// A set of bytes.
struct ByteSet([u128; 2]);

impl ByteSet {
    fn of(contains: impl Fn(u8) -> bool) -> Self {
        let mut set = Self([0; 2]);
        for byte in (0..=u8::MAX).filter(|byte| contains(*byte)) {
            set.0[usize::from(byte / 128)] |= 1 << (byte % 128);
        }
        set
    }

    fn contains(&self, byte: u8) -> bool {
        self.0[usize::from(byte / 128)] >> (byte % 128) & 1 == 1
    }
}

enum Item {
    Literal(u8),
    /// Between `min` and `max` bytes of a set: as many as possible, or as few if `is_lazy`.
    Repeat {
        set: ByteSet,
        min: usize,
        max: usize,
        is_lazy: bool,
    },
    Open(usize),
    Close(usize),
    /// `%1`: the text of an earlier capture.
    Captured(usize),
    /// `%b()`
    Balanced(u8, u8),
    /// `%f[set]`
    Frontier(ByteSet),
    /// `$`
    End,
}

/// Returns whether a byte is in the class `%letter`. Any other byte after a `%` stands for itself.
fn is_in_class(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member == letter.is_ascii_lowercase()
}

fn malformed(why: &str) -> Error {
    Error::runtime(format!("malformed pattern: {why}"))
}

/// Parses what follows a `[`, and returns the set and the rest of the pattern.
fn parse_bracket(pattern: &[u8]) -> mlua::Result<(ByteSet, &[u8])> {
    let is_negated = pattern.first() == Some(&b'^');
    let mut rest = &pattern[usize::from(is_negated)..];
    let (mut members, mut is_first) = ([false; 256], true);
    loop {
        rest = match rest {
            [b']', after @ ..] if !is_first => {
                return Ok((
                    ByteSet::of(|byte| members[usize::from(byte)] != is_negated),
                    after,
                ));
            }
            [b'%', letter, after @ ..] => {
                (0..=u8::MAX)
                    .for_each(|byte| members[usize::from(byte)] |= is_in_class(*letter, byte));
                after
            }
            [low, b'-', high, after @ ..] if *high != b']' => {
                (*low..=*high).for_each(|byte| members[usize::from(byte)] = true);
                after
            }
            [byte, after @ ..] => {
                members[usize::from(*byte)] = true;
                after
            }
            [] => return Err(malformed("missing ']'")),
        };
        is_first = false;
    }
}

/// Parses one byte or class with its quantifier.
fn parse_repeat(pattern: &[u8]) -> mlua::Result<(Item, &[u8])> {
    let (set, rest) = match pattern {
        [b'.', rest @ ..] => (ByteSet([u128::MAX; 2]), rest),
        [b'[', rest @ ..] => parse_bracket(rest)?,
        [b'%', letter, rest @ ..] => (ByteSet::of(|byte| is_in_class(*letter, byte)), rest),
        [] | [b'%'] => return Err(malformed("it ends with '%'")),
        [literal, rest @ ..] if matches!(rest, [b'*' | b'+' | b'-' | b'?', ..]) => {
            (ByteSet::of(|byte| byte == *literal), rest)
        }
        [literal, rest @ ..] => return Ok((Item::Literal(*literal), rest)),
    };
    let (min, max, is_lazy, rest) = match rest {
        [b'*', rest @ ..] => (0, usize::MAX, false, rest),
        [b'+', rest @ ..] => (1, usize::MAX, false, rest),
        [b'-', rest @ ..] => (0, usize::MAX, true, rest),
        [b'?', rest @ ..] => (0, 1, false, rest),
        rest => (1, 1, false, rest),
    };
    Ok((
        Item::Repeat {
            set,
            min,
            max,
            is_lazy,
        },
        rest,
    ))
}

/// Parses a pattern without its `^`. Also returns, for each capture, whether it is a position: `()`.
fn parse(mut pattern: &[u8], budget: &Budget) -> mlua::Result<(Vec<Item>, Vec<bool>)> {
    let (mut items, mut is_position, mut open) = (Vec::new(), Vec::new(), Vec::new());
    budget.charge(8 * pattern.len() as u64)?;
    while !pattern.is_empty() {
        let (item, rest) = match pattern {
            [b'(', rest @ ..] => {
                open.push(is_position.len());
                is_position.push(rest.first() == Some(&b')'));
                (Item::Open(is_position.len() - 1), rest)
            }
            [b')', rest @ ..] => (
                Item::Close(open.pop().ok_or_else(|| malformed("unmatched ')'"))?),
                rest,
            ),
            [b'$'] => (Item::End, &[][..]),
            [b'%', b'b', opening, closing, rest @ ..] => (Item::Balanced(*opening, *closing), rest),
            [b'%', b'f', b'[', rest @ ..] => {
                parse_bracket(rest).map(|(set, rest)| (Item::Frontier(set), rest))?
            }
            [b'%', b'b' | b'f', ..] => {
                return Err(malformed("%b needs two characters, and %f a set"));
            }
            [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                let index = usize::from(digit - b'0').checked_sub(1);
                let index =
                    index.filter(|index| *index < is_position.len() && !open.contains(index));
                (
                    Item::Captured(index.ok_or_else(|| malformed("invalid capture index"))?),
                    rest,
                )
            }
            pattern => parse_repeat(pattern)?,
        };
        items.push(item);
        pattern = rest;
    }
    let repetitions = items
        .iter()
        .filter(|item| matches!(item, Item::Repeat { min, max, .. } if min != max));
    if repetitions.count() + is_position.len() > MAX_RECURSION {
        return Err(malformed("it is too complex"));
    }
    if open.is_empty() {
        Ok((items, is_position))
    } else {
        Err(malformed("unfinished capture"))
    }
}

struct Matcher<'a> {
    text: &'a [u8],
    captures: Vec<Range<usize>>,
    budget: &'a Budget,
}

impl Matcher<'_> {
    /// Returns where a match of `items` that starts at `at` ends.
    fn match_at(&mut self, items: &[Item], mut at: usize) -> mlua::Result<Option<usize>> {
        for (index, item) in items.iter().enumerate() {
            let rest = &self.text[at..];
            let (length, steps) = match item {
                Item::Literal(byte) => ((rest.first() == Some(byte)).then_some(1), 0),
                Item::Repeat {
                    set,
                    min: 1,
                    max: 1,
                    ..
                } => (
                    rest.first().filter(|byte| set.contains(**byte)).map(|_| 1),
                    0,
                ),
                Item::Repeat {
                    set,
                    min,
                    max,
                    is_lazy,
                } => {
                    let most = rest
                        .iter()
                        .take(*max)
                        .take_while(|byte| set.contains(**byte))
                        .count();
                    self.budget.charge(most as u64 / 8)?;
                    for tried in *min..=most {
                        self.budget.charge(1)?;
                        let length = if *is_lazy { tried } else { most + min - tried };
                        if let Some(end) = self.match_at(&items[index + 1..], at + length)? {
                            return Ok(Some(end));
                        }
                    }
                    return Ok(None);
                }
                Item::Open(capture) => {
                    self.captures[*capture].start = at;
                    (Some(0), 0)
                }
                Item::Close(capture) => {
                    self.captures[*capture].end = at;
                    (Some(0), 0)
                }
                Item::Captured(capture) => {
                    let captured = &self.text[self.captures[*capture].clone()];
                    (
                        rest.starts_with(captured).then_some(captured.len()),
                        captured.len(),
                    )
                }
                Item::Balanced(opening, closing) if rest.first() == Some(opening) => {
                    let mut depth = 1;
                    let inner = rest[1..].iter().position(|byte| {
                        depth += if byte == closing {
                            -1
                        } else {
                            i32::from(byte == opening)
                        };
                        depth == 0
                    });
                    (inner.map(|inner| inner + 2), inner.unwrap_or(rest.len()))
                }
                Item::Balanced(..) => (None, 0),
                Item::Frontier(set) => {
                    let (before, next) = (
                        self.text[..at].last().unwrap_or(&0),
                        rest.first().unwrap_or(&0),
                    );
                    (
                        (!set.contains(*before) && set.contains(*next)).then_some(0),
                        0,
                    )
                }
                Item::End => (rest.is_empty().then_some(0), 0),
            };
            self.budget.charge(1 + steps as u64 / 8)?;
            let Some(length) = length else {
                return Ok(None);
            };
            at += length;
        }
        Ok(Some(at))
    }
}

type FindArguments = (LuaString, LuaString, Option<i64>, Option<bool>);

/// Implements `string.find`.
fn find(
    lua: &Lua,
    (text, pattern, init, plain): FindArguments,
    budget: &Budget,
) -> mlua::Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let distance = usize::try_from(init.unwrap_or(1).unsigned_abs()).unwrap_or(usize::MAX);
    let from = match init {
        Some(..0) => text.len().saturating_sub(distance),
        _ => distance.saturating_sub(1).min(text.len()),
    };
    let is_plain = plain == Some(true) || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
    let is_anchored = !is_plain && pattern.first() == Some(&b'^');
    let (items, is_position) = if is_plain {
        budget.charge(pattern.len() as u64)?;
        (
            pattern.iter().copied().map(Item::Literal).collect(),
            Vec::new(),
        )
    } else {
        parse(&pattern[usize::from(is_anchored)..], budget)?
    };
    let mut matcher = Matcher {
        text: &text,
        captures: vec![0..0; is_position.len()],
        budget,
    };
    for start in from..=if is_anchored { from } else { text.len() } {
        let Some(end) = matcher.match_at(&items, start)? else {
            continue;
        };
        let captures = matcher
            .captures
            .into_iter()
            .zip(is_position)
            .map(|(range, is_position)| {
                if is_position {
                    (range.start + 1).into_lua(lua)
                } else {
                    lua.create_string(&text[range])?.into_lua(lua)
                }
            });
        return [(start + 1).into_lua(lua), end.into_lua(lua)]
            .into_iter()
            .chain(captures)
            .collect();
    }
    Ok(MultiValue::from_iter([mlua::Value::Nil]))
}

/// Gives the prelude the function `search`, from which it builds `string.find`, `string.match` and `string.gmatch`.
pub(super) fn register(lua: &Lua, host: &Table, budget: &Rc<Budget>) -> mlua::Result<()> {
    let budget = Rc::clone(budget);
    host.set(
        "search",
        lua.create_function(move |lua, arguments| find(lua, arguments, &budget))?,
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    const SCRIPT: &str = "function Try(text, pattern, init)
        local all = {}
        for first in string.gmatch(text, pattern) do all[#all + 1] = tostring(first) end
        local function joined(...) return table.concat({...}, '|') end
        return joined(string.find(text, pattern, init)) .. ';' .. joined(text:match(pattern, init)),
            pattern:sub(1, 1) == '^' and '' or table.concat(all, '|')
    end";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1500))]

        #[test]
        fn matches_equal_those_of_luas_own_matcher(
            text in "[ab1 ().-]{0,12}",
            pattern in r"\^?((a|b|1|\.|%a|%D|%s|%\.|\[a-b\]|\[\^1\]|\[%d\(\]|\[\]a-\])[*+?-]?|\(\)|\((a|%w|\.)[*+-]\)(%1)?|%b\(\)|%f\[%w\]){0,4}\$?",
            init in -14..14,
        ) {
            let reference = mlua::Lua::new();
            reference.load(SCRIPT).exec().unwrap();
            let function: mlua::Function = reference.globals().get("Try").unwrap();
            let expected = function.call::<(String, String)>((text.as_str(), pattern.as_str(), init));
            // A reference to a position capture is undefined.
            prop_assume!(expected.is_ok() && !(pattern.contains("()") && pattern.contains("%1")));
            let found = crate::lua::call(SCRIPT, "Try", &[&json!(text), &json!(pattern), &json!(init)], jiff::Timestamp::UNIX_EPOCH);
            let found = found.map(Value::from).map_err(|failure| failure.message);
            prop_assert_eq!(found, Ok(json!(expected.unwrap())));
        }
    }
}
