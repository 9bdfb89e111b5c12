//! Times as Go reads them by a layout, and what it says of those it cannot read.

use jiff::Timestamp;

/// Reads a time by the layout of seconds, or of microseconds; it comes back in the form in which it is written, in UTC.
pub(super) fn canonical(text: &str, micro: bool) -> Result<String, String> {
    let layout = if micro {
        "2006-01-02T15:04:05.000000Z07:00"
    } else {
        "2006-01-02T15:04:05Z07:00"
    };
    let head = format!("parsing time \"{text}\"");
    match walk(text, micro) {
        Err(Stop::At { rest, part }) => Err(format!(
            "{head} as \"{layout}\": cannot parse \"{rest}\" as \"{part}\""
        )),
        Err(Stop::Range(what)) => Err(format!("{head}: {what} out of range")),
        Err(Stop::Extra(rest)) => Err(format!("{head}: extra text: \"{rest}\"")),
        Ok(()) => {
            let moment = text
                .parse::<Timestamp>()
                .map_err(|_| format!("{head}: day out of range"))?;
            let format = if micro {
                "%Y-%m-%dT%H:%M:%S.%6fZ"
            } else {
                "%Y-%m-%dT%H:%M:%SZ"
            };
            Ok(moment.strftime(format).to_string())
        }
    }
}

enum Stop<'a> {
    At { rest: &'a str, part: &'static str },
    Range(&'static str),
    Extra(&'a str),
}

/// Walks along a layout of which every element has two digits, save the year.
fn walk(text: &str, micro: bool) -> Result<(), Stop<'_>> {
    let mut rest = text;
    number(&mut rest, 4, "2006")?;
    literal(&mut rest, "-")?;
    range(number(&mut rest, 2, "01")?, 1..=12, "month")?;
    literal(&mut rest, "-")?;
    range(number(&mut rest, 2, "02")?, 1..=31, "day")?;
    literal(&mut rest, "T")?;
    range(number(&mut rest, 2, "15")?, 0..=23, "hour")?;
    literal(&mut rest, ":")?;
    range(number(&mut rest, 2, "04")?, 0..=59, "minute")?;
    literal(&mut rest, ":")?;
    range(number(&mut rest, 2, "05")?, 0..=59, "second")?;
    if micro {
        let digits = rest.strip_prefix('.').unwrap_or_default();
        let count = digits
            .bytes()
            .take_while(u8::is_ascii_digit)
            .take(6)
            .count();
        if count < 6 {
            return Err(Stop::At {
                rest,
                part: ".000000",
            });
        }
        rest = &digits[count..];
    } else if let Some(digits) = rest.strip_prefix('.') {
        let end = digits.trim_start_matches(|c: char| c.is_ascii_digit());
        if end.len() < digits.len() {
            rest = end;
        }
    }
    if let Some(extra) = rest.strip_prefix('Z') {
        rest = extra;
    } else {
        let zone = rest.as_bytes();
        let is_zone = zone.len() >= 6
            && matches!(zone[0], b'+' | b'-')
            && zone[3] == b':'
            && [1, 2, 4, 5].iter().all(|&at| zone[at].is_ascii_digit());
        if !is_zone {
            return Err(Stop::At {
                rest,
                part: "Z07:00",
            });
        }
        rest = &rest[6..];
    }
    if rest.is_empty() {
        Ok(())
    } else {
        Err(Stop::Extra(rest))
    }
}

fn number<'a>(rest: &mut &'a str, digits: usize, part: &'static str) -> Result<u32, Stop<'a>> {
    let all = *rest;
    let stop = || Stop::At { rest: all, part };
    let (head, tail) = all
        .as_bytes()
        .get(..digits)
        .filter(|head| head.iter().all(u8::is_ascii_digit))
        .map(|_| all.split_at(digits))
        .ok_or_else(stop)?;
    *rest = tail;
    head.parse().map_err(|_| stop())
}

fn literal<'a>(rest: &mut &'a str, part: &'static str) -> Result<(), Stop<'a>> {
    *rest = rest.strip_prefix(part).ok_or(Stop::At { rest, part })?;
    Ok(())
}

fn range(
    value: u32,
    allowed: std::ops::RangeInclusive<u32>,
    what: &'static str,
) -> Result<(), Stop<'static>> {
    if allowed.contains(&value) {
        Ok(())
    } else {
        Err(Stop::Range(what))
    }
}

#[cfg(test)]
mod tests {
    use super::canonical;

    #[test]
    fn times_are_read_as_go_reads_them() {
        let table = [
            ("2024-01-01T00:00:01Z", false, Ok("2024-01-01T00:00:01Z")),
            ("2024-01-01T00:00:01.5Z", false, Ok("2024-01-01T00:00:01Z")),
            (
                "2024-01-01T01:00:01+01:00",
                false,
                Ok("2024-01-01T00:00:01Z"),
            ),
            (
                "2024-01-01T00:00:01.123456Z",
                true,
                Ok("2024-01-01T00:00:01.123456Z"),
            ),
            (
                "2024-01-01T00:00:01.5Z",
                true,
                Err(
                    "parsing time \"2024-01-01T00:00:01.5Z\" as \"2006-01-02T15:04:05.000000Z07:00\": cannot parse \".5Z\" as \".000000\"",
                ),
            ),
            (
                "nope",
                true,
                Err(
                    "parsing time \"nope\" as \"2006-01-02T15:04:05.000000Z07:00\": cannot parse \"nope\" as \"2006\"",
                ),
            ),
            (
                "2024-01-01",
                false,
                Err(
                    "parsing time \"2024-01-01\" as \"2006-01-02T15:04:05Z07:00\": cannot parse \"\" as \"T\"",
                ),
            ),
            (
                "2024-13-01T00:00:00Z",
                false,
                Err("parsing time \"2024-13-01T00:00:00Z\": month out of range"),
            ),
            (
                "2024-02-30T00:00:00Z",
                false,
                Err("parsing time \"2024-02-30T00:00:00Z\": day out of range"),
            ),
            (
                "2024-01-01T00:00:00Zx",
                false,
                Err("parsing time \"2024-01-01T00:00:00Zx\": extra text: \"x\""),
            ),
            (
                "2024-01-01T00:00:00é",
                false,
                Err(
                    "parsing time \"2024-01-01T00:00:00é\" as \"2006-01-02T15:04:05Z07:00\": cannot parse \"é\" as \"Z07:00\"",
                ),
            ),
        ];
        for (text, micro, want) in table {
            let want = want.map(str::to_owned).map_err(str::to_owned);
            assert_eq!(canonical(text, micro), want, "{text}");
        }
    }
}
