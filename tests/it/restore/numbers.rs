//! Tests that a client which prints numbers with 14 digits, as Lua does, gets its watch events after a restore.

use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use reqwest::Method;

use super::{lose, put, restore, result, save};

/// Watches the key `a` from the next revision, writes it, and returns the revision of the first event and of the write.
async fn watch_like_lua(node: &Node) -> (u64, u64) {
    let next = node.http().get("/v1/kv/kept").expect(200).await.revision() + 1;
    let unit = 10_u64.pow(next.ilog10().saturating_sub(13));
    let printed =
        if unit == 1 { next.to_string() } else { format!("{}e+{}", (next + unit / 2) / unit, unit.ilog10()) };
    let request = format!(r#"{{"create_request":{{"key":"YQ==","start_revision":{printed}}}}}"#);
    let mut frames = node.http().stream_with_body(Method::POST, "/v3/watch", request).await.unwrap();
    assert_eq!(frames.next().await.unwrap()["result"]["created"], true);
    let written = node.http().put("/v1/kv/a", "").send().await.unwrap().number("revision");
    let frame = frames.next().await.unwrap();
    let first =
        frame["result"]["events"][0]["kv"]["mod_revision"].as_str().unwrap_or_else(|| panic!("{frame}"));
    (first.parse().unwrap(), written)
}

async fn restored(is_long: bool) -> Cluster {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    if is_long {
        node.http().post("/v3/coracle/leap", r#"{"revision":"1000000000000000"}"#).expect(200).await;
    }
    put(node, "kept").await;
    let file = save(node, "a.snap");
    lose(node);
    result(&restore(&file, node, &[]));
    node.restart().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_revisions_exact_in_14_digits() {
    let cluster = restored(false).await;
    for _ in 0..2 {
        let (first, written) = watch_like_lua(&cluster.nodes[0]).await;
        assert_eq!(first, written, "{first} {written}");
        assert!((10_u64.pow(12)..10_u64.pow(14)).contains(&written), "{first} {written}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rounded_start_revision_of_16_digits_misses_no_event() {
    let cluster = restored(true).await;
    let node = &cluster.nodes[0];
    // The first revision is rounded down to before the epoch, and the second up into the future.
    for _ in 0..2 {
        let (first, written) = watch_like_lua(node).await;
        assert_eq!(first, written, "{first} {written}");
        assert!(written > 10_u64.pow(15), "{first} {written}");
        for _ in 0..60 {
            put(node, "other").await;
        }
    }
}
