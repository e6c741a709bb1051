//! Tests which signals reach the supervised command, and how often.

use std::os::unix::process::ExitStatusExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coracle_test_support::wait;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Scene, children, is_gone, namesakes, send};

/// A script that records the signals it receives. After SIGTERM it drains for a second.
const SERVER: &str = "trap 'echo term >>got' TERM; trap 'echo usr1 >>got' USR1; : >got; echo $$ >step.pid
    while [ -e step ] && ! grep -q term got; do sleep 0.05; done
    for i in 1 2 3 4 5 6 7 8 9 10; do sleep 0.1; done";

/// Many servers treat a second SIGTERM as a request to exit immediately.
#[tokio::test]
async fn sigterm_is_delivered_once_whichever_process_gets_it() {
    let once = async |verb: &str, to_all: bool| {
        let fixture = Scene::new().await;
        fixture.script("server", SERVER);
        let (mut supervisor, _) = fixture.start_job(&format!("coracle {verb} -- ./server")).await;
        if to_all {
            for child in children(supervisor.pid()) {
                send(child, Signal::TERM);
            }
            // Wait for the first signal, or the kernel might merge the two.
            fixture.has("got", "term").await;
        }
        supervisor.signal(Signal::TERM);
        assert_eq!(supervisor.code().await, Some(0));
        assert_eq!(fixture.read("got"), "term\n", "{verb} {to_all}");
    };
    for verb in ["lock x", "service register web --port 80"] {
        tokio::join!(once(verb, true), once(verb, false));
    }
}

#[tokio::test]
async fn sigterm_to_all_coracle_processes_reaches_the_command() {
    let fixture = Scene::new().await;
    let (mut lock, _) = fixture.start_job("coracle lock x -- ./job").await;
    for pid in namesakes(lock.pid()) {
        send(pid, Signal::TERM);
    }
    assert_eq!(lock.code().await, Some(143));
}

#[tokio::test]
async fn the_end_of_a_command_is_seen_however_sigchld_was_inherited() {
    let fixture = Scene::new().await;
    for how in ["block", "ignore"] {
        fixture.run(&format!("env --{how}-signal=CHLD coracle lock x -- true")).await;
    }
}

#[tokio::test]
async fn sighup_is_ignored_under_nohup() {
    let fixture = Scene::new().await;
    fixture.script("server", SERVER);
    let (lock, _) = fixture.start_job("nohup coracle lock x -- ./server").await;
    for pid in [vec![lock.pid()], children(lock.pid())].concat() {
        send(pid, Signal::HUP);
    }
    lock.signal(Signal::USR1);
    fixture.has("got", "usr1").await;

    fixture.run("coracle queue send q x").await;
    let (worker, _) = fixture.start_job("nohup coracle queue work q -- ./job").await;
    worker.signal(Signal::HUP);
    fixture.run("coracle queue send q y").await;
    fixture.run("touch go").await;
    fixture.queue_has("length", 0).await;
}

/// A script starts `coracle … &` with SIGINT ignored.
#[tokio::test]
async fn an_ignored_sigint_stays_ignored() {
    let fixture = Scene::new().await;
    fixture.script("server", SERVER);
    let (mut leader, server) =
        fixture.start_job("env --ignore-signal=INT,QUIT coracle elect x -- ./server").await;
    for signal in [Signal::INT, Signal::QUIT] {
        leader.signal(signal);
        send(server, signal);
    }
    leader.signal(Signal::TERM);
    assert_eq!(leader.code().await, Some(0));
    assert_eq!(fixture.read("got"), "term\n");
}

#[tokio::test]
async fn a_watch_ends_its_command_and_then_itself() {
    let fixture = Scene::new().await;
    let (mut watch, step) = fixture.start_job("coracle service watch web -- ./job").await;
    watch.signal(Signal::TERM);
    assert_eq!(watch.status().await.signal(), Some(15));
    assert!(is_gone(step));
}

/// Starts a proxy that loses the first response with a receipt, and sets `is_lost`. Returns its URL.
async fn start_lossy_proxy(node: String, is_lost: Arc<AtomicBool>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = tokio::net::TcpStream::connect(&node).await.expect("the node");
            let (mut requests, mut to_client) = client.into_split();
            let (mut responses, mut to_node) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_node).await });
            let is_lost = Arc::clone(&is_lost);
            tokio::spawn(async move {
                let mut bytes = Vec::with_capacity(4096);
                while let Ok(1..) = responses.read_buf(&mut bytes).await {
                    let is_delivery = String::from_utf8_lossy(&bytes).contains("receipt");
                    if !is_delivery || is_lost.swap(true, Ordering::Relaxed) {
                        let _ = to_client.write_all(&bytes).await;
                    }
                    bytes.clear();
                }
            });
        }
    });
    url
}

#[tokio::test]
async fn an_interrupted_receive_requeues_a_message_that_was_on_its_way() {
    let fixture = Scene::new().await;
    fixture.run("coracle topic subscription set t s").await;
    for (receive, send) in
        [("queue receive q", "queue send q x"), ("topic subscription receive t s", "topic pub t x")]
    {
        let is_lost = Arc::new(AtomicBool::new(false));
        let proxy = start_lossy_proxy(fixture.cluster.nodes[0].address(), Arc::clone(&is_lost)).await;
        fixture.run(&format!("coracle {send}")).await;
        let mut receiver =
            fixture.start(&format!("coracle {receive} --wait 10m --visibility 1h --url {proxy}"));
        wait::until("the delivery is on its way", async || is_lost.load(Ordering::Relaxed)).await;
        receiver.signal(Signal::INT);
        assert_eq!(receiver.status().await.signal(), Some(Signal::INT.as_raw()));
        fixture.run(&format!("coracle {receive} --wait 20s")).await;
    }
}
