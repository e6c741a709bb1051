//! Tests of etcd's v2 API on one node: etcd's responses, the requests that its clients send, and extensions.

mod recorded;

use coracle_test_support::wait::{self, TIMEOUT};
use serde_json::{Value, json};

use crate::support::client::{Client, Frames, RawResponse, request};
use crate::support::server::{TestServer, start};

const FORM: &[(&str, &str)] = &[("content-type", "application/x-www-form-urlencoded; charset=UTF-8")];

async fn begin() -> (TestServer, Client) {
    let server = start(|config| config.request_timeout = "1m".parse().unwrap()).await;
    let client = Client::connect(server.address).await;
    (server, client)
}

fn index(answer: &RawResponse) -> u64 {
    answer.header("x-etcd-index").unwrap().parse().unwrap()
}

async fn until_waiting(client: &mut Client, count: u64) {
    let there = async {
        wait::until_mut(&format!("{count} watchers wait"), async || {
            client.get("/v2/stats/store").await.json()["watchers"] == count
        })
        .await;
    };
    tokio::time::timeout(TIMEOUT, there).await.unwrap_or_else(|_| panic!("{count} shall wait"));
}

/// Sets the given number of keys in a directory, over several connections.
async fn fill(server: &TestServer, directory: &str, count: usize) {
    let some = |first| async move {
        let mut client = Client::connect(server.address).await;
        for number in (first..count).step_by(20) {
            assert_eq!(client.put(&format!("/v2/keys/{directory}/{number:04}"), b"").await.status, 201);
        }
    };
    futures::future::join_all((0..20).map(some)).await;
}

#[tokio::test]
async fn chunked_forms_and_requests_pipelined_behind_a_wait_are_served() {
    let (server, mut client) = begin().await;
    client
        .send(
            &[request("GET", "/v2/keys/k?wait=true", &[], b""), request("GET", "/v2/keys/k?", &[], b"")]
                .concat(),
        )
        .await;
    let head = client.head().await.unwrap();
    for name in ["x-etcd-cluster-id", "x-etcd-index", "x-raft-index", "x-raft-term"] {
        assert!(head.header(name).is_some(), "{name}");
    }

    let mut other = Client::connect(server.address).await;
    let put = "PUT /v2/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\n\
               Transfer-Encoding: chunked\r\n\r\n9\r\nvalue=a%2\r\n2\r\n0b\r\n0\r\n\r\n";
    other.send(put.as_bytes()).await;
    assert_eq!(other.response(false).await.status, 201);
    let notified = client.read_body(head, false).await.json();
    let read = client.response(false).await.json();
    assert_eq!((&notified["action"], &notified["node"]["value"]), (&json!("set"), &json!("a b")));
    assert_eq!((&read["action"], &read["node"]), (&json!("get"), &notified["node"]));
}

#[tokio::test]
async fn input_that_etcd_misreads_is_parsed_or_rejected() {
    let (_running, mut client) = begin().await;
    let set = client.call("PUT", "/v2/keys//a/./b/../k", FORM, b"value=1;2").await.json();
    assert_eq!((&set["node"]["key"], &set["node"]["value"]), (&json!("/a/k"), &json!("1;2")));
    assert_eq!(client.call("DELETE", "/v2/keys/a/k", FORM, b"prevValue=other").await.status, 412);

    let long = format!("value={}", "x".repeat(1024 * 1024 + 1));
    for (answer, code, cause) in [
        (client.put("/v2/keys/a/k", b"no form").await, 210, "application/x-www-form-urlencoded"),
        (client.put("/v2/keys/%ff", b"").await, 209, "UTF-8"),
        (client.get(&format!("/v2/keys{}", "/a".repeat(129))).await, 209, "key_depth max=128"),
        (client.get(&format!("/v2/keys/{}", "a".repeat(4096))).await, 209, "key_bytes max=4096"),
        (client.call("PUT", "/v2/keys/a/k", FORM, long.as_bytes()).await, 209, "value_bytes"),
    ] {
        let error = answer.json();
        assert_eq!((answer.status, &error["errorCode"]), (400, &json!(code)), "{error}");
        assert!(error["cause"].as_str().unwrap().contains(cause), "{error}");
    }
    assert_eq!(client.get("/v2/keys/a/k").await.json()["node"], set["node"]);

    // The longest value, at three bytes for each of its own.
    let escaped = format!("value={}", "%20".repeat(1024 * 1024));
    assert_eq!(
        client.call("PUT", "/v2/keys/a/k?noValueOnSuccess=true", FORM, escaped.as_bytes()).await.status,
        200
    );
    let never = client.put(&format!("/v2/keys/a/k?ttl={}", u64::MAX), b"").await.json();
    assert!(never["node"]["expiration"].as_str().unwrap().starts_with("9999-"));
}

#[tokio::test]
async fn a_wait_outlasts_event_retention_and_compaction() {
    let (server, mut client) = begin().await;
    let first = index(&client.put("/v2/keys/k", b"").await);
    let mut quiet = Frames::open(server.address, "GET", "/v2/keys/k?wait=true", &[]).await;
    fill(&server, "many", 1_100).await;
    assert_eq!(client.post("/v1/maintenance/compact?keep=0", b"").await.status, 200);

    let late = client.get(&format!("/v2/keys/k?wait=true&waitIndex={first}")).await;
    let cause = format!("the requested history has been cleared [{}/{first}]", first + 101);
    assert_eq!((late.status, index(&late)), (400, first + 1_100));
    assert_eq!((&late.json()["errorCode"], &late.json()["cause"]), (&json!(401), &json!(cause)));
    client.put("/v2/keys/k?value=now", b"").await;
    assert_eq!(quiet.frame().await["node"]["value"], "now");

    let listed = client.get("/v2/keys/many").await.json();
    let keys: Vec<&Value> =
        listed["node"]["nodes"].as_array().unwrap().iter().map(|node| &node["key"]).collect();
    assert!(keys.iter().copied().eq(&(0..1_100).map(|n| json!(format!("/many/{n:04}"))).collect::<Vec<_>>()));
}

#[tokio::test]
async fn a_stream_replays_history_then_follows_until_shutdown() {
    let (server, mut client) = begin().await;
    let first = index(&client.put("/v2/keys/d/a", b"").await);
    client.put("/v2/keys/d/_hidden", b"").await;
    client.put("/v2/keys/d/b", b"").await;
    let path = format!("/v2/keys/d?wait=true&recursive=true&stream=true&waitIndex={first}");
    let mut stream = Frames::open(server.address, "GET", &path, &[]).await;
    fill(&server, "d", 200).await;
    for index in [first].into_iter().chain(first + 2..first + 203) {
        assert_eq!(stream.frame().await["node"]["modifiedIndex"], index);
    }
    let ((), last) = tokio::join!(server.stop(), stream.line());
    assert_eq!(last, None);
}

#[tokio::test]
async fn calls_are_counted_and_changes_appear_in_the_event_stream() {
    let (server, mut client) = begin().await;
    let mut events = Frames::open(server.address, "GET", "/v1/events?family=v2&prefix=/d", &[]).await;
    assert_eq!(events.frame().await["type"], "synced");
    for path in ["other", "d/k?value=1", "d/k?prevValue=2", "d/k?prevValue=1", "d/k?prevExist=false"] {
        client.put(&format!("/v2/keys/{path}"), b"").await;
    }
    client.get("/v2/keys/none").await;
    for op in ["set", "compareAndSwap"] {
        let notified = events.next_non_progress().await["events"].clone();
        assert_eq!(
            (notified.as_array().unwrap().len(), &notified[0]["op"], &notified[0]["name"]),
            (1, &json!(op), &json!("/d/k"))
        );
    }

    let waiter = Frames::open(server.address, "GET", "/v2/keys/k?wait=true", &[]).await;
    let counted = client.get("/v2/stats/store").await.json();
    let counted = counted.as_object().unwrap().iter().filter(|(_, count)| **count != 0);
    assert_eq!(
        counted.map(|(name, count)| (name.clone(), count.clone())).collect::<Value>(),
        json!({"setsSuccess": 2, "compareAndSwapSuccess": 1, "compareAndSwapFail": 1, "createFail": 1, "getsFail": 1, "watchers": 1})
    );
    drop(waiter);
    until_waiting(&mut client, 0).await;
}
