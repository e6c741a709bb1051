//! Tests watches, long polls, a key's versions and the timeline on changes that have left the tail.

use coracle_server::{Config, Server};
use coracle_store::Store;
use coracle_test_support::wait::{self, TIMEOUT};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::openapi;
use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start, start_in_real_time};

/// No tail at all, and one of about twenty small changes.
const TAILS: [&str; 2] = ["0", "4KiB"];

/// Starts a server, and waits until its tail is limited to `tail`.
pub async fn start_with_tail(tail: &str) -> TestServer {
    let server = start_in_real_time(|config| config.history_memory = tail.parse().unwrap()).await;
    wait::until("the setting takes effect", async || {
        server.node().read(|store| store.settings().history_memory()) <= 4096
    })
    .await;
    server
}

async fn put(server: &TestServer, key: &str, value: &str) -> u64 {
    let path = format!("/v1/kv/{key}");
    let response = Client::connect(server.address).await.call("PUT", &path, &[], value.as_bytes()).await;
    response.json()["revision"].as_u64().unwrap()
}

/// Writes another key until all earlier changes have left the tail.
async fn evict(server: &TestServer) {
    let revision = server.state().0;
    put(server, "other", &"x".repeat(5000)).await;
    assert!(server.node().read(Store::tail_start) >= revision);
}

async fn get(server: &TestServer, path: &str) -> Value {
    let response = server.expect(200, "GET", path, "").await;
    openapi::check("GET", path, &response);
    response.json()
}

/// Returns one field of every item, following the cursors.
async fn all_pages(server: &TestServer, path: &str, field: &str) -> Vec<Value> {
    let mut found = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = get(server, &format!("{path}{cursor}")).await;
        found.extend(page["items"].as_array().unwrap().iter().map(|item| item[field].clone()));
        let Some(next) = page["next_cursor"].as_str() else { return found };
        cursor = format!("&cursor={next}");
    }
}

/// Reads change frames until `last`, and returns their revisions.
async fn revisions_up_to(frames: &mut Frames, last: u64) -> Vec<u64> {
    let mut seen = Vec::new();
    while seen.last() != Some(&last) {
        let frame = frames.next_non_progress().await;
        if frame["type"] != "synced" {
            assert_eq!(frame["type"], "change", "{frame}");
            seen.push(frame["revision"].as_u64().unwrap());
        }
    }
    seen
}

#[tokio::test]
async fn a_watch_gets_every_change_once_while_the_tail_moves() {
    for tail in TAILS {
        let server = start_with_tail(tail).await;
        let mut written = Vec::new();
        for number in 0..60 {
            // Some changes are large enough to need a frame of their own.
            let value = "v".repeat(if number % 20 == 7 { 100_000 } else { 10 });
            written.push(put(&server, &format!("app/{}", number % 7), &value).await);
            put(&server, "other", "x").await;
        }
        let mut frames =
            Frames::open(server.address, "GET", "/v1/kv?prefix=app/&watch=true&after=0", &[]).await;
        for _ in 0..60 {
            written.push(put(&server, "app/late", "v").await);
            put(&server, "other", "x").await;
        }
        assert_eq!(revisions_up_to(&mut frames, *written.last().unwrap()).await, written, "tail={tail}");
    }
}

#[tokio::test]
async fn a_snapshot_keeps_its_revision_after_that_has_left_the_tail() {
    use coracle_app::request::read::Freshness;
    use coracle_app::stream::watch::{SnapshotItems, WatchFrame, WatchScope, WatchSnapshotKind, WatchStart};

    let server = start_with_tail("0").await;
    put(&server, "a", "old").await;
    let app = coracle_app::App::new(server.node().clone(), Config::default());
    let caller =
        coracle_app::Caller::new(coracle_store::Principal::anonymous(None), Instant::now(), app.deadline());
    let selection = coracle_store::Selection::Prefix(vec![coracle_store::ResourceType::KV.0]);
    let scope = WatchScope { selection, snapshot: WatchSnapshotKind::Records };
    let begin = WatchStart { snapshot: true, ..WatchStart::default() };
    let (_, mut stream) = app.watch_keys(&caller, scope, begin, Freshness::default()).await.unwrap();
    let written = [put(&server, "a", "new").await, put(&server, "b", "new").await];

    let quiet = Instant::now() + TIMEOUT;
    let Some(WatchFrame::Snapshot { items: SnapshotItems::Records(records), .. }) = stream.next(quiet).await
    else {
        panic!("a snapshot comes first");
    };
    let values: Vec<_> = records.iter().map(|(key, record)| (key.name(), record.value.as_bytes())).collect();
    assert_eq!(values, [(&b"a"[..], &b"old"[..])]);
    let mut seen = Vec::new();
    while let Some(WatchFrame::Changes(changes)) = stream.next(quiet).await {
        seen.extend(changes.iter().map(|change| change.revision.0));
    }
    assert_eq!(seen, written);
}

#[tokio::test]
async fn a_snapshot_has_the_same_parts_in_the_tail_and_in_the_archive() {
    use coracle_app::request::read::Freshness;
    use coracle_app::stream::watch::{SnapshotItems, WatchFrame, WatchScope, WatchSnapshotKind, WatchStart};

    let server = start_with_tail("0").await;
    for n in 0..300 {
        put(&server, &format!("k{n}"), "old").await;
    }
    let app = coracle_app::App::new(server.node().clone(), Config::default());
    let caller =
        coracle_app::Caller::new(coracle_store::Principal::anonymous(None), Instant::now(), app.deadline());
    for is_archived in [false, true] {
        let selection = coracle_store::Selection::Prefix(vec![coracle_store::ResourceType::KV.0]);
        let scope = WatchScope { selection, snapshot: WatchSnapshotKind::Records };
        let begin = WatchStart { snapshot: true, ..WatchStart::default() };
        let (_, mut stream) = app.watch_keys(&caller, scope, begin, Freshness::default()).await.unwrap();
        if is_archived {
            put(&server, "k0", "new").await;
        }
        for expected in [256, 44] {
            let Some(WatchFrame::Snapshot { items: SnapshotItems::Records(records), .. }) =
                stream.next(Instant::now() + TIMEOUT).await
            else {
                panic!("a snapshot comes first");
            };
            assert_eq!(records.len(), expected, "is_archived={is_archived}");
        }
    }
}

#[tokio::test]
async fn a_quiet_watch_does_not_read_the_changes_that_it_slept_through() {
    let server = start_with_tail("4KiB").await;
    let mut frames = Frames::open(server.address, "GET", "/v1/kv/quiet?watch=true&initial=false", &[]).await;
    let mut names = Frames::open(server.address, "GET", "/v1/changes?family=kv&name=quiet", &[]).await;
    assert_eq!(
        (&frames.frame().await["type"], &names.frame().await["type"]),
        (&json!("synced"), &json!("synced"))
    );
    for _ in 0..5 {
        put(&server, "other", "x").await;
    }
    evict(&server).await;
    // A stream that read those changes would now report a gap.
    let path = format!("/v1/maintenance/compact?revision={}", server.state().0);
    server.expect(200, "POST", &path, "").await;
    let revision = put(&server, "quiet", "x").await;
    assert_eq!(revisions_up_to(&mut frames, revision).await, [revision]);
    assert_eq!(names.next_non_progress().await["type"], "changed");
}

#[tokio::test]
async fn a_dropped_frame_is_rebuilt_from_the_archive_after_a_heartbeat_is_due() {
    let server = start(|config| {
        config.history_memory = "0".parse().unwrap();
        config.max_unsent = Some("1KiB".parse().unwrap());
    })
    .await;
    let mut streams = Vec::new();
    let value = "x".repeat(1 << 20);
    for key in ["a", "b"] {
        let path = format!("/v1/kv/{key}?watch=true&initial=false&heartbeat=1s");
        let mut stream = Frames::open(server.address, "GET", &path, &[]).await;
        assert_eq!(stream.frame().await["type"], "synced");
        // The stream sleeps through these segments, but a rebuild has to scan them.
        for _ in 0..3 {
            put(&server, "other", &value).await;
        }
        put(&server, key, &value).await;
        streams.push(stream);
    }
    let mut clock = Frames::open(server.address, "GET", "/v1/kv/clock?watch=true&heartbeat=2s", &[]).await;
    while clock.frame().await["type"] != "progress" {}
    let metrics = server.expect(200, "GET", "/metrics", "").await.text();
    assert!(!metrics.contains("coracle_unsent_dropped_total 0\n"));
    for stream in &mut streams {
        assert!(stream.next_non_progress().await["events"][0]["value"] == *value);
    }
}

#[tokio::test]
async fn a_change_that_is_too_large_is_a_gap_only_for_readers_of_too_much_of_it() {
    let server = start(|_| {}).await;
    let session = server.session().await;
    let value = "x".repeat(1 << 20);
    for number in 0..31 {
        put(&server, &format!("big/{number}?session={session}"), &value).await;
    }
    let mut live =
        Frames::open(server.address, "GET", "/v1/kv?prefix=big/&watch=true&initial=false", &[]).await;
    assert_eq!(live.frame().await["type"], "synced");
    let before = put(&server, "other", "x").await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
    let large = before + 1;
    for kind in ["progress", "lagged"] {
        assert_eq!(live.frame().await, json!({ "type": kind, "revision": before }));
    }
    put(&server, "big/later", "v").await;

    let watch = format!("/v1/kv?prefix=big/&watch=true&after={before}");
    let mut frames = Frames::open(server.address, "GET", &watch, &[]).await;
    assert_eq!(frames.frame().await, json!({ "type": "gap", "from": before, "to": large }));
    assert_eq!(frames.frame().await["items"][0]["key"], "big/later");
    server.expect(410, "GET", &format!("{watch}&on_gap=error"), "").await;
    let mut one =
        Frames::open(server.address, "GET", &format!("/v1/kv/big/7?watch=true&after={before}"), &[]).await;
    assert_eq!(revisions_up_to(&mut one, large).await, [large]);

    let page = get(&server, "/v1/history?family=kv").await;
    let next = format!("/v1/history?family=kv&cursor={}", page["next_cursor"].as_str().unwrap());
    assert!(server.expect(410, "GET", &next, "").await.text().contains("too large"));
    assert_eq!(all_pages(&server, "/v1/history?family=kv&name=big/7", "op").await, ["delete", "put"]);
}

#[tokio::test]
async fn long_polls_and_changed_names_distinguish_changed_from_unchanged() {
    for tail in TAILS {
        let server = start_with_tail(tail).await;
        let first = put(&server, "app/a", "1").await;
        let second = put(&server, "app/b", "2").await;
        evict(&server).await;
        server.expect(200, "GET", &format!("/v1/kv?prefix=app/&wait=1m&after={first}"), "").await;
        server.expect(304, "GET", &format!("/v1/kv?prefix=app/&wait=10ms&after={second}"), "").await;

        let path = format!("/v1/changes?family=kv&prefix=app/&after={first}");
        let mut frames = Frames::open(server.address, "GET", &path, &[]).await;
        assert_eq!(frames.frame().await["type"], "synced");
        assert_eq!(frames.frame().await["changes"], json!([{ "family": "kv", "names": ["app/b"] }]));
    }
}

#[tokio::test]
async fn a_deleted_key_has_its_versions_and_events() {
    for tail in TAILS {
        let server = start_with_tail(tail).await;
        let mut written = Vec::new();
        for _ in 0..3 {
            for _ in 0..5 {
                written.push(put(&server, "a", "v").await);
                put(&server, "b", "v").await;
            }
            written.push(
                server.expect(200, "DELETE", "/v1/kv/a", "").await.json()["revision"].as_u64().unwrap(),
            );
        }
        written.reverse();
        for path in ["/v1/kv?key=a&history=true&limit=1", "/v1/history?family=kv&name=a&limit=4"] {
            assert_eq!(all_pages(&server, path, "revision").await, written, "{path} tail={tail}");
        }
        server.expect(404, "GET", "/v1/kv?key=never&history=true", "").await;
    }
}

/// Lets each of `owners` hold a lock in turn, under a session of that name. Returns the times of the grants.
async fn hold_in_turn(address: std::net::SocketAddr, owners: &[&str]) -> Vec<String> {
    let mut client = Client::connect(address).await;
    let mut times = Vec::new();
    for owner in owners {
        let session =
            client.call("POST", &format!("/v1/sessions?ttl=1h&name={owner}"), &[], b"").await.json();
        let session = session["id"].as_str().unwrap();
        client.call("POST", &format!("/v1/locks/deploy/acquire?session={session}"), &[], b"").await;
        let time = client.get("/v1/history?family=locks&limit=1").await.json()["items"][0]["time"].clone();
        // Log time has a resolution of one millisecond, and the release must come later.
        while {
            client.call("PUT", "/v1/kv/clock", &[], b"").await;
            client.get("/v1/history?limit=1").await.json()["items"][0]["time"] == time
        } {}
        client.call("DELETE", &format!("/v1/sessions/{session}"), &[], b"").await;
        times.push(time.as_str().unwrap().to_owned());
    }
    times
}

#[tokio::test]
async fn the_timeline_shows_who_held_a_lock_at_a_time_after_a_restart() {
    for tail in TAILS {
        let data = tempfile::tempdir().unwrap();
        let serve = || {
            let mut config = Config::default();
            config.data = data.path().join("data");
            config.listen = "127.0.0.1:0".parse().unwrap();
            config.peer_listen = "127.0.0.1:0".parse().unwrap();
            config.segment_bytes = Some("1MiB".parse().unwrap());
            config.history_memory = tail.parse().unwrap();
            async {
                let server = Server::start(config).await.unwrap();
                server.node().read_barrier(Instant::now() + TIMEOUT).await.unwrap();
                server
            }
        };
        let server = serve().await;
        let owners = ["ann", "bob", "cid"];
        let times = hold_in_turn(server.address(), &owners).await;
        let mut client = Client::connect(server.address()).await;
        while server.node().read(|store| store.tail_start() < store.revision()) {
            client.call("PUT", "/v1/kv/other", &[], &[b'x'; 5000]).await;
        }
        drop(client);
        server.stop().await;

        let server = serve().await;
        let mut client = Client::connect(server.address()).await;
        for (owner, time) in owners.iter().zip(&times) {
            let page = client
                .get(&format!("/v1/history?family=locks&name=deploy&limit=1&until={time}"))
                .await
                .json();
            assert_eq!(
                (&page["items"][0]["op"], &page["items"][0]["owner"]),
                (&json!("acquired"), &json!(owner))
            );
        }
        let mut frames =
            Frames::open(server.address(), "GET", "/v1/locks/deploy?watch=true&after=0", &[]).await;
        for owner in owners {
            for op in ["acquired", "released"] {
                let frame = frames.next_non_progress().await;
                assert_eq!(
                    (&frame["events"][0]["op"], &frame["events"][0]["owner"]),
                    (&json!(op), &json!(owner))
                );
            }
        }
    }
}

#[tokio::test]
async fn a_time_that_is_mistyped_or_compacted_is_an_error() {
    let server = start_with_tail("0").await;
    let revision = put(&server, "a", "v").await;
    put(&server, "b", "v").await;
    for (time, cause) in [("2026-11-22T03:12", "no UTC offset"), ("03:12", "no date"), ("", "RFC 3339")] {
        let response = server.expect(400, "GET", &format!("/v1/history?until={time}"), "").await;
        assert!(response.text().contains(cause), "{}", response.text());
    }
    let early = "/v1/history?until=2001-01-01%2003:12%20+01:00";
    assert_eq!(get(&server, early).await["items"], json!([]));
    server.expect(200, "POST", &format!("/v1/maintenance/compact?revision={revision}"), "").await;
    assert_eq!(server.expect(410, "GET", early, "").await.code(), "compacted");
    assert_eq!(all_pages(&server, "/v1/history?until=2100-01-01T00:00Z", "key").await, ["b"]);
}
