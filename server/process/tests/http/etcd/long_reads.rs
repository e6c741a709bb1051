//! Tests of long etcd reads. They bypass the listener so that they can act between any two slices of a read.

use std::pin::pin;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::etcd::kv;
use coracle_app::{ApiError, App, Caller};
use coracle_server::Config;
use coracle_store::command::Comparison;
use coracle_store::etcd::{
    EtcdCompare, EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdPut, EtcdTxn, RangeQuery,
};
use coracle_store::{Key, Principal, ResourceType, Revision};
use coracle_test_support::wait::TIMEOUT;
use futures::FutureExt;
use tokio::time::Instant;

use crate::support::server::{TestServer, start};

pub(super) const KEYS: u64 = 4_500;

pub(super) fn caller(time_limit: Duration) -> Caller {
    Caller::new(Principal("test".into()), Instant::now(), Instant::now() + time_limit)
}

pub(super) fn all() -> EtcdKeyRange {
    EtcdKeyRange::Range(Key::new(ResourceType::KV, b"\0"), None)
}

fn counts(times: usize) -> EtcdTxn {
    let then = vec![EtcdOp::Range(RangeQuery { limit: Some(0), ..RangeQuery::all(all()) }); times];
    EtcdTxn { then, ..EtcdTxn::default() }
}

pub(super) async fn put(app: &App, names: impl Iterator<Item = u64>, value: &[u8]) -> Revision {
    let put = |name: u64| {
        let key = Key::new(ResourceType::KV, &name.to_be_bytes());
        let value = Some(value.into());
        EtcdOp::Put(EtcdPut { key, value, lease: None, keeps_lease: false, return_previous: false })
    };
    let transaction = EtcdTxn { then: names.map(put).collect(), ..EtcdTxn::default() };
    let revision = kv::transact(app, caller(TIMEOUT), transaction, false).await.unwrap().1;
    app.catch_up(revision).await.unwrap();
    revision
}

async fn filled() -> (TestServer, App) {
    let server = start(|_| {}).await;
    let app = App::new(server.node().clone(), Config::default());
    put(&app, 0..KEYS, b"old").await;
    (server, app)
}

/// Reads while adding a key after each slice, and optionally discards history. Returns how many were added.
pub(super) async fn disturbed<T>(app: &App, compacts: bool, read: impl Future<Output = T>) -> (T, u64) {
    let mut read = pin!(read);
    let end = Instant::now() + TIMEOUT;
    let mut more = 0;
    loop {
        if let Some(answer) = read.as_mut().now_or_never() {
            return (answer, more);
        }
        assert!(Instant::now() < end, "it does not end");
        let revision = put(app, [KEYS + more].into_iter(), b"new").await;
        if compacts {
            kv::compact(app, caller(TIMEOUT), revision).await.unwrap();
        }
        more += 1;
    }
}

#[tokio::test]
async fn a_read_only_transaction_yields_and_reads_one_revision() {
    let (_running, app) = filled().await;
    let are_old = EtcdCompare {
        keys: all(),
        comparison: Comparison::Equal,
        target: EtcdCompareTarget::Value(b"old"[..].into()),
    };
    let transaction = EtcdTxn { compares: vec![are_old; 2], ..counts(3) };
    let before = app.revision();
    let (read, more) = disturbed(&app, false, kv::transact(&app, caller(TIMEOUT), transaction, true)).await;
    let (done, revision) = read.unwrap();
    assert!(more >= 10, "five times three slices: {more}");
    assert_eq!((done.succeeded, done.results.len(), revision), (true, 3, before));
    for step in done.results {
        assert!(matches!(step, (at, EtcdOpResult::Range(found)) if at == before && found.count == KEYS));
    }
}

#[tokio::test]
async fn a_read_only_transaction_has_time_and_size_limits() {
    let (_running, app) = filled().await;
    let code = |read: Result<_, ApiError>| read.err().map(|fault| fault.code);
    let late = kv::transact(&app, caller(Duration::ZERO), counts(2), true).await;
    assert_eq!(code(late), Some(ErrorCode::CommitTimeout));
    put(&app, 0..1, &vec![0; 1 << 20]).await;
    let ranges = |times| EtcdTxn { then: vec![EtcdOp::Range(RangeQuery::all(all())); times], ..counts(0) };
    assert_eq!(code(kv::transact(&app, caller(TIMEOUT), ranges(2), true).await), None);
    assert_eq!(code(kv::transact(&app, caller(TIMEOUT), ranges(128), true).await), Some(ErrorCode::TooLarge));
}

#[tokio::test]
async fn a_read_that_compaction_always_overtakes_ends() {
    let (server, app) = filled().await;
    let mut config = Config::default();
    let short_timeout = Duration::from_millis(200);
    config.request_timeout = short_timeout.into();
    let hurried = App::new(server.node().clone(), config);
    let query = RangeQuery::all(all());
    let (range, _) = disturbed(&app, true, kv::range(&hurried, &caller(TIMEOUT), &query, true)).await;
    assert_eq!(range.unwrap_err().code, ErrorCode::CommitTimeout);
    let (read, _) = disturbed(&app, true, kv::transact(&app, caller(short_timeout), counts(1), true)).await;
    assert_eq!(read.unwrap_err().code, ErrorCode::CommitTimeout);
}

#[tokio::test]
async fn more_writes_at_once_than_the_leader_accepts_are_retried() {
    let (_running, app) = filled().await;
    let puts = (KEYS..KEYS + 5_000).map(|name| put(&app, std::iter::once(name), b"new"));
    let mut revisions = tokio::task::unconstrained(futures::future::join_all(puts)).await;
    revisions.sort_unstable();
    revisions.dedup();
    assert_eq!(revisions.len(), 5_000);
}
