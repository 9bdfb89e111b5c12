//! Logging setup.

use std::io::IsTerminal;

use tracing_subscriber::{EnvFilter, fmt};

use crate::config::{Settings, SettingsError, flags::LogFormat};

/// Installs the global subscriber, which logs to standard error.
pub fn init(settings: &Settings) -> Result<(), SettingsError> {
    let filter =
        EnvFilter::try_new(&settings.log_level).map_err(|error| SettingsError::InvalidFlag {
            flag: "log-level",
            reason: error.to_string(),
        })?;
    let subscriber = fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    // If a subscriber is already installed, as in tests, it is kept.
    let _ = match settings.log_format {
        LogFormat::Text => subscriber.try_init(),
        LogFormat::Json => subscriber.json().try_init(),
    };
    Ok(())
}
