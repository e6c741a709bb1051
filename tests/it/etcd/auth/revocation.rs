//! Tests that revoking a permission ends exactly the watches, streams and waits that needed it.

use coracle_test_support::wait::TIMEOUT;
use coracle_tests::http::{FrameReader, HttpClient};
use reqwest::Method;
use serde_json::{Value, json};

use super::super::{b64, has_keys, put, v3, watch};
use super::{BAD_TOKEN, DENIED, NO_NAME, Node, PLANTED, frame, token, under};

fn create(name: &str, id: i64) -> Value {
    let mut create = under(name);
    create["watch_id"] = id.into();
    create["prev_kv"] = true.into();
    json!({"create_request": create})
}

async fn ends_with(frames: &mut FrameReader, code: u64, message: &str) {
    let error = &frame(frames).await["error"];
    assert_eq!((&error["code"], &error["message"]), (&json!(code), &json!(message)));
    assert_eq!(frames.next_within(TIMEOUT).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_rule_ends_affected_watches_and_revoked_token_ends_all() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["read kv/a/*", "read kv/b/*"]})).await;
    let mut frames = watch(&team, &[create("a", 1), create("out", 2), create("b", 3)]).await;
    assert!(frame(&mut frames).await["result"]["cancel_reason"].as_str().unwrap().ends_with(DENIED));
    assert_eq!(frame(&mut frames).await["result"]["watch_id"], "3");

    node.set_role("team", json!({"allow": ["read kv/b/*"]})).await;
    put(&node.admin, "a/1", PLANTED, 0).await;
    let ended = &frame(&mut frames).await["result"];
    assert_eq!((&ended["watch_id"], &ended["canceled"]), (&json!("1"), &json!(true)));
    assert_eq!(ended["cancel_reason"], format!("rpc error: code = PermissionDenied desc = {DENIED}"));
    put(&node.admin, "b/1", "seen", 0).await;
    assert_eq!(frame(&mut frames).await["result"]["events"][0]["kv"]["value"], b64("seen"));

    // An idle watch is canceled too.
    node.set_role("team", json!({"allow": []})).await;
    assert_eq!(frame(&mut frames).await["result"]["canceled"], true);
    node.admin.delete("/v1/auth/tokens/team").expect(200).await;
    ends_with(&mut frames, 14, BAD_TOKEN).await;
    node.audits(&["token:team", "/v3/watch", "permission_denied", "read kv/a/*"]).await;
    node.audits(&["token:team", "/v3/watch", "unauthenticated"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_token_expires() {
    let node = Node::closed().await;
    node.set_role("team", json!({"allow": ["read kv/a/*"]})).await;
    // On a busy machine, a short-lived token may expire before its watch starts.
    for seconds in [1, 5, 25] {
        let name = format!("short{seconds}");
        let made = json!({"roles": ["team"], "token": token(&name), "ttl": format!("{seconds}s")});
        node.admin.put(&format!("/v1/auth/tokens/{name}"), made.to_string()).expect(201).await;
        let body = create("a", 1).to_string();
        let mut frames = node.by(&name).stream_with_body(Method::POST, "/v3/watch", body).await.unwrap();
        if frames.status == 200 && frame(&mut frames).await["result"]["watch_id"] == "1" {
            return ends_with(&mut frames, 14, BAD_TOKEN).await;
        }
    }
    panic!("no watch started before its token expired");
}

/// Starts a watch, an observer, a lock wait and a v2 stream, all on `a`, and checks that `end` terminates them.
async fn all_end(
    node: &Node,
    http: &HttpClient,
    end: impl Future<Output = ()>,
    (code, message): (u64, &str),
) {
    put(&node.admin, "a/0", "holds", 0).await;
    let mut watching = watch(http, &[create("a/w", 1)]).await;
    let name = json!({"name": b64("a")}).to_string();
    let mut observing =
        http.stream_with_body(Method::POST, "/v3/election/observe", name.clone()).await.unwrap();
    frame(&mut observing).await;
    let mut v2 = http.watch("/v2/keys/a?wait=true&stream=true").await;
    let locking = tokio::spawn(http.post("/v3/lock/lock", name).timeout(TIMEOUT).send());
    has_keys(&node.admin, "a/", "a0", 2).await;
    end.await;
    assert!(frame(&mut watching).await.to_string().contains(message));
    ends_with(&mut observing, code, message).await;
    assert_eq!(v2.next_within(TIMEOUT).await, None);
    let error_text = locking.await.unwrap().unwrap().string("message");
    assert_eq!(error_text, if message == DENIED { DENIED } else { NO_NAME });
    // The waiter has left the wait queue.
    has_keys(&node.admin, "a/", "a0", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_and_streams_end_with_their_rule() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["read,write kv/a/*", "read v2/a/*"]})).await;
    all_end(&node, &team, node.set_role("team", json!({"allow": []})), (7, DENIED)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn enabling_authentication_ends_only_anonymous_streams() {
    let node = Node::open().await;
    let team = node.add("team", json!({"allow": ["read kv/b/*"]})).await;
    let mut frames = watch(&team, &[create("b", 1), create("c", 2)]).await;
    frame(&mut frames).await;
    all_end(&node, node.nobody(), node.close(), (14, BAD_TOKEN)).await;
    let ended = &frame(&mut frames).await["result"];
    assert_eq!((&ended["watch_id"], &ended["canceled"]), (&json!("2"), &json!(true)));
    v3(&node.admin, "kv/put", json!({"key": b64("b/1")})).await;
    assert_eq!(frame(&mut frames).await["result"]["events"][0]["kv"]["key"], b64("b/1"));
}
