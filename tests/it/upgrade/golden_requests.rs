//! Sends every request of the current API to a new leader with an old follower, and checks that both have the same
//! state after each change.
//!
//! The requests come from the golden tests, which cover every new endpoint and parameter. This finds commands that the
//! old member cannot decode, and fields that it skips. Responses are not checked here.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::program::Release;
use futures::StreamExt;
use reqwest::Method;
use tokio::task::JoinSet;

use super::{BUSY, Version, let_lead, level, start_release};

/// Number of golden tests that run concurrently. Most of their time is spent on the first election.
const TOGETHER: usize = 4;
/// The request timeout. Under the old version's rules, a request may wait for something that never happens.
const WAIT: Duration = Duration::from_secs(3);
/// The delay that lets a background request arrive before the next one.
const HEAD_START: Duration = Duration::from_millis(100);
/// This follows the command in the log entry, where the old member must skip it.
const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Session IDs in the order of their first appearance in responses. They replace `<s1>`, `<s2>` and so on.
#[derive(Clone, Default)]
struct Sessions(Arc<Mutex<Vec<String>>>);

impl Sessions {
    fn learn(&self, answer: &str) {
        let is_id = |word: &&str| word.len() == 16 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let mut known = self.0.lock().unwrap();
        for id in answer.split(|it: char| !it.is_ascii_alphanumeric()).filter(is_id) {
            if !id.starts_with("00000000") && !known.iter().any(|it| it == id) {
                known.push(id.to_owned());
            }
        }
    }

    fn fill(&self, text: &str) -> String {
        let known = self.0.lock().unwrap();
        (1..).zip(known.iter()).fold(text.to_owned(), |text, (n, id)| text.replace(&format!("<s{n}>"), id))
    }
}

/// Keeps a waiting request or a stream open.
async fn keep_open(http: HttpClient, method: Method, path: String, body: String, sessions: Sessions) {
    let Ok(mut frames) = http.stream_with_body(method, &path, body).await else { return };
    while let Some(line) = frames.line_within(Duration::from_hours(1)).await {
        sessions.learn(&line);
    }
}

/// The requests of `server/process/tests/http/etcd/v2/recorded.rs`, in the format of the others. Below feature level 5, none
/// may change anything.
fn of_version_2(recorded: &str) -> String {
    let block = |line: &str| match *line.split(' ').collect::<Vec<_>>() {
        [method @ ("PUT" | "POST" | "DELETE"), path, ref form @ ..] => Some(format!(
            "{method} {path}\ncontent-type: application/x-www-form-urlencoded\n> {}\n\n",
            form.concat()
        )),
        _ => None,
    };
    recorded.lines().filter_map(block).collect()
}

/// Returns all golden tests with their names.
fn conversations() -> Vec<(String, String)> {
    let files = |folder: &str| {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let paths = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        paths.filter(|path| path.is_file()).map(|path| {
            (path.file_name().unwrap().display().to_string(), std::fs::read_to_string(path).unwrap())
        })
    };
    let version_2: String =
        files("../server/process/testdata/v2").map(|(_, text)| of_version_2(&text)).collect();
    assert!(!version_2.is_empty());
    [("v2".to_owned(), version_2)].into_iter().chain(files("../server/process/testdata")).collect()
}

/// One member of this build and one of the release, at the release's feature level.
async fn mixed_pair(release: Release, old: Version<'_>) -> Cluster {
    let mut cluster = start_release(release, old, 2, &[]).await;
    let node = &mut cluster.nodes[0];
    node.kill9();
    Version::Holding.install(node);
    node.restart().await;
    cluster
}

/// Runs one golden test and returns the last revision. `server/process/tests/http/conversations.rs` describes the
/// format.
async fn converse(release: Release, old: Version<'_>, title: &str, conversation: &str) -> u64 {
    let mut cluster = mixed_pair(release, old).await;
    let_lead(&cluster.nodes[0]).await;
    let http = cluster.nodes[0].http().clone();
    let sessions = Sessions::default();
    let mut running = JoinSet::new();
    let mut named = BTreeMap::new();
    for block in conversation.split("\n\n") {
        let block = sessions.fill(block);
        let mut lines =
            block.trim().lines().take_while(|line| *line != "----").filter(|it| !it.starts_with('#'));
        let Some(first) = lines.next() else { continue };
        let (body, headers): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with('>'));
        let body: Vec<_> = body.iter().map(|line| line.strip_prefix("> ").unwrap_or(&line[1..])).collect();
        let method = |word: &str| Method::from_bytes(word.as_bytes()).unwrap();
        match *first.split(' ').collect::<Vec<_>>() {
            [_, path] if path.starts_with("/v1/members") => continue,
            [word, path] if path.starts_with('/') => {
                let mut call = http.call(method(word), path).body(body.join("\n")).timeout(WAIT);
                call = call.header("traceparent", TRACE);
                for (name, value) in headers.iter().filter_map(|line| line.split_once(": ")) {
                    call = call.header(name, value);
                }
                sessions.learn(&call.send().await.map_or_default(|reply| reply.text()));
                if word == "GET" {
                    continue;
                }
            }
            [name, word, path] if name.ends_with([':', '=']) => {
                let open =
                    keep_open(http.clone(), method(word), path.into(), body.join("\n"), sessions.clone());
                named.insert(name.replace('=', "."), running.spawn(open));
                tokio::time::sleep(HEAD_START).await;
            }
            [name] => named.remove(name).into_iter().for_each(|stream| stream.abort()),
            _ => continue,
        }
        println!("{title}: {first}");
        cluster.converged().await;
    }
    assert_eq!(level(&cluster.nodes[0]).await, release.level);
    cluster.converged().await.0
}

with_last_release!(new_leader_proposes_nothing_that_an_old_member_applies_differently);
async fn new_leader_proposes_nothing_that_an_old_member_applies_differently(
    release: Release,
    old: Version<'_>,
) {
    let _busy = BUSY.lock().await;
    let conversations = futures::stream::iter(conversations())
        .map(async |(title, text)| converse(release, old, &title, &text).await);
    let revisions: u64 = conversations.buffer_unordered(TOGETHER).collect::<Vec<_>>().await.iter().sum();
    println!("{revisions} revisions");
    assert!(revisions > 300, "the requests have changed too little: {revisions} revisions");
}
