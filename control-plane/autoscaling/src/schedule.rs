//! A cron schedule in a time zone. A time that daylight saving skips is due when the gap ends, and one that it repeats is due once.

use std::cmp::Ordering;

use croner::{
    CivilDate, CivilDateTime, CivilTime, Cron, CronDateTime, CronError, Resolution, Weekday,
    parser::{CronParser, FixedTimeRule, Seconds, Year},
};
use jiff::{
    SignedDuration, Timestamp, Zoned, civil,
    tz::{AmbiguousOffset, TimeZone},
};

/// A parsed schedule.
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
}

impl Schedule {
    /// Parses five fields, or a word such as `@daily`.
    pub(crate) fn parse(text: &str, zone: TimeZone) -> Result<Self, String> {
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            // Karmada accepts `0/15`.
            .sloppy_ranges(true)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let cron = parser.parse(text).map_err(|error| error.to_string())?;
        Ok(Self { cron, zone })
    }

    /// Returns the first time after `time`, if the schedule has one.
    pub(crate) fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let found = self.cron.find_next_occurrence(&self.local(time)?, false);
        Some(found.ok()?.0.timestamp())
    }

    /// Returns the last time that is not after `time`.
    pub(crate) fn latest_until(&self, time: Timestamp) -> Option<Timestamp> {
        let found = self.cron.find_previous_occurrence(&self.local(time)?, true);
        Some(found.ok()?.0.timestamp())
    }

    fn local(&self, time: Timestamp) -> Option<Local> {
        let second = Timestamp::from_second(time.as_second()).ok()?;
        Some(Local(second.to_zoned(self.zone.clone())))
    }
}

/// Lets croner search over the version of jiff that Kubernetes' types use. Its own support is for another version.
#[derive(Clone)]
struct Local(Zoned);

impl CronDateTime for Local {
    fn to_civil(&self) -> CivilDateTime {
        let at = &self.0;
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()]
                .map(|part| u32::from(part.unsigned_abs()));
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(at.year().into(), month, day),
            CivilTime::from_parts_unchecked(hour, minute, second),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        let days = self.0.weekday().to_sunday_zero_offset();
        Weekday::from_days_from_sunday(days.unsigned_abs().into())
    }

    fn resolve_civil(&self, at: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let zone = self.0.time_zone();
        let resolve = || {
            let [month, day, hour, minute, second] =
                [at.month(), at.day(), at.hour(), at.minute(), at.second()]
                    .map(|part| i8::try_from(part).unwrap_or(i8::MAX));
            let year = at.year().try_into().ok()?;
            let wall = civil::DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
            let with = |offset: jiff::tz::Offset| {
                Some(Self(offset.to_timestamp(wall).ok()?.to_zoned(zone.clone())))
            };
            Some(match zone.to_ambiguous_timestamp(wall).offset() {
                AmbiguousOffset::Unambiguous { offset } => Resolution::Single(with(offset)?),
                AmbiguousOffset::Fold { before, after } => {
                    Resolution::Ambiguous(with(before)?, with(after)?)
                }
                AmbiguousOffset::Gap { .. } => Resolution::Gap,
            })
        };
        resolve().ok_or(CronError::InvalidDate)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        let later = self.0.checked_add(SignedDuration::from_secs(seconds));
        later.ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}
