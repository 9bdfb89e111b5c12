//! Parses durations.

use std::time::Duration;

const EXAMPLES: &str = "write it like 10s, 1m30s or 2h";

/// Parses a duration such as `1m30s`. The unit `M` is rejected, because people mean minutes as often as months.
pub fn parse(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if text.starts_with('-') {
        return Err("a duration must not be negative".to_owned());
    }
    if text
        .split(|letter: char| !letter.is_alphabetic())
        .any(|unit| unit == "M")
    {
        return Err(
            "the unit M is ambiguous; write 1m for a minute, or 30d for a month".to_owned(),
        );
    }
    humantime::parse_duration(&text.to_lowercase()).map_err(|error| match error {
        humantime::DurationError::UnknownUnit { unit, .. } if unit.is_empty() => {
            format!("not a duration, because the unit is missing; {EXAMPLES}")
        }
        humantime::DurationError::UnknownUnit { unit, .. } => {
            format!("not a duration, because {unit:?} is no unit of time; {EXAMPLES}")
        }
        humantime::DurationError::NumberOverflow => {
            "the duration is too long, or finer than a nanosecond".to_owned()
        }
        _ => format!("not a duration; {EXAMPLES}"),
    })
}

/// Returns the default of `--probe-timeout`, which must be less than `--cluster-status-update-frequency`.
pub fn default_probe_timeout(frequency: Duration) -> Duration {
    const USUAL: Duration = Duration::from_secs(5);
    if frequency > USUAL {
        USUAL
    } else {
        frequency / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_as_people_type_them() {
        for (text, seconds) in [
            ("1m30s", 90),
            (" 2H ", 7200),
            ("1m 30S", 90),
            ("1Min", 60),
            ("1.5m", 90),
            ("30d", 2_592_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for (text, cause) in [
            ("1M", "ambiguous"),
            ("1h30M", "ambiguous"),
            ("40", "unit is missing"),
            ("5x", "\"x\""),
            ("-1s", "negative"),
            ("1,5s", "10s"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
