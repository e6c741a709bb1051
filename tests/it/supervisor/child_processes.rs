//! Tests that a command's child processes survive if it exits by itself, and are killed with it otherwise.

use rustix::process::Signal;

use super::fixture::{Scene, gone, is_gone, send};

/// Starts a child that ignores `SIGTERM`, and then runs its argument.
const LEAVE: &str = "(trap '' TERM; exec ./step) & until [ -s step.pid ]; do sleep 0.05; done; eval \"$1\"";

#[tokio::test]
async fn a_command_that_exits_by_itself_may_leave_processes() {
    let fixture = Scene::new().await;
    fixture.script("leave", LEAVE);
    fixture.run("coracle queue send q x").await;
    let mut steps = Vec::new();
    for verb in ["lock x", "queue work q --once", "service register web --port 80"] {
        let (mut supervisor, step) = fixture.start_job(&format!("coracle {verb} -- ./leave 'exit 7'")).await;
        assert_eq!(supervisor.code().await, Some(7), "{verb}");
        steps.push(step);
    }
    let (_watch, step) = fixture.start_job("coracle service watch web --no-retry -- ./leave false").await;
    fixture.has("said", "the command failed").await;
    assert!(!steps.into_iter().chain([step]).any(is_gone));
}

#[tokio::test]
async fn killed_stopped_or_preempted_command_leaves_no_process() {
    let fixture = Scene::new().await;
    fixture.script("leave", LEAVE);
    for (end, code) in [
        ("kill $$", 143),
        ("exit 137", 137),
        ("trap \"exit 0\" TERM; kill $PPID; wait", 0),
        ("trap \"exit 0\" INT; kill -INT $PPID; wait", 0),
        ("coracle lock break x --reason test", 125),
    ] {
        let line = format!("coracle lock x --ttl 10m --grace 100ms -- ./leave '{end}'");
        let (mut lock, step) = fixture.start_job(&line).await;
        assert_eq!(lock.code().await, Some(code), "{end}");
        gone(step).await;
    }
    fixture.run("coracle queue send q x").await;
    let (_worker, step) = fixture.start_job("coracle queue work q --once -- ./leave 'coracle queue nack q $CORACLE_RECEIPT && coracle queue receive q --wait 1m'").await;
    gone(step).await;
}

/// `timeout` creates its own process group.
#[tokio::test]
async fn child_outside_the_process_group_is_killed_but_a_daemon_survives() {
    let fixture = Scene::new().await;
    fixture.script("daemon", "echo $$ >daemon.pid; while [ -e step ]; do sleep 0.05; done");
    fixture.script("job", "echo $$ >job.pid; rm -f daemon.pid; setsid ./daemon & timeout 600 ./step; exit");
    for end in ["broken", "stopped", "supervisor", "command"] {
        let (lock, step) = fixture.start_job(&format!("coracle lock {end} --ttl 5s -- ./job")).await;
        let daemon = fixture.pid("daemon.pid").await;
        match end {
            "broken" => fixture.run("coracle lock break broken --reason test").await,
            "stopped" => lock.signal(Signal::TERM),
            "supervisor" => lock.signal(Signal::KILL),
            _ => send(fixture.pid("job.pid").await, Signal::KILL),
        }
        gone(step).await;
        assert!(!is_gone(daemon), "{end}");
    }
}
