//! Tests snapshots in etcd's format through the JSON API.

use std::io::Cursor;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use coracle_etcd_file::SnapshotContents;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use super::{ask, bytes, contents, entry, imports, many, number, saved};

const PATH: &str = "/v3/maintenance/snapshot";

async fn snapshot(http: &HttpClient) -> SnapshotContents {
    let reply = http.post(PATH, "{}").timeout(wait::TIMEOUT).expect(200).await;
    let pieces: Vec<Value> = reply.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let blobs: Vec<_> = pieces.iter().map(|piece| bytes(&piece["result"]["blob"])).collect();
    let file = blobs.concat();
    let remaining = number(&pieces[0]["result"]["remaining_bytes"]);
    assert_eq!(blobs[0].len() + usize::try_from(remaining).unwrap() + 32, file.len());
    coracle_etcd_file::read(&mut Cursor::new(file), b"").unwrap()
}

#[tokio::test]
async fn etcd_snapshot_has_keys_and_leases_but_no_recipes() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[follower].http();
    assert_eq!(snapshot(http).await, SnapshotContents { revision: 1, ..SnapshotContents::default() });
    imports(http.base(), &saved(cluster.folder(), many()), &[], json!({})).await;
    http.put("/v1/kv/k/000", "again").expect(200).await;
    http.put("/v1/kv/short?ttl=1h", "lived").send().await.unwrap();
    let mut expected = contents(http, 0).await;
    let short = expected.keys.last().unwrap().lease;
    expected.leases.retain(|lease| lease.id <= 3);
    expected.leases.push(coracle_etcd_file::Lease { id: short, ttl: 3600 });

    http.post("/v1/locks/deploy/acquire?ttl=1h", "").expect(200).await;
    let deleted = ask(http, "/v3/kv/deleterange", json!({"key": "ay8wMDE="})).await;
    expected.deleted = vec![expected.keys.remove(1).key];
    expected.revision = number(&deleted["header"]["revision"]);
    let found = snapshot(http).await;
    assert_eq!(
        (found.revision, &found.leases, &found.deleted),
        (expected.revision, &expected.leases, &expected.deleted)
    );
    assert!(found.keys == expected.keys);
}

#[tokio::test]
async fn a_key_with_a_deadline_has_a_lease_for_its_remaining_time() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    for path in ["a?expires_in=1h", "b?expires_in=100d", "c"] {
        http.put(&format!("/v1/kv/{path}"), "x").expect(201).await;
    }
    let SnapshotContents { keys, leases, .. } = snapshot(http).await;
    let hours = |lease| leases.iter().find(|it| it.id == lease).map(|it| (it.ttl + 1800) / 3600);
    assert_eq!(keys.iter().map(|key| hours(key.lease)).collect::<Vec<_>>(), [Some(1), Some(2400), None]);
}

#[tokio::test]
async fn etcd_snapshot_is_consistent_under_writes() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let keys = (0..6000).map(|n| entry(&format!("k/{n:04}"), b"", 0)).collect();
    let file = saved(cluster.folder(), SnapshotContents { revision: 2, keys, ..SnapshotContents::default() });
    imports(http.base(), &file, &[], json!({})).await;
    let is_done = AtomicBool::new(false);
    let write = async {
        for id in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            ask(http, "/v3/lease/grant", json!({"ID": id, "TTL": 3600})).await;
            // The keys "a" and "z" are the first and the last that the snapshot reads.
            let puts = ["YQ==", "eg=="].map(|key| json!({"request_put": {"key": key, "lease": id}}));
            ask(http, "/v3/kv/txn", json!({"success": puts})).await;
            ask(http, "/v3/lease/revoke", json!({"ID": id})).await;
        }
    };
    let poll = async {
        let mut with_a_lease = 0;
        for round in 0.. {
            let found = snapshot(http).await;
            let request =
                json!({"key": "AA==", "range_end": "AA==", "revision": found.revision, "count_only": true});
            assert_eq!(
                number(&ask(http, "/v3/kv/range", request).await["count"]),
                i64::try_from(found.keys.len()).unwrap()
            );
            let leased: Vec<_> = found.keys.iter().filter(|entry| entry.lease != 0).collect();
            if let [first, last] = leased[..] {
                assert_eq!((first.mod_revision, last.mod_revision), (found.revision, found.revision));
                assert!(found.leases.iter().any(|lease| lease.id == first.lease && lease.ttl == 3600));
                with_a_lease += 1;
            } else {
                assert_eq!((leased.len(), found.deleted.len() % 2), (0, 0));
            }
            assert!(round < 200, "no snapshot contained a lease");
            if with_a_lease == 3 {
                break;
            }
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(write, poll);
}

#[tokio::test]
async fn concurrent_etcd_snapshots_are_limited() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // More data than the socket buffers hold.
    for number in 0..12 {
        node.http()
            .put(&format!("/v1/kv/{number}"), vec![0; 1 << 20])
            .timeout(wait::TIMEOUT)
            .send()
            .await
            .unwrap();
    }
    let begin = || async {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(4096)?;
        let mut stream = socket.connect(node.address().parse()?).await?;
        let request = format!("POST {PATH} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n{{}}");
        stream.write_all(request.as_bytes()).await?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await?;
        ensure!(status.ends_with(b"200"), "{}", String::from_utf8_lossy(&status));
        Ok(stream)
    };
    let mut stalled = futures::future::try_join_all((0..4).map(|_| begin())).await.unwrap();
    let refused = node.http().post(PATH, "{}").timeout(wait::TIMEOUT).send().await.unwrap();
    assert!(refused.status >= 400, "{}", refused.status);
    stalled.pop();
    wait::until("a slot is free", begin).await;
}
