//! Tests every etcd method with each kind of caller, for keys inside and outside the caller's rules.

use coracle_test_support::wait::TIMEOUT;
use coracle_tests::http::HttpClient;
use reqwest::Method;
use serde_json::{Value, json};

use super::super::{b64, framed, put, v3};
use super::{BAD_TOKEN, DENIED, NO_NAME, Node, PLANTED, is_planted, token, under};

const CALLERS: [&str; 8] = ["nobody", "unknown", "idle", "reader", "blind", "writer", "operator", "admin"];
/// Key locations: allowed by the rules, not allowed, not allowed and empty, and partly allowed.
const PLACES: [&str; 4] = ["in/k", "out/k", "out/none", "half"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Needs {
    Nothing,
    Name,
    Read,
    Write,
    Both,
    Cluster,
    Admin,
}

/// Returns each method's gRPC path, its JSON path, and whether it has a single response.
fn methods() -> Vec<(&'static str, &'static str, bool)> {
    let source = include_str!("../../../../server/etcd/src/methods.rs");
    let rows = source.split_once("\nmethods! {\n").unwrap().1.lines().take_while(|line| *line != "}");
    let row = |line: &'static str| {
        let parts: Vec<_> = line.split('"').collect();
        (parts[1], parts[3], parts[4].starts_with(" unary"))
    };
    rows.map(row).collect()
}

/// Returns the permission that a method needs, and a request for `place`. A new method fails here until it is covered.
fn case(method: &str, place: &str, line: &str) -> (Needs, Value) {
    let key = b64(&format!("{place}/a"));
    let leader = json!({"leader": {"name": b64(place), "key": key, "rev": 1}});
    match method.rsplit('/').next().unwrap() {
        "Check" | "Authenticate" | "AuthStatus" | "MemberList" => (Needs::Nothing, json!({})),
        "Status" | "Alarm" | "LeaseLeases" => (Needs::Name, json!({})),
        "LeaseGrant" => (Needs::Name, json!({"TTL": 600})),
        "LeaseRevoke" | "LeaseKeepAlive" | "LeaseTimeToLive" => (Needs::Name, json!({"ID": 78})),
        "Range" | "RangeStream" => (Needs::Read, under(place)),
        "Txn" => (Needs::Read, json!({"failure": [{"request_range": under(place)}]})),
        "Watch" => (Needs::Read, json!({"create_request": under(place)})),
        "Leader" | "Observe" => (Needs::Read, json!({"name": b64(place)})),
        "Put" | "Unlock" => (Needs::Write, json!({"key": key})),
        "DeleteRange" => (Needs::Both, under(place)),
        "Lock" | "Campaign" => (Needs::Both, json!({"name": b64(line)})),
        "Proclaim" | "Resign" => (Needs::Both, leader),
        "Hash" | "HashKV" => (Needs::Cluster, json!({})),
        "Compact"
        | "MemberAdd"
        | "MemberRemove"
        | "MemberPromote"
        | "MemberUpdate"
        | "Defragment"
        | "Snapshot"
        | "MoveLeader"
        | "Downgrade"
        | "leap"
        | "AuthEnable"
        | "AuthDisable"
        | "UserList"
        | "UserAdd"
        | "UserGet"
        | "UserDelete"
        | "UserChangePassword"
        | "UserGrantRole"
        | "UserRevokeRole"
        | "RoleList"
        | "RoleAdd"
        | "RoleGet"
        | "RoleDelete"
        | "RoleGrantPermission"
        | "RoleRevokePermission" => (Needs::Admin, json!({})),
        other => panic!("{other} is not in the matrix"),
    }
}

fn refusal(who: &str, needs: Needs, place: &str) -> Option<&'static str> {
    let allowed = match needs {
        Needs::Nothing => return None,
        _ if who == "nobody" => return Some(NO_NAME),
        _ if who == "unknown" => return Some(BAD_TOKEN),
        _ if who == "admin" => true,
        Needs::Name => true,
        Needs::Cluster => who == "operator",
        _ if place != PLACES[0] => false,
        Needs::Read => ["reader", "writer"].contains(&who),
        Needs::Write => ["blind", "writer"].contains(&who),
        Needs::Both => who == "writer",
        Needs::Admin => false,
    };
    (!allowed).then_some(DENIED)
}

async fn with_callers() -> Node {
    let node = Node::closed().await;
    let rules = |verbs: &str| json!({"allow": [format!("{verbs} kv/in/*"), format!("{verbs} kv/half/b*"), format!("{verbs} v2/in/*")]});
    node.add("idle", json!({"allow": ["admin locks/*"]})).await;
    node.add("reader", rules("read")).await;
    node.add("blind", json!({"allow": ["write kv/in/*", "write kv/half/b*"]})).await;
    node.add("writer", rules("read,write")).await;
    node.add("operator", json!({"allow": ["read cluster"]})).await;
    v3(&node.admin, "lease/grant", json!({"ID": 77, "TTL": 600})).await;
    for key in ["out/k/a", "half/a", &format!("out/k/{PLANTED}!")] {
        put(&node.admin, key, PLANTED, 77).await;
    }
    node
}

fn callers(node: &Node) -> [(&'static str, HttpClient); 8] {
    CALLERS.map(|who| (who, if who == "nobody" { node.nobody().clone() } else { node.by(who) }))
}

/// Returns the response body, or the first frame of a stream.
async fn said(http: &HttpClient, path: &str, body: &Value, is_once: bool) -> String {
    if !is_once {
        let mut frames = http.stream_with_body(Method::POST, path, body.to_string()).await.unwrap();
        if frames.status == 200 {
            return frames.line_within(TIMEOUT).await.unwrap();
        }
    }
    http.post(path, body.to_string()).send().await.unwrap().text()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_json_method_enforces_its_permission() {
    let node = with_callers().await;
    let callers = callers(&node);
    let mut methods = methods();
    assert!(methods.len() > 50);
    // This method runs last, because the administrator's call disables authentication.
    methods.sort_by_key(|(_, path, _)| *path == "/v3/auth/disable");
    for (grpc, path, is_once) in methods.into_iter().filter(|(_, path, _)| !path.is_empty()) {
        let method = if grpc.is_empty() { path } else { grpc };
        put(&node.admin, "in/k/a", "open", 0).await;
        for (who, http) in &callers {
            let is_for_keys = matches!(case(method, "", "").0, Needs::Read | Needs::Write | Needs::Both);
            let mut answers = Vec::new();
            for place in &PLACES[..if is_for_keys && *who != "admin" { 4 } else { 1 }] {
                let line =
                    if *place == PLACES[0] { format!("in{method}/{who}") } else { (*place).to_owned() };
                let (needs, body) = case(method, place, &line);
                let output = said(http, path, &body, is_once).await;
                let refused = [NO_NAME, BAD_TOKEN, DENIED].into_iter().find(|it| output.contains(it));
                // A request with an empty user name gets the same error text.
                let refused = refused.filter(|_| (path, *who) != ("/v3/auth/user/add", "admin"));
                assert_eq!(refused, refusal(who, needs, place), "{method} by {who} at {place}: {output}");
                assert!(*who == "admin" || !is_planted(&output), "{method} by {who} at {place}: {output}");
                if ["nobody", "unknown"].contains(who) {
                    assert!(!output.contains("\"revision\""), "{method}: {output}");
                    assert!(!output.contains("peerURLs"), "{method}: {output}");
                }
                answers.push(output);
            }
            assert_eq!(answers.get(1), answers.get(2), "{method} by {who}");
        }
    }
    assert!(is_planted(&v3(node.nobody(), "kv/range", under("out/k")).await.to_string()));
    node.audits(&["token:reader", "/v3/kv/put", "permission_denied", "write kv/in/k/a"]).await;
    node.audits(&["token:admin", "/v3/maintenance/snapshot", "done"]).await;
    node.audits(&["token:admin", "/v3/auth/disable", "done"]).await;
    node.has_kept_its_secrets().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_enforces_the_same_permissions() {
    let node = with_callers().await;
    let http = HttpClient::with(node.nobody().base(), reqwest::ClientBuilder::http2_prior_knowledge);
    let field = |tag: u8, text: &str| [&[tag, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    for (method, ..) in methods().into_iter().filter(|(method, ..)| !method.is_empty()) {
        let needs = case(method, "", "").0;
        let is_range = method.contains("/Range");
        for (who, metadata) in CALLERS.into_iter().zip(["token", "authorization"].into_iter().cycle()) {
            for place in &PLACES[..if is_range { 4 } else { 1 }] {
                let expected = refusal(who, needs, place);
                let is_at_the_gate =
                    matches!(needs, Needs::Cluster | Needs::Admin) || expected != Some(DENIED);
                if !(is_range || needs == Needs::Nothing || (expected.is_some() && is_at_the_gate)) {
                    continue;
                }
                let range = [field(0x0a, &format!("{place}/")), field(0x12, &format!("{place}0"))].concat();
                let call = http.post(method, framed(if is_range { &range } else { &[] }));
                let call = if who == "nobody" { call } else { call.header(metadata, &token(who)) };
                let reply = call.header("content-type", "application/grpc").expect(200).await;
                let output =
                    reply.header("grpc-message").replace("%20", " ") + &String::from_utf8_lossy(&reply.body);
                let refused = [NO_NAME, BAD_TOKEN, DENIED].into_iter().find(|it| output.contains(it));
                assert_eq!(refused, expected, "{method} by {who} at {place}: {output}");
                let sees = who == "admin" && is_range && ["out/k", "half"].contains(place);
                assert_eq!(is_planted(&output), sees, "{method} by {who} at {place}: {output}");
            }
        }
    }
    node.has_kept_its_secrets().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v2_enforces_the_same_permissions() {
    let node = with_callers().await;
    let callers = callers(&node);
    for (verb, query) in [
        ("GET", ""),
        ("HEAD", ""),
        ("GET", "?recursive=true&quorum=true"),
        ("GET", "?wait=true&recursive=true&waitIndex=1"),
        ("PUT", "/a?value=1"),
        ("POST", "?value=1"),
        ("DELETE", "?recursive=true"),
    ] {
        node.admin.put("/v2/keys/in/k/a?value=open", "").send().await.unwrap();
        node.admin.put(&format!("/v2/keys/out/k/{PLANTED}?value={PLANTED}"), "").send().await.unwrap();
        let verb = Method::from_bytes(verb.as_bytes()).unwrap();
        let callers = &callers[..7];
        for (who, http) in callers {
            let mut rejections = Vec::new();
            for place in ["in/k", "out/k", "out/none", "inner", "in/../out/k", ""] {
                let reply =
                    http.call(verb.clone(), &format!("/v2/keys/{place}{query}")).send().await.unwrap();
                if place == "in/k" && (*who == "writer" || (*who == "reader" && verb.is_safe())) {
                    assert!(reply.status < 300, "{reply:?}");
                    assert!(!is_planted(&reply.text()), "{reply:?}");
                } else {
                    assert_eq!(reply.status, 401, "by {who}: {reply:?}");
                    rejections.push(reply.text());
                }
            }
            rejections.dedup();
            assert_eq!(rejections.len(), 1);
            assert!(verb == Method::HEAD || rejections[0].contains("\"errorCode\":110"));
        }
    }
    for (path, needs) in [
        ("machines", Needs::Nothing),
        ("members", Needs::Nothing),
        ("auth/enable", Needs::Nothing),
        ("stats/self", Needs::Name),
        ("stats/store", Needs::Cluster),
        ("stats/leader", Needs::Cluster),
        ("auth/users", Needs::Admin),
        ("auth/roles", Needs::Admin),
    ] {
        for (who, http) in &callers {
            let reply = http.get(&format!("/v2/{path}")).send().await.unwrap();
            assert_eq!(reply.status == 401, refusal(who, needs, "").is_some(), "by {who}: {reply:?}");
        }
    }
    assert_eq!(node.nobody().get("/v2/auth/enable").expect(200).await.json()["enabled"], true);
    node.audits(&["token:reader", "/v2/keys", "permission_denied", "read v2/out/k/*"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_and_alarms_are_for_operators() {
    let node = with_callers().await;
    let status = async |who| v3(&node.by(who), "maintenance/status", json!({})).await;
    let little = status("reader").await;
    let all = status("operator").await;
    assert_eq!((&little["dbSize"], &little["raftIndex"]), (&json!("1"), &Value::Null));
    assert_ne!(all["dbSize"], "1", "{all}");
    assert!(all["raftIndex"].is_string(), "{all}");
    assert_eq!(all["leader"], little["leader"], "{all}");
    let disarm = json!({"action": "DEACTIVATE"});
    assert!(said(&node.by("operator"), "/v3/maintenance/alarm", &disarm, true).await.contains(DENIED));
    v3(&node.admin, "maintenance/alarm", disarm).await;
    node.audits(&["token:admin", "DEACTIVATE"]).await;
    assert_eq!(node.nobody().get("/health").expect(200).await.string("health"), "true");
}
