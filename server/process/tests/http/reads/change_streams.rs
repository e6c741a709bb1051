//! Tests of the change streams that all protocols share, without HTTP.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use coracle_app::request::read::{Freshness, LongPoll};
use coracle_app::stream::watch::{
    KeySource, SnapshotItems, WatchFrame, WatchScope, WatchSnapshotKind, WatchStart, WatchStream,
};
use coracle_app::{App, Caller};
use coracle_server::Config;
use coracle_store::{Key, Principal, ResourceType, Revision, Selection};
use tokio::time::Instant;

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

async fn follow(
    server: &TestServer,
    snapshot: WatchSnapshotKind,
    begin: WatchStart,
) -> (Revision, WatchStream<KeySource>) {
    let app = App::new(server.node().clone(), Config::default());
    let selection = Selection::Prefix([&[ResourceType::KV.0], &b"app/"[..]].concat());
    let caller = anybody(&app);
    app.watch_keys(&caller, WatchScope { selection, snapshot }, begin, Freshness::default()).await.unwrap()
}

fn anybody(app: &App) -> Caller {
    Caller::new(Principal("test".into()), Instant::now(), app.deadline())
}

/// Returns the revision of the write.
async fn put(client: &mut Client, key: &str) -> u64 {
    client.put(&format!("/v1/kv/{key}"), b"1").await.json()["revision"].as_u64().unwrap()
}

#[tokio::test]
async fn requested_progress_is_immediate_and_follows_earlier_changes() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let (_, mut stream) = follow(&server, WatchSnapshotKind::Nothing, WatchStart::default()).await;
    assert!(matches!(stream.next(Instant::now()).await, Some(WatchFrame::Synced { .. })));
    for wait in 0..50 {
        // Whoever stops waiting misses nothing.
        let time_limit = Duration::from_micros(wait * 10);
        let pending = stream.next(Instant::now() + Duration::from_mins(1));
        assert!(tokio::time::timeout(time_limit, pending).await.is_err());
        let changed = put(&mut client, "app/color").await;
        let Some(WatchFrame::Changes(received)) = stream.next(Instant::now()).await else {
            panic!("a change")
        };
        assert_eq!(received.iter().map(|change| change.revision.0).collect::<Vec<_>>(), [changed]);
        let other = put(&mut client, "other").await;
        let Some(WatchFrame::Progress { revision, .. }) = stream.next(Instant::now()).await else {
            panic!("nothing happened")
        };
        assert_eq!(revision.0, other);
    }
}

#[tokio::test]
async fn a_resumed_stream_sends_the_same_frames() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for n in 0..300 {
        put(&mut client, &format!("app/{n:03}")).await;
    }
    let begin = WatchStart { snapshot: true, ..WatchStart::default() };
    let (at, mut stream) = follow(&server, WatchSnapshotKind::Records, begin).await;
    put(&mut client, "app/000").await;
    let mut received = Vec::new();
    while received.len() < 4 {
        let before = stream.position().expect("keys can be told again");
        let first = format!("{:?}", stream.next(Instant::now()).await);
        stream.rewind(before);
        let frame = stream.next(Instant::now()).await.unwrap();
        assert_eq!(format!("{:?}", Some(&frame)), first);
        received.push(match frame {
            WatchFrame::Snapshot { revision, items: SnapshotItems::Records(records), more }
                if revision == at =>
            {
                format!("{} {more}", records.len())
            }
            WatchFrame::Changes(changes) => format!("{}", changes.len()),
            WatchFrame::Synced { .. } => "synced".to_owned(),
            frame => panic!("{frame:?}"),
        });
        if received.last().is_some_and(|last| last == "synced") {
            break;
        }
    }
    assert_eq!(received, ["256 true", "44 false", "1", "synced"]);
}

#[tokio::test]
async fn a_change_after_an_already_known_one_is_not_missed() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let app = App::new(server.node().clone(), Config::default());
    let selection = Selection::Key(Key::new(ResourceType::KV, b"app/color"));
    let poll = LongPoll { wait: "2s".parse().unwrap(), after: None };
    let caller = anybody(&app);
    let mut quiet = pin!(app.start_long_poll(&caller, poll, selection, Freshness::default()));
    // It watches, and asks the leader.
    assert!(poll_fn(|context| Poll::Ready(quiet.as_mut().poll(context).is_pending())).await);
    put(&mut client, "app/color").await;
    let quiet = quiet.await.unwrap().expect("nothing is new");
    let changed = put(&mut client, "app/color").await;
    assert_eq!(quiet.wait().await.unwrap(), (true, Revision(changed)));
}

#[tokio::test]
async fn a_stream_from_now_always_starts_with_synced() {
    let server = start(|_| {}).await;
    let (at, mut stream) = follow(&server, WatchSnapshotKind::Records, WatchStart::default()).await;
    put(&mut Client::connect(server.address).await, "app/color").await;
    assert!(
        matches!(stream.next(Instant::now()).await, Some(WatchFrame::Synced { after, .. }) if after == at.0)
    );
    assert!(matches!(stream.next(Instant::now()).await, Some(WatchFrame::Changes(_))));
}
