//! Tests the cluster that a restore creates, and the inputs that a restore rejects.

use std::fs;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use serde_json::{Value, json};

use super::{founders, lose, refusal, restore, result, save, text};

async fn items(node: &Node, path: &str) -> Vec<Value> {
    node.http().get(path).expect(200).await.json()["items"].as_array().unwrap().clone()
}

/// Gives the queue `recent` a dead letter and a delivery, which the test can rely on at any date.
async fn add_recent_messages(node: &Node) {
    node.http().put("/v1/queues/recent", r#"{"visibility":"12h"}"#).expect(201).await;
    node.http().post("/v1/queues/recent/messages", "dead").expect(201).await;
    let delivery = node.http().post("/v1/queues/recent/receive", "").expect(200).await.json();
    let receipt = delivery["items"][0]["receipt"].as_str().unwrap();
    node.http().post(&format!("/v1/queues/recent/nack?receipt={receipt}&fatal=true"), "").expect(200).await;

    node.http().post("/v1/queues/recent/messages", "in flight").expect(201).await;
    node.http().post("/v1/queues/recent/receive", "").expect(200).await;
}

/// The state is that of `every-family.sh`, as the first release stored it.
#[tokio::test(flavor = "multi_thread")]
async fn restore_keeps_data_and_releases_claims() {
    const SAME: [&str; 8] = [
        "/v1/counters",
        "/v1/fences",
        "/v1/latches",
        "/v1/rates",
        "/v1/schedules",
        "/v1/topics",
        "/v1/topics/orders.%3E/messages?from=first",
        "/v1/topics/settings/messages?from=first",
    ];
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    crate::storage::formats::unpack(include_bytes!("../../fixtures/format-1/stopped.lz4"), node.data());
    node.restart().await;
    add_recent_messages(node).await;
    node.http().post("/v1/settings", r#"{"history_count":777}"#).expect(200).await;
    node.http().post("/v1/rates/mail/take?rate=1/24h", "").expect(200).await;
    node.http().put("/v1/schedules/launch", r#"{"at":"2200-01-01T00:00:00Z"}"#).expect(201).await;
    let read = async |node: &Node| {
        let mut all = Vec::new();
        for path in SAME {
            all.push(items(node, path).await);
        }
        let mut keys = items(node, "/v1/kv?prefix=&limit=1000").await;
        keys.retain(|key| key["key"] != "app/ann");
        let mut messages = Vec::new();
        for queue in ["mail", "jobs", "gather", "recent", "recent.dead"] {
            messages.extend(items(node, &format!("/v1/queues/{queue}/messages")).await);
        }
        all.extend([keys, messages.iter().map(|it| json!([it["id"], it["value"]])).collect()]);
        (all, messages)
    };
    let (before, messages) = read(node).await;
    assert!(before.iter().all(|items| !items.is_empty()));
    assert!(messages.iter().any(|message| message["state"] == "in_flight"));
    assert!(messages.iter().any(|message| message["value"] == "dead"));
    let file = save(node, "all.snapshot");
    lose(node);

    let (made, output) = result(&restore(&file, node, &[]));
    assert_eq!((&made["sessions_ended"], &made["keys_deleted"]), (&json!(3), &json!(1)));
    assert!(output.contains("locks 24h"), "{output}");
    assert!(output.contains("2 counter(s)"), "{output}");
    let mut epoch = None;
    for start in ["first", "second"] {
        node.restart().await;
        let (after, messages) = read(node).await;
        assert_eq!(after, before, "{start} start");
        assert!(
            messages.iter().all(|it| it["state"] != "in_flight" && it["deliveries"] == 0),
            "{messages:?}"
        );
        let status = node.status().await.unwrap();
        assert_eq!(status["settings"]["history_count"], 777);
        assert!(status["epoch"].as_u64() >= made["epoch"].as_u64(), "{status} {made}");
        assert_eq!(epoch.get_or_insert(status["epoch"].clone()), &status["epoch"], "{start} start");
        node.http().get("/v1/kv/app/ann").expect(404).await;
        for nobody in ["/v1/sessions", "/v1/elections", "/v1/groups"] {
            assert_eq!(items(node, nobody).await, [] as [Value; 0], "{nobody}");
        }
        let deploy = node.http().get("/v1/locks/deploy").expect(200).await.json();
        assert_eq!((&deploy["holders"], &deploy["waiters"]), (&json!([]), &json!([])));
        assert_eq!(deploy["config"]["lock_delay"], "5s");
        assert_eq!(node.http().get("/v1/semaphores/gpu").expect(200).await.number("free"), 3);
        let instances = items(node, "/v1/services/web/instances").await;
        assert_eq!(instances.iter().map(|it| &it["id"]).collect::<Vec<_>>(), ["b"]);
        let audit = &items(node, "/v1/topics/orders.%3E/subscriptions").await[0];
        assert_eq!((&audit["in_flight"], &audit["returned"]), (&json!(0), &json!(2)));
        node.kill9();
    }
    assert!(file.exists());
}

/// Regression test: the image listens on `0.0.0.0`, which was kept as the member's address, so joining nodes found no
/// leader.
#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_the_restoring_process_is_not_kept() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let file = save(node, "one.snapshot");
    lose(node);
    let settings = file.with_extension("toml");
    fs::write(&settings, r#"peer_listen = "0.0.0.0:1""#).unwrap();
    result(&restore(&file, node, &["--config", text(&settings)]));
    node.restart().await;
    wait::until("it is known where it listens", || async {
        let members = node.http().get("/v1/members").send().await?.text();
        anyhow::ensure!(members.contains(&node.peer_address()), "{members}");
        Ok(())
    })
    .await;
}

/// Regression test: a one-year lease was reported as the time for which locks are in doubt, and its keys were deleted
/// silently.
#[tokio::test(flavor = "multi_thread")]
async fn restore_reports_deleted_keys_and_longest_ttls() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    http.post("/v3/lease/grant", r#"{"ID":7,"TTL":31536000}"#).expect(200).await;
    http.post("/v3/lease/grant", r#"{"ID":8,"TTL":9000000000}"#).expect(200).await;
    for key in ["YQ==", "Yg=="] {
        http.post("/v3/kv/put", json!({"key": key, "lease": 7}).to_string()).expect(200).await;
    }
    let session =
        http.post("/v1/sessions", r#"{"ttl":"2h","on_expire":"release"}"#).expect(201).await.string("id");
    http.put(&format!("/v1/kv/released?session={session}"), "x").expect(201).await;
    http.put("/v1/kv/own?ttl=3h", "x").expect(201).await;
    http.post("/v1/locks/deploy/acquire?ttl=1h", "").expect(200).await;
    let file = save(&cluster.nodes[0], "leases.snapshot");
    let (made, output) = result(&restore(&file, &Node::new("new", cluster.folder()), &[]));
    assert_eq!((&made["sessions_ended"], &made["keys_deleted"]), (&json!(4), &json!(2)));
    assert!(output.contains("2 key(s) were deleted"), "{output}");
    assert!(output.contains("TTLs: kv 8760h, locks 1h\n"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_restored_members_keep_their_command_lines() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[0].http().put("/v1/kv/kept", "yes").expect(201).await;
    let file = save(&cluster.nodes[1], "three.snapshot");
    let old = cluster.nodes[0].status().await.unwrap();
    let list = founders(&cluster.nodes);
    cluster.nodes.iter_mut().for_each(lose);

    let output = refusal(&restore(&file, &cluster.nodes[0], &["--initial-cluster", &list]));
    let epoch = output.trim().rsplit_once("--epoch ").unwrap().1;
    for node in &mut cluster.nodes[..2] {
        result(&restore(&file, node, &["--initial-cluster", &list, "--epoch", epoch]));
        node.start();
    }
    cluster.ready().await;
    cluster.nodes[0].http().put("/v1/kv/new", "yes").expect(201).await;

    // Who was forgotten, or began with other rows, is no member.
    let third = &mut cluster.nodes[2];
    third.start();
    wait::until("it waits", async || third.log_since_start().contains("the cluster exists")).await;
    third.kill9();
    let later = (epoch.parse::<u64>().unwrap() + 1).to_string();
    fs::remove_dir_all(third.data()).unwrap();
    result(&restore(&file, third, &["--initial-cluster", &list, "--epoch", &later]));
    third.start();
    wait::until("it says why it is alone", || async {
        anyhow::ensure!(
            third.log_since_start().contains("from a different file, or with a different --epoch"),
            "{}",
            third.log_since_start()
        );
        Ok(())
    })
    .await;
    lose(third);

    result(&restore(&file, third, &["--initial-cluster", &list, "--epoch", epoch]));
    third.restart().await;
    cluster.converged().await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let other = (leader + 1) % 3;
    wait::until("two of them go on", || async {
        anyhow::ensure!(cluster.nodes[other].http().get("/v1/kv/kept").send().await?.text() == "yes");
        Ok(())
    })
    .await;
    cluster.nodes[leader].restart().await;
    let new = cluster.nodes[leader].status().await.unwrap();
    assert_ne!(new["cluster_id"], old["cluster_id"]);
    assert!(new["epoch"].as_u64().unwrap() >= epoch.parse().unwrap(), "{new}");
    cluster.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_snapshot_or_nonempty_directory_changes_nothing() {
    let cluster = Cluster::start(1).await;
    let running = &cluster.nodes[0];
    let new = Node::new("new", cluster.folder());
    running.http().put("/v1/kv/a", "b").expect(201).await;
    let file = save(running, "good.snapshot");
    assert!(refusal(&restore(&file, running, &[])).contains("not empty"));
    running.http().get("/v1/kv/a").expect(200).await;

    let good = fs::read(&file).unwrap();
    let bad = file.with_extension("bad");
    let mut flipped = good.clone();
    flipped[good.len() - 100] ^= 1;
    for bytes in
        [&good[..good.len() - 1], &good[..good.len() / 2], &flipped, b"{\"code\":\"no_leader\"}", b""]
    {
        fs::write(&bad, bytes).unwrap();
        let output = refusal(&restore(&bad, &new, &[]));
        assert!(output.contains("good.bad"), "{output}");
        assert!(!new.data().exists());
    }
    for (more, cause) in [
        (&["--epoch", "1"][..], "more than an hour"),
        (&["--advance-counter", "ids=9007199254740992"], "cannot be advanced"),
    ] {
        let output = refusal(&restore(&file, &new, more));
        assert!(output.contains(cause), "{output}");
        assert_eq!(fs::read_dir(new.data()).map_or(0, Iterator::count), 0);
    }
    assert_eq!(restore(&file, &new, &["--advance-counter", "ids=-5"]).status.code(), Some(2));
    // Three that were restored with the settings of members that join each granted the same lock.
    let settings = file.with_extension("toml");
    fs::write(&settings, format!("join = {:?}", running.url())).unwrap();
    assert!(refusal(&restore(&file, &new, &["--config", text(&settings)])).contains("--alone"));
    result(&restore(&file, &new, &["--config", text(&settings), "--alone"]));
}
