//! Clients that read, count and list keys at current and past revisions (C4, C8, C9).

use std::fmt::{Debug, Display};

use coracle_api::ErrorCode;
use coracle_app::resources::kv::{self, KeyListQuery, KeyListRow};
use coracle_app::{ApiError, App, ErrorField};
use coracle_store::{Key, Order, Revision, Selection};

use super::FOLDER;
use crate::load::requests::{Reader, rest_or_rush};
use crate::verdict::{Verdict, Violation, ensure};

pub async fn read(reader: Reader<'_>) -> Verdict {
    let rng = &reader.client.rng;
    while reader.scene.is_running() {
        rest_or_rush(rng, 1200).await;
        let at = match rng.draw(0..10) {
            0 | 1 => Some(Revision(reader.seen.get().0.saturating_sub(rng.draw(0..30)))),
            2 | 3 => Some(reader.scene.ledger().any_revision(rng)),
            _ => None,
        };
        match rng.draw(0..4) {
            0 => list(&reader, at).await?,
            1 => count(&reader, at).await?,
            _ => one(&reader, at).await?,
        }
    }
    Ok(())
}

async fn one(reader: &Reader<'_>, at: Option<Revision>) -> Verdict {
    let key = FOLDER.any_key(&reader.client.rng);
    let what = format!("read {key:?}");
    let selection = Selection::Key(key.clone());
    let read_fn = async move |app: &App| kv::read(app, &key, at).await;
    let Some((returned, at)) = as_of(reader, at, &what, read_fn).await? else { return Ok(()) };
    let real = reader.scene.ledger().records(&selection, at).pop().map(|(_, record)| record);
    ensure!(
        returned == real,
        "C4",
        FOLDER.0,
        "{what} at revision {at} returned {returned:?}, expected {real:?}"
    );
    Ok(())
}

async fn count(reader: &Reader<'_>, at: Option<Revision>) -> Verdict {
    let read_fn = async move |app: &App| Ok(kv::count(app, &FOLDER.all(), at).await?);
    let Some((returned, at)) = as_of(reader, at, "count", read_fn).await? else { return Ok(()) };
    let real = reader.scene.ledger().records(&FOLDER.all().selection(), at).len() as u64;
    ensure!(
        returned == real,
        "C4",
        FOLDER.0,
        "a count at revision {at} returned {returned}, expected {real}"
    );
    Ok(())
}

/// Lists keys page by page. Each page may come from a different node.
async fn list(reader: &Reader<'_>, mut at: Option<Revision>) -> Verdict {
    let rng = &reader.client.rng;
    let keys = FOLDER.some_keys(rng);
    let limit = rng.draw(1..=3);
    let order = rng.pick(&[Order::Ascending, Order::Descending]);
    let mut returned: Vec<(Key, _)> = Vec::new();

    loop {
        let requested = keys.clone();
        let last = returned.last().map(|(key, _)| key.clone());
        let what = format!("list {limit} after {last:?}");
        let read_fn = async move |app: &App| {
            let after = last.as_ref().map(Key::name);
            let delimiter = None;
            let contains = None;
            let query = KeyListQuery { keys: &requested, order, delimiter, contains, after, limit, at };
            let page = kv::list(app, &query).await?;
            Ok(((page.rows, page.more), page.revision))
        };
        let Some(((rows, more), revision)) = as_of(reader, at, what, read_fn).await? else { return Ok(()) };

        let mut real = reader.scene.ledger().records(&keys.selection(), revision);
        if order == Order::Descending {
            real.reverse();
        }
        let due = real.len().min(returned.len() + limit);
        returned.extend(rows.into_iter().filter_map(|row| match row {
            KeyListRow::Key(key, record) => Some((key, record)),
            KeyListRow::Folder(_) => None,
        }));

        let is_exact = returned == real[..due] && more == (due < real.len());
        ensure!(
            is_exact,
            "C8",
            FOLDER.0,
            "pages at revision {revision} returned {returned:?} with more={more}, but the keys were {real:?}"
        );

        if !more {
            reader.scene.count("keys: listed to the last page");
            return Ok(());
        }
        at = Some(revision);
        rest_or_rush(rng, 200).await;
    }
}

/// Reads the current state or a given revision. The read may fail only if the node has compacted that revision, has not
/// yet reached it, or lacks the history after it.
async fn as_of<T: Debug + 'static>(
    reader: &Reader<'_>,
    at: Option<Revision>,
    what: impl Display,
    read_fn: impl AsyncFnOnce(&App) -> Result<(T, Revision), ApiError> + 'static,
) -> Result<Option<(T, Revision)>, Violation> {
    let what = at.map_or_else(|| what.to_string(), |at| format!("{what} at {at}"));
    let read = reader.read(&what, async move |app| {
        // A read from disk takes time, during which the node applies more entries.
        let before = app.revision();
        ((read_fn(&app).await, before), app.revision())
    });
    let Some(((found, before), newest)) = read.await? else { return Ok(None) };

    let ledger = reader.scene.ledger();
    let at = at.unwrap_or(newest);
    let is_right = match &found {
        Ok((_, observed)) => {
            reader.scene.count(if at < newest { "keys: read at a past revision" } else { "keys: read" });
            let oldest = ledger.entry_of_revision(before).map_or(Revision(0), |entry| entry.compacted);
            *observed == at && (oldest..=newest).contains(&at)
        }
        Err(fault) if fault.code == ErrorCode::Compacted => {
            reader.scene.count("keys: rejected as compacted");
            matches!(fault.fields[..], [(_, ErrorField::Number(oldest))] if at.0 < oldest && oldest <= ledger.compacted().0)
        }
        Err(fault) if fault.code == ErrorCode::NotReady && at < newest => {
            reader.scene.count("keys: history missing on the node");
            true
        }
        Err(_) => at > before,
    };

    ensure!(is_right, "C9", FOLDER.0, "a node at revision {newest} responded to `{what}` with {found:?}");
    Ok(found.ok())
}
