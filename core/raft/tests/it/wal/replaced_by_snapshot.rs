//! Tests crashes while a snapshot replaces uncommitted entries of the log.

use coracle_raft::runtime::files::sim::{DataLoss, SimDisk};
use openraft::storage::RaftLogStorage;

use super::faults::unmarked;
use super::fixture::{append, entries, id, open, open_with, run, view};

/// Returns a disk whose log has committed entries 0 to 9 in term 1, followed by entries of `term` up to `end`.
fn with_uncommitted(term: u64, end: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let (wal, _) = open(&disk).expect("opens");
    run(async {
        append(&wal, entries(1, 0..10, 10)).await.expect("durable");
        wal.clone().save_committed(Some(id(1, 9))).await.expect("queued");
        append(&wal, entries(term, 10..end, 10)).await.expect("durable");
    });
    disk
}

#[test]
fn purge_to_an_earlier_term_is_not_treated_as_a_rollback() {
    let disk = with_uncommitted(3, 20);
    let (wal, _) = open_with(&disk, unmarked()).expect("opens");
    run(async {
        wal.clone().purge(id(2, 100)).await.expect("queued");
        append(&wal, entries(2, 101..102, 10)).await.expect("durable");
    });
    // Closing the log would write the high-water mark.
    disk.crash();
    drop(wal);
    disk.restart(DataLoss::All);
    let (_, recovered) = open(&disk).expect("opens");
    assert_eq!(recovered.stamp.last, Some(id(2, 101)));
}

#[test]
fn the_log_continues_from_a_snapshot_that_was_installed_before_a_crash() {
    // The replaced entries are of an earlier or a later term, and end before, at or after the snapshot.
    for (term, end) in [(1, 20), (1, 101), (1, 120), (3, 20), (3, 101), (3, 120)] {
        let disk = with_uncommitted(term, end);
        let (wal, _) = open(&disk).expect("opens");
        run(async {
            wal.continue_from(id(2, 100)).await.expect("queued");
            append(&wal, entries(4, 101..102, 10)).await.expect("durable");
        });
        drop(wal);
        let (wal, _) = open(&disk).expect("opens");
        let found = run(view(&wal));
        assert_eq!(found.purged, Some(id(2, 100)), "term={term} end={end}");
        assert_eq!(found.entries.into_values().collect::<Vec<_>>(), entries(4, 101..102, 10));
    }
}

#[test]
fn a_log_that_contains_the_checkpoint_is_unchanged() {
    let (wal, _) = open(&with_uncommitted(2, 20)).expect("opens");
    let before = run(view(&wal));
    run(wal.continue_from(id(2, 15))).expect("matches");
    assert_eq!(run(view(&wal)), before);
}

#[test]
fn a_checkpoint_that_contradicts_a_committed_entry_is_rejected() {
    let (wal, _) = open(&with_uncommitted(2, 20)).expect("opens");
    let before = run(view(&wal));
    let error = run(wal.continue_from(id(2, 5))).expect_err("contradicts");
    assert!(error.to_string().starts_with("the log contradicts the checkpoint"), "{error}");
    assert_eq!(run(view(&wal)), before);
}
