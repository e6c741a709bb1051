//! Tests that a watch of a service shows what a list with the same filter shows, also under `protect`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::support::client::{Client, Frames};
use crate::support::server::start;

const FILTERS: [&str; 4] = ["healthy=true", "healthy=true&tag=blue", "tag=blue", "healthy=false"];

/// A client's copy of a service.
#[derive(Debug, Clone, Default, PartialEq)]
struct ServiceCopy {
    instances: BTreeMap<String, Value>,
    degraded: bool,
    config: Value,
}

impl ServiceCopy {
    fn of_list(list: &Value) -> Self {
        let mut copy =
            Self { degraded: list["degraded"] == true, config: list["config"].clone(), ..Self::default() };
        copy.add(&list["items"]);
        copy
    }

    fn add(&mut self, items: &Value) {
        for item in items.as_array().into_iter().flatten() {
            self.instances.insert(item["id"].as_str().unwrap().to_owned(), item.clone());
        }
    }

    /// Applies frames up to the first one at `revision` or later. Returns the position from which to resume.
    async fn follow(&mut self, frames: &mut Frames, revision: u64) -> u64 {
        let mut is_continued = false;
        loop {
            let frame = frames.frame().await;
            match frame["type"].as_str().unwrap() {
                "snapshot" if is_continued => self.add(&frame["items"]),
                "snapshot" => {
                    assert_eq!(*self, Self::default(), "only a new watch starts with a snapshot");
                    *self = Self::of_list(&frame);
                }
                "change" => self.apply(&frame),
                "synced" | "progress" => {}
                _ => panic!("{frame}"),
            }
            is_continued = frame["more"] == true;
            let at = frame["revision"].as_u64().unwrap();
            if at >= revision && !is_continued {
                return at;
            }
        }
    }

    fn apply(&mut self, change: &Value) {
        self.degraded = change["degraded"] == true;
        for event in change["events"].as_array().unwrap() {
            match (event["item"].as_str(), &event["value"]) {
                (None, config) => self.config = config.clone(),
                (Some(id), Value::Null) => drop(self.instances.remove(id)),
                (Some(id), instance) => drop(self.instances.insert(id.to_owned(), instance.clone())),
            }
        }
    }
}

async fn register(client: &mut Client, id: &str, status: &str, tag: &str) {
    let body = json!({ "address": "10.0.0.7", "port": 80, "status": status, "tags": [tag] }).to_string();
    assert!(client.put(&format!("/v1/services/web/instances/{id}"), body.as_bytes()).await.status < 300);
}

async fn list(client: &mut Client, filter: &str) -> (ServiceCopy, u64) {
    let list = client.get(&format!("/v1/services/web?{filter}")).await.json();
    (ServiceCopy::of_list(&list), list["revision"].as_u64().unwrap())
}

#[tokio::test]
async fn watches_agree_with_lists_at_every_revision() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (id, tag) in [("a", "blue"), ("b", "blue"), ("c", "red"), ("d", "red")] {
        register(&mut client, id, "passing", tag).await;
    }
    // What each filter lists after each step.
    let mut history = Vec::new();
    for (subject, change) in [
        ("a", "critical"),
        ("config", r#"{"protect":0.6,"slow_start":"1m"}"#),
        ("c", "critical"),
        ("d", "maintenance"),
        ("b", "critical"),
        ("a", "passing"),
        ("b", "warning"),
        ("c", "starting"),
        ("config", r#"{"protect":0.9}"#),
        ("c", "deregister"),
        ("a", "critical"),
        ("config", "reset"),
        ("a", "passing"),
        ("a", "eject"),
        ("b", "critical"),
        ("b", "passing"),
    ] {
        match (subject, change) {
            ("config", "reset") => drop(server.expect(200, "DELETE", "/v1/services/web", "").await),
            ("config", settings) => {
                assert!(client.put("/v1/services/web", settings.as_bytes()).await.status < 300);
            }
            (id, "eject") => {
                let report = format!("/v1/services/web/instances/{id}/report?result=error");
                server.expect(200, "POST", &report, "").await;
                server.expect(200, "POST", &report, "").await;
            }
            (id, "deregister") => {
                drop(server.expect(200, "DELETE", &format!("/v1/services/web/instances/{id}"), "").await);
            }
            (id, status) => register(&mut client, id, status, if id < "c" { "blue" } else { "red" }).await,
        }
        let mut lists = Vec::new();
        for filter in FILTERS {
            let (listed, revision) = list(&mut client, filter).await;
            let path = format!("/v1/services/web?{filter}&watch=true");
            let mut copy = ServiceCopy::default();
            copy.follow(&mut Frames::open(server.address, "GET", &path, &[]).await, revision).await;
            assert_eq!(copy, listed, "a new watch with {filter} after {subject} {change}");
            lists.push((listed, revision));
        }
        history.push(lists);
    }
    let degraded: Vec<_> = history.iter().map(|lists| u8::from(lists[0].0.degraded)).collect();
    assert_eq!(degraded, [0, 0, 1, 1, 1, 1, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0]);

    // A watch that resumes at any step passes through all later states.
    for (index, filter) in FILTERS.iter().enumerate() {
        for start in 0..history.len() {
            let (mut copy, after) = history[start][index].clone();
            let path = format!("/v1/services/web?{filter}&watch=true&after={after}");
            let mut frames = Frames::open(server.address, "GET", &path, &[]).await;
            for (listed, revision) in history[start..].iter().map(|lists| &lists[index]) {
                if copy != *listed {
                    assert_eq!(copy.follow(&mut frames, *revision).await, *revision, "{path}");
                    assert_eq!(copy, *listed, "{path} at {revision}");
                }
            }
        }
    }
}

#[tokio::test]
async fn a_running_watch_gets_all_instances_back_below_the_threshold() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    server.expect(201, "PUT", "/v1/services/web", r#"{"protect":0.6}"#).await;
    // More instances than one read or one snapshot frame has.
    for id in 0..300 {
        register(&mut client, &id.to_string(), "passing", "blue").await;
    }
    let mut frames =
        Frames::open(server.address, "GET", "/v1/services/web?healthy=true&watch=true", &[]).await;
    let mut copy = ServiceCopy::default();
    copy.follow(&mut frames, 0).await;
    assert_eq!((copy.instances.len(), copy.degraded), (300, false));

    for id in 0..120 {
        register(&mut client, &id.to_string(), "critical", "blue").await;
    }
    copy.follow(&mut frames, list(&mut client, "healthy=true").await.1).await;
    assert_eq!((copy.instances.len(), copy.degraded), (180, false));

    register(&mut client, "120", "critical", "blue").await;
    let (listed, revision) = list(&mut client, "healthy=true").await;
    copy.follow(&mut frames, revision).await;
    assert_eq!((copy.instances.len(), copy.degraded), (300, true));
    assert_eq!(copy, listed);
}

#[tokio::test]
async fn a_flip_is_a_change_with_only_the_instances_that_enter_or_leave() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (id, status) in [("a", "passing"), ("b", "passing"), ("c", "critical"), ("d", "maintenance")] {
        register(&mut client, id, status, "blue").await;
    }
    register(&mut client, "e", "critical", "red").await;
    assert!(client.put("/v1/services/web", br#"{"protect":0.6}"#).await.status < 300);
    let (_, after) = list(&mut client, "healthy=true").await;
    register(&mut client, "a", "critical", "blue").await;
    register(&mut client, "a", "passing", "blue").await;
    // An instance that was never in the view has no event, even directly after a recovery.
    register(&mut client, "c", "starting", "blue").await;
    register(&mut client, "b", "maintenance", "blue").await;
    server.expect(200, "DELETE", "/v1/services/web/instances/c", "").await;

    let path = format!("/v1/services/web?healthy=true&tag=blue&watch=true&after={after}");
    let mut frames = Frames::open(server.address, "GET", &path, &[]).await;
    for expected in [
        json!([true, [["registered", "a", "critical"], ["updated", "c", "critical"]]]),
        json!([null, [["registered", "a", "passing"], ["updated", "c", null]]]),
        json!([true, [["registered", "b", null], ["updated", "c", "starting"]]]),
        json!([null, [["deregistered", "c", null]]]),
    ] {
        let frame = frames.frame().await;
        assert_eq!(frame["type"], "change", "{frame}");
        let events = frame["events"].as_array().unwrap().iter();
        let events: Vec<_> = events.map(|it| json!([it["op"], it["item"], it["value"]["status"]])).collect();
        assert_eq!(json!([frame["degraded"], events]), expected);
    }
}
