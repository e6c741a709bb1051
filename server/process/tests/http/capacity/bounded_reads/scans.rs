//! Compares filtered pages and counts with a model, on lists that are longer than one request may scan.

use coracle_recipes::{self as recipes, lock};
use coracle_store::{Attach, limits};
use serde_json::Value;

use super::dataset::{Dataset, attached, put};
use crate::support::pages::{pages, pages_from, sum, texts};
use crate::support::server::start_in_real_time;

const MAX_SCANNED: usize = 20_000;
const MANY: usize = MAX_SCANNED + 300;

/// Checks that the pages examined each of `total` objects once, in requests of bounded size.
fn assert_bounded(pages: &[Value], total: usize) {
    assert_eq!(sum(pages, "scanned"), total);
    assert!(pages.chunks(1).all(|page| sum(page, "scanned") <= MAX_SCANNED));
}

fn acquire(name: &str, session: usize) -> recipes::Operation {
    let lock = name.into();
    let mode = lock::Mode::Exclusive;
    let attach = attached(session as u64);
    let owner = "".into();
    let meta = "".into();
    let acquire = lock::Acquire {
        lock,
        mode,
        attach,
        owner,
        meta,
        wait: true,
        reentrant: false,
        convert: false,
        within: None,
    };
    recipes::Operation::Lock(lock::Operation::Acquire(acquire))
}

#[tokio::test]
#[ignore = "slow tier: needs a large state"]
async fn locks_are_filtered_and_counted_across_the_scan_limit() {
    let server = start_in_real_time(|_| {}).await;
    let dataset = Dataset { node: server.node().clone(), many: 0, backlog: 0 };
    let names: Vec<_> = (0..MANY).map(|number| format!("Lock-{number:05}")).collect();
    let contended = [0, 7, MAX_SCANNED - 1, MAX_SCANNED, MANY - 1].map(|number| names[number].clone());
    let waiter = MANY / limits::HOLDS + 1;
    dataset.sessions(waiter as u64 + 1).await;
    dataset
        .recipes(names.iter().enumerate().map(|(number, name)| acquire(name, number / limits::HOLDS)))
        .await;
    dataset.recipes(contended.iter().map(|name| acquire(name, waiter))).await;

    let found = pages(&server, "/v1/locks?attention=true").await;
    assert_eq!(texts(&found, "items", "name"), contended);
    assert_bounded(&found, MANY);

    let found = pages(&server, "/v1/locks?contains=K-202&limit=60").await;
    assert_eq!(texts(&found, "items", "name"), names[20_200..]);
    assert_eq!(found[0]["items"], serde_json::json!([]), "the first page is empty, and is not the last");
    assert_bounded(&found, MANY);

    // The rest of a count shows the revision of its first page, whatever changes in between.
    let path = "/v1/locks?count_only=true";
    let first = server.expect(200, "GET", path, "").await.json();
    server.expect(200, "DELETE", &format!("/v1/locks/{}", names[MANY - 2]), "").await;
    for name in ["Lock-20100a", "Z"] {
        server.expect(200, "POST", &format!("/v1/locks/{name}/acquire?ttl=1h"), "").await;
    }
    let mut counted = pages_from(&server, path, Some(first["next_cursor"].as_str().unwrap())).await;
    counted.push(first);
    assert_eq!(sum(&counted, "count"), MANY);
    assert_bounded(&counted, MANY);
}

#[tokio::test]
async fn keys_are_filtered_and_counted_across_the_scan_limit() {
    let server = start_in_real_time(|_| {}).await;
    let dataset = Dataset { node: server.node().clone(), many: 0, backlog: 0 };
    // The scan limit falls on `b/`, which has the name of a folder whose only match comes next.
    let mut keys: Vec<_> = (1..MAX_SCANNED).map(|number| format!("a/{number:05}")).collect();
    keys.extend(["b/", "b/Needle", "c/hay", "needle"].map(String::from));
    dataset.each(keys.iter().map(|key| put(key, Vec::new(), Attach::None)), limits::OPERATIONS).await;

    let grouped = pages(&server, "/v1/kv?contains=needle&delimiter=/").await;
    assert_eq!(texts(&grouped, "prefixes", "prefix"), ["b/"]);
    assert_eq!(texts(&grouped, "items", "key"), ["needle"]);

    let mut expected: Vec<_> = keys.iter().filter(|key| key.contains("000")).cloned().collect();
    let counted = pages(&server, "/v1/kv?contains=000&count_only=true").await;
    assert_eq!(sum(&counted, "count"), expected.len());
    assert_bounded(&counted, keys.len());

    expected.reverse();
    let found = pages(&server, "/v1/kv?contains=000&order=desc").await;
    assert_eq!(texts(&found, "items", "key"), expected);
    assert_bounded(&found, keys.len());
}
