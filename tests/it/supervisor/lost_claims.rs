//! Tests that a command is stopped with exit code 125 if, and only if, its claim is lost.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use coracle_test_support::wait;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Process, Scene, children, gone, is_gone, is_stopped, send};

#[tokio::test]
async fn the_command_of_a_stopped_supervisor_is_killed() {
    let fixture = Scene::new().await;
    fixture.run("coracle queue send q x").await;
    let (mut lock, first) = fixture.start_job("coracle lock x --ttl 3s -- ./job").await;
    lock.signal(Signal::STOP);
    let (worker, second) = fixture.start_job("coracle queue work q --visibility 3s -- ./job").await;
    worker.signal(Signal::STOP);
    gone(first).await;
    gone(second).await;
    lock.signal(Signal::CONT);
    assert_eq!(lock.code().await, Some(125));
}

#[tokio::test]
async fn a_closed_standard_error_does_not_save_the_command() {
    let fixture = Scene::new().await;
    let mut lock =
        Process::of(fixture.command("exec coracle lock x --ttl 3s -- ./job").stderr(Stdio::piped()));
    lock.0.stderr = None;
    let step = fixture.pid("step.pid").await;
    fixture.run("coracle lock break x --reason test").await;
    assert_eq!(lock.code().await, Some(125));
    assert!(is_gone(step));
}

/// The next renewal is hours away.
#[tokio::test]
async fn a_break_stops_the_command_and_prints_its_reason() {
    let fixture = Scene::new().await;
    for (verb, options) in [("lock", ""), ("semaphore", "--limit 1")] {
        let (mut holder, step) =
            fixture.start_job(&format!("coracle {verb} x {options} --ttl 12h -- ./job")).await;
        fixture.run(&format!("coracle {verb} break x --reason 'stuck {verb}'")).await;
        assert_eq!(holder.code().await, Some(125), "{verb}");
        assert!(is_gone(step));
        assert!(fixture.read("said").contains(&format!("reason=stuck {verb}")));
    }
    let mut idle = fixture.start("coracle lock y --ttl 12h");
    fixture.has("said", "held until interrupted").await;
    fixture.run("coracle lock break y --reason forgotten").await;
    assert_eq!(idle.code().await, Some(125));
    assert!(fixture.read("said").contains("reason=forgotten"));
}

/// The command exits long before the next renewal could reveal the loss.
#[tokio::test]
async fn broken_lock_never_exits_with_0() {
    let fixture = Scene::new().await;
    let mut lock = fixture.start("coracle lock x --ttl 10m -- coracle lock break x --reason test");
    assert_eq!(lock.code().await, Some(125));
    assert!(fixture.read("said").contains("reason=test"));
}

/// Starts a proxy that withholds the first `releases` releases, and all reads, so that no stream reports a loss.
async fn proxy_that_withholds(fixture: &Scene, releases: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = fixture.cluster.nodes[0].url().replace("http://", "");
    let seen = Arc::new(AtomicUsize::new(0));

    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let (mut responses, mut to_node) = TcpStream::connect(&node).await.unwrap().into_split();
            tokio::spawn(async move { copy(&mut responses, &mut to_client).await });

            let seen = Arc::clone(&seen);
            tokio::spawn(async move {
                let mut buffer = vec![0; 4096];
                while let length @ 1.. = requests.read(&mut buffer).await? {
                    let text = String::from_utf8_lossy(&buffer[..length]);
                    let is_release = text.contains("/release");
                    if text.starts_with("GET /v1/")
                        || (is_release && seen.fetch_add(1, Ordering::Relaxed) < releases)
                    {
                        return copy(&mut requests, &mut sink()).await.map(drop);
                    }
                    to_node.write_all(&buffer[..length]).await?;
                }
                Ok(())
            });
        }
    });
    url
}

#[tokio::test]
async fn an_unanswered_release_does_not_hide_a_loss() {
    let fixture = Scene::new().await;
    fixture.script("break", "coracle lock break $CORACLE_LOCK_NAME --reason test");
    fixture.script("close", "coracle session delete $CORACLE_LOCK_SESSION");
    fixture.script("keep", "exit 7");

    // With the long TTL only the retry finds the loss, and with the short one only a renewal does.
    let cases = [
        ("break", "10m", 1, 125),
        ("break", "9s", usize::MAX, 125),
        ("close", "9s", usize::MAX, 125),
        ("keep", "9s", usize::MAX, 7),
    ];
    let mut running = Vec::new();
    for (job, ttl, releases, code) in cases {
        let url = proxy_that_withholds(&fixture, releases).await;
        let name = format!("{job}-{ttl}");
        let lock = fixture.start(&format!("coracle -u {url} lock {name} --ttl {ttl} -- ./{job}"));
        running.push((name, lock, code));
    }

    for (name, mut lock, code) in running {
        assert_eq!(lock.code().await, Some(code), "{name}");
    }
}

#[tokio::test]
async fn command_that_ends_in_time_keeps_its_exit_code_while_no_node_responds() {
    let mut fixture = Scene::new().await;
    let (mut long, _) = fixture.start_job("coracle lock x --ttl 10m --timeout 2s -- ./job").await;
    let (mut short, _) = fixture.start_job("coracle lock y --ttl 3s -- ./job").await;
    fixture.cluster.nodes[0].kill9();
    assert_eq!(short.code().await, Some(125));
    fixture.run("touch go").await;
    assert_eq!(long.code().await, Some(0));
}

/// Neither a node nor the watchdog helps here. With a clock that does not count the sleep, the command would keep
/// running, and later get SIGTERM as if the claim were still valid.
#[tokio::test]
async fn a_machine_that_slept_kills_the_command_when_it_wakes() {
    let mut fixture = Scene::new().await;
    std::fs::write(fixture.path("clock.c"), include_str!("held_clock.c")).expect("written");
    fixture.run("cc -shared -fPIC -o clock.so clock.c").await;
    let (mut lock, step) =
        fixture.start_job("env LD_PRELOAD=./clock.so coracle lock x --ttl 4s -- ./job").await;
    for pid in [vec![lock.pid()], children(lock.pid())].concat() {
        send(pid, Signal::STOP);
        wait::until("it sleeps", async || is_stopped(pid)).await;
    }
    let asleep = Instant::now();
    fixture.run("coracle lock x -- true").await;
    fixture.cluster.nodes[0].kill9();
    fixture.run(&format!("truncate -s {} slept", asleep.elapsed().as_millis())).await;
    lock.signal(Signal::CONT);
    assert_eq!(lock.code().await, Some(125));
    assert!(is_gone(step));
    assert!(!fixture.read("said").contains("the claim is about to expire"));
}

#[tokio::test]
async fn a_leader_that_rejoins_outlasts_an_outage() {
    let mut fixture = Scene::new().await;
    let (mut leader, step) =
        fixture.start_job("coracle elect x --rejoin --ttl 3s --timeout 2s -- ./job").await;
    fixture.cluster.nodes[0].kill9();
    fixture.has("said", "retrying").await;
    assert!(is_gone(step));
    fixture.run("touch go").await;
    fixture.cluster.nodes[0].restart().await;
    assert_eq!(leader.code().await, Some(0));
}
