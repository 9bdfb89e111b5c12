//! The time windows of a RolloutStrategy's stage. The module is internal.

use crate::wire::wire;

wire! {
    /// The fields that say when a stage may start a change.
    pub struct StageWindows {
        /// The windows in which a cluster of this stage may start a change. Without any, it may at all times.
        pub windows: Vec<Window>,
        /// The dates on which nothing starts, each as `2027-12-24`, or as an inclusive range `2027-12-24/2028-01-02`.
        pub blackout_dates: Vec<String>,
        /// The IANA time zone of `windows` and `blackoutDates`, such as `Europe/Paris`. Defaults to `UTC`.
        pub time_zone: String,
    }

    /// A time of day on some days of the week.
    pub struct Window {
        /// The days on which the window opens, such as `Monday` or `Mon`. Defaults to all days.
        pub days: Vec<String>,
        /// When the window opens, as `22:00`. Required.
        pub start_time: String,
        /// When the window closes. A time that is not after `startTime` is on the next day. Required.
        pub end_time: String,
    }
}
