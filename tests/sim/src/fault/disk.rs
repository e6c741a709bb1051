//! Faults of disks.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use coracle_raft::files::sim::{Loss, Operation};
use tokio::time::timeout;

use super::{Blow, tell};
use crate::cluster::{DATA, until};

/// The machine dies in the middle of some operation of its disk, and perhaps again while it recovers.
pub async fn torn_write(blow: &Blow) {
    let victim = blow.victim();
    for _ in 0..blow.dice.draw(1..=3) {
        let (after, loss) = (blow.dice.draw(0..60), blow.dice.pick(&[Loss::Nothing, Loss::Some, Loss::Some]));
        let how = if loss == Loss::Nothing { "is killed" } else { "loses power" };
        tell(format_args!("{} {how} after {after} more operations of its disk", victim.host.name));
        victim.loss.set(loss);
        victim.disk().crash_after(after);
        let died = async {
            until(|| victim.process().is_some()).await;
            let process = victim.process();
            until(|| process.as_ref().is_none_or(|process| process.is_dead())).await;
        };
        let _ = timeout(blow.lasts, died).await;
        victim.disk().heal();
        victim.loss.set(Loss::Nothing);
    }
}

/// EIO, once. What a failed sync should have written stays readable until the machine loses power, as on Linux.
pub async fn io_error(blow: &Blow) {
    use Operation::{Allocate, Create, Read, Remove, Rename, Sync, SyncDir, Write};
    let victim = blow.victim();
    let operation = blow
        .dice
        .pick(&[Sync, Sync, Sync, Sync, Write, Write, Read, Allocate, Create, Rename, Remove, SyncDir]);
    let (after, name) = (blow.dice.draw(0..8), &victim.host.name);
    // Restart the node so that the error occurs during startup.
    if blow.dice.chance(0.3) {
        blow.part(1..=100).keep_down(&victim, "is killed").await;
    }
    victim.disk().fail(operation, after, ErrorKind::Other);
    blow.last(format_args!("the disk of {name} would fail {operation:?} number {after}")).await;
    victim.disk().heal();
    if blow.dice.chance(0.5) {
        blow.unplug(&victim).await;
    }
}

pub async fn full_disk(blow: &Blow) {
    let (victim, room) = (blow.victim(), blow.dice.pick(&[0, 8 << 10, 100 << 10, 2 << 20]));
    // A new data directory cannot be initialized on a full disk, but an existing one must still open.
    if victim.disk().contents(&Path::new(DATA).join("state/CURRENT")).is_none() {
        return;
    }
    victim.disk().set_capacity(Some(victim.disk().used() + room));
    blow.last(format_args!("the disk of {} has {room} bytes left", victim.host.name)).await;
    victim.disk().set_capacity(None);
}

pub async fn stalled_disk(blow: &Blow) {
    let host = &blow.victim().host;
    host.stall_disk(blow.lasts);
    blow.last(format_args!("the disk of {} stalls", host.name)).await;
}

/// The disks of all followers are slow at once, as volumes on one storage backend are.
pub async fn slow_followers(blow: &Blow) {
    let Some(leader) = blow.cluster.leader() else { return };
    let (part, each) =
        (blow.part(2500..=5000), Duration::from_millis(blow.dice.pick(&[400, 1200, 1200, 5000])));
    for follower in blow.others(&leader) {
        follower.host.slow_down_disk(each, part.lasts);
    }
    part.last_without_election(format_args!("each fsync of the followers takes {each:?}")).await;
}
