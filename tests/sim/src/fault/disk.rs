//! Faults of disks.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use coracle_raft::runtime::files::sim::{DataLoss, Operation};
use tokio::time::timeout;

use super::{FaultContext, trace_fault};
use crate::cluster::{DATA, until};

/// The machine dies in the middle of some operation of its disk, and perhaps again while it recovers.
pub async fn torn_write(injection: &FaultContext) {
    let victim = injection.victim();
    for _ in 0..injection.rng.draw(1..=3) {
        let after = injection.rng.draw(0..60);
        let loss = injection.rng.pick(&[DataLoss::Nothing, DataLoss::Some, DataLoss::Some]);
        let how = if loss == DataLoss::Nothing { "is killed" } else { "loses power" };
        trace_fault(format_args!("{} {how} after {after} more disk operations", victim.host.name));
        victim.loss.set(loss);
        victim.disk().crash_after(after);
        let died = async {
            until(|| victim.process().is_some()).await;
            let process = victim.process();
            until(|| process.as_ref().is_none_or(|process| process.is_dead())).await;
        };
        let _ = timeout(injection.lasts, died).await;
        victim.disk().cancel_faults();
        victim.loss.set(DataLoss::Nothing);
    }
}

/// EIO, once. What a failed sync should have written stays readable until the machine loses power, as on Linux.
pub async fn io_error(injection: &FaultContext) {
    use Operation::{Allocate, Create, Read, Remove, Rename, Sync, SyncDir, Write};
    let victim = injection.victim();
    let operation = injection
        .rng
        .pick(&[Sync, Sync, Sync, Sync, Write, Write, Read, Allocate, Create, Rename, Remove, SyncDir]);
    let after = injection.rng.draw(0..8);
    let name = &victim.host.name;
    // Restart the node so that the error occurs during startup.
    if injection.rng.chance(0.3) {
        injection.part(1..=100).keep_down(&victim, "is killed").await;
    }
    victim.disk().fail(operation, after, ErrorKind::Other);
    injection
        .announce_and_wait(format_args!("the disk of {name} is set to fail {operation:?} number {after}"))
        .await;
    victim.disk().cancel_faults();
    if injection.rng.chance(0.5) {
        injection.unplug(&victim).await;
    }
}

pub async fn full_disk(injection: &FaultContext) {
    let victim = injection.victim();
    let room = injection.rng.pick(&[0, 8 << 10, 100 << 10, 2 << 20]);
    // A new data directory cannot be initialized on a full disk, but an existing one must still open.
    if victim.disk().contents(&Path::new(DATA).join("state/CURRENT")).is_none() {
        return;
    }
    injection.cluster.world.ledger.borrow_mut().allow_early_compaction();
    victim.disk().set_capacity(Some(victim.disk().used() + room));
    injection.announce_and_wait(format_args!("the disk of {} has {room} bytes left", victim.host.name)).await;
    victim.disk().set_capacity(None);
}

/// A file of the history on disk gets flipped bits, loses its end, or is deleted, while the node is up or down.
pub async fn damaged_history(injection: &FaultContext) {
    let victim = injection.victim();
    let rng = &injection.rng;
    let disk = victim.disk();
    let directory = Path::new(DATA).join("history");
    let mut files = disk.paths();
    files.retain(|path| path.starts_with(&directory) && disk.contents(path).is_some_and(|it| !it.is_empty()));
    if files.is_empty() {
        return;
    }

    let path = rng.pick(&files);
    let mut bytes = disk.contents(&path).unwrap_or_default();
    injection.cluster.allow_history_loss();
    victim.allowed_holes.note_damage();

    let is_down = rng.chance(0.5);
    let what = match rng.draw(0..4) {
        0 if is_down => {
            victim.hold_down();
            disk.force_remove(&path);
            "is deleted"
        }
        1 if is_down => {
            victim.hold_down();
            bytes.truncate(rng.draw(0..bytes.len()));
            disk.set_contents(&path, &bytes);
            "is truncated"
        }
        _ => {
            for _ in 0..rng.draw(1..=8) {
                disk.flip_bit(&path, rng.draw(0..bytes.len() * 8));
            }
            if is_down {
                victim.hold_down();
            }
            "has flipped bits"
        }
    };

    trace_fault(format_args!("{} on {} {what}", path.display(), victim.host.name));
    rng.sleep_millis(1..=200).await;
    if is_down {
        victim.allow_start();
    }
}

pub async fn stalled_disk(injection: &FaultContext) {
    let host = &injection.victim().host;
    host.stall_disk(injection.lasts);
    injection.announce_and_wait(format_args!("the disk of {} stalls", host.name)).await;
}

/// The disks of all followers are slow at once, as volumes on one storage backend are.
pub async fn slow_followers(injection: &FaultContext) {
    let Some(leader) = injection.cluster.leader() else { return };
    let part = injection.part(2500..=5000);
    let each = Duration::from_millis(injection.rng.pick(&[400, 1200, 1200, 5000]));
    for follower in injection.others(&leader) {
        follower.host.slow_down_disk(each, part.lasts);
    }
    part.wait_without_election(format_args!("each fsync on the followers takes {each:?}")).await;
}
