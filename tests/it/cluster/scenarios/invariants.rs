//! Checks the invariants that must hold after each step.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Ok, ensure};
use coracle_test_support::wait;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use serde_json::Value;

use super::operator::Operator;

const LONG: Duration = Duration::from_mins(2);

/// Checks that every member is ready and has every write once, that all have the same state, and that the membership
/// matches the operator's changes.
pub async fn at_all(operator: &mut Operator) {
    operator.ready().await;
    let (written, _held) = operator.writes.hold().await;
    for node in &operator.members {
        has_all(node, written, &operator.gone).await;
    }
    one_state(operator).await;
    as_wanted(operator).await;
}

/// Waits until a node is ready. On a busy machine, catching up can take a while.
pub async fn serves(node: &mut Node) {
    wait::within(&format!("{} is ready", node.name), LONG, || {
        assert!(node.is_running(), "{} exited: {}", node.name, node.log_since_start());
        let ready = node.http().get("/readyz").timeout(Duration::from_secs(5)).send();
        async {
            let reply = ready.await?;
            ensure!(reply.status == 200, "{reply:?}");
            Ok(())
        }
    })
    .await;
}

/// Checks all keys and messages with linearizable reads.
async fn has_all(node: &Node, written: u64, gone: &[Range<u64>]) {
    let name = &node.name;
    let http = node.http();
    let mut found = BTreeMap::<u64, u64>::new();
    let keys = all(http, "/v1/kv?prefix=life/").await;
    for key in &keys {
        assert_eq!(key["version"], 1, "{name} has applied a write twice: {key}");
    }
    let messages = all(http, "/v1/queues/life/messages?state=ready").await;
    for value in keys.iter().chain(&messages).map(|item| &item["value"]) {
        let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
        *found.entry(number.unwrap_or_else(|| panic!("no number: {value}"))).or_default() += 1;
    }
    let is_gone = |number: &u64| gone.iter().any(|range| range.contains(number));
    let lost = (0..written).filter(|number| !found.contains_key(number) && !is_gone(number));
    let lost: Vec<u64> = lost.collect();
    assert!(lost.is_empty(), "{name} lacks {} of {written} acknowledged writes: {lost:?}", lost.len());
    let more: Vec<_> = found.iter().filter(|(number, times)| **number >= written || **times > 1).collect();
    assert!(more.is_empty(), "{name} has unexpected writes beyond the {written} acknowledged ones: {more:?}");
}

/// Returns the items of all pages of a list.
async fn all(http: &HttpClient, path: &str) -> Vec<Value> {
    let mut items = Vec::new();
    let mut cursor = String::new();
    loop {
        // Retry, because a busy machine may cause an election.
        let mut page = wait::within("a page of the written data", LONG, || async {
            let reply = http.get(&format!("{path}&limit=1000{cursor}")).send().await?;
            ensure!(reply.status == 200, "{reply:?}");
            Ok(reply.json())
        })
        .await;
        if let Value::Array(more) = page["items"].take() {
            items.extend(more);
        }
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return items,
        }
    }
}

/// With writes paused, all members must reach the same revision and state.
async fn one_state(operator: &Operator) {
    wait::within("all members are at one revision", LONG, || async {
        let mut states = BTreeMap::<u64, String>::new();
        for node in &operator.members {
            let (revision, hash) = node.state().await?;
            let other = states.entry(revision).or_insert_with(|| hash.clone());
            assert_eq!(*other, hash, "{} has a different state at revision {revision}", node.name);
        }
        ensure!(states.len() == 1, "{states:?}");
        Ok(())
    })
    .await;
}

/// Checks that the cluster matches the operator's changes.
async fn as_wanted(operator: &Operator) {
    let wanted: BTreeSet<String> = operator.members.iter().map(|node| node.name.clone()).collect();
    let of = |listed: &Value, role: &str| {
        let items = listed["items"].as_array().into_iter().flatten();
        let there = items.filter(|item| item["state"] == "up" && item["role"] == role);
        there.filter_map(|item| Some(item["name"].as_str()?.to_owned())).collect::<BTreeSet<String>>()
    };
    wait::within("the cluster has the expected members", LONG, || async {
        for node in &operator.members {
            let listed = node.http().get("/v1/members").send().await?.json();
            let voters = of(&listed, "voter");
            let learners = of(&listed, "learner");
            let count = listed["items"].as_array().map_or(0, Vec::len);
            let is_wanted =
                learners == operator.learners && &voters | &learners == wanted && count == wanted.len();
            ensure!(is_wanted, "expected {wanted:?} with learners {:?}, found {listed}", operator.learners);
            let settings = node.status().await?["settings"].clone();
            let quota = operator.quota_gib.map(|gib| gib << 30);
            ensure!(quota.is_none_or(|bytes| settings["quota_bytes"] == bytes), "{quota:?}: {settings}");
        }
        Ok(())
    })
    .await;
}

/// The causes that a node which cannot serve may report, in its log since the last start or at `/readyz`.
const CAUSES: &[&str] = &[
    "are needed. Cannot reach",
    "catching up",
    "installs its snapshot",
    "rejected by member",
    "is missing acknowledged writes",
    "went backwards",
    "not a member yet",
    "not bootstrapping",
];

/// Waits until a node that cannot serve has named a cause.
pub async fn wait_for_cause(node: &mut Node) {
    wait::within(&format!("{} reports why it is not ready", node.name), LONG, || async {
        let ready = node.http().get("/readyz?verbose").timeout(Duration::from_secs(4)).send().await;
        assert!(!ready.as_ref().is_ok_and(|reply| reply.status == 200), "{} must not serve", node.name);
        let output = node.log_since_start() + &ready.map_or_default(|reply| reply.text());
        ensure!(CAUSES.iter().any(|cause| output.contains(cause)), "{output}");
        Ok(())
    })
    .await;
}
