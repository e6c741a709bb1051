//! Tests the archive with crashes, a full or failing disk, and at its limits.

use std::io::ErrorKind;
use std::ops::Bound;
use std::sync::Arc;

use coracle_raft::runtime::files::sim::{DataLoss, Operation};
use coracle_store::limits::CHANGE_BYTES;
use coracle_store::{Change, HistoryError, Order, Revision, Selection, Timestamp};
use futures::FutureExt;

use super::fixture::{Fixture, path};
use super::history::{History, delete, key, put};
use super::readers::Reads;

const MIB: usize = 1 << 20;

#[tokio::test(start_paused = true)]
#[ignore = "slow tier: reads the whole archive after each possible crash"]
async fn a_crash_at_any_operation_keeps_what_a_checkpoint_relies_on() {
    for crash_at in 0.. {
        let mut fixture = Fixture::new(crash_at, 4 << 10, History::new(3, 0));
        fixture.disk.crash_after(crash_at);
        for end in [7, 19, 30] {
            fixture.evict_to(end);
            fixture.checkpoint();
            fixture.evict_to(end + 6);
            fixture.settle();
        }
        if !fixture.disk.has_crashed() {
            assert!(crash_at > 30, "the workload has only {crash_at} operations");
            break;
        }
        fixture.restart(if crash_at % 3 == 0 { DataLoss::All } else { DataLoss::Some });
        assert_eq!(fixture.holes(), [], "crash_at={crash_at}");
        fixture.evict_to(40);
        assert!(fixture.checkpoint());
        fixture.restart(DataLoss::All);
        fixture.assert_complete().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_keeps_changes_readable_and_a_compaction_frees_it() {
    let mut fixture = Fixture::with_changes(200);
    fixture.disk.set_capacity(Some(fixture.disk.used()));
    fixture.evict_to(260);
    assert!(!fixture.checkpoint());
    assert!(fixture.archive.is_full());
    fixture.assert_complete().await;
    fixture.compact(180);
    assert!(fixture.checkpoint());
    assert!(!fixture.archive.is_full());
    fixture.restart(DataLoss::All);
    fixture.assert_complete().await;
}

#[tokio::test(start_paused = true)]
async fn an_archive_opens_on_a_full_disk() {
    let mut fixture = Fixture::small();
    fixture.disk.force_remove(&path(1, "idx"));
    fixture.disk.set_capacity(Some(fixture.disk.used()));
    fixture.restart(DataLoss::All);
    assert!(!fixture.settle());
    assert!(fixture.archive.is_full());
    fixture.assert_complete().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_sync_is_never_retried() {
    let mut fixture = Fixture::small();
    fixture.evict_to(5);
    fixture.disk.fail(Operation::Sync, 0, ErrorKind::Other);
    assert!(!fixture.checkpoint());
    assert!(!fixture.settle());
    assert!(!fixture.checkpoint());
    let reason = fixture.archive.failed().now_or_never().unwrap();
    assert!(reason.contains("cannot sync /data/history/0000000000000002.seg"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_has_died_fails_the_archive() {
    let mut fixture = Fixture::small();
    fixture.evict_to(5);
    let Fixture { archive, writer, .. } = fixture;
    drop(writer);
    assert!(archive.failed().now_or_never().is_some());
    assert!(archive.sync(Revision(5)).now_or_never().unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn the_queue_of_a_failing_writer_is_bounded_and_what_it_drops_is_a_hole() {
    let mut history = History::new(0, 0);
    history.push(vec![put("a", vec![0; MIB])], 1, false);
    let template = history.range(0, 1)[0].clone();
    let mut fixture = Fixture::new(0, 16 << 20, history);
    fixture.disk.set_capacity(Some(0));
    for revision in (1..=200).map(Revision) {
        let change = Arc::new(Change::new(
            revision,
            template.time,
            template.events.clone(),
            template.annotations.clone(),
        ));
        fixture.archive.advance(vec![change], Revision(0), revision);
        assert!(revision.0 > 1 || !fixture.settle());
        assert!(fixture.archive.stats().queued_bytes <= 96 << 20);
        assert_eq!(fixture.archive.is_behind(), revision.0 >= 16, "{revision:?}");
        assert!(fixture.archive.wait_for_writer(|| true).now_or_never().is_some(), "applying must not wait");
    }
    let dropped = fixture.archive.stats().dropped_changes;
    assert_eq!(fixture.holes(), [(0, dropped)]);
}

#[tokio::test(start_paused = true)]
async fn applying_waits_for_a_long_backlog_only_if_it_may() {
    let mut history = History::new(0, 0);
    for name in 0..33 {
        history.push(vec![put(&name.to_string(), vec![0; MIB])], 1, false);
    }
    let mut fixture = Fixture::new(0, 16 << 20, history);
    for (upto, waits) in [(20, false), (33, true)] {
        fixture.evict_to(upto);
        assert_eq!(fixture.archive.wait_for_writer(|| true).now_or_never().is_none(), waits, "upto={upto}");
    }
    assert!(fixture.archive.wait_for_writer(|| false).now_or_never().is_some());
    assert!(fixture.settle());
    assert!(fixture.archive.wait_for_writer(|| true).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_is_deleted_during_a_read_is_not_reported_as_damaged() {
    let mut fixture = Fixture::with_changes(100);
    let Fixture { archive, writer, .. } = &mut fixture;
    let all = [Selection::All];
    // Two reads take the permits, so the third has found its segment but not opened it.
    let mut reads = [(); 3].map(|()| Box::pin(archive.changes_after(Revision(0), Revision(100), &all, 0)));
    let mut finished = reads.each_mut().map(FutureExt::now_or_never);
    archive.advance(Vec::new(), Revision(90), Revision(100));
    while writer.step().unwrap() {}
    for (read, result) in reads.into_iter().zip(&mut finished) {
        let result = match result.take() {
            Some(result) => result,
            None => read.await,
        };
        assert!(result.as_ref().map_or_else(|it| *it == HistoryError::Missing, |run| run.changes.len() == 1));
    }
    assert_eq!(archive.stats().damaged_blocks, 0);
}

#[tokio::test(start_paused = true)]
async fn size_and_age_are_exact_after_a_compaction_and_a_restart() {
    let mut fixture = Fixture::with_changes(200);
    for compacted in [1, 33, 34, 150] {
        fixture.compact(compacted);
        for restarts in [false, true] {
            if restarts {
                assert!(fixture.checkpoint());
                fixture.restart(DataLoss::Nothing);
            }
            assert!(fixture.settle());
            let stats = fixture.archive.stats();
            let retained = fixture.history.range(compacted, 200);
            let bytes: usize = retained.iter().map(|change| change.bytes()).sum();
            let files: usize = fixture.disk.image().iter().map(|(_, bytes)| bytes.len()).sum();
            assert_eq!(
                (stats.changes, stats.bytes, stats.disk_bytes),
                (200 - compacted, bytes as u64, files as u64)
            );
            assert_eq!(fixture.archive.oldest_time(), Some(retained[0].time));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_and_a_lookup_read_no_blocks_that_they_do_not_need() {
    let mut fixture = Fixture::with_changes(400);
    fixture.restart(DataLoss::Nothing);
    let segments = fixture.archive.stats().segments;
    assert!(segments > 10);
    // Each index takes three reads: the trailer, and the header and the payload of its summary.
    fixture.disk.fail(Operation::Read, 3 * segments, ErrorKind::Other);
    fixture.reopen().unwrap();
    assert_eq!(fixture.disk.failed(), 0);
    fixture.disk.cancel_faults();
    fixture.reads().forward(&[Selection::Key(key("never written"))], usize::MAX).await.unwrap();
    fixture.reads().last_event(&key("never written")).await.unwrap();
    assert_eq!(fixture.archive.stats().blocks_read, 0);
    fixture.reads().revision_at(Timestamp(1200)).await.unwrap();
    assert!(fixture.archive.stats().blocks_read <= 1);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_change_is_read_in_bounded_parts() {
    let names: Vec<String> = (0..=CHANGE_BYTES / MIB).map(|number| format!("{number:02}")).collect();
    let mut history = History::new(0, 0);
    history.push(names.iter().map(|name| put(name, vec![0; MIB])).collect(), 1, false);
    history.push(names.iter().map(|name| delete(name)).collect(), 1, false);
    let mut fixture = Fixture::new(0, 16 << 20, history);
    fixture.install_snapshot(1);
    fixture.evict_to(2);
    assert!(fixture.checkpoint());
    assert!(fixture.settle());
    let archive = &fixture.archive;
    let after = Revision(1);
    let upto = Revision(2);

    Reads { fixture: &fixture, after: 1, upto: 2 }.time_of_last().await.unwrap();
    let run = archive.changes_after(after, upto, &[Selection::Key(key("07"))], 0).await.unwrap();
    assert!(run.changes == [Arc::new(fixture.history.range(1, 2)[0].piece([7]))]);
    assert_eq!(archive.stats().blocks_read, 1);

    let span = (Bound::Unbounded, Bound::Unbounded);
    let prior = archive.records_before(&span, after, upto, Order::Ascending, 1000).await.unwrap();
    assert_eq!((prior.records.len(), prior.more, archive.stats().blocks_read), (4, true, 5));
    let all = archive.changes_after(after, upto, &[Selection::All], 0).await;
    assert_eq!(all.err(), Some(HistoryError::Compacted(upto)));
}
