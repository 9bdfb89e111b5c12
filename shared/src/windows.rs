//! The time windows of a RolloutStrategy's stage.

use crate::wire::wire;

wire! {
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
