//! Suggests what a client may do instead, after a request was denied.

use std::time::Duration;

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;

/// If `result` is a denied request to list a whole resource type, returns a hint with the prefixes that the caller
/// may list instead.
pub async fn listable_prefixes_hint(connection: &Connection, result: &Result<(), Failure>) -> Option<String> {
    let Err(Failure::Client(error)) = result else { return None };
    let missing = error.problem()?.extra.get("missing")?.as_str()?;
    let family = missing.strip_prefix("read ")?.strip_suffix("/*").filter(|it| !it.contains('/'))?;
    let client = connection.client_for_node(&connection.url, Duration::from_secs(3)).ok()?;
    let rules = client.auth().caller_info().await.ok()?.allow;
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
