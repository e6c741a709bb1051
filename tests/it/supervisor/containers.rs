//! Tests running as PID 1 of a container. These tests need user and PID namespaces.

use coracle_test_support::{skip, wait};
use coracle_tests::node::Node;
use rustix::process::Signal;

use super::fixture::{Process, Scene, children, parent, send, status};

const CONTAINER: &str = "unshare --map-root-user --pid --fork --kill-child --mount-proc";

async fn fixture() -> Option<Scene> {
    let fixture = Scene::new().await;
    if fixture.start(&format!("{CONTAINER} true")).code().await != Some(0) {
        skip::missing(&format!("user and PID namespaces ({})", fixture.read("said").trim()));
        return None;
    }
    Some(fixture)
}

/// Returns the container's first process once it blocks or catches SIGTERM. The kernel drops earlier signals.
async fn first(container: &Process) -> i32 {
    let listens = |pid: &i32| {
        let mask =
            |name| status(*pid, name).and_then(|mask| u64::from_str_radix(&mask, 16).ok()).unwrap_or(0);
        status(*pid, "Name").as_deref() == Some("coracle") && (mask("SigBlk") | mask("SigCgt")) & 1 << 14 != 0
    };
    wait::until("it listens for SIGTERM", async || children(container.pid()).iter().any(listens)).await;
    children(container.pid())[0]
}

#[tokio::test]
async fn supervisor_as_pid_1_can_be_stopped() {
    let Some(fixture) = fixture().await else { return };
    for (verb, signal, code) in [
        ("kv watch a", Signal::INT, 130),
        ("events", Signal::TERM, 143),
        ("queue receive q --wait 5m", Signal::TERM, 143),
        ("service watch web", Signal::TERM, 143),
    ] {
        let mut container = fixture.start(&format!("{CONTAINER} coracle {verb}"));
        send(first(&container).await, signal);
        assert_eq!(container.code().await, Some(code), "{verb}");
    }

    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let node = Node::new("n2", fixture.cluster.folder());
    let mut container = fixture.start(&format!(
        "{CONTAINER} coracle serve --data n2 --listen {} --peer-listen {} --join http://{}",
        node.address(),
        node.peer_address(),
        silent.local_addr().expect("an address")
    ));
    let _asked = tokio::time::timeout(wait::TIMEOUT, silent.accept()).await.expect("it asks");
    send(first(&container).await, Signal::TERM);
    assert_eq!(container.code().await, Some(0));
}

#[tokio::test]
async fn supervisor_as_pid_1_reaps_orphans() {
    let Some(fixture) = fixture().await else { return };
    fixture.run("coracle queue send q x").await;
    fixture.script("daemon", "setsid ./step & until [ -s step.pid ]; do sleep 0.05; done");
    let (mut container, _) =
        fixture.start_job(&format!("{CONTAINER} coracle queue work q -- ./daemon")).await;
    let worker = first(&container).await;
    fixture.queue_has("length", 0).await;
    let orphan = *children(worker).first().expect("a process that left the group survives");
    fixture.run("touch go").await;
    wait::until("no zombie is left", async || parent(orphan).is_none()).await;
    send(worker, Signal::TERM);
    assert_eq!(container.code().await, Some(0));
}

#[tokio::test]
async fn a_command_runs_without_proc_and_without_a_shell() {
    let Some(fixture) = fixture().await else { return };
    fixture.script("bare", "mount -t tmpfs none /proc && exec coracle lock x --ttl 5m -- sh -c 'exit 7'");
    assert_eq!(fixture.start(&format!("{CONTAINER} ./bare")).code().await, Some(7));
    fixture.script("bare", "mount --bind /dev/null /bin/sh && exec coracle lock x --wait 0 -- sleep 0.2");
    fixture.run(&format!("{CONTAINER} ./bare")).await;
}
