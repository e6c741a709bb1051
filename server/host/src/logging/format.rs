//! Formats log lines that bypass `tracing`, in the same format. They need no subscriber, and no filter drops them.

use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::config::LogFormat;

/// Formats an error, without a trailing newline.
#[must_use]
pub fn error(format: LogFormat, text: &str) -> String {
    match format {
        LogFormat::Pretty => format!("coracle: {text}"),
        LogFormat::Json => json(Level::ERROR, text),
    }
}

/// Formats a warning, without a trailing newline.
#[must_use]
pub fn warning(format: LogFormat, text: &str) -> String {
    match format {
        LogFormat::Pretty => format!("coracle: warning: {text}"),
        LogFormat::Json => json(Level::WARN, text),
    }
}

pub(super) fn json(level: Level, text: &str) -> String {
    let mut time = String::new();
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    let message = serde_json::Value::from(text);
    format!(
        r#"{{"timestamp":"{time}","level":"{level}","fields":{{"message":{message}}},"target":"coracle"}}"#
    )
}
