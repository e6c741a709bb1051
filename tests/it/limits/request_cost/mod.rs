//! The worst requests to every route, against a process with a memory cap.
//!
//! Each request must get its expected response and raise the peak memory by no more than a budget. [`routes`] has an
//! entry for every route, and fails when one is added without it.

mod etcd;
mod input;
mod responses;
mod routes;

use std::time::Duration;

use bytes::Bytes;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestRequest, TestResponse};
use coracle_tests::node::Node;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

const MIB: usize = 1024 * 1024;
/// How far one request may raise the resident memory of a node.
const BUDGET: usize = 96 * MIB;
/// `ulimit -d` of a node. The allocator reserves 1 GiB of it at the start.
const CAP: u64 = 1536 * 1024 * 1024;
/// Long enough for a debug build on a busy machine.
const WORST_CASE_TIMEOUT: Duration = Duration::from_mins(5);

/// Starts nodes that have the memory cap.
async fn start(count: usize, arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(count);
    for node in &mut cluster.nodes {
        node.add_args(arguments);
        node.add_args(&["--request-timeout", "5m", "--body-timeout", "5m"]);
        // Freed memory that stayed resident would hide the next request's use of it.
        node.set_variable("MIMALLOC_PURGE_DELAY", "0");
        node.start();
        let pid = Pid::from_raw(node.pid().cast_signed());
        prlimit(pid, Resource::Data, Rlimit { current: Some(CAP), maximum: Some(CAP) }).unwrap();
    }
    cluster.ready().await;
    cluster
}

/// Runs `work`, and checks that no node's peak memory rose by more than the budget.
async fn within<T>(budget: usize, nodes: &[Node], what: &str, work: impl Future<Output = T>) -> T {
    let reset = |node: &Node| {
        std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
        peak(node)
    };
    let before: Vec<_> = nodes.iter().map(reset).collect();
    let done = work.await;
    for (node, before) in nodes.iter().zip(before) {
        let growth = peak(node).saturating_sub(before);
        println!("{:4} MiB {} {what:.100}", growth / MIB, node.name);
        assert!(growth <= budget, "{what:.200} took {} MiB on {}", growth / MIB, node.name);
    }
    done
}

fn peak(node: &Node) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the node is alive");
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// Sends a request that must stay within [`BUDGET`].
async fn measured(nodes: &[Node], what: &str, call: TestRequest) -> TestResponse {
    let reply = within(BUDGET, nodes, what, call.timeout(WORST_CASE_TIMEOUT).send()).await;
    reply.unwrap_or_else(|error| panic!("{what:.200}: {:.200}", error.root_cause().to_string()))
}

/// A request such as `GET /v1/kv`.
fn request(http: &HttpClient, line: &str, body: impl Into<Bytes>) -> TestRequest {
    let (method, path) = line.split_once(' ').unwrap();
    http.call(method.parse().unwrap(), path).body(body).timeout(WORST_CASE_TIMEOUT)
}

/// Sends a request that sets up data.
async fn prepare(http: &HttpClient, line: &str, body: impl Into<Bytes>) -> TestResponse {
    let reply = request(http, line, body).send().await.unwrap();
    assert!(reply.status < 300, "{line:.200}: {:.300}", reply.text());
    reply
}

/// Text that is six times as long in JSON.
fn controls(length: usize) -> String {
    "\u{1}".repeat(length)
}

/// Items separated by commas.
fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}
