//! Tests how a node handles signals.

use std::io::{Read, Write};
use std::net::TcpStream;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use rustix::process::Signal;

async fn wait_for_log(node: &Node, words: &str) {
    wait::until(words, || async { node.log().contains(words).then_some(()).ok_or("not yet") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_is_harmless_and_only_a_further_interrupt_forces_exit() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    node.add_args(&["--shutdown-grace", "1h", "--body-timeout", "1h"]);
    node.start();
    node.ready().await;
    node.signal(Signal::HUP);
    wait_for_log(node, "SIGHUP: reloading certificates").await;
    node.http().get("/readyz").expect(200).await;

    let mut slow = TcpStream::connect(node.address()).expect("it listens");
    let head =
        b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n";
    slow.write_all(head).and_then(|()| slow.read_exact(&mut [0])).expect("it waits for the body");
    node.signal(Signal::INT);
    wait_for_log(node, "stopping").await;
    node.signal(Signal::TERM);
    wait::until("an answer", || async { node.http().get("/livez").send().await }).await;
    assert!(!node.log().contains("stopping at once"));
    node.signal(Signal::INT);
    assert!(node.wait_for_exit(TIMEOUT).await.success());
    wait_for_log(node, "stopping at once").await;
}
