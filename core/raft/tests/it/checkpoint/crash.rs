//! Tests that a crash or power failure between any two steps leaves one commit or the other, never a mixture.

use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coracle_raft::storage::checkpoint::{Checkpoint, CheckpointPosition, Error, Options};
use coracle_raft::storage::snapshot::{SnapshotDir, stage};
use coracle_store::checkpoint::Table;
use tempfile::TempDir;

use super::*;
use crate::faulty_disk::{Disk, Faulty};

/// Reconstructs each crash point of a replacement from the files of its steps.
#[test]
fn a_replacement_is_all_or_nothing_at_every_step() {
    let old_dir = TempDir::new().unwrap();
    let source_dir = TempDir::new().unwrap();
    let spool_dir = TempDir::new().unwrap();
    let (source, _) = open(source_dir.path()).unwrap();
    source.write(&sample(300), &at(50)).unwrap();
    let snapshot = SnapshotDir::open(spool_dir.path()).unwrap().build(&source, None).unwrap();
    let (old, _) = open(old_dir.path()).unwrap();
    old.write(&sample(10), &at(20)).unwrap();

    let before = copy(old_dir.path());
    let staged = stage(&old, &snapshot, |_, _, _| Ok::<_, Infallible>(())).unwrap();
    let built = copy(old_dir.path());
    assert_eq!(names(built.path()), ["CURRENT", "state-1.redb", "state-2.redb.new"]);
    assert_eq!(load(&old).unwrap(), rows_of(&sample(10)), "a staged replacement is not live");
    assert_eq!(staged.commit().unwrap(), at(50));
    assert_eq!(load(&old).unwrap(), rows_of(&sample(300)));
    assert_eq!(old.position(), at(50));
    let after = copy(old_dir.path());
    assert_eq!(names(after.path()), ["CURRENT", "state-2.redb"]);
    let current_new = fs::read(after.path().join("CURRENT")).unwrap();

    let old_rows = (rows_of(&sample(10)), at(20));
    let new_rows = (rows_of(&sample(300)), at(50));
    let check = |dir: &Path, step: &str, expected: &(Rows, CheckpointPosition)| {
        let (checkpoint, position) = open(dir).unwrap_or_else(|e| panic!("{step}: {e}"));
        assert_eq!(position, expected.1, "{step}");
        assert_eq!(load(&checkpoint).unwrap(), expected.0, "{step}");
        assert_eq!(names(dir).len(), 2, "{step}: leftovers {:?}", names(dir));
    };
    check(before.path(), "before", &old_rows);

    let torn = copy(built.path());
    fs::write(torn.path().join("state-2.redb.new"), b"half a fi").unwrap();
    check(torn.path(), "building", &old_rows);

    let pointer = copy(built.path());
    fs::write(pointer.path().join("CURRENT.new"), &current_new[..9]).unwrap();
    check(pointer.path(), "writing the new pointer", &old_rows);

    let renamed = copy(built.path());
    fs::write(renamed.path().join("CURRENT.new"), &current_new).unwrap();
    fs::rename(renamed.path().join("state-2.redb.new"), renamed.path().join("state-2.redb")).unwrap();
    check(renamed.path(), "database renamed, pointer not", &old_rows);

    let swapped = copy(built.path());
    fs::write(swapped.path().join("CURRENT"), &current_new).unwrap();
    fs::rename(swapped.path().join("state-2.redb.new"), swapped.path().join("state-2.redb")).unwrap();
    check(swapped.path(), "pointer swapped, old file there", &new_rows);

    check(built.path(), "built", &old_rows);
    check(after.path(), "after", &new_rows);
}

#[test]
fn the_first_database_is_created_all_or_nothing() {
    let complete = TempDir::new().unwrap();
    drop(open(complete.path()).unwrap());

    let building = TempDir::new().unwrap();
    fs::write(building.path().join("state-1.redb.new"), b"torn").unwrap();
    assert_eq!(open(building.path()).unwrap().1, CheckpointPosition::default());

    let renaming = copy(complete.path());
    fs::rename(renaming.path().join("CURRENT"), renaming.path().join("CURRENT.new")).unwrap();
    assert_eq!(open(renaming.path()).unwrap().1, CheckpointPosition::default());
    assert_eq!(names(renaming.path()), ["CURRENT", "state-1.redb"]);
}

/// The power fails at each operation of two commits, and unsynced writes survive, are lost or are torn.
#[test]
fn power_loss_at_any_operation_leaves_one_commit_or_the_other() {
    lose_power_everywhere(Options::default(), 1, 10);
}

/// The same with a cache so small that every write goes in many parts.
#[test]
fn power_loss_between_the_parts_of_a_write_leaves_one_commit_or_the_other() {
    lose_power_everywhere(Options { cache_bytes: 64 * 1024, ..Options::default() }, 3, 20);
}

/// Fails the power at every `step`th operation. There must be more than `operations_min` operations.
fn lose_power_everywhere(options: Options, step: u64, operations_min: u64) {
    let first = sample(40);
    let mut second: Vec<_> = (0..25).map(|i| put(Table::Keys, &format!("key/{i:06}"), &[i; 900])).collect();
    second.extend([remove(Table::Keys, "key/000030"), put(Table::Changes, "2", &[3; 5000])]);
    let third = vec![put(Table::Head, "", b"third"), put(Table::Changes, "3", &[9; 9000])];
    let mut states = vec![(Rows::new(), CheckpointPosition::default()), (rows_of(&first), at(1))];
    for (changes, position) in [(&second, at(2)), (&third, at(3))] {
        let mut rows = states.last().unwrap().0.clone();
        apply(&mut rows, changes);
        states.push((rows, position));
    }
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random = || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed
    };
    let mut operations = 0;
    let mut outcomes = [0; 2];
    loop {
        let dir = TempDir::new().unwrap();
        let disk = Faulty::new();
        let (checkpoint, _) = Checkpoint::open_on(Arc::new(Disk(disk.clone())), dir.path(), options).unwrap();
        checkpoint.write(&first, &at(1)).unwrap();
        disk.power.store(operations, Ordering::Relaxed);
        let acknowledged = match checkpoint.write(&second, &at(2)) {
            Err(_) => 1,
            Ok(()) => 2 + usize::from(checkpoint.write(&third, &at(3)).is_ok()),
        };
        drop(checkpoint);
        let bytes = disk.image.lock().unwrap().after_power_loss(&mut random);
        fs::write(dir.path().join("state-1.redb"), bytes).unwrap();
        let (checkpoint, position) =
            open(dir.path()).unwrap_or_else(|e| panic!("operation {operations}: {e}"));
        let found = usize::try_from(position.applied.unwrap().index).unwrap();
        assert!(
            found == acknowledged || found == acknowledged + 1,
            "operation {operations}: {found} {acknowledged}"
        );
        assert_eq!((load(&checkpoint).unwrap(), position), states[found], "operation {operations}");
        outcomes[found - acknowledged] += 1;
        if acknowledged == 3 {
            break;
        }
        operations += step;
    }
    assert!(operations > operations_min, "{operations} {outcomes:?}");
    assert!(outcomes[0] > 0, "{operations} {outcomes:?}");
}

/// redb ignores the errors of some writes, and Linux reports a lost page only once. 17 of these 68 cases once went
/// unnoticed, and the log was then purged behind an unreadable checkpoint.
#[test]
#[ignore = "slow tier: writes a checkpoint for each of its syncs"]
fn lost_write_is_detected_at_every_sync() {
    // So small that pages leave the cache in the middle of a write, each time with a sync.
    let options = Options { cache_bytes: 64 * 1024, unsynced_bytes: 8 * 1024, ..Options::default() };
    let first = sample(400);
    let second: Vec<_> =
        (0..400).step_by(3).map(|i| put(Table::Keys, &format!("key/{i:06}"), &[7; 300])).collect();
    let mut rows = rows_of(&first);
    apply(&mut rows, &second);
    let states = [(rows_of(&first), at(1)), (rows, at(2))];
    let mut failed = 0;
    for syncs in 0.. {
        let dir = TempDir::new().unwrap();
        let disk = Faulty::new();
        let (checkpoint, _) = Checkpoint::open_on(Arc::new(Disk(disk.clone())), dir.path(), options).unwrap();
        checkpoint.write(&first, &at(1)).unwrap();
        disk.loses.store(syncs, Ordering::Relaxed);
        let written = checkpoint.write(&second, &at(2)).is_ok();
        let unharmed = disk.loses.load(Ordering::Relaxed) < u64::MAX / 2;
        assert_eq!(written, unharmed, "sync {syncs}");
        // The power fails, and the page cache is lost.
        let bytes = disk.image.lock().unwrap().after_power_loss(&mut || 0);
        drop(checkpoint);
        fs::write(dir.path().join("state-1.redb"), bytes).unwrap();
        let (checkpoint, position) = open(dir.path()).unwrap_or_else(|e| panic!("sync {syncs}: {e}"));
        let found = usize::from(position == at(2));
        assert!(found == 1 || !written, "sync {syncs}");
        assert_eq!((load(&checkpoint).unwrap(), position), states[found], "sync {syncs}");
        if unharmed {
            break;
        }
        failed += 1;
    }
    assert!(failed > 20, "{failed}");
}

/// redb makes parts durable on its own if it is closed between them. Opening such a file must fail.
#[test]
fn partial_write_is_never_accepted_as_complete() {
    let dir = TempDir::new().unwrap();
    let (checkpoint, _) = open(dir.path()).unwrap();
    checkpoint.write(&sample(10), &at(1)).unwrap();
    drop(checkpoint);
    let redb = redb::Database::open(dir.path().join("state-1.redb")).unwrap();
    let txn = redb.begin_write().unwrap();
    txn.open_table(redb::TableDefinition::<&[u8], &[u8]>::new("about"))
        .unwrap()
        .insert(&b"unfinished"[..], &b""[..])
        .unwrap();
    txn.commit().unwrap();
    drop(redb);
    let error = error(open(dir.path()));
    assert!(matches!(error, Error::Damaged { .. }), "{error}");
}
