//! When a stage may start a change: inside one of its windows, and not on a blackout date. Times are those on the zone's wall clocks.

use std::ops::RangeInclusive;

use evenkeel_shared::{field::FieldError, rollout::RolloutStage, time_zone, windows::Window};
use jiff::{
    Timestamp, ToSpan as _,
    civil::{Date, DateTime, Time, Weekday},
    tz::TimeZone,
};

const MAX_WINDOWS: usize = 21;
const MAX_BLACKOUTS: usize = 100;
const DAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];

/// The windows and blackout dates of one stage.
#[derive(Clone, Debug)]
pub struct Windows {
    zone: TimeZone,
    weekly: Vec<Weekly>,
    blackouts: Vec<RangeInclusive<Date>>,
}

#[derive(Clone, Debug)]
struct Weekly {
    /// The days on which the window opens. None stands for all.
    days: Vec<Weekday>,
    start: Time,
    end: Time,
}

impl Weekly {
    fn parse(window: &Window, path: &str, errors: &mut Vec<FieldError>) -> Self {
        let mut time = |field: &str, text: &str| {
            let parsed = Time::strptime("%H:%M", if text == "24:00" { "00:00" } else { text });
            let path = format!("{path}.{field}");
            errors.extend(parsed.is_err().then(|| match text {
                "" => FieldError::required(path, ""),
                _ => FieldError::invalid(
                    path,
                    &text.into(),
                    "must be a time of day such as \"22:00\"",
                ),
            }));
            parsed.unwrap_or_default()
        };
        let (start, end) = (
            time("startTime", &window.start_time),
            time("endTime", &window.end_time),
        );
        let mut days = Vec::new();
        for (index, text) in window.days.iter().enumerate() {
            let is_named = |name: &str| {
                text.eq_ignore_ascii_case(name) || text.eq_ignore_ascii_case(&name[..3])
            };
            match Weekday::Monday
                .cycle_forward()
                .zip(DAYS)
                .find(|(_, name)| is_named(name))
            {
                Some((day, _)) => days.push(day),
                None => errors.push(FieldError::not_supported(
                    format!("{path}.days[{index}]"),
                    &text.as_str().into(),
                    &DAYS,
                )),
            }
        }
        Self { days, start, end }
    }

    fn contains(&self, local: DateTime) -> bool {
        let opens_on = |day: Weekday| self.days.is_empty() || self.days.contains(&day);
        let (day, time, is_overnight) = (local.weekday(), local.time(), self.end <= self.start);
        (opens_on(day) && time >= self.start && (is_overnight || time < self.end))
            || (is_overnight && time < self.end && opens_on(day.previous()))
    }
}

fn parse_dates(text: &str) -> Option<RangeInclusive<Date>> {
    let (first, last) = text.split_once('/').unwrap_or((text, text));
    let [first, last] = [first, last].map(|date| Date::strptime("%Y-%m-%d", date).ok());
    Some(first?..=last?).filter(|dates| !dates.is_empty())
}

impl Windows {
    /// Returns the windows of a stage that is always open.
    pub(crate) fn always() -> Self {
        Self {
            zone: TimeZone::UTC,
            weekly: Vec::new(),
            blackouts: Vec::new(),
        }
    }

    /// Returns the windows of a stage that is never open.
    pub(crate) fn never() -> Self {
        Self {
            blackouts: vec![Date::MIN..=Date::MAX],
            ..Self::always()
        }
    }

    /// Parses the fields of the stage at `path`.
    pub fn parse(fields: &RolloutStage, path: &str) -> Result<Self, Vec<FieldError>> {
        let lists = [
            ("windows", fields.windows.len(), MAX_WINDOWS),
            ("blackoutDates", fields.blackout_dates.len(), MAX_BLACKOUTS),
        ];
        if let Some((field, count, most)) = lists.into_iter().find(|(_, count, most)| count > most)
        {
            return Err(vec![FieldError::too_many(
                format!("{path}.{field}"),
                count,
                most,
            )]);
        }
        let (mut parsed, mut errors) = (Self::always(), Vec::new());
        match time_zone::named(&fields.time_zone) {
            Some(zone) => parsed.zone = zone,
            None if fields.time_zone.is_empty() => {}
            None => errors.push(FieldError::invalid(
                format!("{path}.timeZone"),
                &fields.time_zone.as_str().into(),
                "must be an IANA time zone such as Europe/Paris",
            )),
        }
        for (index, window) in fields.windows.iter().enumerate() {
            parsed.weekly.push(Weekly::parse(
                window,
                &format!("{path}.windows[{index}]"),
                &mut errors,
            ));
        }
        for (index, text) in fields.blackout_dates.iter().enumerate() {
            let why = "must be a date such as 2027-12-24, or an ascending range such as 2027-12-24/2028-01-02";
            match parse_dates(text) {
                Some(dates) => parsed.blackouts.push(dates),
                None => errors.push(FieldError::invalid(
                    format!("{path}.blackoutDates[{index}]"),
                    &text.as_str().into(),
                    why,
                )),
            }
        }
        if errors.is_empty() {
            Ok(parsed)
        } else {
            Err(errors)
        }
    }

    fn blackout_of(&self, date: Date) -> Option<&RangeInclusive<Date>> {
        self.blackouts.iter().find(|dates| dates.contains(&date))
    }

    pub fn is_open(&self, now: Timestamp) -> bool {
        let local = self.zone.to_datetime(now);
        self.blackout_of(local.date()).is_none()
            && (self.weekly.is_empty() || self.weekly.iter().any(|window| window.contains(local)))
    }

    /// Returns the first time after `now` at which a closed stage opens.
    pub fn next_opening(&self, now: Timestamp) -> Option<Timestamp> {
        let mut date = self.zone.to_datetime(now).date();
        // Each week without a blackout has an opening, unless a change of the clocks skips it.
        for _ in 0..(self.blackouts.len() + 2) * 8 {
            let Some(blackout) = self.blackout_of(date) else {
                if let Some(opening) = self
                    .openings_on(date)
                    .filter(|at| *at > now && self.is_open(*at))
                    .min()
                {
                    return Some(opening);
                }
                date = date.tomorrow().ok()?;
                continue;
            };
            date = blackout.end().tomorrow().ok()?;
        }
        None
    }

    /// Returns the times of a day at which the stage may open: its start, those of the windows, and a change of the clocks.
    fn openings_on(&self, date: Date) -> impl Iterator<Item = Timestamp> {
        let at = move |time: Time| self.zone.to_timestamp(date.to_datetime(time)).ok();
        let midnight = at(Time::midnight());
        let change = midnight.and_then(|midnight| {
            let change = self.zone.following(midnight).next()?.timestamp();
            (change < midnight.checked_add(24.hours()).ok()?).then_some(change)
        });
        (self
            .weekly
            .iter()
            .filter_map(move |window| at(window.start)))
        .chain(midnight)
        .chain(change)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(fields: Value) -> Result<Windows, Vec<FieldError>> {
        Windows::parse(&serde_json::from_value(fields).unwrap(), "stage")
    }

    #[test]
    fn a_closed_stage_names_its_next_opening() {
        let night =
            json!([{"days": ["Fri", "saturday"], "startTime": "22:00", "endTime": "04:00"}]);
        let gap = json!([{"startTime": "02:30", "endTime": "04:00"}]);
        let skipped = json!([{"days": ["Sun"], "startTime": "02:15", "endTime": "02:45"}]);
        // Paris is an hour ahead of UTC, and two from Sunday 2027-03-28 at 01:00Z on.
        let table = [
            (
                &night,
                vec![],
                "2027-01-08T20:59:59Z",
                "2027-01-08T21:00:00Z",
            ),
            (&night, vec![], "2027-01-08T21:00:00Z", "open"),
            (
                &night,
                vec![],
                "2027-01-08T02:00:00Z",
                "2027-01-08T21:00:00Z",
            ),
            (&night, vec![], "2027-01-10T02:59:59Z", "open"),
            (
                &night,
                vec![],
                "2027-01-10T03:00:00Z",
                "2027-01-15T21:00:00Z",
            ),
            (
                &night,
                vec!["2027-01-08"],
                "2027-01-08T22:00:00Z",
                "2027-01-08T23:00:00Z",
            ),
            (
                &night,
                vec!["2027-01-01/2027-06-30"],
                "2027-01-08T22:00:00Z",
                "2027-07-02T20:00:00Z",
            ),
            (
                &json!([]),
                vec!["2027-01-08", "2027-01-09"],
                "2027-01-07T23:30:00Z",
                "2027-01-09T23:00:00Z",
            ),
            (&gap, vec![], "2027-03-28T00:00:00Z", "2027-03-28T01:00:00Z"),
            (
                &skipped,
                vec![],
                "2027-03-27T00:00:00Z",
                "2027-04-04T00:15:00Z",
            ),
            (
                &json!([{"startTime": "00:00", "endTime": "24:00"}]),
                vec![],
                "2027-01-08T22:59:59Z",
                "open",
            ),
        ];
        for (windows, blackouts, now, expected) in table {
            let windows = parse(
                json!({"timeZone": "Europe/Paris", "windows": windows, "blackoutDates": blackouts}),
            )
            .unwrap();
            let now = now.parse().unwrap();
            let found = if windows.is_open(now) {
                "open".to_owned()
            } else {
                windows.next_opening(now).unwrap().to_string()
            };
            assert_eq!(found, expected, "{now}");
        }
        assert_eq!(Windows::never().next_opening(Timestamp::UNIX_EPOCH), None);
    }

    #[test]
    fn each_error_names_its_field() {
        let fields = json!({"timeZone": "Paris", "windows": [{"days": ["Mo"], "startTime": "25:00"}], "blackoutDates": ["2027-02-30", "2027-02-02/2027-02-01"]});
        let paths: Vec<_> = parse(fields)
            .unwrap_err()
            .into_iter()
            .map(|error| error.path)
            .collect();
        let expected = [
            "timeZone",
            "windows[0].startTime",
            "windows[0].endTime",
            "windows[0].days[0]",
            "blackoutDates[0]",
            "blackoutDates[1]",
        ];
        assert_eq!(paths, expected.map(|field| format!("stage.{field}")));
    }
}
