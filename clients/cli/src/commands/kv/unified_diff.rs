//! Formats the difference between two values of a key as a unified diff that is safe to print on a terminal.

use std::fmt::Write as _;
use std::time::Duration;

use coracle_client::api::{Entry, KeyDiff, KeyDifference, Value};
use similar::TextDiff;

use crate::support::bytes_arg::readable;

/// After this time, the diff of one key is finished coarsely. It is still correct, but not minimal.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// Formats one item of `diff`.
pub fn render(difference: &KeyDifference, diff: &KeyDiff) -> String {
    let before = value_of(difference.before.as_ref());
    let after = value_of(difference.after.as_ref());
    let key = readable(difference.key.as_bytes());

    let mut out = String::new();
    let types_differ = before.zip(after).is_some_and(|(old, new)| old.content_type != new.content_type);
    for (sign, revision, value, deadline) in [
        ("---", diff.from, before, difference.before_expires_at),
        ("+++", diff.to, after, difference.after_expires_at),
    ] {
        let note = match value {
            None => ", absent".to_owned(),
            Some(value) if types_differ => format!(", {}", readable(value.content_type.as_bytes())),
            Some(_) => String::new(),
        };
        let deadline = deadline.map_or_default(|at| format!(", expires {at}"));
        let _ = writeln!(out, "{sign} {key}\trevision {revision}{note}{deadline}");
    }

    let [old, new] = [before, after].map(|value| value.map_or(&[][..], |value| &value.bytes));
    if let Some(old) = text_of(old)
        && let Some(new) = text_of(new)
    {
        write_hunks(&mut out, old, new);
    } else if old != new {
        let _ = writeln!(out, "Binary values differ: {} bytes before, {} bytes after", old.len(), new.len());
    }
    out
}

fn value_of(entry: Option<&Entry>) -> Option<&Value> {
    entry?.value.as_ref()
}

fn text_of(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

fn write_hunks(out: &mut String, old: &str, new: &str) {
    // Most values are one line without a newline, so the usual marker is printed only if it is part of the change.
    let marks_end = !old.is_empty() && !new.is_empty() && old.ends_with('\n') != new.ends_with('\n');
    // Beside escapes, backslashes are doubled, or a carriage return and the text `\r` would print alike.
    let is_plain = |text: &str| text.split(['\n', '\t']).all(|part| readable(part.as_bytes()) == part);
    let backslash = if is_plain(old) && is_plain(new) { r"\" } else { r"\\" };

    // A carriage return does not end a line here, so that it shows as an escape.
    let [old, new] = [old, new].map(|text| text.split_inclusive('\n').collect::<Vec<_>>());
    let diff = TextDiff::configure().timeout(SEARCH_TIME).diff_slices(&old, &new);
    for hunk in diff.unified_diff().iter_hunks() {
        let _ = writeln!(out, "{}", hunk.header());
        for change in hunk.iter_changes() {
            let line = change.value().strip_suffix('\n');
            let text = line.unwrap_or(change.value()).replace('\\', backslash);
            let parts = text.split('\t').map(|part| readable(part.as_bytes()));
            let _ = writeln!(out, "{}{}", change.tag(), parts.collect::<Vec<_>>().join("\t"));
            if line.is_none() && marks_end {
                out.push_str("\\ No newline at end of value\n");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each side is a value and its content type.
    fn rendered(before: Option<(&str, &str)>, after: Option<(&str, &str)>) -> String {
        let [before, after] = [before, after].map(|side| {
            side.map(|(value, kind)| {
                json!({"key": "k", "value": value, "content_type": kind, "create_revision": 1, "mod_revision": 1, "version": 1})
            })
        });
        let diff = json!({"items": [{"key": "k", "before": before, "after": after}], "from": 1, "to": 2, "revision": 2});
        let diff: KeyDiff = serde_json::from_str(&diff.to_string()).unwrap();
        render(&diff.items[0], &diff)
    }

    fn hunks(before: &str, after: &str) -> String {
        let text = rendered(Some((before, "text/plain")), Some((after, "text/plain")));
        text.strip_prefix("--- k\trevision 1\n+++ k\trevision 2\n").unwrap().to_owned()
    }

    #[test]
    fn changed_lines_have_context() {
        assert_eq!(hunks("a", "b"), "@@ -1 +1 @@\n-a\n+b\n");
        assert_eq!(hunks("1\n2\n3\n4\n5\n", "1\n2\n3\n4\n\tx\n"), "@@ -2,4 +2,4 @@\n 2\n 3\n 4\n-5\n+\tx\n");
    }

    #[test]
    fn backslashes_are_doubled_only_beside_escapes() {
        assert_eq!(hunks("a\\r", "a\r"), "@@ -1 +1 @@\n-a\\\\r\n+a\\r\n");
        assert_eq!(hunks("a\\r", "b\\r"), "@@ -1 +1 @@\n-a\\r\n+b\\r\n");
    }

    #[test]
    fn invisible_changes_are_visible() {
        assert_eq!(hunks("a\n", "a"), "@@ -1 +1 @@\n-a\n+a\n\\ No newline at end of value\n");
        assert_eq!(hunks("a\n", "a\r\x1b[2K\n"), "@@ -1 +1 @@\n-a\n+a\\r\\u{1b}[2K\n");
        assert_eq!(hunks("a", "a\0"), "Binary values differ: 1 bytes before, 2 bytes after\n");
        assert_eq!(
            rendered(None, Some(("", "text/plain"))),
            "--- k\trevision 1, absent\n+++ k\trevision 2\n"
        );
        assert_eq!(
            rendered(Some(("a", "text/plain")), Some(("a", "text/csv"))),
            "--- k\trevision 1, text/plain\n+++ k\trevision 2, text/csv\n"
        );
    }
}
