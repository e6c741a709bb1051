//! Whichever process is killed, no part of the command goes on.

use rustix::process::Signal;

use super::scene::{Scene, children, gone, is_gone, send};

#[tokio::test]
async fn kill_9_of_any_process_ends_the_whole_group() {
    let scene = Scene::new().await;
    for victim in ["supervisor", "command", "watchdog"] {
        scene.run(&format!("coracle queue send {victim} x")).await;
        scene.run(&format!("coracle semaphore limit {victim} 1")).await;
        for verb in
            ["lock", "elect", "semaphore", "queue work --once", "service register --port 80", "service watch"]
        {
            let (supervisor, step) = scene.start_job(&format!("coracle {verb} {victim} -- ./job")).await;
            let command = scene.pid("job.pid").await;
            let children = children(supervisor.pid());
            assert!(children.contains(&command), "{verb}: the command is a direct child");
            let pid = match victim {
                "supervisor" => supervisor.pid(),
                "command" => command,
                _ => *children.iter().find(|child| **child != command).expect("a watchdog"),
            };
            eprintln!("{verb}: killing the {victim}");
            send(pid, Signal::KILL);
            for pid in children.into_iter().chain([step]) {
                gone(pid).await;
            }
        }
    }
}

#[tokio::test]
async fn what_a_command_leaves_behind_ends_before_the_lock_is_free() {
    let scene = Scene::new().await;
    scene.script("leave", "trap '' TERM; ./step & until [ -s step.pid ]; do sleep 0.05; done; exit 7");
    let (mut lock, step) = scene.start_job("coracle lock x --grace 100ms -- ./leave").await;
    assert_eq!(lock.code().await, Some(7));
    assert!(is_gone(step));
}

/// A script that reloads a proxy leaves the proxy behind.
#[tokio::test]
async fn the_command_of_a_watch_may_leave_processes() {
    let scene = Scene::new().await;
    let (_watch, step) = scene.start_job("coracle service watch web -- sh -c './step & exit 1'").await;
    scene.has("said", "the command failed").await;
    assert!(!is_gone(step));
}
