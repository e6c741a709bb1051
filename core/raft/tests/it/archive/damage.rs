//! Damages, swaps and removes files. Each read then returns the right result or an error, and a backfill repairs it.

use std::io::ErrorKind;
use std::ops::Bound;
use std::path::Path;

use coracle_raft::runtime::files::sim::{DataLoss, Operation};
use coracle_store::{HistoryError, Order, Selection, SessionId, Timestamp};

use super::fixture::{Fixture, path};
use super::history::{History, key};
use super::readers::{Reads, count_missing};

/// Runs reads that together use every byte of [`Fixture::small`]. Returns how many reported missing history.
async fn read_small(fixture: &Fixture) -> usize {
    let all = fixture.reads();
    let later = Reads { fixture, after: 2, upto: 4 };
    count_missing(&[
        all.forward(&[Selection::All], usize::MAX).await,
        all.backward(&[Selection::Session(SessionId(1))], usize::MAX).await,
        all.last_event(&key("c")).await,
        later.records(&(Bound::Unbounded, Bound::Unbounded), Order::Ascending, 9).await,
        all.revision_at(Timestamp(1001)).await,
    ])
}

fn length(fixture: &Fixture, file: &Path) -> usize {
    fixture.disk.contents(file).unwrap().len()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow tier: repairs the archive once for each byte of a segment"]
async fn a_flipped_bit_in_a_segment_is_an_error_and_loses_only_its_block() {
    let mut fixture = Fixture::small();
    let file = path(1, "seg");
    let intact = fixture.disk.copy();
    for byte in 0..length(&fixture, &file) {
        fixture.reset_disk(&intact);
        fixture.reopen().unwrap();
        fixture.disk.flip_bit(&file, byte * 8 + byte % 8);
        assert!(read_small(&fixture).await > 0, "byte={byte}");
        assert!(fixture.settle());
        let holes = fixture.holes();
        assert!([[(0, 2)], [(2, 3)], [(3, 4)]].iter().any(|block| holes == block), "byte={byte} {holes:?}");
        assert!(read_small(&fixture).await > 0, "byte={byte}");
        fixture.fill_holes();
        fixture.restart(DataLoss::All);
        assert_eq!(read_small(&fixture).await, 0, "byte={byte}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow tier: repairs the archive once for each byte of an index"]
async fn a_flipped_bit_in_an_index_is_detected_and_loses_nothing() {
    let mut fixture = Fixture::small();
    let file = path(1, "idx");
    let intact = fixture.disk.copy();
    for byte in 0..length(&fixture, &file) {
        fixture.reset_disk(&intact);
        fixture.reopen().unwrap();
        fixture.disk.flip_bit(&file, byte * 8 + byte % 8);
        assert!(read_small(&fixture).await > 0, "byte={byte}");
        if byte % 2 == 0 {
            // A start reads only the summary, so the other parts are found damaged later.
            fixture.restart(DataLoss::All);
            read_small(&fixture).await;
        }
        assert!(fixture.settle());
        assert_eq!(fixture.disk.image(), intact.image(), "byte={byte}");
        assert_eq!(read_small(&fixture).await, 0, "byte={byte}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncated_file_is_never_read_as_a_shorter_history() {
    let mut fixture = Fixture::small();
    let intact = fixture.disk.copy();
    for (file, bytes) in intact.image() {
        for cut in 0..bytes.len() {
            fixture.reset_disk(&intact);
            fixture.disk.set_contents(&file, &bytes[..cut]);
            fixture.reopen().unwrap();
            let is_segment = file == path(1, "seg");
            let read = fixture.reads().forward(&[Selection::All], usize::MAX).await;
            assert_eq!(read.err(), is_segment.then_some(HistoryError::Missing), "{file:?} cut={cut}");
            assert!(fixture.settle());
            assert_eq!(
                fixture.holes().last().map(|hole| hole.1),
                is_segment.then_some(4),
                "{file:?} cut={cut}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_or_swapped_segment_becomes_a_hole() {
    for (swaps, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut fixture = Fixture::with_changes(100);
        let second = fixture.archive.extents()[1];
        for extension in ["seg", "idx"] {
            fixture.disk.force_remove(&path(2, extension));
            if swaps {
                fixture
                    .disk
                    .set_contents(&path(2, extension), &fixture.disk.contents(&path(1, extension)).unwrap());
            }
        }
        if restarts {
            fixture.restart(DataLoss::All);
        }
        assert_eq!(fixture.reads().forward(&[Selection::All], usize::MAX).await, Err(HistoryError::Missing));
        assert!(fixture.settle());
        assert_eq!(fixture.holes(), [(second.after.0, second.last.0)]);
        fixture.fill_holes();
        fixture.assert_complete().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_files_of_another_data_directory_are_discarded() {
    let mut fixture = Fixture::with_changes(100);
    let other = path(1, "seg").with_file_name("notes.txt");
    fixture.disk.set_contents(&other, b"kept");
    fixture.owner += 1;
    fixture.restart(DataLoss::All);
    assert_eq!(fixture.holes(), [(0, 100)]);
    assert!(fixture.settle());
    assert_eq!(fixture.disk.paths(), [other]);
}

/// As when the log and the checkpoint are deleted, and the node starts again with its identity.
#[tokio::test(start_paused = true)]
async fn an_archive_that_is_ahead_of_the_checkpoint_does_not_leak_into_a_new_history() {
    let mut fixture = Fixture::with_changes(100);
    fixture.durable.end = 0;
    fixture.history = History::new(2, 0);
    fixture.restart(DataLoss::All);
    fixture.evict_to(120);
    assert!(fixture.checkpoint());
    fixture.restart(DataLoss::All);
    fixture.assert_complete().await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_index_does_not_prevent_a_start() {
    let mut fixture = Fixture::small();
    fixture.disk.fail(Operation::Read, 0, ErrorKind::Other);
    fixture.reopen().unwrap();
    assert_eq!((fixture.disk.failed(), read_small(&fixture).await), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_cannot_be_checked_does_not_stop_the_writer() {
    let mut fixture = Fixture::small();
    fixture.disk.fail(Operation::Read, 0, ErrorKind::Other);
    assert_eq!(read_small(&fixture).await, 1);
    fixture.disk.fail(Operation::Sync, 0, ErrorKind::Other);
    fixture.evict_to(20);
    assert!(fixture.checkpoint());
    assert_eq!(fixture.disk.failed(), 2);
    fixture.assert_complete().await;
}

/// The old segment then has a run of which only both ends are used, so the run's totals do not describe them.
#[tokio::test(start_paused = true)]
async fn times_stay_exact_when_a_replaced_block_becomes_readable_again() {
    let mut fixture = Fixture::small();
    let intact = fixture.disk.image();
    let second_frame = intact[1].1.windows(4).skip(1).position(|bytes| bytes == b"CHA1").unwrap() + 1;
    fixture.disk.flip_bit(&path(1, "seg"), second_frame * 8);
    assert!(read_small(&fixture).await > 0);
    assert!(fixture.settle());
    assert_eq!(fixture.holes(), [(2, 3)]);
    fixture.fill_holes();
    for (file, bytes) in intact {
        fixture.disk.set_contents(&file, &bytes);
    }
    fixture.restart(DataLoss::All);
    for time in 1000..1006 {
        fixture.reads().revision_at(Timestamp(time)).await.unwrap();
    }
    fixture.assert_complete().await;
}
