//! Lays reports out for a terminal.

mod diffs;
mod plans;
mod status;
mod workload;

use evenkeel_api::render::table::age;
use evenkeel_control_plane_common::clock;
use jiff::Timestamp;

pub(crate) use self::{
    diffs::{diff, live},
    plans::{changes, drain, resume, stops},
    status::{status, upgrade},
    workload::{history, reasons, workload},
};
pub(crate) use crate::terminal::plain;

const NONE: &str = "-";
/// The most clusters or templates that one line names.
const MAX_NAMED: usize = 8;

fn join(lines: impl IntoIterator<Item = String>) -> String {
    let lines = lines.into_iter().map(|line| plain(line.trim_end()));
    lines.collect::<Vec<_>>().join("\n")
}

fn or_none(text: String) -> String {
    if text.is_empty() {
        NONE.to_owned()
    } else {
        text
    }
}

/// Joins the first of `count` names.
fn some(names: &[String], count: usize) -> String {
    let named = &names[..names.len().min(MAX_NAMED)];
    match count.saturating_sub(named.len()) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

fn lasted(since: Option<Timestamp>) -> String {
    since.map_or_else(String::new, |since| {
        format!(" for {}", age(since, clock::now().max(since)))
    })
}
