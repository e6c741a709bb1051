//! Tests of requests as people and tools send them: empty, wrapped, saved by various programs, or mistaken.

use serde_json::json;

use crate::support::client::Client;
use crate::support::server::start;

#[tokio::test]
async fn empty_input_removes_nothing() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (path, settings) in [
        ("/v1/topics/t", r#"{"max_bytes":0}"#),
        ("/v1/topics/t/subscriptions/s", r#"{"max_deliveries":2}"#),
        ("/v1/queues/q", r#"{"max_deliveries":2}"#),
        ("/v1/queues/q.dead", r#"{"max_deliveries":2}"#),
        ("/v1/services/s", r#"{"protect":0.75}"#),
        ("/v1/locks/l", r#"{"min_hold":"1s"}"#),
    ] {
        let of_curl = [("content-type", "application/x-www-form-urlencoded"), ("user-agent", "curl/8.5.0")];
        assert_eq!(client.call("PUT", path, &of_curl, b"").await.status, 400, "{path}");
        let of_library = [of_curl[0], ("user-agent", "Ruby")];
        assert!(client.call("PUT", path, &of_library, b"").await.status < 300, "{path}");
        for body in ["", "", settings] {
            let answer = client.put(path, body.as_bytes()).await;
            assert!(answer.status < 300, "{path} {}", answer.text());
        }
        let before = client.put(path, b"{}").await.json();
        for (body, status) in [("", 200), ("\u{feff}\r\n", 400), ("{}", 200)] {
            assert_eq!(client.put(path, body.as_bytes()).await.status, status, "{path} {body:?}");
        }
        assert_eq!(client.put(path, b"{}").await.json(), before, "{path}");
    }
    assert_eq!(client.post("/v1/txn", b"").await.status, 400);
    assert_eq!(client.post("/v1/queues/q/receive?ack=", b"").await.status, 400);
    assert_eq!(client.call("DELETE", "/v1/kv?prefix=&all=", &[], b"").await.status, 400);
    assert_eq!(client.call("DELETE", "/v1/kv?prefix=&all", &[], b"").await.status, 200);
}

#[tokio::test]
async fn json_is_accepted_however_it_was_saved() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let text = "\u{feff}{\r\n\"then\":[{\"op\":\"put\",\"key\":\"é\",\"value\":[\r\n1]}]}\r\n";
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &wide] {
        assert_eq!(client.post("/v1/txn", bytes).await.status, 200);
        let entry = &client.get("/v1/kv").await.json()["items"][0];
        assert_eq!(
            json!([entry["key"], entry["value"], entry["exact_base64"]]),
            json!(["é", [1], "Ww0KMV0="])
        );
    }
}

#[tokio::test]
async fn a_wrong_value_error_names_the_expected_type() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let long = "é".repeat(500_000);
    for (body, expected_text) in [
        (
            json!({"barrier":{"finalizer":"x"}}),
            r#"finalizer: expected an object, such as {"value":"reduce"}"#,
        ),
        (json!({"barrier":{"contains":[1]}}), "contains: expected a string or a list of strings"),
        (json!({"kind":5}), r#"kind: expected one of "fifo", "priority", "barrier""#),
        (json!({"retry":true}), "retry: expected an object with fields from:"),
        (json!({"max_length":"3"}), "max_length: expected a non-negative integer"),
        (json!({"visibility":[]}), r#"such as "30s""#),
        (json!({"paused":long}), "paused: expected true or false"),
        (json!({"visibility":long}), "visibility: "),
        (json!({&long:1}), "max_length"),
    ] {
        let answer = client.put("/v1/queues/q", body.to_string().as_bytes()).await;
        assert!(answer.body.len() < 2000, "{expected_text}");
        assert!(answer.json()["detail"].as_str().unwrap().contains(expected_text), "{}", answer.text());
    }
}

#[tokio::test]
async fn headers_and_escapes_follow_the_http_standard() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let one = &client.post("/v1/locks/a,b/acquire?ttl=1h", b"").await.json()["token"];
    let two = &client.post("/v1/locks/c/acquire?ttl=1h", b"").await.json()["token"];
    let both = format!("locks/a,b; token={one}, locks/c; token={two}");
    for (request, headers, status) in [
        ("PUT k", &[("if-held", &*both)][..], 201),
        ("PUT k", &[("if-held", &format!("{both}9"))], 412),
        ("PUT k", &[("if-held", &format!("{both}, locks/d"))], 400),
        ("PUT k", &[("if-held", "")], 400),
        ("PUT k", &[("content-type", "Multipart/Form-Data; boundary=x")], 415),
        ("PUT k", &[("content-encoding", "gzip")], 415),
        ("PUT k", &[("content-encoding", "identity")], 200),
        ("PUT k", &[("content-range", "bytes 5-5/6")], 400),
        ("PUT k", &[("if-match", "\"abc\"")], 412),
        ("GET k", &[("if-none-match", "\"4-gzip\"")], 200),
        ("GET k", &[("if-none-match", "\"abc\""), ("if-none-match", "\"4\"")], 304),
        ("GET k", &[("prefer", "wait=soon")], 200),
        ("GET k?after=4", &[("prefer", "wait=99999")], 200),
        ("GET k?revision=4", &[("prefer", "wait=5")], 200),
        ("GET k?after=4", &[("prefer", "return=minimal"), ("prefer", "Wait = \"0\"")], 304),
        ("GET k", &[("if-none-match", r#""", "zz""#)], 200),
        ("GET k", &[("if-none-match", r#""a,b", , "4""#)], 304),
        ("PUT k", &[("if-match", r#""9-br", "3""#)], 412),
        ("PUT k", &[("if-match", r#""9-br", "4""#)], 200),
        ("PUT k", &[("if-none-match", r#""", "zz""#)], 200),
        ("PUT k", &[("if-match", r#""", "zz""#)], 412),
        ("PUT k", &[("if-match", ",")], 400),
        ("GET k%zz", &[], 400),
        ("GET ?prefix=5%", &[], 400),
    ] {
        let (method, key) = request.split_once(' ').unwrap();
        let answer = client.call(method, &format!("/v1/kv/{key}"), headers, b"").await;
        assert_eq!(answer.status, status, "{request} {headers:?}");
    }
    for path in ["/v1/queues/q/messages", "/v1/topics/t/messages"] {
        assert_eq!(client.call("POST", path, &[("coracle-meta-user", "Jörg")], b"x").await.status, 201);
    }
    let page = client.get("/v1/topics/t/messages?from=2020-01-01T06:00:00+01:00").await.json();
    assert_eq!(page["items"][0]["headers"]["user"], "Jörg");
}

#[tokio::test]
async fn key_history_reaches_back_to_its_start() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for _ in 0..4 {
        client.put("/v1/kv/k", b"x").await;
    }
    let first = client.get("/v1/kv/k?history&limit=2").await.json();
    client.put("/v1/kv/k", b"x").await;
    let cursor = first["next_cursor"].as_str().unwrap();
    let second = client.get(&format!("/v1/kv/k?history&limit=2&cursor={cursor}")).await.json();
    let items = [&second, &first].into_iter().flat_map(|page| page["items"].as_array().unwrap());
    assert_eq!(items.map(|it| it["revision"].clone()).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert!(second["next_cursor"].is_null());
}

#[tokio::test]
async fn a_transaction_forwards_a_delivery_once() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    client.put("/v1/topics/t/subscriptions/s", b"{}").await;
    client
        .post("/v1/txn", br#"{"then":[{"op":"publish","topic":"t","value":1,"headers":{"trace":"7"}}]}"#)
        .await;
    let got = &client.post("/v1/topics/t/subscriptions/s/receive", b"").await.json()["items"][0];
    let send = json!({"op":"send","queue":"q","value":1,"headers":got["headers"]});
    let ack = json!({"op":"ack","topic":"t","subscription":"s","receipt":got["receipt"]});
    let txn = json!({"then":[send, ack]}).to_string();
    assert_eq!(client.post("/v1/txn", txn.as_bytes()).await.status, 200);
    assert_eq!(client.post("/v1/txn", txn.as_bytes()).await.code(), "receipt_stale");
    let items = &client.post("/v1/queues/q/receive?max=9", b"").await.json()["items"];
    assert_eq!((&items[0]["headers"], items.get(1)), (&json!({"trace":"7"}), None));
}

#[tokio::test]
async fn keys_and_values_can_contain_any_bytes() {
    let server = start(|_| {}).await;
    let get = async |path: &str| server.expect(200, "GET", path, "").await;
    let keys = [
        "a%2Fb",
        "a//b",
        "%00",
        "%FF%FE",
        "..%2F..%2Fetc",
        "%F0%9F%98%80",
        "%D7%A9%D7%9C%D7%95%D7%9D",
        "%3Cscript%3E",
        "%1B%5B31m",
        "a%20b",
        "a+b",
        "%25",
    ];
    for key in keys {
        server.expect(201, "PUT", &format!("/v1/kv/{key}"), key).await;
    }
    for key in keys {
        assert_eq!(get(&format!("/v1/kv/{key}")).await.text(), key);
        assert_eq!(get(&format!("/v1/kv?key={}", key.replace('+', "%2B"))).await.text(), key, "?key=");
    }
    assert_eq!(get("/v1/kv/a/b").await.text(), "a%2Fb", "an escaped slash is the same byte as a plain one");
    assert_eq!(get("/v1/kv?count_only=true").await.json()["count"], keys.len());
    let list = get("/v1/kv?limit=1000").await.text();
    assert!(!list.contains(['\u{1b}', '\0']), "unescaped control characters in JSON");
    assert!(!get("/metrics").await.text().contains("<script"), "a key appears in the metrics");

    let value: Vec<u8> = (0..=255).collect();
    server.expect(201, "PUT", "/v1/kv/bytes", value.clone()).await;
    let raw = get("/v1/kv/bytes").await;
    assert_eq!((&raw.body, raw.header("content-type")), (&value, Some("application/octet-stream")));
    assert!(get("/v1/kv/bytes?format=json").await.json()["value_base64"].is_string());
}
