//! Tests reads at revisions that are only in the archive, by comparing them with what was read at the time.

use serde_json::Value;

use super::archived_changes::start_with_tail;
use crate::support::client::Client;
use crate::support::pages::{pages, pages_from, sum, texts};
use crate::support::server::TestServer;

const LISTS: &[&str] = &[
    "kv?prefix=",
    "kv?prefix=&order=desc",
    "kv?prefix=&delimiter=/",
    "kv?prefix=&delimiter=/&contains=b",
    "locks?prefix=",
    "locks?attention=true",
    "semaphores?prefix=",
    "elections?prefix=",
    "barriers?prefix=",
    "latches?prefix=",
    "counters?prefix=",
    "groups?prefix=",
    "queues?contains=q",
    "queues/q0/messages?state=ready",
    "queues/q0/messages?contains=old",
    "topics?prefix=",
    "topics?attention=true",
    "topics/t0/subscriptions?consistency=linearizable",
    "services?prefix=",
    "sessions?prefix=",
    "sessions?brief=true",
];

/// Sends requests, each written as `METHOD PATH [BODY]` with the path after `/v1/`.
async fn run(server: &TestServer, requests: impl IntoIterator<Item = String>) {
    let mut client = Client::connect(server.address).await;
    for request in requests {
        let words: Vec<_> = request.splitn(3, ' ').collect();
        let body = words.get(2).copied().unwrap_or_default();
        let response = client.call(words[0], &format!("/v1/{}", words[1]), &[], body.as_bytes()).await;
        assert!(response.status < 300, "{request}: {}", response.text());
    }
}

/// Creates or changes objects of every resource type. Returns the sessions that hold them.
async fn write_everything(server: &TestServer, tag: &str, count: usize) -> Vec<String> {
    let mut sessions = Vec::new();
    for n in 0..count {
        let holder = server.session().await;
        let waiter = server.session().await;
        let requests = [
            format!("PUT kv/{n}/ {tag}"),
            format!("PUT kv/{n}/b {tag}"),
            format!("PUT kv/{n}/{tag}?session={holder} {tag}"),
            format!("POST locks/l{n}/acquire?session={holder}"),
            format!("POST locks/l{n}/acquire?session={waiter}&wait=1ms&keep=true"),
            format!("POST semaphores/s{n}/acquire?limit=2&session={holder}"),
            format!("POST elections/e{n}/campaign?session={holder} {tag}"),
            format!(r#"PUT barriers/b{n} {{"kind":"cyclic","parties":9}}"#),
            format!("POST barriers/b{n}/enter?session={holder}&wait=1ms&keep=true"),
            format!(r#"PUT latches/{tag}{n} {{"count":2}}"#),
            format!("POST counters/c{n}/add"),
            format!("PUT groups/g{n}/members/{tag}?session={holder}"),
            format!("POST queues/q{n}/messages {tag}"),
            format!("POST queues/q0/messages {tag}"),
            format!("PUT topics/t0/subscriptions/{tag}{n} {{}}"),
            format!("PUT topics/t{n}/subscriptions/{tag} {{}}"),
            format!("POST topics/t{n}/messages {tag}"),
            format!(r#"PUT services/v{n}/instances/{tag}?session={holder} {{"address":"10.0.0.7"}}"#),
        ];
        run(server, requests).await;
        sessions.extend([holder, waiter]);
    }
    sessions
}

/// Returns the contents of all pages, without the fields that depend on the time of the request.
fn contents(pages: &[Value]) -> Vec<Value> {
    fn strip(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|name, _| !["valid_for", "oldest_age", "age"].contains(&name.as_str()));
                fields.values_mut().for_each(strip);
            }
            Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    let arrays = pages.iter().flat_map(|page| ["items", "prefixes"].map(|name| page[name].as_array()));
    let mut items: Vec<_> = arrays.flatten().flatten().cloned().collect();
    items.iter_mut().for_each(strip);
    items
}

/// Reads all pages of a list as of a revision.
async fn pages_at(server: &TestServer, path: &str, revision: u64) -> Vec<Value> {
    let mut all = vec![server.expect(200, "GET", &format!("{path}&revision={revision}"), "").await.json()];
    if let Some(cursor) = all[0]["next_cursor"].as_str().map(str::to_owned) {
        all.extend(pages_from(server, path, Some(&cursor)).await);
    }
    assert!(all.iter().all(|page| page["revision"] == revision), "{path}");
    all
}

#[tokio::test]
async fn every_list_shows_an_archived_revision_while_writes_continue() {
    let server = start_with_tail("0").await;
    let sessions = write_everything(&server, "old", 5).await;
    let paths: Vec<_> = LISTS.iter().map(|list| format!("/v1/{list}&limit=2")).collect();
    let revision = server.state().0.0;
    let mut expected = Vec::new();
    for path in &paths {
        expected.push(contents(&pages(&server, path).await));
        assert!(expected.last().unwrap().len() > 2, "{path} must have several pages");
    }
    run(&server, sessions.iter().map(|id| format!("DELETE sessions/{id}"))).await;
    run(&server, ["DELETE kv?prefix=1/", "DELETE queues/q1", "DELETE topics/t1"].map(str::to_owned)).await;
    write_everything(&server, "new", 7).await;
    assert!(server.node().read(|store| store.tail_start().0) > revision);

    let write = async {
        for n in 0..=u32::MAX {
            run(&server, [format!("PUT kv/{}/b {n}", n % 9), format!("POST queues/q0/messages old{n}")])
                .await;
        }
    };
    let read = async {
        for (path, expected) in paths.iter().zip(expected) {
            assert_eq!(contents(&pages_at(&server, path, revision).await), expected, "{path}");
        }
        for (list, count) in [("kv", 15), ("locks", 5), ("queues", 5), ("sessions", 10)] {
            let path = format!("/v1/{list}?prefix=&count_only=true");
            assert_eq!(sum(&pages_at(&server, &path, revision).await, "count"), count, "{path}");
        }
        for key in ["0/b", "1/b", "2/old"] {
            let response = server.expect(200, "GET", &format!("/v1/kv/{key}?revision={revision}"), "").await;
            assert_eq!(response.text(), "old");
        }
        server.expect(404, "GET", &format!("/v1/kv/0/new?revision={revision}"), "").await;
    };
    tokio::select! {
        () = write => unreachable!(),
        () = read => {}
    }

    run(&server, [format!("POST maintenance/compact?revision={}", revision + 1)]).await;
    for path in paths.iter().map(String::as_str).chain(["/v1/kv/0/b?format=raw"]) {
        let response = server.expect(410, "GET", &format!("{path}&revision={revision}"), "").await;
        assert_eq!(response.code(), "compacted", "{path}");
    }
}

#[tokio::test]
#[ignore = "slow tier: needs a large state"]
async fn a_large_object_is_read_from_the_archive() {
    let server = start_with_tail("0").await;
    let session = server.session().await;
    run(&server, (0..600).map(|n| format!("PUT groups/crowd/members/m{n}?session={session}"))).await;
    let revision = server.state().0.0;
    let expected = pages(&server, "/v1/groups?prefix=").await;
    run(&server, [format!("DELETE sessions/{session}")]).await;
    assert_eq!(contents(&pages_at(&server, "/v1/groups?prefix=", revision).await), contents(&expected));
}

#[tokio::test]
#[ignore = "slow tier: archives many megabytes"]
async fn a_page_holds_a_bounded_size_of_archived_values() {
    let server = start_with_tail("0").await;
    let value = "x".repeat(1 << 20);
    run(&server, (0..24).map(|n| format!("PUT kv/{n:02} {value}"))).await;
    let revision = server.state().0.0;
    run(&server, (0..24).map(|n| format!("DELETE kv/{n:02}"))).await;
    let listed = pages_at(&server, "/v1/kv?prefix=&keys_only=true", revision).await;
    assert_eq!(texts(&listed, "items", "key"), (0..24).map(|n| format!("{n:02}")).collect::<Vec<_>>());
    assert_eq!(listed.len(), 2);
    assert_eq!(sum(&pages_at(&server, "/v1/kv?prefix=&count_only=true", revision).await, "count"), 24);
}
