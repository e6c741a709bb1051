//! Tests the checkpoint thread: the order of writes, shutdown, and a full disk.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use coracle_raft::storage::checkpoint::{
    Checkpoint, CheckpointPosition, Checkpointer, Error, MergeableRows, Options,
};
use coracle_raft::storage::snapshot::{SnapshotDir, stage};
use coracle_store::checkpoint::{Row, Table};
use tempfile::TempDir;

use super::*;
use crate::faulty_disk::{Disk, Faulty};

/// Rows in the form that the thread accepts.
struct Batch(Vec<Row>);

impl AsRef<[Row]> for Batch {
    fn as_ref(&self) -> &[Row] {
        &self.0
    }
}

impl MergeableRows for Batch {
    fn after(self, earlier: Self) -> Self {
        let all = earlier.0.into_iter().chain(self.0).map(|row| ((row.table, row.key), row.value));
        let last: BTreeMap<_, _> = all.collect();
        Self(last.into_iter().map(|((table, key), value)| Row { table, key, value }).collect())
    }
}

fn wait<T>(receiver: &mpsc::Receiver<T>) -> T {
    receiver.recv_timeout(Duration::from_mins(2)).unwrap()
}

#[test]
fn checkpoint_thread_writes_in_order_and_reports_the_durable_position() {
    let dir = TempDir::new().unwrap();
    let (checkpoint, _) = open(dir.path()).unwrap();
    let checkpoint = Arc::new(checkpoint);
    let checkpointer = Checkpointer::start(checkpoint.clone()).unwrap();
    let (done, reports) = mpsc::channel();
    let submit = |value: &'static [u8], position: CheckpointPosition| {
        let done = done.clone();
        let durable = checkpoint.clone();
        checkpointer.submit(Batch(vec![put(Table::Head, "", value)]), position, move |result| {
            done.send((result, durable.position().applied)).unwrap();
        });
    };
    for index in 1..=20 {
        submit(b"in order", at(index));
    }
    for index in 1..=20 {
        let (result, durable) = wait(&reports);
        assert_eq!(result.unwrap(), at(index).applied);
        assert!(durable >= at(index).applied, "reported before it was durable");
    }
    // Outdated by a snapshot: not a failure.
    submit(b"outdated", at(5));
    submit(b"goes on", at(21));
    assert!(matches!(wait(&reports).0, Err(Error::Backwards { .. })));
    assert_eq!(wait(&reports).0.unwrap(), at(21).applied);
    // Any other failure: nothing later may be written on top of the gap.
    submit(b"fails", CheckpointPosition { cluster: 1, ..at(22) });
    submit(b"must not be written", at(23));
    assert!(matches!(wait(&reports).0, Err(Error::Foreign { .. })));
    assert!(matches!(wait(&reports).0, Err(Error::Stopped)));
    assert_eq!(checkpointer.pending(), 0);
    checkpointer.stop();
    assert_eq!(checkpoint.position(), at(21));
    assert_eq!(load(&checkpoint).unwrap(), rows_of(&[put(Table::Head, "", b"goes on")]));
}

#[test]
fn stopping_writes_all_submitted_deltas() {
    let dir = TempDir::new().unwrap();
    let (checkpoint, _) = open(dir.path()).unwrap();
    let checkpointer = Checkpointer::start(Arc::new(checkpoint)).unwrap();
    for index in 1..=5 {
        checkpointer.submit(Batch(sample(10)), at(index), |_| ());
    }
    checkpointer.stop();
    assert_eq!(open(dir.path()).unwrap().1, at(5));
}

/// Deleting keys must help. Rows that failed on a full disk would fail forever if they were retried unchanged.
#[test]
fn delta_that_failed_on_a_full_disk_is_merged_with_later_deletes() {
    let dir = TempDir::new().unwrap();
    let disk = Faulty::new();
    let (checkpoint, _) =
        Checkpoint::open_on(Arc::new(Disk(disk.clone())), dir.path(), Options::default()).unwrap();
    checkpoint.write(&sample(10), &at(1)).unwrap();
    disk.room.store(200_000, Ordering::Relaxed);
    let error = error(checkpoint.write(&sample(2000), &at(2)));
    assert!(matches!(error, Error::Full { .. }), "{error}");
    assert_eq!(load(&checkpoint).unwrap(), rows_of(&sample(10)), "nothing has changed");
    assert_eq!(checkpoint.position(), at(1));

    let checkpoint = Arc::new(checkpoint);
    let checkpointer = Checkpointer::start(checkpoint.clone()).unwrap();
    let (done, reports) = mpsc::channel();
    let submit = |rows, index| {
        let done = done.clone();
        checkpointer.submit(Batch(rows), at(index), move |result| done.send(result).unwrap());
        wait(&reports)
    };
    disk.room.store(200_000, Ordering::Relaxed);
    assert!(matches!(submit(sample(2000), 2), Err(Error::Full { .. })));
    assert!(checkpointer.disk_full());
    // Even starting a write needs some space.
    disk.room.store(200_000, Ordering::Relaxed);
    let deleted = (10..2000).map(|i| remove(Table::Keys, &format!("key/{i:06}")));
    assert_eq!(
        submit(deleted.chain([put(Table::Changes, "chunk", b"")]).collect(), 3).unwrap(),
        at(3).applied
    );
    assert!(!checkpointer.disk_full());
    checkpointer.stop();
    let mut expected = rows_of(&sample(10));
    apply(&mut expected, &[put(Table::Changes, "chunk", b"")]);
    assert_eq!(load(&checkpoint).unwrap(), expected);
}

#[test]
fn installed_snapshot_supersedes_a_delta_that_failed_on_a_full_disk() {
    let dir = TempDir::new().unwrap();
    let source_dir = TempDir::new().unwrap();
    let spool_dir = TempDir::new().unwrap();
    let (source, _) = open(source_dir.path()).unwrap();
    source.write(&sample(20), &at(50)).unwrap();
    let snapshot = SnapshotDir::open(spool_dir.path()).unwrap().build(&source, None).unwrap();
    let disk = Faulty::new();
    let (checkpoint, _) =
        Checkpoint::open_on(Arc::new(Disk(disk.clone())), dir.path(), Options::default()).unwrap();
    let checkpoint = Arc::new(checkpoint);
    let checkpointer = Checkpointer::start(checkpoint.clone()).unwrap();
    let (done, reports) = mpsc::channel();
    for (rows, index) in [(sample(500), 2), (vec![put(Table::Head, "", b"after")], 51)] {
        disk.room.store(if index == 2 { 20_000 } else { u64::MAX }, Ordering::Relaxed);
        if index == 51 {
            stage(&checkpoint, &snapshot, |_, _, _| Ok::<_, Infallible>(())).unwrap().commit().unwrap();
        }
        let done = done.clone();
        checkpointer.submit(Batch(rows), at(index), move |result| done.send(result).unwrap());
        assert_eq!(wait(&reports).is_ok(), index == 51);
    }
    checkpointer.stop();
    let mut expected = rows_of(&sample(20));
    apply(&mut expected, &[put(Table::Head, "", b"after")]);
    assert_eq!(load(&checkpoint).unwrap(), expected);
}

#[test]
fn an_installation_on_a_full_disk_leaves_the_old_state() {
    let dir = TempDir::new().unwrap();
    let source_dir = TempDir::new().unwrap();
    let spool_dir = TempDir::new().unwrap();
    let (source, _) = open(source_dir.path()).unwrap();
    source.write(&sample(2000), &at(50)).unwrap();
    let snapshot = SnapshotDir::open(spool_dir.path()).unwrap().build(&source, None).unwrap();
    let disk = Faulty::new();
    let (checkpoint, _) =
        Checkpoint::open_on(Arc::new(Disk(disk.clone())), dir.path(), Options::default()).unwrap();
    checkpoint.write(&sample(10), &at(1)).unwrap();
    disk.room.store(500_000, Ordering::Relaxed);
    let failed = stage(&checkpoint, &snapshot, |_, _, _| Ok::<_, Infallible>(())).map(|_| ());
    assert!(matches!(failed, Err(Error::Full { .. })), "{failed:?}");
    assert_eq!(names(dir.path()), ["CURRENT", "state-1.redb"]);
    disk.room.store(u64::MAX, Ordering::Relaxed);
    assert_eq!(load(&checkpoint).unwrap(), rows_of(&sample(10)));
    stage(&checkpoint, &snapshot, |_, _, _| Ok::<_, Infallible>(())).unwrap().commit().unwrap();
    assert_eq!(load(&checkpoint).unwrap(), rows_of(&sample(2000)));
}
