//! Tests of long-lived streams: heartbeats, slow readers and shutdown.

use std::time::Duration;

use coracle_test_support::wait;
use tokio::time::Instant;

use crate::support::client::{Client, Frames};
use crate::support::server::start;

#[tokio::test]
async fn idle_streams_get_progress_frames() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let mut quiet =
        Frames::open(server.address, "GET", "/v1/kv?prefix=quiet/&watch=true&heartbeat=1s", &[]).await;
    assert_eq!(quiet.frame().await["type"], "snapshot");
    assert_eq!(quiet.frame().await["type"], "synced");
    client.put("/v1/kv/other", b"1").await;
    let revision = client.put("/v1/kv/other", b"2").await.json()["revision"].clone();
    let progress = quiet.frame().await;
    assert_eq!((&progress["type"], &progress["revision"]), (&"progress".into(), &revision));
    client.put("/v1/kv/quiet/now", b"3").await;
    assert_eq!(quiet.frame().await["events"][0]["key"], "quiet/now");
}

#[tokio::test]
async fn many_watchers_get_every_change_once_in_order() {
    let server = start(|_| {}).await;
    let mut streams = Vec::new();
    for _ in 0..20 {
        let mut stream =
            Frames::open(server.address, "GET", "/v1/kv?prefix=w/&watch=true&initial=false", &[]).await;
        assert_eq!(stream.frame().await["type"], "synced");
        streams.push(stream);
    }
    let address = server.address;
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            tokio::spawn(async move {
                let mut client = Client::connect(address).await;
                for i in 0..50 {
                    let key = if i % 2 == 0 { "w" } else { "x" };
                    assert!(
                        client.put(&format!("/v1/kv/{key}/{writer}"), format!("{i}").as_bytes()).await.status
                            < 300
                    );
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    for stream in &mut streams {
        let mut last = 0;
        let mut next = [0u64; 4];
        for _ in 0..100 {
            let frame = stream.next_non_progress().await;
            let revision = frame["revision"].as_u64().unwrap();
            assert!(revision > last, "{frame}");
            last = revision;
            let event = &frame["events"][0];
            let writer: usize = event["key"].as_str().unwrap()[2..].parse().unwrap();
            let value: u64 = event["value"].as_str().unwrap().parse().unwrap();
            assert_eq!(value, next[writer]);
            next[writer] += 2;
        }
        assert_eq!(next, [50; 4]);
    }
}

#[tokio::test]
async fn a_reader_behind_compaction_is_notified_and_resumes() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let mut slow = Frames::open(server.address, "GET", "/v1/kv?watch=true&initial=false", &[]).await;
    assert_eq!(slow.frame().await["type"], "synced");
    // More than the sockets hold, so that the stream stands still while history goes on.
    let value = vec![b'x'; 256 * 1024];
    for i in 0..80 {
        assert!(client.put(&format!("/v1/kv/k{}", i % 4), &value).await.status < 300);
    }
    assert_eq!(client.post("/v1/maintenance/compact?keep=1", b"").await.status, 200);
    let mut last = 0;
    let lagged = loop {
        let frame = slow.frame().await;
        if frame["type"] == "lagged" {
            break frame;
        }
        let revision = frame["revision"].as_u64().unwrap();
        assert!(last == 0 || revision == last + 1, "a hole before {revision}");
        last = revision;
    };
    assert_eq!(lagged["revision"], last);
    assert!(slow.line().await.is_none(), "the stream ends");
    let mut again =
        Frames::open(server.address, "GET", &format!("/v1/kv?watch=true&after={last}"), &[]).await;
    let gap = again.frame().await;
    assert_eq!((&gap["type"], &gap["from"]), (&"gap".into(), &last.into()));
    assert_eq!(again.frame().await["type"], "snapshot");
}

#[tokio::test]
async fn history_beyond_the_configured_count_is_compacted_automatically() {
    let server = start(|config| config.history_count = 5.into()).await;
    let mut client = Client::connect(server.address).await;
    for n in 0..10 {
        assert_eq!(client.put(&format!("/v1/kv/k{n}"), b"x").await.status, 201);
    }
    wait::until_mut("the history is compacted to five changes", async || {
        client.get("/v1/cluster").await.json()["compact_revision"] == 5
    })
    .await;
    let mut watch = Frames::open(server.address, "GET", "/v1/kv?watch=true&after=1", &[]).await;
    assert_eq!(watch.frame().await, serde_json::json!({"type": "gap", "from": 1, "to": 5}));
}

#[tokio::test]
async fn a_watch_from_a_future_revision_skips_the_changes_up_to_it() {
    let server = start(|_| {}).await;
    let now = server.expect(201, "PUT", "/v1/kv/k", "0").await.json()["revision"].as_u64().unwrap();
    let path = format!("/v1/kv?prefix=k&watch=true&after={}&initial=false&heartbeat=1s", now + 2);
    let mut watch = Frames::open(server.address, "GET", &path, &[]).await;
    assert_eq!(watch.head.status, 200);
    for n in 1..=4 {
        server.expect(200, "PUT", "/v1/kv/k", n.to_string()).await;
    }
    let mut revisions = Vec::new();
    while revisions.len() < 2 {
        let frame = watch.frame().await;
        if frame["type"] == "change" {
            revisions.push(frame["revision"].clone());
        }
    }
    assert_eq!(revisions, [now + 3, now + 4]);
}

/// Unread frames are dropped when they use too much memory, and rebuilt when the client resumes reading.
#[tokio::test]
async fn a_dropped_frame_is_rebuilt() {
    let server = start(|config| config.max_unsent = Some("2MiB".parse().unwrap())).await;
    let mut client = Client::connect(server.address).await;
    let value = |key: usize| vec![b'a' + u8::try_from(key).unwrap(); 1 << 20];
    let mut streams = Vec::new();
    for key in 0..6 {
        assert!(client.put(&format!("/v1/kv/large/{key}"), &value(key)).await.status < 300);
        let path = format!("/v1/kv/large/{key}?watch=true");
        let mut stream = Frames::open(server.address, "GET", &path, &[]).await;
        if key % 2 == 1 {
            // Half of them wait for a change, the others for the rest of the snapshot.
            assert_eq!(stream.frame().await["type"], "snapshot");
            assert_eq!(stream.frame().await["type"], "synced");
            assert!(client.put(&format!("/v1/kv/large/{key}"), &value(key)).await.status < 300);
        }
        streams.push(stream);
    }
    let metrics = client.get("/metrics").await;
    let metrics = String::from_utf8(metrics.body).unwrap();
    let dropped = metrics.lines().find_map(|line| line.strip_prefix("coracle_unsent_dropped_total "));
    assert_ne!(dropped, Some("0"), "{metrics}");
    for (key, stream) in streams.iter_mut().enumerate() {
        let frame = stream.next_non_progress().await;
        let item = if key % 2 == 1 { &frame["events"][0] } else { &frame["items"][0] };
        assert!(item["value"].as_str().unwrap().as_bytes() == value(key), "{key}");
    }
    // The stream goes on behind it.
    assert_eq!(streams[0].frame().await["type"], "synced");
    client.put("/v1/kv/large/0", b"small").await;
    assert_eq!(streams[0].next_non_progress().await["events"][0]["value"], "small");
}

/// A partly sent frame that was dropped and compacted cannot be rebuilt. The stream aborts, and the client resumes.
#[tokio::test]
async fn a_dropped_and_compacted_frame_aborts_the_stream() {
    let server = start(|config| config.max_unsent = Some("1KiB".parse().unwrap())).await;
    let mut client = Client::connect(server.address).await;
    let mut streams = Vec::new();
    for key in 0..2 {
        let path = format!("/v1/kv/large/{key}?watch=true&initial=false");
        let mut stream = Frames::open(server.address, "GET", &path, &[]).await;
        assert_eq!(stream.frame().await["type"], "synced");
        assert!(client.put(&format!("/v1/kv/large/{key}"), &vec![b'x'; 1 << 20]).await.status < 300);
        streams.push(stream);
    }
    client.put("/v1/kv/other", b"x").await;
    client.put("/v1/kv/other", b"y").await;
    assert_eq!(client.post("/v1/maintenance/compact?keep=1", b"").await.status, 200);
    assert!(streams[0].line().await.is_none(), "no line that is none");
    assert_eq!(streams[1].next_non_progress().await["type"], "change", "the newest stays whole");
}

/// A response cannot be rebuilt, so dropping it aborts it. That happens only after its client has stalled.
#[tokio::test]
async fn unread_large_responses_use_bounded_memory() {
    let server = start(|config| {
        config.max_unsent = Some("1KiB".parse().unwrap());
        config.body_timeout = "5s".parse().unwrap();
    })
    .await;
    let mut client = Client::connect(server.address).await;
    for key in 0..2 {
        assert!(client.put(&format!("/v1/kv/l/{key}"), &vec![b'x'; 1 << 20]).await.status < 300);
    }
    let list = crate::support::client::request("GET", "/v1/kv?prefix=l/", &[], b"");
    let mut slow = Client::connect(server.address).await;
    let mut quick = Client::connect(server.address).await;
    slow.send(&list).await;
    let length: usize = slow.head().await.unwrap().header("content-length").unwrap().parse().unwrap();
    assert!(length > 2 << 20);
    quick.send(&list).await;
    assert_eq!(quick.response(false).await.body.len(), length);
    let mut read = slow.buffer.len();
    while read < length {
        slow.buffer.clear();
        match slow.fill().await {
            0 => return,
            more => read += more,
        }
    }
    panic!("all of it came");
}

#[tokio::test]
async fn large_snapshots_come_in_chunks() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for batch in 0..5 {
        let puts: Vec<String> =
            (0..120).map(|i| format!(r#"{{"op":"put","key":"s/{batch}/{i:03}","value":"v"}}"#)).collect();
        client.post("/v1/txn", format!(r#"{{"then":[{}]}}"#, puts.join(",")).as_bytes()).await;
    }
    let mut stream = Frames::open(server.address, "GET", "/v1/kv?prefix=s/&watch=true", &[]).await;
    // A change behind the snapshot is no part of it.
    let first = stream.frame().await;
    client.put("/v1/kv/s/9/last", b"late").await;
    let mut keys = Vec::new();
    let mut frames = 1;
    let mut frame = first;
    loop {
        assert_eq!(frame["type"], "snapshot");
        keys.extend(frame["items"].as_array().unwrap().iter().map(|i| i["key"].as_str().unwrap().to_owned()));
        if frame["more"] != true {
            break;
        }
        frame = stream.frame().await;
        frames += 1;
    }
    assert!(frames > 1);
    keys.retain(|key| key != "s/9/last");
    let expect: Vec<String> = (0..5).flat_map(|b| (0..120).map(move |i| format!("s/{b}/{i:03}"))).collect();
    assert_eq!(keys, expect);
}

#[tokio::test]
async fn shutdown_sends_bye_and_responds_to_waiters() {
    let server = start(|config| config.shutdown_grace = "5s".parse().unwrap()).await;
    let address = server.address;
    let mut watch = Frames::open(address, "GET", "/v1/kv?watch=true&initial=false", &[]).await;
    let synced = watch.frame().await;
    let mut held = Frames::open(address, "POST", "/v1/locks/door/acquire?hold=true&ttl=30s", &[]).await;
    assert_eq!(held.frame().await["type"], "acquired");
    let mut parked = Client::connect(address).await;
    parked
        .send(&crate::support::client::request("POST", "/v1/locks/door/acquire?ttl=30s&wait=60s", &[], b""))
        .await;
    let mut poll = Client::connect(address).await;
    poll.send(&crate::support::client::request("GET", "/v1/kv/none?wait=60s", &[], b"")).await;
    server.until_parked(2).await;

    let began = Instant::now();
    server.stop().await;
    assert!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
    let frame = loop {
        let frame = watch.frame().await;
        if frame["type"] == "bye" {
            break frame;
        }
    };
    assert_eq!(frame["reason"], "shutdown");
    assert!(frame["revision"].as_u64() >= synced["revision"].as_u64());
    assert!(watch.line().await.is_none());
    let bye = held.next_non_progress().await;
    assert_eq!((&bye["type"], &bye["reason"]), (&"bye".into(), &"shutdown".into()));
    for client in [&mut parked, &mut poll] {
        let answer = client.response(false).await;
        assert_eq!((answer.status, answer.code().as_str()), (503, "shutting_down"));
        assert_eq!(answer.json()["retry"], "other_node");
    }
}

#[tokio::test]
async fn every_resource_type_can_be_watched_by_name() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for family in ["kv", "sessions"].iter().chain(coracle_recipes::RECIPE_NAMES) {
        let mut frames =
            Frames::open(server.address, "GET", &format!("/v1/events?family={family}"), &[]).await;
        assert_eq!(frames.frame().await["type"], "synced", "{family}");
    }
    let unknown = client.get("/v1/events?family=flocks").await;
    assert_eq!((unknown.status, unknown.code().as_str()), (400, "invalid_argument"));
}

#[tokio::test]
async fn a_stream_that_reaches_its_limit_reports_its_revision() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for key in ["color", "other", "other"] {
        client.put(&format!("/v1/kv/{key}"), b"1").await;
    }
    let path = "/v1/kv/color?watch=true&after=0&limit=1";
    let mut frames = Frames::open(server.address, "GET", path, &[]).await;
    assert_eq!(frames.frame().await["revision"], 1);
    let bye = frames.frame().await;
    assert_eq!((&bye["type"], &bye["revision"]), (&"bye".into(), &3.into()));

    client.post("/v1/topics/paint.red/messages", b"1").await;
    client.put("/v1/kv/other", b"2").await;
    let path = "/v1/topics/paint.*/messages?watch=true&from=first&limit=1";
    let mut frames = Frames::open(server.address, "GET", path, &[]).await;
    assert_eq!(frames.frame().await["after"], 4);
    let bye = frames.frame().await;
    assert_eq!((&bye["type"], &bye["after"]), (&"bye".into(), &5.into()));
}

#[tokio::test]
async fn a_stream_that_ends_within_its_snapshot_resumes_from_the_start() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for at in 0..300 {
        client.put(&format!("/v1/kv/many/{at}"), b"1").await;
    }
    let path = "/v1/kv?prefix=many/&watch=true&limit=";
    let mut frames = Frames::open(server.address, "GET", &format!("{path}1"), &[]).await;
    assert_eq!(frames.frame().await["more"], true);
    let bye = frames.frame().await;
    assert_eq!((&bye["type"], &bye["revision"]), (&"bye".into(), &0.into()));

    let mut frames = Frames::open(server.address, "GET", &format!("{path}2"), &[]).await;
    let first = frames.frame().await;
    let second = frames.frame().await;
    let bye = frames.frame().await;
    let items = [first, second].map(|part| part["items"].as_array().map_or(0, Vec::len));
    assert_eq!((items.iter().sum::<usize>(), &bye["revision"]), (300, &300.into()));
}
