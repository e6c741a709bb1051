//! Checks that a data directory's identity, log and checkpoint belong together, and that none is missing or outdated.
//!
//! Each part verifies its own checksums when it is opened. These checks find parts that are intact but do not match.

use std::path::Path;

use coracle_store::Store;

use crate::errors::StartError;
use crate::runtime::files;
use crate::storage::checkpoint::CheckpointPosition;
use crate::storage::data_dir::{LOG, STATE};
use crate::storage::identity::NodeIdentity;
use crate::storage::wal::{self, LogSummary};

/// Fails if a node that has applied entries has no log. Opening the log would create an empty one.
pub fn check_log_exists(data: &Path, identity: &NodeIdentity) -> Result<(), StartError> {
    let log = data.join(LOG);
    let is_missing = match files::current().list(&log) {
        Ok(names) => !names.iter().any(|name| wal::is_segment(name)),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    // The format rises with one of the first entries.
    if is_missing && identity.format > 1 { Err(incomplete(&log, "the log is missing")) } else { Ok(()) }
}

/// Compares the identity, the log and the checkpoint, from which `store` was loaded.
pub fn check(
    data: &Path,
    identity: &NodeIdentity,
    log: &LogSummary,
    checkpoint: &CheckpointPosition,
    store: &Store,
) -> Result<(), StartError> {
    let fail = |part: &str, reason: &str| Err(incomplete(&data.join(part), reason));
    if let Some(applied) = checkpoint.applied {
        if checkpoint.cluster != identity.cluster {
            let reason = format!(
                "the checkpoint belongs to cluster {:032x}, but the data directory belongs to cluster {:032x}",
                checkpoint.cluster, identity.cluster
            );
            return fail(STATE, &reason);
        }
        if identity.incarnation.zip(store.incarnation()).is_some_and(|(ours, found)| ours != found) {
            return fail(STATE, "the checkpoint belongs to another cluster with the same cluster ID");
        }

        // A checkpoint can be ahead of the log only with entries that other voters have committed. Even then, the node
        // has first saved the vote of the leader that sent them.
        let is_only_voter = checkpoint.membership.membership().voter_ids().eq([identity.node]);
        if log.vote.is_none_or(|vote| vote.leader_id.term < applied.leader_id.term)
            || (is_only_voter && log.last.is_some_and(|last| last.index < applied.index))
        {
            return fail(LOG, "the log is older than the checkpoint, so the log is missing or outdated");
        }
    }

    // A restored member begins with a checkpoint and an empty log.
    if log.purged > checkpoint.applied || (identity.origin != 0 && checkpoint.applied.is_none()) {
        return fail(
            STATE,
            "the log begins after the checkpoint ends, so the checkpoint is missing or outdated",
        );
    }

    Ok(())
}

fn incomplete(path: &Path, reason: &str) -> StartError {
    StartError::Data(format!(
        "{reason}. Put back the right files, or, if a majority is up, remove the member and start it with an empty data directory and --join path={}",
        path.display()
    ))
}
