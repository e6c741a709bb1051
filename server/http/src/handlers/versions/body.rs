//! Serializes versions and differences. They contain stored values, so they use the [`json`] writers.

use coracle_api::{self as api, Span};
use coracle_app::AppReply;
use coracle_app::calendar::instant;
use coracle_app::resources::versions::{DiffPage, VersionPage};
use coracle_store::versions::{KeyVersion, RolledBack, VersionPolicy};
use coracle_store::{Key, Record, Revision};

use crate::handlers::shared::list::{PAGE_BYTES, page_bytes};
use crate::response::reply::Reply;
use crate::response::{json, wire};

pub fn policy(prefix: &Key, policy: &VersionPolicy) -> api::VersionPolicy {
    let keep_deleted = Span::from_millis_saturating(policy.keep_deleted.0);
    api::VersionPolicy::new(prefix.name().into(), policy.keep, keep_deleted, policy.complete_since.0)
}

pub fn rolled_back(done: &AppReply<RolledBack>) -> api::RolledBack {
    let mut body = api::RolledBack::default();
    let RolledBack { written, deleted, skipped } = done.outcome;
    body.written = written;
    body.deleted = deleted;
    body.skipped = skipped;
    body.revision = done.revision.0;
    body
}

/// Estimates the size of [`versions`].
pub fn versions_bytes(page: &VersionPage, with_values: bool) -> usize {
    let value = |version: &KeyVersion| value_bytes(version.record.as_ref().filter(|_| with_values));
    page_bytes(page.versions.iter().map(|version| version.key.name().len() + value(version)))
}

/// Estimates the size of [`diff`].
pub fn diff_bytes(page: &DiffPage) -> usize {
    let differences = page.differences.iter();
    page_bytes(
        differences
            .map(|it| it.key.name().len() + value_bytes(it.before.as_ref()) + value_bytes(it.after.as_ref())),
    )
}

fn value_bytes(record: Option<&Record>) -> usize {
    record.map_or(0, |record| record.value.len())
}

pub fn versions(
    page: &VersionPage,
    with_values: bool,
    cursor: impl Fn(Revision, &Key) -> String,
) -> Reply<api::KeyVersions> {
    let (mut out, left_out) = items(&page.versions, |out, it| version(out, it, with_values));
    json::field(&mut out, "policy");
    json::to_json(&mut out, &policy(&page.policy.0, &page.policy.1));
    let next = left_out.map(|it| (it.revision, &it.key));
    let next = next.or(page.next.as_ref().map(|(revision, key)| (revision.0, key)));
    finish(out, next.map(|(revision, key)| cursor(revision, key)).as_deref(), page.revision)
}

pub fn diff(
    page: &DiffPage,
    [from, to]: [Revision; 2],
    revision: Revision,
    cursor: impl Fn(&Key) -> String,
) -> Reply<api::KeyDiff> {
    let (mut out, left_out) = items(&page.differences, |out, it| {
        json::bytes_field(out, "key", it.key.name());
        entry_field(out, "before", &it.key, it.before.as_ref(), true);
        entry_field(out, "after", &it.key, it.after.as_ref(), true);
    });
    json::number_field(&mut out, "from", from.0);
    json::number_field(&mut out, "to", to.0);
    finish(out, left_out.map(|it| &it.key).or(page.next.as_ref()).map(cursor).as_deref(), revision)
}

/// Starts a page with as many items as fit into [`PAGE_BYTES`], and returns the first one that is left out.
fn items<T>(all: &[T], write_fields: impl Fn(&mut Vec<u8>, &T)) -> (Vec<u8>, Option<&T>) {
    let mut out = b"{\"items\":[".to_vec();
    let mut rest = all.iter();
    while out.len() <= PAGE_BYTES
        && let Some(item) = rest.next()
    {
        out.extend_from_slice(if out.ends_with(b"[") { b"{" } else { b",{" });
        write_fields(&mut out, item);
        out.push(b'}');
    }
    out.push(b']');
    (out, rest.next())
}

fn finish<T>(mut out: Vec<u8>, next_cursor: Option<&str>, revision: Revision) -> Reply<T> {
    json::field(&mut out, "next_cursor");
    json::to_json(&mut out, &next_cursor);
    json::number_field(&mut out, "revision", revision.0);
    out.push(b'}');
    Reply::hand_written(revision, out)
}

fn version(out: &mut Vec<u8>, version: &KeyVersion, with_value: bool) {
    json::bytes_field(out, "key", version.key.name());
    json::number_field(out, "revision", version.revision.0);
    if let Some(time) = version.time {
        json::field(out, "time");
        json::to_json(out, &instant(time));
    }

    let texts = [
        ("principal", version.author.as_ref().map(|author| &*author.0)),
        ("comment", version.comment.as_deref()),
        ("cause", wire::cause(version.cause)),
    ];
    for (name, text) in texts {
        if let Some(text) = text {
            json::field(out, name);
            json::string(out, text);
        }
    }

    entry_field(out, "entry", &version.key, version.record.as_ref(), with_value);
}

/// Appends `,"name":` with an entry, or with `null` if there is no record.
pub fn entry_field(out: &mut Vec<u8>, name: &str, key: &Key, record: Option<&Record>, with_value: bool) {
    json::field(out, name);
    match record {
        Some(record) => json::entry(out, key, record, with_value),
        None => out.extend_from_slice(b"null"),
    }
}
