//! Tests of the change streams that all protocols share, without HTTP.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use coracle_app::follow::{Begin, Frame, Items, Keys, Scope, Snapshot, Stream};
use coracle_app::read::{Freshness, LongPoll};
use coracle_app::{App, Caller};
use coracle_server::Config;
use coracle_store::{Family, Key, Principal, Revision, Selection};
use tokio::time::Instant;

use crate::client::Client;
use crate::server::{Running, start};

async fn follow(running: &Running, snapshot: Snapshot, begin: Begin) -> (Revision, Stream<Keys>) {
    let app = App::new(running.server.node().clone(), Config::default());
    let selection = Selection::Prefix([&[Family::KV.0], &b"app/"[..]].concat());
    let caller = anybody(&app);
    app.follow(&caller, Scope { selection, snapshot }, begin, Freshness::default()).await.unwrap()
}

fn anybody(app: &App) -> Caller {
    Caller::new(Principal("test".into()), Instant::now(), app.deadline())
}

/// Returns the revision of the write.
async fn put(client: &mut Client, key: &str) -> u64 {
    client.put(&format!("/v1/kv/{key}"), b"1").await.json()["revision"].as_u64().unwrap()
}

#[tokio::test]
async fn progress_is_told_at_once_if_asked_for_and_never_before_what_happened() {
    let running = start(|_| {}).await;
    let mut client = Client::connect(running.address).await;
    let (_, mut stream) = follow(&running, Snapshot::Nothing, Begin::default()).await;
    assert!(matches!(stream.next(Instant::now()).await, Some(Frame::Synced { .. })));
    for wait in 0..50 {
        // Whoever stops waiting misses nothing.
        let patience = Duration::from_micros(wait * 10);
        let soon = stream.next(Instant::now() + Duration::from_mins(1));
        assert!(tokio::time::timeout(patience, soon).await.is_err());
        let changed = put(&mut client, "app/color").await;
        let Some(Frame::Changes(told)) = stream.next(Instant::now()).await else { panic!("a change") };
        assert_eq!(told.iter().map(|change| change.revision.0).collect::<Vec<_>>(), [changed]);
        let other = put(&mut client, "other").await;
        let Some(Frame::Progress { revision, .. }) = stream.next(Instant::now()).await else {
            panic!("nothing happened")
        };
        assert_eq!(revision.0, other);
    }
}

#[tokio::test]
async fn a_stream_goes_on_from_where_it_was_with_the_same_frames() {
    let running = start(|_| {}).await;
    let mut client = Client::connect(running.address).await;
    for n in 0..300 {
        put(&mut client, &format!("app/{n:03}")).await;
    }
    let begin = Begin { snapshot: true, ..Begin::default() };
    let (at, mut stream) = follow(&running, Snapshot::Records, begin).await;
    put(&mut client, "app/000").await;
    let mut told = Vec::new();
    while told.len() < 4 {
        let before = stream.position().expect("keys can be told again");
        let first = format!("{:?}", stream.next(Instant::now()).await);
        stream.go_back(before);
        let frame = stream.next(Instant::now()).await.unwrap();
        assert_eq!(format!("{:?}", Some(&frame)), first);
        told.push(match frame {
            Frame::Snapshot { revision, items: Items::Records(records), more } if revision == at => {
                format!("{} {more}", records.len())
            }
            Frame::Changes(changes) => format!("{}", changes.len()),
            Frame::Synced { .. } => "synced".to_owned(),
            frame => panic!("{frame:?}"),
        });
        if told.last().is_some_and(|last| last == "synced") {
            break;
        }
    }
    assert_eq!(told, ["256 true", "44 false", "1", "synced"]);
}

#[tokio::test]
async fn a_change_is_not_missed_behind_one_that_was_known_when_the_wait_began() {
    let running = start(|_| {}).await;
    let mut client = Client::connect(running.address).await;
    let app = App::new(running.server.node().clone(), Config::default());
    let selection = Selection::Key(Key::new(Family::KV, b"app/color"));
    let poll = LongPoll { wait: "2s".parse().unwrap(), after: None };
    let caller = anybody(&app);
    let mut quiet = pin!(app.quiet(&caller, poll, selection, Freshness::default()));
    // It watches, and asks the leader.
    assert!(poll_fn(|context| Poll::Ready(quiet.as_mut().poll(context).is_pending())).await);
    put(&mut client, "app/color").await;
    let quiet = quiet.await.unwrap().expect("nothing is new");
    let changed = put(&mut client, "app/color").await;
    assert_eq!(quiet.wait().await.unwrap(), (true, Revision(changed)));
}

#[tokio::test]
async fn a_stream_from_now_begins_with_synced_whatever_happens_before_it_is_read() {
    let running = start(|_| {}).await;
    let (at, mut stream) = follow(&running, Snapshot::Records, Begin::default()).await;
    put(&mut Client::connect(running.address).await, "app/color").await;
    assert!(matches!(stream.next(Instant::now()).await, Some(Frame::Synced { after, .. }) if after == at.0));
    assert!(matches!(stream.next(Instant::now()).await, Some(Frame::Changes(_))));
}
