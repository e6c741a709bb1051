//! Tests how much a read touches, and that it stops with its budget.

use std::time::Duration;

use coracle_raft::node::ReadBudget;
use coracle_store::{HistoryError, Revision, Selection};

use super::fixture::Fixture;
use super::history::{History, key, put};

#[tokio::test(start_paused = true)]
async fn an_event_of_a_transaction_is_read_without_most_of_the_others() {
    let mut history = History::new(0, 0);
    history.push((0..50).map(|name| put(&name.to_string(), vec![0; 1000])).collect(), 1, false);
    let mut fixture = Fixture::new(0, 16 << 20, history);
    fixture.evict_to(1);
    assert!(fixture.checkpoint());
    let selections = [Selection::Key(key("7"))];
    let run = fixture.archive.events_after(Revision(0), Revision(1), &selections, 0).await.unwrap();
    assert_eq!(*run.changes[0], fixture.history.range(0, 1)[0].piece([7]));
    assert_eq!(fixture.archive.stats().blocks_read, 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow tier: needs a large state"]
async fn batches_of_many_blocks_are_read_like_any_others() {
    let mut fixture = Fixture::new(1, 128 << 10, History::new(1, 0));
    fixture.evict_to(1000);
    assert!(fixture.checkpoint());
    assert!(fixture.archive.stats().sealed_segments > 0);
    fixture.assert_complete().await;
}

#[tokio::test]
async fn many_short_reads_use_up_one_budget_and_then_read_nothing() {
    let fixture = Fixture::small();
    let read = || fixture.archive.changes_after(Revision(0), Revision(4), &[Selection::All], 0);
    let request = Box::pin(async {
        while read().await.is_ok() {}
        assert_eq!(futures::poll!(Box::pin(read())), Err(HistoryError::Missing).into());
    });
    let request = ReadBudget::request(Duration::from_millis(50)).scope(request);
    tokio::time::timeout(Duration::from_mins(1), request).await.expect("the budget ends");
    assert!(read().await.is_ok());
}
