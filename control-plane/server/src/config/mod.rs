//! The settings of the control plane: flags, environment variables and the configuration file, and their validation.

pub mod flags;
mod placement;
pub mod settings;
pub mod storage;
pub mod ui;
pub mod value;

pub mod advertise;
pub mod audit;

pub use flags::ServeFlags;
pub use settings::{Settings, SettingsError};

/// Resolves a command line of `serve`.
#[cfg(test)]
fn resolve(flags: &[&str]) -> Result<Settings, String> {
    use clap::{Args as _, FromArgMatches as _};
    let start = ["evenkeel-control-plane", "--data-dir", "d"];
    let flags = ServeFlags::augment_args(clap::Command::new(start[0]))
        .try_get_matches_from(start.iter().chain(flags))
        .and_then(|matches| ServeFlags::from_arg_matches(&matches));
    Settings::resolve(flags.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}
