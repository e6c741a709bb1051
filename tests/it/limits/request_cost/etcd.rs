//! The worst requests and the largest responses of the etcd APIs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coracle_tests::http::{HttpClient, TestRequest};
use prost::encoding::encode_varint;
use reqwest::Method;
use serde_json::json;

use super::responses::assert_escaped;
use super::routes::etcd_methods;
use super::{BUDGET, MIB, WORST_CASE_TIMEOUT, controls, list, measured, prepare, request, start, within};

const TOO_MANY: &str = "etcdserver: too many operations in txn request";

/// A length-delimited protobuf field.
fn field(tag: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = vec![(tag << 3) | 2];
    encode_varint(payload.len() as u64, &mut out);
    [&out, payload].concat()
}

fn grpc(http: &HttpClient, path: &str, message: &[u8]) -> TestRequest {
    let framed = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat();
    http.post(path, framed).header("content-type", "application/grpc").timeout(WORST_CASE_TIMEOUT)
}

#[tokio::test(flavor = "multi_thread")]
async fn json_with_very_many_items_has_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    let body = |name: &str, item: &str, count| {
        format!(r#"{{"{name}":[{}{item}]}}"#, format!("{item},").repeat(count))
    };
    let objects = Bytes::from(body("success", r#"{"":0}"#, 590_000));
    for (_, path) in etcd_methods().into_iter().filter(|(_, path)| !path.is_empty()) {
        let reply = measured(nodes, path, http.post(path, objects.clone())).await.text();
        let expected = if path == "/v3/kv/txn" { TOO_MANY } else { "request is too large" };
        assert!(reply.contains(expected), "{path}: {reply:.300}");
    }
    // The first is rejected unparsed. The others have as many items as are parsed.
    let chain = r#"{"":"#.repeat(100) + "0" + &"}".repeat(100);
    for body in
        [body("success", "{}", 1_390_000), body("success", "{}", 32_000), body("success", &chain, 640)]
    {
        let reply = measured(nodes, &body, http.post("/v3/kv/txn", body.clone())).await;
        assert_eq!(reply.string("message"), TOO_MANY);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn protobuf_with_very_many_items_has_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = &HttpClient::with(&nodes[0].url(), reqwest::ClientBuilder::http2_prior_knowledge);
    // Empty items in fields 1 to 3, where all lists of requests are. The malformed end keeps a method from running.
    let fields = [field(1, b""), field(2, b""), field(3, b"")].concat();
    let malformed = [fields.repeat(MIB / 6), vec![0]].concat();
    for (path, _) in etcd_methods().into_iter().filter(|(path, _)| !path.is_empty()) {
        let reply = measured(nodes, path, grpc(http, path, &malformed)).await;
        assert!(reply.body.is_empty(), "{path}");
    }
    let operations = |count| field(2, b"").repeat(count);
    let nested = |txn: &[u8]| field(2, &field(4, txn));
    let chain = (0..40).fold(Vec::new(), |txn, _| nested(&txn));
    // An operation of two bytes, whose nested transaction runs past its end.
    let overrun = [&b"\x12\x02"[..], &field(4, &operations(MIB - 16))].concat();
    for (what, message, status) in [
        ("operations", operations(MIB), "3"),
        ("nested operations", nested(&operations(MIB - 16)), "3"),
        ("as many as are decoded", chain.repeat(400), "3"),
        ("overrun", overrun, "13"),
    ] {
        let reply = measured(nodes, what, grpc(http, "/etcdserverpb.KV/Txn", &message)).await;
        assert_eq!(reply.header("grpc-status"), status, "{what}");
    }
}

/// A range can return all the data, and may take as much memory again.
#[tokio::test(flavor = "multi_thread")]
async fn large_ranges_have_bounded_cost() {
    const VALUES: usize = 64;
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    let h2 = &HttpClient::with(&nodes[0].url(), reqwest::ClientBuilder::http2_prior_knowledge);
    for n in 0..VALUES {
        prepare(http, &format!("PUT /v1/kv/k{n:02}"), controls(MIB)).await;
    }
    let range = [field(1, b"k"), field(2, b"l")].concat();
    let reply = measured(nodes, "Range", grpc(h2, "/etcdserverpb.KV/Range", &range)).await;
    let length = u32::from_be_bytes(reply.body[1..5].try_into().unwrap()) as usize;
    assert!(length > VALUES * MIB);
    assert_eq!(length, reply.body.len() - 5);
    let reply = measured(nodes, "RangeStream", grpc(h2, "/etcdserverpb.KV/RangeStream", &range)).await;
    assert!(reply.body.len() > VALUES * MIB);

    let keys =
        |end: &str| json!({"key": STANDARD.encode("k"), "range_end": STANDARD.encode(end), "prev_kv": true});
    let call = request(http, "POST /v3/kv/range", keys("l").to_string());
    let reply = within(BUDGET * 4 / 3, nodes, "JSON range", call.expect(200)).await;
    assert!(reply.body.len() > VALUES * MIB * 4 / 3);
    let reads = list(127, |_| json!({"request_range": keys("l")}).to_string());
    for (line, body) in [
        ("POST /v3/kv/txn", format!(r#"{{"success":[{reads}]}}"#)),
        ("POST /v3/kv/txn", format!(r#"{{"success":[{reads},{{"request_put":{{"key":"eA=="}}}}]}}"#)),
        ("POST /v3/kv/deleterange", keys("l").to_string()),
    ] {
        let reply = measured(nodes, line, request(http, line, body)).await;
        assert!(reply.string("message").contains("limit=answer_bytes"), "{line}");
    }

    let call = request(http, "POST /v3/kv/deleterange", keys("k20").to_string());
    assert!(measured(nodes, "DeleteRange", call).await.body.len() > 20 * MIB);
    let mut create = keys("l");
    create["start_revision"] = http.get("/v1/kv/k20").expect(200).await.revision().into();
    let watch = async {
        let body = json!({"create_request": create}).to_string();
        let mut frames = http.stream_with_body(Method::POST, "/v3/watch", body).await.unwrap();
        frames.line_within(WORST_CASE_TIMEOUT).await.unwrap();
        frames.line_within(WORST_CASE_TIMEOUT).await.unwrap()
    };
    assert!(within(BUDGET, nodes, "Watch", watch).await.len() > 20 * MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_writes_cannot_scan_the_keys_again_and_again() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    for batch in 0..4 {
        let puts =
            list(128, |n| json!({"op": "put", "key": format!("k/{batch}/{n}"), "value": 0}).to_string());
        prepare(http, "POST /v1/txn", format!(r#"{{"then":[{puts}]}}"#)).await;
    }
    let count = json!({"request_range": {"key": "AA==", "range_end": "AA==", "count_only": true}});
    let mut steps = vec![json!({"request_txn": {"success": vec![count; 64]}}); 63];
    steps.push(json!({"request_put": {"key": STANDARD.encode("marker")}}));
    let reply =
        measured(nodes, "scans", request(http, "POST /v3/kv/txn", json!({"success": steps}).to_string()))
            .await;
    assert!(reply.text().contains("limit=transaction_scan_keys"), "{:.300}", reply.text());
    http.get("/v1/kv/marker").expect(404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_v2_trees_have_bounded_cost() {
    const VALUES: usize = 20;
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    for n in 0..VALUES {
        let put = request(
            http,
            &format!("PUT /v2/keys/d/{n}?noValueOnSuccess=true"),
            format!("value={}", controls(MIB)),
        );
        put.header("content-type", "application/x-www-form-urlencoded").expect(201).await;
    }
    let line = "GET /v2/keys/?recursive=true";
    assert_escaped(&measured(nodes, line, request(http, line, "")).await, VALUES * MIB);
}
