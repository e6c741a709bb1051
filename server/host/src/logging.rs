//! Sets up logging to standard error, as readable text or as JSON.
//!
//! Threads that log never write to standard error themselves. They append to the [`buffer`], which one thread drains.

mod buffer;
pub(crate) mod filter;
pub mod format;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{IsTerminal, Write};
use std::panic::PanicHookInfo;
use std::sync::Once;
use std::time::Duration;

use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::{Config, ConfigError, LogFormat, SettingOrigin};
use buffer::LogBuffer;

/// How long an exiting process waits for its last log lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static BUFFER: LogBuffer = LogBuffer::new();

/// Starts logging as configured. A second call in the same process has no effect.
///
/// # Errors
/// The log filter is invalid.
pub fn start(config: &Config) -> Result<(), ConfigError> {
    start_writer(config.log_format);

    let filter = filter::build(&config.log_level).map_err(ConfigError::Contradiction)?;
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(|| LogLineWriter);
    let started = match config.log_format {
        LogFormat::Pretty => registry.with(layer.with_ansi(std::io::stderr().is_terminal())).try_init(),
        LogFormat::Json => registry.with(layer.json()).try_init(),
    };
    if started.is_err() {
        tracing::debug!("a tracing subscriber is already installed");
    }

    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    for (setting, value, origin) in config.values() {
        if *origin != SettingOrigin::Default && setting.name != "cluster_token" {
            tracing::debug!(name = setting.name, value, %origin, "setting");
        }
    }
    Ok(())
}

/// Writes a fatal error after all earlier log lines, and waits up to one second for them to be written.
pub fn log_fatal(format: LogFormat, reason: &str) {
    start_writer(format);
    BUFFER.put((format::error(format, reason) + "\n").as_bytes());
    BUFFER.flush(FLUSH_TIMEOUT);
}

/// The number of log lines that were dropped because standard error was not read fast enough.
#[must_use]
pub fn dropped() -> u64 {
    BUFFER.dropped()
}

/// A guard that waits up to one second for buffered log lines when it is dropped.
pub struct LogFlushGuard;

impl Drop for LogFlushGuard {
    fn drop(&mut self) {
        BUFFER.flush(FLUSH_TIMEOUT);
    }
}

/// Starts the writer thread, once per process. From then on, panic messages go through the same buffer.
fn start_writer(format: LogFormat) {
    static STARTED: Once = Once::new();
    let report_dropped =
        |lines| tracing::warn!(lines, "log lines were dropped here: standard error was not read fast enough");
    STARTED.call_once(|| {
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || BUFFER.write_to(std::io::stderr(), report_dropped))
            .expect("cannot start the log writer thread");
        std::panic::set_hook(Box::new(move |panic| BUFFER.put(format_panic(format, panic).as_bytes())));
    });
}

/// Formats a panic like the standard library's hook.
fn format_panic(format: LogFormat, panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let backtrace = Backtrace::capture();
    let text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let text =
        if backtrace.status() == BacktraceStatus::Captured { format!("{text}{backtrace}\n") } else { text };
    match format {
        LogFormat::Pretty => text,
        LogFormat::Json => format::json(tracing::Level::ERROR, text.trim_end()) + "\n",
    }
}

/// Appends to the log buffer. Each `write` must be one complete line.
struct LogLineWriter;

impl Write for LogLineWriter {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        BUFFER.put(line);
        Ok(line.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
