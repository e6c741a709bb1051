//! `queue work` blames a message only for what its command did.

use std::time::Duration;

use rustix::process::Signal;

use super::scene::{Scene, children, gone, is_gone, send};

/// With one message in `q`, which is a dead letter after its first failure.
async fn scene() -> Scene {
    let scene = Scene::new().await;
    scene.cluster.nodes[0].http().put("/v1/queues/q", r#"{"max_deliveries":1}"#).expect(201).await;
    scene.run("coracle queue send q x").await;
    scene
}

#[tokio::test]
async fn a_restart_is_no_failure_of_the_message() {
    let scene = scene().await;
    scene.script("trapping", "trap 'exit 1' TERM; ./job & wait");
    scene.script("deaf", "trap '' TERM; ./job");
    for (job, to) in [("job", "worker"), ("job", "unit"), ("trapping", "job first"), ("deaf", "worker")] {
        let (mut worker, step) =
            scene.start_job(&format!("coracle queue work q --grace 300ms -- ./{job}")).await;
        if to == "job first" {
            for pid in children(worker.pid()).into_iter().rev().chain([step]) {
                send(pid, Signal::TERM);
            }
            gone(step).await;
        }
        if to == "unit" {
            worker.stop_as_unit();
        } else {
            worker.signal(Signal::TERM);
        }
        assert_eq!(worker.code().await, Some(0), "{job} {to}");
        assert!(is_gone(step));
        assert_eq!((scene.queue("ready").await, scene.queue("dead").await), (1, 0), "{job} {to}");
    }
    scene.run("coracle queue work q --once -- sh -c 'exit 127'").await;
    assert_eq!(scene.queue("dead").await, 1, "a failure of its own counts");
}

#[tokio::test]
async fn a_job_that_finishes_after_sigterm_is_acknowledged() {
    let scene = scene().await;
    scene.script("finishing", "trap 'exit 0' TERM; ./job & wait");
    let (mut worker, _) = scene.start_job("coracle queue work q -- ./finishing").await;
    worker.signal(Signal::TERM);
    assert_eq!(worker.code().await, Some(0));
    assert_eq!((scene.queue("length").await, scene.queue("dead").await), (0, 0));
}

#[tokio::test]
async fn ctrl_c_waits_and_a_second_signal_kills() {
    let scene = scene().await;
    let (mut worker, step) = scene.start_job("coracle queue work q -- ./job").await;
    worker.signal(Signal::INT);
    worker.signal(Signal::TERM);
    assert_eq!(worker.code().await, Some(130));
    assert!(is_gone(step));

    let (mut worker, _) = scene.start_job("coracle queue work q -- ./job").await;
    worker.signal(Signal::INT);
    scene.run("touch go").await;
    assert_eq!(worker.code().await, Some(0));
    assert_eq!((scene.queue("length").await, scene.queue("dead").await), (0, 0));
}

#[tokio::test]
async fn a_program_that_is_not_there_fails_like_any_other() {
    let scene = scene().await;
    scene.run("coracle queue work q --once -- ./absent").await;
    assert_eq!(scene.queue("dead").await, 1);
}

#[tokio::test]
async fn a_worker_outlasts_a_node_that_is_away() {
    let mut scene = scene().await;
    let line = "coracle queue work q --visibility 10m --timeout 2s -- ./job";
    let (_worker, _) = scene.start_job(line).await;
    scene.cluster.nodes[0].kill9();
    scene.run("touch go").await;
    scene.has("said", "trying again").await;
    scene.cluster.nodes[0].restart().await;
    scene.run("coracle queue send q y").await;
    scene.queue_has("length", 0).await;
    assert_eq!(scene.queue("dead").await, 0);
}

#[tokio::test]
async fn a_worker_outlasts_an_upgrade_on_disk() {
    let scene = scene().await;
    scene.run("cp coracle installed").await;
    let (_worker, _) = scene.start_job("./installed queue work q -- ./job").await;
    scene.script("new", "exit 1");
    for line in ["mv new installed", "coracle queue send q y", "touch go"] {
        scene.run(line).await;
    }
    scene.queue_has("length", 0).await;
    assert_eq!(scene.queue("dead").await, 0);
}

/// A receive that is dropped when a job ends would keep its message for the ten minutes.
#[tokio::test]
async fn parallel_jobs_lose_no_message() {
    let scene = scene().await;
    let _worker = scene.start("coracle queue work q --parallel 4 --visibility 10m -- sleep 0.05");
    for _ in 0..20 {
        scene.run("coracle queue send q y").await;
    }
    scene.queue_has("length", 0).await;
    assert_eq!(scene.queue("dead").await, 0);
}

#[tokio::test]
async fn the_wait_for_a_message_is_not_taken_from_its_time() {
    let scene = scene().await;
    scene.run("coracle queue work q --once -- true").await;
    let mut worker = scene.start("coracle queue work q --once --visibility 3s -- sleep 1.5");
    scene.queue_has("waiting", 1).await;
    // The wait itself is what is tested.
    tokio::time::sleep(Duration::from_secs(3)).await;
    scene.run("coracle queue send q y").await;
    assert_eq!(worker.code().await, Some(0));
    assert_eq!((scene.queue("length").await, scene.queue("dead").await), (0, 0));
}
