//! Tests that a command's child processes survive if it exits by itself, and are killed with it otherwise.

use rustix::process::Signal;

use super::fixture::{Scene, gone, is_gone, namesakes, send};

/// Starts a child that ignores `SIGTERM`, and then runs its argument.
const LEAVE: &str = "(trap '' TERM; exec ./step) & until [ -s step.pid ]; do sleep 0.05; done; eval \"$1\"";

#[tokio::test]
async fn a_command_that_exits_by_itself_may_leave_processes() {
    let fixture = Scene::new().await;
    fixture.script("leave", LEAVE);
    let (mut supervisor, left) =
        fixture.start_job("coracle service register web --port 80 -- ./leave 'exit 7'").await;
    assert_eq!(supervisor.code().await, Some(7));
    let (_watch, step) = fixture.start_job("coracle service watch web --no-retry -- ./leave false").await;
    fixture.has("said", "the command failed").await;
    assert!(![left, step].into_iter().any(is_gone));
}

#[tokio::test]
async fn a_claim_lasts_until_the_background_processes_have_exited() {
    let fixture = Scene::new().await;
    fixture.script("leave", LEAVE);
    let (mut lock, step) = fixture.start_job("coracle lock x -- ./leave 'exit 7'").await;
    fixture.has("said", "waiting for its background processes").await;
    assert_ne!(fixture.start("coracle lock x --wait 0 -- true").code().await, Some(0));

    fixture.run("touch go").await;
    assert_eq!(lock.code().await, Some(7));
    assert!(is_gone(step));
}

#[tokio::test]
async fn a_job_is_acknowledged_only_after_its_background_processes_have_exited() {
    let fixture = Scene::new().await;
    fixture.script("leave", LEAVE);
    fixture.run("coracle queue send q x").await;
    let (mut worker, step) = fixture.start_job("coracle queue work q --once -- ./leave true").await;
    fixture.has("said", "waiting for its background processes").await;
    fixture.run(r#"coracle -o json queue show q | grep -E '"in_flight": ?1'"#).await;

    fixture.run("touch go").await;
    assert_eq!(worker.code().await, Some(0));
    assert!(is_gone(step));
}

#[tokio::test]
async fn background_work_that_is_stopped_does_not_count_as_done() {
    let fixture = Scene::new().await;
    fixture.script("leave", LEAVE);
    let (mut lock, step) = fixture.start_job("coracle lock x --grace 100ms -- ./leave true").await;
    fixture.has("said", "waiting for its background processes").await;

    lock.signal(Signal::TERM);
    assert_eq!(lock.code().await, Some(143));
    gone(step).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_detached_process_keeps_no_claim_and_may_use_huge_pages() {
    let fixture = Scene::new().await;
    fixture.script(
        "detach",
        "setsid ./step & until [ -s step.pid ]; do sleep 0.05; done; grep THP_ /proc/self/status >inner",
    );
    let (mut lock, step) = fixture.start_job("coracle lock x -- ./detach").await;
    assert_eq!(lock.code().await, Some(0));
    assert!(!is_gone(step));

    fixture.run("grep THP_ /proc/self/status | cmp - inner").await;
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

/// Starts processes that leave the command's group, session, environment and parent, and lists them in `hidden`.
const HIDE: &str = "rm -f hidden
    setsid ./hide &
    env -i timeout 600 ./hide &
    (env -i setsid ./hide &)
    coracle lock inner$$ -- sh -c '(env -i setsid ./hide &); ./hide' &
    until [ \"$(cat hidden | wc -l)\" = 5 ]; do sleep 0.05; done 2>/dev/null
    echo $$ >job.pid; ./step; exit";

async fn hiding_scene() -> Scene {
    let fixture = Scene::new().await;
    fixture.script("hide", "echo $$ >>hidden; while [ -e step ]; do sleep 0.05; done");
    fixture.script("job", HIDE);
    fixture
}

fn hidden(fixture: &Scene) -> Vec<i32> {
    fixture.read("hidden").lines().map(|line| line.parse().expect("a process id")).collect()
}

#[tokio::test]
async fn no_hidden_subprocess_outlives_a_stopped_command() {
    let fixture = hiding_scene().await;
    for end in ["broken", "stopped", "command", "exit", "supervisor", "namesakes"] {
        let line = format!("coracle lock {end} --ttl 10m --stop-background -- ./job");
        let (mut lock, _) = fixture.start_job(&line).await;
        let hidden = hidden(&fixture);
        assert!(!hidden.iter().copied().any(is_gone), "{end}");
        eprintln!("ending it: {end}");
        match end {
            "broken" => fixture.run("coracle lock break broken").await,
            "stopped" => lock.signal(Signal::TERM),
            "command" => send(fixture.pid("job.pid").await, Signal::KILL),
            "exit" => fixture.run("touch go").await,
            "supervisor" => lock.signal(Signal::KILL),
            _ => {
                let victims = namesakes(lock.pid());
                for signal in [Signal::STOP, Signal::KILL] {
                    for pid in &victims {
                        send(*pid, signal);
                    }
                }
            }
        }
        // A supervisor that is alive releases the lock and exits only after all of them.
        let is_killed = lock.code().await.is_none();
        for pid in hidden {
            assert!(is_killed || is_gone(pid), "{end}");
            gone(pid).await;
        }
    }
}

#[tokio::test]
async fn a_worker_kills_only_the_subprocesses_of_the_lost_delivery() {
    let fixture = Scene::new().await;
    fixture.script("hide", "echo $$ >$1.pid; while [ -e step ]; do sleep 0.05; done");
    fixture.script("job", "n=$(cat); echo $$ >job-$n.pid; (env -i setsid ./hide $n &); ./step");
    fixture.run("coracle queue send q a").await;
    fixture.run("coracle queue send q b").await;
    let _worker = fixture.start("coracle queue work q --parallel 2 -- ./job");
    let first = fixture.pid("a.pid").await;
    let second = fixture.pid("b.pid").await;
    send(fixture.pid("job-a.pid").await, Signal::KILL);
    gone(first).await;
    assert!(!is_gone(second));
}
