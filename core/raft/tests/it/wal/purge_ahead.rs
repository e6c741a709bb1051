//! Tests that a log on a full disk frees purged segments for the records that wait, and recovers from every state that
//! this leaves on disk.

use std::io::ErrorKind;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use coracle_raft::runtime::files::sim::{DataLoss, Operation, SimDisk};
use coracle_raft::storage::wal::Wal;
use coracle_raft::types::Entry;
use coracle_test_support::wait;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use super::faults::eager;
use super::fixture::{append, entries, id, open, open_with, queue, run, view, vote};

/// Returns a log whose disk has space for two segments. Each holds 11 entries of 1,000 bytes.
fn on_full_disk() -> (SimDisk, Wal) {
    let disk = SimDisk::new(1);
    let (wal, _) = open_with(&disk, eager()).expect("opens");
    wait::blocking("a spare is made", || disk.used() >= 2 * (16 << 10));
    disk.set_capacity(Some(disk.used()));
    (disk, wal)
}

/// Queues more entries than fit, and returns when the writer waits for space.
async fn overflow(
    wal: &Wal,
    term: u64,
    indexes: Range<u64>,
    bytes: usize,
) -> Pin<Box<impl Future<Output = std::io::Result<()>> + use<>>> {
    let mut waiting = Box::pin(queue(wal, entries(term, indexes, bytes)).await.expect("queued"));
    wait::blocking("the log is full", || wal.is_full());
    assert!(tokio::time::timeout(Duration::from_millis(30), &mut waiting).await.is_err(), "{bytes}");
    waiting
}

fn entries_after_restart(disk: &SimDisk, wal: Wal) -> Vec<Entry> {
    drop(wal);
    disk.restart(DataLoss::All);
    let (wal, _) = open(disk).expect("opens");
    run(view(&wal)).entries.into_values().collect()
}

/// Regression test: the purge waited behind entries that waited for its space, so a cluster with full disks never recovered.
#[test]
fn a_purge_frees_space_for_the_entries_queued_before_it() {
    // The purge ends before or after the entries that are on disk. Small entries fill a segment to its end.
    for (bytes, count, upto) in [(1000, 30, 15), (1000, 40, 35), (8, 600, 300), (0, 700, 690)] {
        let (disk, wal) = on_full_disk();
        run(async {
            let waiting = overflow(&wal, 1, 0..count, bytes).await;
            wal.clone().purge(id(1, upto)).await.expect("queued");
            waiting.await.expect("durable");
            disk.set_capacity(None);
            append(&wal, entries(1, count..count + 1, bytes)).await.expect("durable");
        });
        assert_eq!(entries_after_restart(&disk, wal), entries(1, upto + 1..count + 1, bytes));
    }
}

#[test]
fn a_queued_truncation_does_not_block_the_purge() {
    let (disk, wal) = on_full_disk();
    run(async {
        let _replaced = overflow(&wal, 1, 0..30, 1000).await;
        wal.clone().truncate_after(Some(id(1, 17))).await.expect("queued");
        let waiting = queue(&wal, entries(2, 18..28, 1000)).await.expect("queued");
        wal.clone().purge(id(2, 25)).await.expect("queued");
        waiting.await.expect("durable");
    });
    assert_eq!(entries_after_restart(&disk, wal), entries(2, 26..28, 1000));
}

/// A follower does not truncate its uncommitted entries if it installs a snapshot that ends after them.
#[test]
fn uncommitted_entries_of_a_later_term_are_not_recorded_as_purged() {
    let (disk, wal) = on_full_disk();
    run(async {
        append(&wal, entries(1, 0..14, 1000)).await.expect("durable");
        wal.clone().save_committed(Some(id(1, 13))).await.expect("queued");
        append(&wal, entries(1, 14..15, 1000)).await.expect("durable");
        let waiting = overflow(&wal, 3, 15..30, 1000).await;
        wal.clone().purge(id(2, 100)).await.expect("queued");
        waiting.await.expect("durable");
        append(&wal, entries(4, 101..102, 1000)).await.expect("durable");
    });
    assert_eq!(entries_after_restart(&disk, wal), entries(4, 101..102, 1000));
}

#[test]
fn segments_that_were_purged_before_a_crash_are_reused() {
    let (disk, wal) = on_full_disk();
    run(async {
        let waiting = overflow(&wal, 1, 0..700, 0).await;
        wait::blocking("both segments are in use", || wal.segments() == 2);
        disk.fail(Operation::Rename, 0, ErrorKind::Other);
        wal.clone().purge(id(1, 300)).await.expect("queued");
        waiting.await.expect_err("the log stops between the purge and the reuse");
    });
    drop(wal);
    disk.restart(DataLoss::All);

    let (wal, recovered) = open_with(&disk, eager()).expect("opens");
    assert_eq!((recovered.stamp.purged, recovered.segments), (Some(id(1, 300)), 2));
    let next = recovered.stamp.last.expect("entries are left").index + 1;
    run(append(&wal, entries(1, next..next + 10, 0))).expect("durable");
    assert_eq!(entries_after_restart(&disk, wal), entries(1, 301..next + 10, 0));
}

/// Regression test: openraft requests no purge while it waits for a vote, so a cluster with full disks elected no leader.
#[test]
fn a_checkpoint_frees_space_for_a_vote_and_its_entries_stay_readable() {
    // The checkpoint ends inside the oldest segment's successor, with the entries on disk, or after them.
    for (count, checkpoint, purged) in [(30, 15, None), (30, 21, Some(4)), (50, 45, None), (50, 45, Some(4))]
    {
        let (disk, wal) = on_full_disk();
        run(async {
            let waiting = overflow(&wal, 1, 0..count, 1000).await;
            if let Some(index) = purged {
                wal.clone().purge(id(1, index)).await.expect("queued");
            }
            wal.set_checkpointed(Some(id(1, checkpoint)));
            wal.clone().save_vote(&vote(2)).await.expect("durable");
            waiting.await.expect("durable");

            let all = entries(1, purged.map_or(0, |index| index + 1)..count, 1000);
            assert_eq!(view(&wal).await.entries.into_values().collect::<Vec<_>>(), all);
            for entry in &all {
                let index = entry.log_id.index;
                let found = wal.clone().limited_get_log_entries(index, count).await.expect("readable");
                assert_eq!(found.first(), Some(entry));
            }
            wal.clone().purge(id(1, 7)).await.expect("queued");
            assert_eq!(
                view(&wal).await.entries.into_values().collect::<Vec<_>>(),
                entries(1, 8..count, 1000)
            );
        });
        let found = entries_after_restart(&disk, wal);
        let first = found[0].log_id.index;
        assert!(first <= checkpoint + 1, "entry {first} is the first after checkpoint {checkpoint}");
        assert_eq!(found, entries(1, first..count, 1000));
    }
}

#[test]
fn entries_after_the_checkpoint_are_never_purged_for_space() {
    let (disk, wal) = on_full_disk();
    run(async {
        wal.set_checkpointed(Some(id(1, 5)));
        let waiting = overflow(&wal, 1, 0..30, 1000).await;
        disk.set_capacity(None);
        waiting.await.expect("durable");
    });
    assert_eq!(entries_after_restart(&disk, wal), entries(1, 0..30, 1000));
}
