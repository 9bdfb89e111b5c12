//! `os.time` and `os.date`. They see the time of the reconcile, and always in UTC.

use jiff::{Span, Timestamp, civil, tz::TimeZone};
use mlua::{ExternalResult as _, IntoLua as _, Lua, Table};

/// The maximum length of a format. Its result is allocated outside Lua's memory limit.
const MAX_FORMAT_BYTES: usize = 256;

/// Returns the time that a date table describes. A field may be outside its range, as in `day = day + 30`.
fn from_fields(fields: &Table) -> mlua::Result<i64> {
    let field = |name: &str, default: i64| {
        fields
            .get::<Option<i64>>(name)
            .map(|value| value.unwrap_or(default))
    };
    let months = fields
        .get::<i64>("year")?
        .saturating_mul(12)
        .saturating_add(field("month", 1)?)
        .saturating_sub(1);
    let month = civil::date(0, 1, 1)
        .checked_add(Span::new().try_months(months).into_lua_err()?)
        .into_lua_err()?;
    let start = month
        .to_zoned(TimeZone::UTC)
        .into_lua_err()?
        .timestamp()
        .as_second();
    let parts = [
        (field("day", 1)?.saturating_sub(1), 86_400),
        (field("hour", 12)?, 3600),
        (field("min", 0)?, 60),
        (field("sec", 0)?, 1),
    ];
    Ok(parts.iter().fold(start, |sum, (count, seconds)| {
        sum.saturating_add(count.saturating_mul(*seconds))
    }))
}

fn date(lua: &Lua, format: &str, time: Timestamp) -> mlua::Result<mlua::Value> {
    let (format, time) = (format.trim_start_matches('!'), time.to_zoned(TimeZone::UTC));
    if format.len() > MAX_FORMAT_BYTES {
        return Err(mlua::Error::runtime("the format of os.date is too long"));
    }
    if !format.starts_with("*t") {
        return jiff::fmt::strtime::format(format, &time)
            .into_lua_err()?
            .into_lua(lua);
    }
    let fields = lua.create_table_from([
        ("year", time.year()),
        ("month", time.month().into()),
        ("day", time.day().into()),
        ("hour", time.hour().into()),
        ("min", time.minute().into()),
        ("sec", time.second().into()),
        ("wday", time.weekday().to_sunday_one_offset().into()),
        ("yday", time.day_of_year()),
    ])?;
    fields.set("isdst", false)?;
    fields.into_lua(lua)
}

/// Returns the table `os`.
pub(super) fn library(lua: &Lua, now: Timestamp) -> mlua::Result<Table> {
    let time = lua.create_function(move |_, fields: Option<Table>| {
        fields.as_ref().map_or(Ok(now.as_second()), from_fields)
    })?;
    let date = lua.create_function(
        move |lua, (format, second): (Option<String>, Option<i64>)| {
            let time = Timestamp::from_second(second.unwrap_or(now.as_second())).into_lua_err()?;
            date(lua, format.as_deref().unwrap_or("%c"), time)
        },
    )?;
    lua.create_table_from([("time", time), ("date", date)])
}
