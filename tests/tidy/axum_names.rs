//! Checks that a name that axum exports means axum's type in `server/http` (`docs/internals/design/http-api.md`).

use std::fmt::Write as _;

use crate::tree::{code_lines, has_word, none, tracked};

/// The exports of axum that another type could plausibly be named after.
const AXUM_NAMES: &str = "Body ConnectInfo Event Extension Field Form Handler Html Json KeepAlive Listener \
    MatchedPath Message Multipart Next NoContent OriginalUri Path Query RawForm RawQuery Redirect Request \
    Response Route Router Serve Sse State WebSocket from_fn map_request map_response";

#[test]
fn axums_names_are_not_redefined() {
    let mut wrong = String::new();
    for path in tracked(|path| path.starts_with("server/http/src/")) {
        for (number, line) in code_lines(&path) {
            let defines = |name: &&str| {
                let keywords = ["struct", "enum", "trait", "type", "fn", "as"];
                line.contains(name) && keywords.iter().any(|word| has_word(&line, &format!("{word} {name}")))
            };
            if let Some(name) = AXUM_NAMES.split(' ').find(defines) {
                writeln!(wrong, "{path}:{number}: axum exports `{name}`; use axum's or choose another name")
                    .unwrap();
            }
        }
    }
    none(&wrong);
}
