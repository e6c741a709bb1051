//! Serializes keys, lists and histories. These are hot paths, so they use the [`json`] writers instead of serde.

use coracle_app::calendar::instant;
use coracle_app::resources::kv::{KeyHistory, KeyListPage, KeyListRow, cursor_name};
use coracle_store::command::reply::{DeleteOutcome, PutOutcome};
use coracle_store::{Key, Record};

use crate::handlers::prelude::*;
use crate::handlers::shared::list::{ListCount, PAGE_BYTES, Pagination, page_bytes};
use crate::response::json;

pub fn entry(revision: Revision, key: &Key, record: &Record) -> Reply<api::Entry> {
    let mut out = Vec::with_capacity(record.value.len() + 160);
    json::entry(&mut out, key, record, true);
    let mut reply = Reply::hand_written(revision, out);
    respond::item_headers(reply.headers_mut(), record);
    reply
}

pub fn written(
    done: &AppReply<PutOutcome>,
    valid_for: Option<Span>,
    return_previous: bool,
) -> Reply<api::Put> {
    let AppReply { revision, replayed, outcome: PutOutcome { key, version, session, previous, deadline } } =
        done;

    let mut out = Vec::with_capacity(96 + key.name().len());
    out.push(b'{');
    json::bytes_field(&mut out, "key", key.name());
    json::number_field(&mut out, "revision", revision.0);
    json::number_field(&mut out, "version", *version);
    json::session_field(&mut out, *session);
    if let Some(valid_for) = valid_for {
        json::field(&mut out, "valid_for");
        json::string(&mut out, &valid_for.to_string());
    }
    json::deadline_field(&mut out, *deadline);
    write_previous(&mut out, key, previous.as_ref(), return_previous && *version > 1);
    out.push(b'}');
    Reply::hand_written(*revision, out).replayed(*replayed)
}

/// Appends the `previous` field. It is `null` if the key existed but its value is no longer retained for a retry.
fn write_previous(out: &mut Vec<u8>, key: &Key, previous: Option<&Record>, was_there: bool) {
    if previous.is_none() && !was_there {
        return;
    }
    json::field(out, "previous");
    match previous {
        Some(previous) => json::entry(out, key, previous, true),
        None => out.extend_from_slice(b"null"),
    }
}

pub fn deleted(key: &Key, done: &AppReply<DeleteOutcome>, return_previous: bool) -> Reply<api::Deleted> {
    let AppReply { revision, replayed, outcome: DeleteOutcome { deleted, previous, .. } } = done;
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(b"{\"deleted\":");
    json::number(&mut out, *deleted);
    json::number_field(&mut out, "revision", revision.0);
    write_previous(&mut out, key, previous.as_ref(), return_previous && *deleted > 0);
    out.push(b'}');
    let warning = crate::hints::for_prefix("kv", key.name()).filter(|_| *deleted == 0);
    Reply::hand_written(*revision, out).replayed(*replayed).header(respond::WARNING, warning)
}

fn comma(out: &mut Vec<u8>) {
    if !out.is_empty() {
        out.push(b',');
    }
}

/// Builds the response to `count_only=true`.
pub fn counted(ListCount { count, scanned, next_cursor, revision }: ListCount) -> Reply<api::KvPage> {
    let mut page = api::KvPage::default();
    page.count = Some(count);
    page.scanned = Some(scanned);
    page.next_cursor = next_cursor;
    page.revision = revision.0;
    Reply::read(revision, &page)
}

/// Estimates the size of [`listed`].
pub fn listed_bytes(listed: &KeyListPage, keys_only: bool) -> usize {
    page_bytes(listed.rows.iter().map(|row| match row {
        KeyListRow::Key(key, record) if !keys_only => key.name().len() + record.value.len(),
        _ => row.name().len(),
    }))
}

/// Builds a page of keys and folders, which ends early once it exceeds [`PAGE_BYTES`].
pub fn listed(
    pagination: &Pagination,
    listed: &KeyListPage,
    keys_only: bool,
    scanned: Option<u64>,
) -> Reply<api::KvPage> {
    let mut resume_after = listed.last_examined().filter(|_| listed.more);
    let revision = listed.revision;

    let mut items = Vec::with_capacity(512);
    let mut folders = Vec::new();
    let mut last = None;
    for row in &listed.rows {
        if items.len() + folders.len() > PAGE_BYTES {
            resume_after = last;
            break;
        }
        match row {
            KeyListRow::Key(key, record) => append_key(&mut items, key, record, keys_only),
            KeyListRow::Folder(name) => append_folder(&mut folders, name),
        }
        last = Some(row.name());
    }

    let cursor = pagination.next_cursor(revision, resume_after.map(cursor_name));
    let mut out = Vec::with_capacity(items.len() + folders.len() + 128);
    out.extend_from_slice(b"{\"items\":[");
    out.append(&mut items);
    out.push(b']');
    if !folders.is_empty() {
        json::field(&mut out, "prefixes");
        out.push(b'[');
        out.append(&mut folders);
        out.push(b']');
    }
    if let Some(scanned) = scanned {
        json::number_field(&mut out, "scanned", scanned);
    }
    json::field(&mut out, "next_cursor");
    json::to_json(&mut out, &cursor);
    json::number_field(&mut out, "revision", revision.0);
    out.push(b'}');
    Reply::hand_written(revision, out)
}

/// Appends an entry to a list. With `keys_only`, it has the size of its value instead of the value.
fn append_key(items: &mut Vec<u8>, key: &Key, record: &Record, keys_only: bool) {
    comma(items);
    json::entry(items, key, record, !keys_only);
    if keys_only {
        items.pop();
        json::number_field(items, "size", record.value.len() as u64);
        items.push(b'}');
    }
}

fn append_folder(folders: &mut Vec<u8>, name: &[u8]) {
    comma(folders);
    folders.push(b'{');
    json::bytes_field(folders, "prefix", name);
    folders.push(b'}');
}

/// Estimates the size of [`history`].
pub fn history_bytes(key: &Key, history: &KeyHistory) -> usize {
    let values =
        history.versions.iter().map(|version| version.record.as_ref().map_or(0, |it| it.value.len()));
    page_bytes(values.map(|value| key.name().len() + value))
}

/// Builds a page of a key's versions, newest last. If the page grows too large, the oldest versions are left for the
/// next page, whose cursor `before` builds.
pub fn history(
    key: &Key,
    history: &KeyHistory,
    before: impl FnOnce(Revision) -> String,
) -> Reply<api::KvHistory> {
    let mut items = Vec::new();
    let mut bytes = 0;
    let mut oldest = None;
    let mut more = history.more;
    for version in &history.versions {
        // A cursor names a revision, so a page cannot end within one.
        if bytes > PAGE_BYTES && oldest != Some(version.revision) {
            more = true;
            break;
        }

        let mut item = b"{\"revision\":".to_vec();
        json::number(&mut item, version.revision.0);
        json::field(&mut item, "time");
        json::to_json(&mut item, &instant(version.time));
        json::field(&mut item, "entry");
        match &version.record {
            Some(record) => json::entry(&mut item, key, record, true),
            None => item.extend_from_slice(b"null"),
        }
        item.push(b'}');
        bytes = bytes + item.len() + 1;
        oldest = Some(version.revision);
        items.push(item);
    }

    items.reverse();
    let mut out = Vec::with_capacity(bytes + 256);
    out.extend_from_slice(b"{\"items\":");
    json::list(&mut out, &items, |out, item| out.extend_from_slice(item));
    json::field(&mut out, "next_cursor");
    json::to_json(&mut out, &oldest.filter(|_| more).map(before));
    json::number_field(&mut out, "compact_revision", history.compacted.0);
    json::number_field(&mut out, "revision", history.revision.0);
    out.push(b'}');
    Reply::hand_written(history.revision, out)
}
