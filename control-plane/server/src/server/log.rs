//! Logging setup.

use std::io::IsTerminal;

use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::{
    EnvFilter,
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

use crate::config::{Settings, SettingsError, flags::LogFormat};

/// Installs the global subscriber, which logs to standard error.
pub(crate) fn init(settings: &Settings) -> Result<(), SettingsError> {
    let filter =
        EnvFilter::try_new(&settings.log_level).map_err(|error| SettingsError::InvalidFlag {
            flag: "log-level",
            reason: error.to_string(),
        })?;
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    // If a subscriber is already installed, as in tests, it is kept.
    let _ = match settings.log_format {
        LogFormat::Text => subscriber.try_init(),
        LogFormat::Json => subscriber.json().map_event_format(WithMessage).try_init(),
    };
    Ok(())
}

/// Adds the key `message` to each JSON line, which is where the agent and log collectors have it. `fields.message` is documented too.
struct WithMessage<F>(F);

impl<S, N, F> FormatEvent<S, N> for WithMessage<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let (mut line, mut message) = (String::new(), String::new());
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            if field.name() == "message" {
                message = format!("{value:?}");
            }
        });
        match line.trim_end().strip_suffix('}') {
            Some(open) => writeln!(
                writer,
                "{open},\"message\":{}}}",
                serde_json::Value::from(message)
            ),
            None => writer.write_str(&line),
        }
    }
}
