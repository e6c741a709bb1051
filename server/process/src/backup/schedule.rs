//! Saves a node's periodic backups (`--snapshot-dir`).
//!
//! The schedule is derived from the newest backup in the directory, so a restart neither delays the next backup nor
//! rotates out the others. Among nodes that share a directory, the one that saved the newest backup saves the next. The
//! others wait a little longer, and take over if it does not.

use std::num::NonZero;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_app::App;
use coracle_app::cluster::{self, backup};
use tokio::time::{Instant, sleep};

use super::CopyProgress;
use super::lineage::BackupState;
use super::rotation::{BackupDirectory, BackupFile, ForeignBackups, lineage, now};

/// The delay after a failed backup. A starting node also waits this long for a leader before its first attempt.
const RETRY_DELAY: Duration = Duration::from_mins(1);
/// The longest time that a node waits for the node that saved the newest backup before it takes over.
const TAKEOVER_DELAY: Duration = Duration::from_mins(1);

/// Starts a task that saves backups until the node drains, if `--snapshot-dir` is set.
pub(crate) fn start(app: &App) {
    let Some(dir) = app.config.snapshot_dir.clone() else { return };
    let directory = BackupDirectory { dir, keep: NonZero::new(app.config.snapshot_keep) };
    let app = app.clone();
    tokio::spawn(async move {
        tokio::select! {
            () = app.drained() => {}
            () = run(&app, &directory) => {}
        }
    });
}

async fn run(app: &App, directory: &BackupDirectory) {
    let every = app.config.snapshot_every.as_duration();
    let cluster = cluster::status(app).cluster;
    let started = Instant::now();

    // The metric is set even if no leader is ever elected.
    newest(app, &directory.backups(cluster).await, every);
    while app.leader().is_none() && started.elapsed() < RETRY_DELAY.min(every) {
        sleep(Duration::from_millis(200)).await;
    }

    let mut last_saved = None;
    let mut has_warned = false;
    loop {
        // Listed first: once the node has caught up, its state is not behind any of its cluster's backups.
        let backups = directory.backups(cluster).await;
        if backup::catch_up(app).await
            && !has_warned
            && let Some(foreign) = ForeignBackups::of(&lineage(&state(app), &backups), &backups)
        {
            tracing::warn!("{foreign}");
            has_warned = true;
        }

        if let Some(newest) = newest(app, &backups, every) {
            let is_ours = last_saved.as_ref() == Some(&newest.path);
            let due = if is_ours { every } else { every + TAKEOVER_DELAY.min(every / 2) };
            let left = due.saturating_sub(Duration::from_secs(now().saturating_sub(newest.saved)));
            if !left.is_zero() {
                sleep(left).await;
                continue;
            }
        }

        let began = Instant::now();
        match save(app, directory, &backups).await {
            Ok(Some((file, bytes))) => {
                tracing::info!(file = %file.display(), bytes, took = ?began.elapsed(), "backup saved");
                app.backups.last_success.store(now(), Ordering::Relaxed);
                last_saved = Some(file);
                // Wait a full period, even if another program moves the file out of the directory immediately.
                sleep(every).await;
            }
            Ok(None) => tracing::debug!("backup discarded: another node has saved one in the meantime"),
            Err(reason) => {
                tracing::error!(reason, dir = %directory.dir.display(), "backup failed");
                app.backups.failures.fetch_add(1, Ordering::Relaxed);
                sleep(RETRY_DELAY.min(every)).await;
            }
        }
    }
}

fn state(app: &App) -> BackupState {
    backup::inspect(app, |store| BackupState::from(store))
}

/// The most recently saved backup of this node's incarnation. Updates the metric.
fn newest<'a>(app: &App, backups: &'a [BackupFile], every: Duration) -> Option<&'a BackupFile> {
    // Another node's clock may be a little ahead. A time far in the future does not say when a backup was saved.
    let latest = now() + TAKEOVER_DELAY.min(every).as_secs();
    let ancestors = lineage(&state(app), backups).ancestors.into_iter().rev().map(|index| &backups[index]);
    let newest = ancestors.filter(|backup| backup.saved <= latest).max_by_key(|backup| backup.saved)?;
    app.backups.last_success.fetch_max(newest.saved, Ordering::Relaxed);
    Some(newest)
}

/// Returns `None` if another node was quicker. `known` are the backups that were there before.
async fn save(
    app: &App,
    directory: &BackupDirectory,
    known: &[BackupFile],
) -> Result<Option<(PathBuf, u64)>, String> {
    let temp = directory.create_temp().await.map_err(|error| error.to_string())?;
    let backup = backup::open_internal(app).await.map_err(|fault| fault.detail.clone())?;
    let chunks = futures::stream::unfold(backup, |mut backup| async { Some((backup.next().await?, backup)) });
    let contents =
        temp.write_backup(chunks, CopyProgress::default()).await.map_err(|error| error.to_string())?;
    let saved =
        directory.put_unless_saved(temp, &contents, known).await.map_err(|error| error.to_string())?;
    Ok(saved.map(|saved| (saved.path, contents.bytes)))
}
