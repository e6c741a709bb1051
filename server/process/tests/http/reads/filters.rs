//! Tests `contains`, `count_only` and `brief` on small lists. `capacity::bounded_reads::scans` has the long ones.

use serde_json::json;

use crate::support::client::Client;
use crate::support::pages::{pages, sum, texts};
use crate::support::server::start_in_real_time;

/// For each recipe, the request that creates the object `NAME`.
const CREATE: &[(&str, &str, &str, &str)] = &[
    ("locks", "POST", "/acquire?ttl=1h", ""),
    ("semaphores", "PUT", "", r#"{"limit":1}"#),
    ("elections", "POST", "/campaign?ttl=1h", ""),
    ("queues", "POST", "/messages", "job"),
    ("topics", "POST", "/messages", "news"),
    ("services", "PUT", "/instances/a?ttl=1h", r#"{"address":"10.0.0.7"}"#),
    ("barriers", "PUT", "", r#"{"kind":"gate"}"#),
    ("latches", "PUT", "", r#"{"count":1}"#),
    ("counters", "POST", "/add", ""),
    ("groups", "PUT", "/members/a?ttl=1h", ""),
    ("fences", "POST", "/check?token=1", ""),
    ("rates", "POST", "/take?rate=1/1h", ""),
    ("schedules", "PUT", "", r#"{"at":"2200-01-01T00:00:00Z"}"#),
];

#[tokio::test]
async fn every_recipe_is_filtered_and_counted() {
    let server = start_in_real_time(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    assert_eq!(CREATE.len() + 1, coracle_recipes::RECIPE_NAMES.len(), "all but the keys of etcd's v2 API");
    for (family, method, rest, body) in CREATE {
        for name in ["a-Deploy", "a-deploy-eu", "a-other", "b-DEPLOY", "b-%C3%9Cber"] {
            let created =
                client.call(method, &format!("/v1/{family}/{name}{rest}"), &[], body.as_bytes()).await;
            assert!(created.status < 300, "{family}: {}", created.text());
        }
        let all = pages(&server, &format!("/v1/{family}?limit=9")).await;
        assert!(all[0].get("scanned").is_none(), "{family}");
        for (query, scanned, expected) in [
            ("contains=dEp", 5, &[0, 1, 3][..]),
            ("contains=dEp&prefix=a-", 3, &[0, 1]),
            ("contains=%C3%BCB", 5, &[4]),
            ("contains=none", 5, &[]),
        ] {
            let expected: Vec<_> = expected.iter().map(|number| &all[0]["items"][number]["name"]).collect();
            for limit in [1, 2, 100] {
                let found = pages(&server, &format!("/v1/{family}?{query}&limit={limit}")).await;
                assert_eq!(json!(texts(&found, "items", "name")), json!(expected), "{family}?{query}");
                assert!(found.iter().all(|page| page["items"].as_array().unwrap().len() <= limit));
                assert_eq!(sum(&found, "scanned"), scanned, "{family}?{query}");
            }
            let counted = pages(&server, &format!("/v1/{family}?{query}&count_only=true&limit=1")).await;
            assert_eq!((sum(&counted, "count"), sum(&counted, "scanned")), (expected.len(), scanned));
        }
    }
}

#[tokio::test]
async fn the_leftovers_of_a_deleted_object_are_not_counted() {
    let server = start_in_real_time(|_| {}).await;
    for (family, limit) in [("locks", ""), ("semaphores", "&limit=1")] {
        server.expect(200, "POST", &format!("/v1/{family}/a/acquire?ttl=1h{limit}"), "").await;
        // The reason is stored under the object's name for a moment, and the revision of the break still has it.
        let broken = server.expect(200, "DELETE", &format!("/v1/{family}/a?reason=stuck"), "").await.json();
        let path = format!("/v1/{family}?count_only=true&revision={}", broken["revision"]);
        let counted = pages(&server, &path).await;
        assert_eq!((sum(&counted, "count"), sum(&counted, "scanned")), (0, 1), "{family}");
    }
}

#[tokio::test]
async fn sessions_match_by_name_or_id_and_can_be_brief() {
    let server = start_in_real_time(|_| {}).await;
    let open = async |name: &str| {
        let opened = server.expect(201, "POST", &format!("/v1/sessions?ttl=1h&name={name}"), "").await;
        opened.json()["id"].as_str().unwrap().to_owned()
    };
    let busy = open("Worker-7").await;
    let other = open("scheduler").await;
    for (status, method, path) in [
        (200, "POST", format!("/v1/locks/taken/acquire?session={other}")),
        (202, "POST", format!("/v1/locks/taken/acquire?session={busy}&wait=1ms&keep=true")),
        (200, "POST", format!("/v1/locks/a/acquire?session={busy}")),
        (200, "POST", format!("/v1/locks/b/acquire?session={busy}")),
    ] {
        server.expect(status, method, &path, "").await;
    }
    for number in 0..4 {
        server.expect(201, "PUT", &format!("/v1/kv/k{number}?session={busy}"), "").await;
    }
    for number in 0..3 {
        server.expect(201, "PUT", &format!("/v1/groups/g{number}/members/m?session={busy}"), "").await;
    }
    for (text, expected) in [("WORKER", &busy), (&other[4..].to_uppercase(), &other)] {
        let found = pages(&server, &format!("/v1/sessions?contains={text}")).await;
        assert_eq!(texts(&found, "items", "id"), [expected.as_str()]);
    }
    assert_eq!(sum(&pages(&server, "/v1/sessions?count_only=true").await, "count"), 2);

    let mut full = pages(&server, "/v1/sessions?contains=worker").await[0]["items"][0].take();
    let brief = pages(&server, "/v1/sessions?contains=worker&brief=true").await[0]["items"][0].take();
    let fields = full.as_object_mut().unwrap();
    fields.retain(|_, value| !value.is_array());
    fields.insert("counts".into(), json!({"holds": 2, "waits": 1, "items": 3, "keys": 4}));
    assert!(brief["valid_for"].is_string());
    full["valid_for"] = brief["valid_for"].clone();
    assert_eq!(brief, full);
}

#[tokio::test]
async fn keys_are_filtered_before_they_are_grouped_into_folders() {
    let server = start_in_real_time(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let mut keys: Vec<String> =
        ["a", "a/", "a/X", "a/y/x", "b/", "c/", "c/y", "cx", "x/", "x/a", "z"].map(Into::into).into();
    // This folder is too large to step over.
    keys.extend((0..40).map(|number| format!("m/{number:02}{}", if number == 3 { "x" } else { "" })));
    keys.sort();
    for key in &keys {
        assert_eq!(client.put(&format!("/v1/kv?key={key}"), key.as_bytes()).await.status, 201);
    }
    for text in ["", "x", "y", "/", "none"] {
        let matching: Vec<_> = keys.iter().filter(|key| key.to_lowercase().contains(text)).cloned().collect();
        let counted = pages(&server, &format!("/v1/kv?contains={text}&count_only=true&delimiter=/")).await;
        assert_eq!((sum(&counted, "count"), sum(&counted, "scanned")), (matching.len(), keys.len()));
        for (order, limit) in [("asc", 1), ("asc", 2), ("asc", 100), ("desc", 1), ("desc", 100)] {
            let mut expected = matching.clone();
            if order == "desc" {
                expected.reverse();
            }
            let path = format!("/v1/kv?contains={text}&order={order}&limit={limit}");
            assert_eq!(texts(&pages(&server, &path).await, "items", "key"), expected, "{path}");

            let mut folders: Vec<_> =
                expected.iter().filter_map(|key| Some(&key[..=key.find('/')?])).collect();
            folders.dedup();
            let grouped = pages(&server, &format!("{path}&delimiter=/")).await;
            assert_eq!(texts(&grouped, "prefixes", "prefix"), folders, "{path}");
            expected.retain(|key| !key.contains('/'));
            assert_eq!(texts(&grouped, "items", "key"), expected, "{path}");
        }
    }
    let sized = client.get("/v1/kv?prefix=a/y&keys_only=true").await.json();
    assert_eq!(sized["items"][0]["size"], "a/y/x".len());
}

#[tokio::test]
async fn a_filter_is_never_ignored() {
    let server = start_in_real_time(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for list in [
        "locks?contains=a",
        "locks?attention=true",
        "queues?count_only=true",
        "sessions?contains=a",
        "sessions?brief=true",
        "kv?contains=a",
    ] {
        let sse = [("Accept", "text/event-stream")];
        for (watch, headers) in [("&watch=true", &[][..]), ("", &sse)] {
            let rejected = client.call("GET", &format!("/v1/{list}{watch}"), headers, b"").await;
            assert_eq!(rejected.status, 400, "{list}");
            assert!(rejected.text().contains("cannot be combined with a watch"), "{}", rejected.text());
        }
    }
    for path in
        ["/v1/counters?attention=true", "/v1/kv?attention=true", "/v1/services?format=prometheus&contains=a"]
    {
        assert_eq!(client.get(path).await.code(), "unknown_parameter", "{path}");
    }
    assert_eq!(client.get(&format!("/v1/locks?contains={}", "a".repeat(513))).await.status, 400);

    for name in ["ab", "ac"] {
        server.expect(200, "POST", &format!("/v1/locks/{name}/acquire?ttl=1h"), "").await;
    }
    let first = client.get("/v1/locks?contains=a&limit=1").await.json();
    let cursor = first["next_cursor"].as_str().unwrap();
    for other in ["", "contains=c&", "contains=a&attention=true&", "contains=a&count_only=true&"] {
        let rejected = client.get(&format!("/v1/locks?{other}cursor={cursor}")).await;
        assert!(rejected.text().contains("a list with other parameters"), "{other}: {}", rejected.text());
    }
}
