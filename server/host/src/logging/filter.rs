//! Parses `--log-level`: a default level, and levels for individual targets.
//!
//! `EnvFilter` treats an unknown word as a target name, and disables every target that is not named. This module
//! prevents both, so that a typo never silences errors.

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing_subscriber::EnvFilter;

/// The prefixes of the targets that log.
const TARGETS: [&str; 5] = ["coracle", "openraft", "rustls", "hyper", "h2"];

/// The directives that apply unless the filter overrides them. openraft logs every step, and warns about every late
/// heartbeat on a busy machine. Coracle logs the relevant events itself.
const DEFAULT_DIRECTIVES: &str = "info,openraft=error,rustls=warn,hyper=warn,h2=warn";

/// The targets of release 0.1.1 whose modules have moved, each with the modules of the same crate that replace it. An
/// unlisted submodule is treated as its parent.
const MOVED_TARGETS: &[(&str, &[&str])] = &[
    ("coracle_raft::checkpoint", &["storage::checkpoint"]),
    ("coracle_raft::disk", &["storage::state_storage"]),
    ("coracle_raft::files", &["runtime::files"]),
    ("coracle_raft::inner", &["node::lifecycle"]),
    ("coracle_raft::leader::checkpoints", &["maintenance::checkpoints"]),
    ("coracle_raft::leader::behind", &["maintenance::log_retention"]),
    ("coracle_raft::leader::expiry", &["leader::session_expiry"]),
    ("coracle_raft::leader::hashes", &["maintenance::hash_check"]),
    ("coracle_raft::leader::level", &["leader::feature_level"]),
    ("coracle_raft::machine", &["state::state_machine"]),
    ("coracle_raft::members", &["membership"]),
    ("coracle_raft::network", &["transport"]),
    ("coracle_raft::opening", &["bootstrap::data_dir"]),
    ("coracle_raft::peers", &["state::peer_tracker"]),
    ("coracle_raft::shared", &["state::shared"]),
    ("coracle_raft::snapshot", &["storage::snapshot"]),
    ("coracle_raft::strangers", &["state::foreign_cluster"]),
    ("coracle_raft::upkeep", &["node::housekeeping"]),
    ("coracle_raft::wal", &["storage::wal"]),
    ("coracle_app::fault", &["error"]),
    ("coracle_app::member", &["cluster::member"]),
    ("coracle_app::read", &["request::read"]),
    ("coracle_app::withdrawal", &["request::undo"]),
    ("coracle_host::descriptors", &["file_limit"]),
    ("coracle_host::telemetry", &["logging"]),
    ("coracle_http::door", &["listener", "middleware", "metrics", "socket"]),
    ("coracle_http::door::account", &["middleware::request_log"]),
    ("coracle_http::middleware::service", &["middleware::report"]),
    ("coracle_http::say", &["response"]),
    ("coracle_server::certificates", &["tls::certificates"]),
    ("coracle_server::closing", &["auth"]),
    ("coracle_server::export", &["trace_export"]),
    ("coracle_server::home", &["bootstrap::data_dir"]),
    ("coracle_server::join", &["bootstrap::join"]),
    ("coracle_server::reload", &["tls::reload"]),
    ("coracle_server::start", &["lifecycle"]),
];

const EXPECTED: &str = "expected error, warn, info, debug, or a filter such as info,openraft=debug";

/// Validates a filter and returns it in the syntax of `EnvFilter`.
pub fn read(text: &str) -> Result<String, String> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let text = items.map(directive).collect::<Option<Vec<_>>>().ok_or(EXPECTED)?.join(",");
    build(&text)?;
    Ok(if text.is_empty() { "info".to_owned() } else { text })
}

pub fn build(text: &str) -> Result<EnvFilter, String> {
    let text = text.split(',').map(translate).collect::<Vec<_>>().join(",");
    // Of two directives for the same target, the later one wins.
    EnvFilter::try_new(format!("{DEFAULT_DIRECTIVES},{text}")).map_err(|error| format!("{error}: {EXPECTED}"))
}

/// Rewrites a directive for a moved target into directives for its replacements.
fn translate(directive: &str) -> String {
    let (target, rest) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
    match replacements(target) {
        Some(targets) => targets.iter().map(|new| format!("{new}{rest}")).collect::<Vec<_>>().join(","),
        None => directive.to_owned(),
    }
}

/// The current names of a target that has moved.
fn replacements(target: &str) -> Option<Vec<String>> {
    let is_under =
        |old: &str| target.strip_prefix(old).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"));
    let (old, modules) =
        MOVED_TARGETS.iter().filter(|(old, _)| is_under(old)).max_by_key(|(old, _)| old.len())?;
    let (krate, _) = old.split_once("::")?;
    Some(modules.iter().map(|module| format!("{krate}::{module}")).collect())
}

/// Warnings about targets in the filter that have moved or never log.
pub fn warnings(text: &str) -> impl Iterator<Item = String> {
    let parts = text.split(',').filter_map(|item| Some(item.split_once('=')?.0));
    parts.filter_map(|part| match replacements(part) {
        Some(targets) => Some(format!(
            "--log-level names the former target {part}; its level applies to {}",
            targets.join(", ")
        )),
        None if is_target(part) || part.starts_with('[') => None,
        None => Some(format!(
            "--log-level names the unknown target {part}; the targets that log are {}",
            TARGETS.join(", ")
        )),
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
    fn a_moved_target_applies_to_its_replacement() {
        for (target, expected, is_moved) in [
            ("coracle_raft::network", [true, false, false], true),
            ("coracle_raft::network::twin", [true, false, false], true),
            ("coracle_raft::transport", [true, false, false], false),
            ("coracle_raft::membership", [false, false, false], false),
            ("coracle_http::door", [false, true, true], true),
            ("coracle_http::door::account", [false, true, false], true),
        ] {
            let text = read(&format!("info,{target}=debug")).unwrap();
            let subscriber = tracing_subscriber::registry().with(build(&text).unwrap());
            let on = tracing::subscriber::with_default(subscriber, || {
                [
                    enabled!(target: "coracle_raft::transport::link", Level::DEBUG),
                    enabled!(target: "coracle_http::middleware::request_log", Level::DEBUG),
                    enabled!(target: "coracle_http::listener::accept", Level::DEBUG),
                ]
            });
            assert_eq!(on, expected, "{target}");
            assert_eq!(warnings(&text).count(), usize::from(is_moved), "{target}");
        }
    }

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
