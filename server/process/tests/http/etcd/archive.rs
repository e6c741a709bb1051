//! Tests of etcd calls that need the archive. They bypass the listener so that they can control the order of events.

use std::time::Duration;

use coracle_app::App;
use coracle_app::cluster::health;
use coracle_app::etcd::watch::{EtcdWatchUpdate, WatchSet, WatcherOptions};
use coracle_app::etcd::{dump, kv};
use coracle_server::Config;
use coracle_store::etcd::{EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdPut, EtcdTxn, RangeQuery};
use coracle_store::{Key, ResourceType, Revision};
use coracle_test_support::wait::{self, TIMEOUT};
use tokio::time::{Instant, timeout};

use super::long_reads::{KEYS, all, caller, disturbed, put};
use crate::support::server::{TestServer, start};

async fn without_tail() -> (TestServer, App) {
    without_tail_and(|_| {}).await
}

async fn without_tail_and(configure: impl FnOnce(&mut Config)) -> (TestServer, App) {
    let server = start(|config| {
        config.history_memory = "0".parse().unwrap();
        configure(config);
    })
    .await;
    let app = App::new(server.node().clone(), Config::default());
    wait::until("the flag takes effect", async || {
        server.node().read(|store| store.settings().history_memory()) == 0
    })
    .await;
    (server, app)
}

fn key(name: u64) -> EtcdKeyRange {
    EtcdKeyRange::One(Key::new(ResourceType::KV, &name.to_be_bytes()))
}

#[tokio::test]
async fn a_lagging_watch_delays_progress_but_not_the_other_watches() {
    let (_running, app) = without_tail().await;
    let mut old = Vec::new();
    for _ in 0..100 {
        old.push(put(&app, 0..1, b"old").await);
    }
    let mut watches = WatchSet::open(&app, None).unwrap();
    let lagging =
        WatcherOptions { from: Some(old[0]), max_batch_bytes: 1, ..WatcherOptions::all_of(&key(0)) };
    watches.add(&caller(TIMEOUT), 0, lagging).await.unwrap();
    watches.add(&caller(TIMEOUT), 1, WatcherOptions::all_of(&key(1))).await.unwrap();
    watches.request_progress();
    let mut received = Vec::new();
    let mut live = None;
    let progress = loop {
        match timeout(TIMEOUT, watches.next()).await.unwrap().unwrap() {
            EtcdWatchUpdate::Events { events, .. } => received.extend(events.iter().map(|(at, _)| *at)),
            EtcdWatchUpdate::Progress { id: None, revision } => break revision,
            other => panic!("{other:?}"),
        }
        if live.is_none() {
            live = Some(put(&app, 1..2, b"live").await);
        }
    };
    let position =
        received.iter().position(|at| Some(*at) == live).expect("the live event precedes progress");
    assert!(position < old.len(), "the live event waited for the other watch");
    assert_eq!(received.remove(position), progress);
    assert_eq!(received, old);
}

#[tokio::test]
async fn a_transaction_reads_a_revision_that_is_archived_after_it_was_proposed() {
    let (_running, app) = without_tail().await;
    let at = put(&app, 0..2, b"first").await.next();
    let then = vec![
        EtcdOp::Range(RangeQuery { at: Some(at), ..RangeQuery::all(key(0)) }),
        EtcdOp::Delete { keys: key(1), returns_previous: false },
    ];
    let transaction = kv::transact(&app, caller(TIMEOUT), EtcdTxn { then, ..EtcdTxn::default() }, false);
    let (_, third, done) = futures::join!(put(&app, 0..1, b"second"), put(&app, 0..1, b"third"), transaction);
    let (done, revision) = done.unwrap();
    let [(_, EtcdOpResult::Range(found)), (_, EtcdOpResult::Delete(1, _))] = &done.results[..] else {
        panic!("{done:?}")
    };
    assert_eq!((&*found.items[0].1.value, revision), (&b"second"[..], third.next()));
}

#[tokio::test]
async fn a_long_read_continues_when_its_revision_leaves_memory() {
    let (_running, app) = without_tail().await;
    let filled = put(&app, 0..KEYS, b"old").await;
    let query = RangeQuery::all(all());
    let caller = caller(TIMEOUT);
    let (range, added) = disturbed(&app, false, kv::range(&app, &caller, &query, true)).await;
    let (found, revision) = range.unwrap();
    assert_eq!((found.count, revision, added >= 2), (KEYS, filled, true));

    let (dump, _) = disturbed(&app, false, dump::take(&app, &caller)).await;
    let (dump, _slot) = dump.unwrap();
    let at_dump = RangeQuery { at: Some(dump.revision), ..query };
    let (found, newest) = kv::range(&app, &caller, &at_dump, true).await.unwrap();
    assert!(dump.keys.iter().map(|(key, it)| (key, &**it)).eq(found.items.iter().map(|(key, it)| (key, it))));
    assert_eq!(dump.change.map(|change| change.revision), Some(dump.revision));
    assert!(newest > Revision(dump.revision.0 + 1));
}

/// Regression test: each page of a listing read all old values of the range, only to count them.
#[tokio::test]
#[ignore = "slow tier: archives many megabytes"]
async fn a_page_of_an_archived_revision_counts_the_other_keys_without_reading_their_values() {
    let (server, app) = without_tail().await;
    let caller = caller(TIMEOUT);
    let archive = server.node().archive();
    let mut at = Revision(0);
    for first in (0..KEYS).step_by(500) {
        at = put(&app, (first..first + 500).map(|name| 2 * name), &[0; 4096]).await;
    }
    // Keys are deleted, overwritten and created, in more than one batch of the count.
    let deleted = EtcdKeyRange::Range(key(600).first().clone(), Some(key(6000).first().clone()));
    let delete = EtcdTxn {
        then: vec![EtcdOp::Delete { keys: deleted, returns_previous: false }],
        ..EtcdTxn::default()
    };
    kv::transact(&app, caller.clone(), delete, false).await.unwrap();
    put(&app, 5000..8000, b"new").await;
    put(&app, 8999..9100, b"new").await;
    wait::until("the changes are written", async || archive.stats().queued_bytes <= 1 << 20).await;

    let part = EtcdKeyRange::Range(key(1).first().clone(), Some(key(7001).first().clone()));
    for (keys, limit, count) in [(all(), 10, KEYS), (all(), 0, KEYS), (part, 1, 3500)] {
        let query = RangeQuery { at: Some(at), limit: Some(limit), ..RangeQuery::all(keys) };
        let before = archive.stats().blocks_read;
        let (found, _) = kv::range(&app, &caller, &query, true).await.unwrap();
        assert_eq!((found.items.len() as u64, found.count, found.more), (limit, count, limit > 0));
        let blocks = archive.stats().blocks_read - before;
        assert!(blocks <= limit, "{blocks} blocks were read for {limit} keys");
    }
}

#[tokio::test]
async fn pages_of_archived_revisions_have_exact_counts_wherever_they_start() {
    let (_running, app) = without_tail().await;
    let revisions = [(put(&app, 0..20, b"old").await, 20), (put(&app, 10..30, b"newer").await, 30)];
    put(&app, 5..40, b"new").await;
    let name = |name| key(name).first().clone();
    let after = |last| name(last).extended(&[&[0]]);
    for (start, first) in
        [(name(2), 2), (after(6), 7), (name(11), 11), (name(0), 0), (after(14), 15), (name(24), 24)]
    {
        for ((at, keys), end) in revisions.into_iter().flat_map(|it| [(it, 25), (it, 99)]) {
            let range = RangeQuery::all(EtcdKeyRange::Range(start.clone(), Some(name(end))));
            let query = RangeQuery { at: Some(at), limit: Some(5), ..range };
            let (found, _) = kv::range(&app, &caller(TIMEOUT), &query, true).await.unwrap();
            let count = end.min(keys).saturating_sub(first);
            assert_eq!((found.count, found.more), (count, count > 5), "{query:?}");
            assert!(found.items.into_iter().map(|(key, _)| key).eq((first..first + count.min(5)).map(name)));
        }
    }
}

#[tokio::test]
async fn a_node_that_rejects_writes_because_it_cannot_write_history_is_not_ready() {
    let mut folder = None;
    let (server, app) = without_tail_and(|config| folder = Some(config.data.join("history"))).await;
    let folder = folder.unwrap();
    let failures = async || {
        let checks = health::readiness(&app, Instant::now() + TIMEOUT).await;
        checks.into_iter().filter_map(|(name, failure)| failure.map(|_| name)).collect::<Vec<_>>()
    };
    std::fs::write(&folder, "not a folder").unwrap();
    let key = key(0).first().clone();
    let value = Some(vec![0; 1 << 20].into());
    let write = EtcdOp::Put(EtcdPut { key, value, lease: None, keeps_lease: false, return_previous: false });
    let write = EtcdTxn { then: vec![write], ..EtcdTxn::default() };
    wait::until("writes are rejected", async || {
        kv::transact(&app, caller(Duration::from_secs(1)), write.clone(), false).await.is_err()
            && server.node().archive().is_behind()
    })
    .await;
    assert_eq!(failures().await, ["space"]);

    std::fs::remove_file(&folder).unwrap();
    wait::until("the node is ready again", async || failures().await.is_empty()).await;
}
