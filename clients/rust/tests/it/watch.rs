//! Tests that watches resume after a disconnect and report gaps.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_client::api::{ByeReason, Entry, ErrorCode};
use coracle_client::{ChangesUpdate, Coracle, Error, WatchUpdate, Watcher};
use futures::StreamExt;

use crate::fake::{Fake, Reply, Request, Then};

fn client(endpoints: &[&str]) -> Coracle {
    Coracle::builder()
        .endpoints(endpoints.iter().copied())
        .deadline(Duration::from_millis(800))
        .attempt_timeout(Duration::from_millis(500))
        .build()
        .unwrap()
}

fn change(revision: u64) -> String {
    format!(
        r#"{{"type":"change","revision":{revision},"time":"2026-11-22T05:40:11Z","events":[{{"family":"kv","op":"put","key":"a","value":"{revision}"}}]}}"#
    ) + "\n"
}

fn stream(chunks: &[&str], then: Then) -> Reply {
    Reply::Stream { chunks: chunks.iter().map(|chunk| (*chunk).to_owned()).collect(), then }
}

fn in_turn(replies: Vec<Reply>) -> impl FnMut(&Request) -> Reply + Send + 'static {
    let mut replies = replies.into_iter();
    move |_| replies.next().unwrap_or(Reply::Stream { chunks: Vec::new(), then: Then::Silence })
}

/// Summarizes the next updates as strings such as `change 3` or `synced 2`. A reconnect is a single word.
async fn told(watch: &mut Watcher<Entry>, count: usize) -> Vec<String> {
    let mut received = Vec::new();
    while received.len() < count {
        let update = tokio::time::timeout(Duration::from_secs(5), watch.next()).await.expect("silence");
        received.push(match update.expect("the watch ended").expect("the watch failed") {
            WatchUpdate::Snapshot { revision, items, first, more, .. } => {
                let keys: Vec<_> = items.iter().map(|entry| entry.key.as_str().unwrap().to_owned()).collect();
                format!("snapshot {revision} {} first={first} more={more}", keys.join(","))
            }
            WatchUpdate::Synced { revision, .. } => format!("synced {revision}"),
            WatchUpdate::Change { revision, .. } => format!("change {revision}"),
            WatchUpdate::Progress { revision, .. } => format!("progress {revision}"),
            WatchUpdate::Gap { from, to, .. } => format!("gap {from}..{to}"),
            WatchUpdate::Lagged { revision, .. } => format!("lagged {revision}"),
            WatchUpdate::Bye { reason: ByeReason::Shutdown, .. } => "bye".to_owned(),
            WatchUpdate::Reconnecting { .. } => "reconnecting".to_owned(),
            other => panic!("{other:?}"),
        });
    }
    received
}

#[tokio::test]
async fn disconnect_within_a_frame_loses_no_event() {
    let three = change(3);
    let four = change(4);
    let (head, _) = four.split_at(20);
    let server = Fake::start(in_turn(vec![
        stream(&["{\"type\":\"synced\",\"revision\":2}\n", &three, head], Then::Cut),
        stream(&[&three, &four], Then::Silence),
    ]))
    .await;
    let mut watch = client(&[&server.url]).kv().watch_prefix("a/").start_now();
    // Revision 3 comes twice from the server and once from the watch.
    assert_eq!(told(&mut watch, 4).await, ["synced 2", "change 3", "reconnecting", "change 4"]);
    assert_eq!(
        server.lines(),
        [
            "GET /v1/kv?prefix=a%2F&watch=true&heartbeat=5s&initial=false",
            "GET /v1/kv?prefix=a%2F&watch=true&heartbeat=5s&after=3"
        ]
    );
    assert_eq!(server.seen()[0].header("accept"), Some("application/x-ndjson"));
}

#[tokio::test]
async fn frames_may_come_in_any_pieces() {
    let text = change(3) + "\r\n" + &change(4);
    let pieces: Vec<String> =
        text.as_bytes().chunks(7).map(|c| String::from_utf8(c.to_vec()).unwrap()).collect();
    let server = Fake::start(in_turn(vec![Reply::Stream { chunks: pieces, then: Then::Silence }])).await;
    let mut watch = client(&[&server.url]).kv().watch("a").start_after(2);
    assert_eq!(told(&mut watch, 2).await, ["change 3", "change 4"]);
}

#[tokio::test]
async fn silent_stream_is_reconnected() {
    let three = change(3);
    let synced = "{\"type\":\"synced\",\"revision\":3}\n";
    let server = Fake::start(in_turn(vec![stream(&[&three, synced], Then::Silence)])).await;
    let other =
        Fake::start(in_turn(vec![stream(&["{\"type\":\"progress\",\"revision\":9}\n"], Then::Silence)]))
            .await;
    let kv = client(&[&server.url, &other.url]).kv();
    let mut watch = kv.watch("a").heartbeat(Duration::from_millis(400)).start_after(2);
    assert_eq!(told(&mut watch, 4).await, ["change 3", "synced 3", "reconnecting", "progress 9"]);
    assert_eq!(other.lines(), ["GET /v1/kv/a?watch=true&heartbeat=400ms&after=3"]);
}

#[tokio::test]
async fn interrupted_snapshot_is_restarted() {
    let chunk = |key: &str, more: &str| {
        format!(
            r#"{{"type":"snapshot","revision":5,"items":[{{"key":"{key}","create_revision":1,"mod_revision":1,"version":1}}]{more}}}"#
        ) + "\n"
    };
    let first = chunk("a", r#","more":true"#);
    let last = chunk("b", "");
    let server = Fake::start(in_turn(vec![
        stream(&[&first], Then::Cut),
        stream(&[&first, &last, "{\"type\":\"synced\",\"revision\":5}\n"], Then::End),
        stream(&[&change(6)], Then::Silence),
    ]))
    .await;
    let mut watch = client(&[&server.url]).kv().watch_prefix("").start_with_snapshot();
    assert_eq!(
        told(&mut watch, 7).await,
        [
            "snapshot 5 a first=true more=true",
            "reconnecting",
            "snapshot 5 a first=true more=true",
            "snapshot 5 b first=false more=false",
            "synced 5",
            "reconnecting",
            "change 6"
        ]
    );
    assert!(server.lines()[1].ends_with("heartbeat=5s"));
    assert!(server.lines()[2].ends_with("after=5"));
}

#[tokio::test]
async fn watch_reports_gap_lagged_and_bye_and_continues() {
    let server = Fake::start(in_turn(vec![
        stream(
            &[
                "{\"type\":\"gap\",\"from\":2,\"to\":40}\n",
                "{\"type\":\"snapshot\",\"revision\":44,\"items\":[]}\n",
                "{\"type\":\"of_the_future\",\"x\":1}\n",
                "{\"type\":\"lagged\",\"revision\":44}\n",
            ],
            Then::End,
        ),
        stream(&["{\"type\":\"bye\",\"reason\":\"shutdown\",\"revision\":45}\n"], Then::End),
        stream(&[&change(46)], Then::Silence),
    ]))
    .await;
    let mut watch = client(&[&server.url]).kv().watch_prefix("").start_after(2);
    assert_eq!(
        told(&mut watch, 5).await,
        ["gap 2..40", "snapshot 44  first=true more=false", "lagged 44", "bye", "change 46"]
    );
    assert!(server.lines()[1].ends_with("after=44"));
    assert!(server.lines()[2].ends_with("after=45"));
}

#[tokio::test]
async fn rejection_ends_the_watch_but_a_transient_error_does_not() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::Compacted)).await;
    let mut watch = client(&[&server.url]).kv().watch("a").error_on_gap().start_after(2);
    let error = watch.next().await.unwrap().unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::Compacted));
    assert!(watch.next().await.is_none());

    let calls = Arc::new(Mutex::new(0));
    let count = Arc::clone(&calls);
    let server = Fake::start(move |_| {
        *count.lock().unwrap() += 1;
        if *count.lock().unwrap() == 1 {
            Reply::problem(ErrorCode::NotReady)
        } else {
            stream(&[&change(3)], Then::Silence)
        }
    })
    .await;
    let mut watch = client(&[&server.url]).kv().watch("a").start_after(2);
    assert_eq!(told(&mut watch, 2).await, ["reconnecting", "change 3"]);
}

#[tokio::test]
async fn watch_that_never_connects_fails_as_unreachable() {
    let dead = crate::fake::nobody();
    let mut watch = client(&[&dead]).kv().watch("a").start_now();
    loop {
        match watch.next().await.unwrap() {
            Ok(WatchUpdate::Reconnecting { .. }) => {}
            Err(Error::Unreachable { .. }) => break,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_v2_watch_has_the_author_of_a_change() {
    let frame = change(3).replace(r#""op":"put""#, r#""op":"put","principal":"user:ann""#);
    let server = Fake::start(in_turn(vec![stream(&[&frame], Then::Silence)])).await;
    let update =
        client(&[&server.url]).events(Some("kv,locks")).start_after(2).next().await.unwrap().unwrap();
    let WatchUpdate::Change { events, .. } = update else { panic!("{update:?}") };
    assert_eq!(events[0].principal.as_deref(), Some("user:ann"));
}

#[tokio::test]
async fn changed_names_resume_after_a_gap() {
    let changed = r#"{"type":"changed","revision":12,"changes":[{"family":"locks","names":["deploy"]}]}"#;
    let server = Fake::start(in_turn(vec![
        stream(
            &["{\"type\":\"synced\",\"revision\":50}\n{\"type\":\"gap\",\"from\":50,\"to\":9}\n"],
            Then::Cut,
        ),
        stream(&[changed, "\n"], Then::Silence),
    ]))
    .await;
    let stream =
        client(&[&server.url]).changes().families(&["locks"]).interval(Duration::from_secs(2)).after(50);
    let updates: Vec<_> = stream.take(4).map(Result::unwrap).collect().await;
    assert!(matches!(updates[1], ChangesUpdate::Gap { from: 50, to: 9, .. }), "{updates:?}");
    assert!(matches!(&updates[3], ChangesUpdate::Changed { changes, .. } if changes[0].names == ["deploy"]));
    let lines = server.lines();
    assert!(lines[0].ends_with("after=50"), "{lines:?}");
    assert!(lines[1].ends_with("after=9"), "{lines:?}");
}

#[tokio::test]
async fn a_history_search_continues_past_empty_pages_up_to_its_limit() {
    let page = |items: &str, cursor: &str| {
        let rest = r#""revision":9,"compact_revision":0,"scanned":5"#;
        Reply::json(200, format!(r#"{{"items":[{items}],"next_cursor":"{cursor}",{rest}}}"#))
    };
    let event = r#"{"family":"locks","op":"broken","name":"a","revision":7,"time":"2026-11-22T05:40:11Z"}"#;
    let server = Fake::start(in_turn(vec![page(event, "A"), page("", "B"), page(event, "C")])).await;
    let history = client(&[&server.url]).history().name("a").limit(2).await.unwrap();
    assert_eq!((history.items.len(), history.scanned, history.next_cursor.as_deref()), (2, 15, Some("C")));
    assert!(server.lines()[2].ends_with("/v1/history?name=a&limit=1&cursor=B"), "{:?}", server.lines());
}
