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
