//! Tests how a node handles signals.

use std::io::{Read, Write};
use std::net::TcpStream;

use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::wait::{PATIENCE, until};
use rustix::process::Signal;

async fn says(node: &Node, words: &str) {
    until(words, PATIENCE, || async { node.log().contains(words).then_some(()).ok_or("not yet") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hangup_stops_nothing_and_only_a_further_interrupt_hurries() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    node.add(&["--shutdown-grace", "1h", "--body-timeout", "1h"]);
    node.start();
    node.ready().await;
    node.signal(Signal::HUP);
    says(node, "SIGHUP: reloading certificates").await;
    node.http().get("/readyz").expect(200).await;

    let mut slow = TcpStream::connect(node.address()).expect("it listens");
    let head =
        b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n";
    slow.write_all(head).and_then(|()| slow.read_exact(&mut [0])).expect("it waits for the body");
    node.signal(Signal::INT);
    says(node, "stopping").await;
    node.signal(Signal::TERM);
    until("an answer", PATIENCE, || async { node.http().get("/livez").send().await }).await;
    assert!(!node.log().contains("stopping at once"));
    node.signal(Signal::INT);
    assert!(node.ended(PATIENCE).await.success());
    says(node, "stopping at once").await;
}
