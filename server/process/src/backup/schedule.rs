//! Saves a node's periodic backups (`--snapshot-dir`).
//!
//! The schedule is derived from the newest backup in the directory, so a restart neither delays the next backup nor
//! rotates out the others. Among nodes that share a directory, the one that saved the newest backup saves the next. The
//! others wait a little longer, and take over if it does not.

use std::num::NonZero;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_app::{App, backup, cluster};
use tokio::time::{Instant, sleep};

use super::Taken;
use super::lineage::State;
use super::shelf::{Backup, Foreign, Shelf, lineage, now};

/// The delay after a failed backup. A starting node also waits this long for a leader before its first attempt.
const RETRY: Duration = Duration::from_mins(1);
/// The longest time that a node waits for the node that saved the newest backup before it takes over.
const TAKEOVER: Duration = Duration::from_mins(1);

/// Starts a task that saves backups until the node drains, if `--snapshot-dir` is set.
pub(crate) fn start(app: &App) {
    let Some(dir) = app.config.snapshot_dir.clone() else { return };
    let (app, shelf) = (app.clone(), Shelf { dir, keep: NonZero::new(app.config.snapshot_keep) });
    tokio::spawn(async move {
        tokio::select! {
            () = app.drained() => {}
            () = run(&app, &shelf) => {}
        }
    });
}

async fn run(app: &App, shelf: &Shelf) {
    let (every, cluster) = (app.config.snapshot_every.as_duration(), cluster::status(app).cluster);
    let started = Instant::now();
    // The metric is set even if no leader is ever elected.
    newest(app, &shelf.backups(cluster).await, every);
    while app.leader().is_none() && started.elapsed() < RETRY.min(every) {
        sleep(Duration::from_millis(200)).await;
    }
    let (mut last_saved, mut has_warned) = (None, false);
    loop {
        // Listed first: once the node has caught up, its state is not behind any of its cluster's backups.
        let backups = shelf.backups(cluster).await;
        if backup::catch_up(app).await
            && !has_warned
            && let Some(foreign) = Foreign::of(&lineage(&state(app), &backups), &backups)
        {
            tracing::warn!("{foreign}");
            has_warned = true;
        }
        if let Some(newest) = newest(app, &backups, every) {
            let is_ours = last_saved.as_ref() == Some(&newest.path);
            let due = if is_ours { every } else { every + TAKEOVER.min(every / 2) };
            let left = due.saturating_sub(Duration::from_secs(now().saturating_sub(newest.saved)));
            if !left.is_zero() {
                sleep(left).await;
                continue;
            }
        }
        let began = Instant::now();
        match save(app, shelf, &backups).await {
            Ok(Some((file, bytes))) => {
                tracing::info!(file = %file.display(), bytes, took = ?began.elapsed(), "backup saved");
                app.backups.last_success.store(now(), Ordering::Relaxed);
                last_saved = Some(file);
                // Wait a full period, even if another program moves the file out of the directory immediately.
                sleep(every).await;
            }
            Ok(None) => tracing::debug!("backup discarded: another node has saved one in the meantime"),
            Err(reason) => {
                tracing::error!(reason, dir = %shelf.dir.display(), "backup failed");
                app.backups.failures.fetch_add(1, Ordering::Relaxed);
                sleep(RETRY.min(every)).await;
            }
        }
    }
}

fn state(app: &App) -> State {
    backup::inspect(app, |store| State::from(store))
}

/// The most recently saved backup of this node's incarnation. Updates the metric.
fn newest<'a>(app: &App, backups: &'a [Backup], every: Duration) -> Option<&'a Backup> {
    // Another node's clock may be a little ahead. A time far in the future does not say when a backup was saved.
    let latest = now() + TAKEOVER.min(every).as_secs();
    let ancestors = lineage(&state(app), backups).ancestors.into_iter().rev().map(|index| &backups[index]);
    let newest = ancestors.filter(|backup| backup.saved <= latest).max_by_key(|backup| backup.saved)?;
    app.backups.last_success.fetch_max(newest.saved, Ordering::Relaxed);
    Some(newest)
}

/// Returns `None` if another node was quicker. `known` are the backups that were there before.
async fn save(app: &App, shelf: &Shelf, known: &[Backup]) -> Result<Option<(PathBuf, u64)>, String> {
    let draft = shelf.draft().await.map_err(|error| error.to_string())?;
    let backup = backup::own(app).await.map_err(|fault| fault.detail.clone())?;
    let pieces = futures::stream::unfold(backup, |mut backup| async { Some((backup.next().await?, backup)) });
    let contents = draft.fill(pieces, Taken::default()).await.map_err(|error| error.to_string())?;
    let saved = shelf.put_unless_saved(draft, &contents, known).await.map_err(|error| error.to_string())?;
    Ok(saved.map(|saved| (saved.path, contents.bytes)))
}
