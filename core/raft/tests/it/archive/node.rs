//! Tests a whole node's readers across the archive and the tail, and the archive's part in checkpoints.

use std::sync::Arc;

use coracle_raft::node::PartialSettings;
use coracle_raft::types::Member;
use coracle_raft::{Node, Options, StartMode};
use coracle_store::{Change, Revision, Selection, Store, Timestamp};
use coracle_test_support::wait;
use tempfile::TempDir;

use super::history::key;
use crate::node::{options, program, put, soon, value};

async fn start(data: &TempDir, history_memory: u64) -> Node {
    let member = Member::new("n1", "127.0.0.1:0", "");
    let start = StartMode::Bootstrap { members: vec![member.clone()], token: "test".into() };
    let settings_flags =
        PartialSettings { history_memory: Some(history_memory), ..PartialSettings::default() };
    let options = Options { settings_flags, ..options(data.path(), &member, start) };
    let node = Node::start(options, program).await.unwrap();
    node.read_barrier(soon()).await.unwrap();
    wait::until("the setting takes effect", async || {
        node.status().settings.history_memory == Some(history_memory)
    })
    .await;
    node
}

/// Reads all changes in both directions.
async fn all_changes(node: &Node) -> Vec<Arc<Change>> {
    let all = [Selection::All];
    let newest = node.read(Store::revision);
    let mut forward = Vec::new();
    let mut after = Revision(0);
    while after < newest {
        let run = node.changes_after(after, newest, &all, 1000).await.unwrap();
        forward.extend(run.changes);
        after = run.scanned_to;
    }
    let mut backward = Vec::new();
    let mut next = Some(newest);
    while let Some(newest) = next {
        let slice = node.changes_up_to(newest, &all, 1000).await.unwrap();
        backward.extend(slice.changes);
        next = slice.older;
    }
    backward.reverse();
    assert_eq!(forward, backward);
    forward
}

#[tokio::test]
async fn readers_span_the_archive_and_the_tail_before_and_after_a_restart() {
    let data = TempDir::new().unwrap();
    let node = start(&data, 1000).await;
    for number in 1..=40 {
        node.propose(&put(&format!("k{}", number % 20), &number.to_string()), soon()).await.unwrap();
    }
    let changes = all_changes(&node).await;
    let values = changes.iter().map(|change| change.events[0].record.as_ref().unwrap().value.to_vec());
    assert!(values.eq((1..=40).map(|number: u32| number.to_string().into_bytes())));
    node.shutdown().await;
    drop(node);

    let node = start(&data, 1000).await;
    assert!((21..40).contains(&node.read(Store::tail_start).0));
    assert_eq!(all_changes(&node).await, changes);
    assert_eq!(node.oldest_time(), Some(changes[0].time));
    assert_eq!(node.revision_at(Timestamp(changes[0].time.0 - 1)).await, Ok(Revision(0)));
    for (position, change) in changes.iter().enumerate() {
        let newest = changes.partition_point(|other| other.time <= change.time);
        assert_eq!(node.revision_at(change.time).await, Ok(Revision(newest as u64)));
        let expected = changes[..=position].iter().rfind(|it| it.events[0].key == key("k0"));
        let found = node.last_event(&key("k0"), change.revision).await.unwrap();
        assert_eq!(found, expected.map(|change| (change.clone(), 0)));
    }
    node.shutdown().await;
}

/// The checkpoint has already taken the changed rows from the store, so the final checkpoint does not have them.
#[tokio::test]
async fn a_shutdown_while_a_checkpoint_waits_for_the_archive_loses_nothing() {
    let data = TempDir::new().unwrap();
    let node = start(&data, 0).await;
    let obstacle = data.path().join("history");
    std::fs::write(&obstacle, "").unwrap();
    node.propose(&put("a", "1"), soon()).await.unwrap();
    // Only a checkpoint makes the archive write so little.
    wait::until("a write fails", async || node.history_status().write_errors > 0).await;
    node.propose(&put("b", "2"), soon()).await.unwrap();
    std::fs::remove_file(&obstacle).unwrap();
    node.shutdown().await;
    drop(node);

    let node = start(&data, 0).await;
    assert_eq!((value(&node, "a"), value(&node, "b")), (Some("1".into()), Some("2".into())));
    assert_eq!(all_changes(&node).await.len(), 2);
    node.shutdown().await;
}

/// Regression test: the writer tried forever to index the deleted segment, and the node ended up rejecting all writes.
#[tokio::test]
async fn a_deleted_archive_becomes_a_hole_and_writing_continues() {
    let data = TempDir::new().unwrap();
    let node = start(&data, 0).await;
    let stats = || node.archive().stats();
    node.propose(&put("a", "1"), soon()).await.unwrap();
    wait::until("the archive writes", async || stats().written_bytes > 0).await;
    std::fs::remove_dir_all(data.path().join("history")).unwrap();
    for _ in 0..24 {
        node.propose(&put("a", &"v".repeat(500_000)), soon()).await.unwrap();
    }
    wait::until("a segment is sealed and the queue is empty", async || {
        stats().sealed_segments > 0 && stats().queued_bytes == 0 && !stats().is_failing
    })
    .await;
    let [(Revision(0), lost)] = node.archive().holes()[..] else { panic!("{:?}", stats()) };
    let newest = node.read(Store::revision);
    let kept = node.changes_after(lost, newest, &[Selection::All], 0).await.unwrap();
    assert_eq!(kept.changes[0].revision, lost.next());
    node.shutdown().await;
}
