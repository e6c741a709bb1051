//! Parses `--log-level`: a default level, and levels for individual targets.
//!
//! `EnvFilter` treats an unknown word as a target name, and disables every target that is not named. This module
//! prevents both, so that a typo never silences errors.

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing_subscriber::EnvFilter;

/// The prefixes of the targets that log.
const TARGETS: [&str; 5] = ["coracle", "openraft", "rustls", "hyper", "h2"];

/// The directives that apply unless the filter overrides them. openraft logs every step, and warns about every late
/// heartbeat on a busy machine. Its `raft_inner` logs an error for each call during a shutdown. Coracle logs the
/// relevant events itself.
const DEFAULT_DIRECTIVES: &str =
    "info,openraft=error,openraft::raft::raft_inner=off,rustls=warn,hyper=warn,h2=warn";

const EXPECTED: &str = "expected error, warn, info, debug, or a filter such as info,openraft=debug";

/// Validates a filter and returns it in the syntax of `EnvFilter`.
pub fn read(text: &str) -> Result<String, String> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let text = items.map(directive).collect::<Option<Vec<_>>>().ok_or(EXPECTED)?.join(",");
    build(&text)?;
    Ok(if text.is_empty() { "info".to_owned() } else { text })
}

pub fn build(text: &str) -> Result<EnvFilter, String> {
    // Of two directives for the same target, the later one wins.
    EnvFilter::try_new(format!("{DEFAULT_DIRECTIVES},{text}")).map_err(|error| format!("{error}: {EXPECTED}"))
}

/// Warnings about targets in the filter that never log.
pub fn warnings(text: &str) -> impl Iterator<Item = String> {
    let parts = text.split(',').filter_map(|item| Some(item.split_once('=')?.0));
    parts.filter(|part| !is_target(part) && !part.starts_with('[')).map(|part| {
        format!(
            "--log-level names the unknown target {part}; the targets that log are {}",
            TARGETS.join(", ")
        )
    })
}

fn directive(item: &str) -> Option<String> {
    match item.split_once('=') {
        _ if item.contains('[') => Some(item.to_owned()),
        Some((part, word)) => Some(format!("{}={}", part.trim().replace('-', "_"), level(word.trim())?)),
        None if is_target(item) => directive(&format!("{item}=trace")),
        None => level(item).map(|level| level.to_string()),
    }
}

fn is_target(name: &str) -> bool {
    TARGETS.iter().any(|part| name.starts_with(part))
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c) || c == ':' && name.contains("::"))
}

/// Parses a level, also accepting the names used by syslog, Python and .NET.
fn level(word: &str) -> Option<LevelFilter> {
    let level = match word.to_ascii_lowercase().as_str() {
        "" => return None,
        "err" | "fatal" | "crit" | "critical" => LevelFilter::ERROR,
        "warning" => LevelFilter::WARN,
        "notice" | "information" => LevelFilter::INFO,
        word => word.parse().ok()?,
    };
    Some(level.min(STATIC_MAX_LEVEL))
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_filter_changes_only_what_it_names() {
        for (text, expected) in [
            ("warning", [true, false, false, false]),
            ("", [true, true, false, false]),
            ("DEBUG", [true, true, true, false]),
            ("openraft=debug", [true, true, false, true]),
            ("opnraft=debug", [true, true, false, false]),
            ("error, coracle-host = debug", [true, true, true, false]),
        ] {
            let subscriber = tracing_subscriber::registry().with(build(&read(text).unwrap()).unwrap());
            let on = tracing::subscriber::with_default(subscriber, || {
                let consensus = enabled!(target: "openraft", Level::INFO);
                [enabled!(Level::WARN), enabled!(Level::INFO), enabled!(Level::DEBUG), consensus]
            });
            assert_eq!(on, expected, "{text}");
        }
    }
}
