//! Hints about credentials and permissions that any command may print.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coracle_client::api::Instant;

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;

/// The expiry time that was last reported, so that a long-running command warns once for each token.
static WARNED: AtomicU64 = AtomicU64::new(0);
const SILENT: u64 = u64::MAX;

/// Warns on standard error that the access token expires soon.
pub fn warn_token_expiry(expires: Instant) {
    let update = |last| (last != SILENT && last != expires.unix_ms()).then_some(expires.unix_ms());
    if WARNED.fetch_update(Ordering::Relaxed, Ordering::Relaxed, update).is_ok() {
        report!(
            "coracle: warning: the access token expires at {expires}. Switch to its replacement, run `coracle token rotate`, or ask an administrator for a new one"
        );
    }
}

/// Suppresses the expiry warning. Used by `token rotate`, which is about to replace the token.
pub fn silence_expiry_warning() {
    WARNED.store(SILENT, Ordering::Relaxed);
}

/// If `result` is a denied request to list a whole resource type, returns a hint with the prefixes that the caller
/// may list instead.
pub async fn listable_prefixes_hint(connection: &Connection, result: &Result<(), Failure>) -> Option<String> {
    let Err(Failure::Client(error)) = result else { return None };
    let missing = error.problem()?.extra.get("missing")?.as_str()?;
    let family = missing.strip_prefix("read ")?.strip_suffix("/*").filter(|it| !it.contains('/'))?;
    let client = connection.client_for_node(&connection.url, Duration::from_secs(3)).ok()?;
    let rules = client.auth().me().await.ok()?.allow;
    let prefix = |rule: &String| {
        let (verbs, names) = rule.split_once(' ')?;
        let (of, prefix) = names.strip_suffix('*').filter(|it| !it.contains(' '))?.split_once('/')?;
        let reads = verbs.split(',').any(|verb| matches!(verb, "read" | "admin"));
        (reads && (of == family || (of == "*" && family != "sessions"))).then(|| readable(prefix.as_bytes()))
    };
    let prefixes: std::collections::BTreeSet<_> = rules.iter().filter_map(prefix).collect();
    let prefixes = prefixes.into_iter().collect::<Vec<_>>().join(" ");
    (!prefixes.is_empty()).then(|| format!("you may list these prefixes: {prefixes}"))
}
