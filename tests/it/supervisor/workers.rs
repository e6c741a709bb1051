//! Tests that `queue work` counts a failure against a message only if the command itself failed.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_client::api::queue::Message;
use coracle_test_support::wait;
use rustix::process::Signal;
use tokio::io::copy;
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Scene, children, gone, is_gone, is_stopped, send};

/// Creates the queue `q` with one message, which becomes a dead letter after its first failure.
async fn fixture() -> Scene {
    let fixture = Scene::new().await;
    fixture.cluster.nodes[0].http().put("/v1/queues/q", r#"{"max_deliveries":1}"#).expect(201).await;
    fixture.run("coracle queue send q x").await;
    fixture
}

#[tokio::test]
async fn a_restart_is_no_failure_of_the_message() {
    let fixture = fixture().await;
    fixture.script("trapping", "trap 'exit 1' TERM; ./job & wait");
    fixture.script("deaf", "trap '' TERM; ./job");
    for (job, to) in [("job", "worker"), ("job", "unit"), ("trapping", "job first"), ("deaf", "worker")] {
        let (mut worker, step) =
            fixture.start_job(&format!("coracle queue work q --grace 300ms -- ./{job}")).await;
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
        assert_eq!((fixture.queue("ready").await, fixture.queue("dead").await), (1, 0), "{job} {to}");
    }
    assert_eq!(fixture.start("coracle queue work q --once -- sh -c 'exit 7'").code().await, Some(7));
    assert_eq!(fixture.queue("dead").await, 1, "a failure of the command itself is counted");
}

#[tokio::test]
async fn a_command_that_exits_on_sigterm_before_its_witness_leaves_no_subprocess() {
    let fixture = fixture().await;
    fixture.script("trapping", "echo $$ >command.pid; trap 'exit 1' TERM; ./job & wait");
    let (worker, step) = fixture.start_job("coracle queue work q -- ./trapping").await;
    let is_witness =
        |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains("witness");
    let witness = children(worker.pid()).into_iter().find(is_witness).unwrap();
    send(witness, Signal::STOP);
    wait::until("the witness is stopped", async || is_stopped(witness)).await;
    send(witness, Signal::TERM);
    send(fixture.pid("command.pid").await, Signal::TERM);
    gone(step).await;
}

#[tokio::test]
async fn a_job_that_finishes_after_sigterm_is_acknowledged() {
    let fixture = fixture().await;
    fixture.script("finishing", "trap 'exit 0' TERM; ./job & wait");
    let (mut worker, _) = fixture.start_job("coracle queue work q -- ./finishing").await;
    worker.signal(Signal::TERM);
    assert_eq!(worker.code().await, Some(0));
    assert_eq!((fixture.queue("length").await, fixture.queue("dead").await), (0, 0));
}

#[tokio::test]
async fn a_job_that_exceeds_its_time_limit_fails_even_if_it_exits_cleanly() {
    let fixture = fixture().await;
    fixture.script("stuck", "trap 'exit 0' TERM; ./job & wait");
    let mut worker = fixture.start("coracle queue work q --once --time-limit 1s -- ./stuck");
    assert_ne!(worker.code().await, Some(0));
    assert_eq!(fixture.queue("dead").await, 1);
}

#[tokio::test]
async fn a_worker_opens_a_session_for_a_single_active_queue() {
    let fixture = fixture().await;
    fixture.cluster.nodes[0].http().put("/v1/queues/q", r#"{"single_active":true}"#).expect(200).await;
    assert_eq!(fixture.start("coracle queue work q --once -- true").code().await, Some(0));
    assert_eq!(fixture.queue("length").await, 0);
    let queue = fixture.cluster.nodes[0].http().get("/v1/queues/q").expect(200).await.json();
    assert!(queue["consumer"].is_null(), "{queue}");
}

#[tokio::test]
async fn ctrl_c_waits_and_a_second_signal_kills() {
    let fixture = fixture().await;
    let (mut worker, step) = fixture.start_job("coracle queue work q -- ./job").await;
    worker.signal(Signal::INT);
    worker.signal(Signal::TERM);
    assert_eq!(worker.code().await, Some(130));
    assert!(is_gone(step));

    let (mut worker, _) = fixture.start_job("coracle queue work q -- ./job").await;
    worker.signal(Signal::INT);
    fixture.run("touch go").await;
    assert_eq!(worker.code().await, Some(0));
    assert_eq!((fixture.queue("length").await, fixture.queue("dead").await), (0, 0));
}

#[tokio::test]
async fn a_program_that_cannot_start_ends_the_worker_and_spares_the_messages() {
    let fixture = fixture().await;
    fixture.run("touch text").await;
    for (program, code) in [("./absent", 127), ("./text", 126), ("sh -c ./absent", 127)] {
        let mut worker = fixture.start(&format!("coracle queue work q -- {program}"));
        assert_eq!(worker.code().await, Some(code), "{program}");
        assert_eq!((fixture.queue("ready").await, fixture.queue("dead").await), (1, 0), "{program}");
    }
}

#[tokio::test]
async fn failed_job_backs_off_unless_the_queue_has_its_own_backoff() {
    let fixture = fixture().await;
    let http = fixture.cluster.nodes[0].http();
    let fail =
        || async { assert_eq!(fixture.start("coracle queue work q --once -- false").code().await, Some(1)) };
    http.put("/v1/queues/q", r#"{"max_deliveries":0,"retry":{"min":"0s","max":"0s"}}"#).expect(200).await;
    // Fail often enough that the next retry delay is a minute.
    for _ in 0..6 {
        fail().await;
    }
    assert_eq!(fixture.queue("ready").await, 1);
    http.put("/v1/queues/q", r#"{"retry":null}"#).expect(200).await;
    fail().await;
    assert_eq!(fixture.queue("delayed").await, 1);
}

#[tokio::test]
async fn a_worker_outlasts_a_node_that_is_away() {
    let mut fixture = fixture().await;
    let line = "coracle queue work q --visibility 10m --timeout 2s -- ./job";
    let (_worker, _) = fixture.start_job(line).await;
    fixture.cluster.nodes[0].kill9();
    fixture.run("touch go").await;
    fixture.has("said", "retrying").await;
    fixture.cluster.nodes[0].restart().await;
    fixture.run("coracle queue send q y").await;
    fixture.queue_has("length", 0).await;
    assert_eq!(fixture.queue("dead").await, 0);
}

#[tokio::test]
async fn a_worker_outlasts_an_upgrade_on_disk() {
    let fixture = fixture().await;
    fixture.run("cp coracle installed").await;
    let (_worker, _) = fixture.start_job("./installed queue work q -- ./job").await;
    fixture.script("new", "exit 1");
    for line in ["mv new installed", "coracle queue send q y", "touch go"] {
        fixture.run(line).await;
    }
    fixture.queue_has("length", 0).await;
    assert_eq!(fixture.queue("dead").await, 0);
}

/// If a receive were dropped when a job ends, its message would stay invisible for ten minutes.
#[tokio::test]
async fn parallel_jobs_lose_no_message() {
    let fixture = fixture().await;
    fixture.script("record", "sleep 0.05; echo $CORACLE_MESSAGE_ID >>finished");
    // With the default timeout, a worker exits if a slow node does not answer its first receive.
    let mut worker =
        fixture.start("coracle queue work q --timeout 5m --parallel 4 --visibility 10m -- ./record");
    for _ in 0..20 {
        fixture.run("coracle queue send q y --timeout 5m").await;
    }
    wait::for_count("another job finishes", 21, || fixture.read("finished").lines().count()).await;
    fixture.queue_has("length", 0).await;
    assert_eq!(fixture.queue("dead").await, 0);
    assert_eq!(worker.0.try_wait().unwrap(), None, "the worker has exited");
    let finished = fixture.read("finished");
    assert_eq!((finished.lines().count(), finished.lines().collect::<BTreeSet<_>>().len()), (21, 21));
}

#[tokio::test]
async fn wait_for_a_message_does_not_shorten_its_visibility_timeout() {
    let fixture = fixture().await;
    fixture.run("coracle queue work q --once -- true").await;
    let mut worker = fixture.start("coracle queue work q --once --visibility 3s -- sleep 1.5");
    fixture.queue_has("waiting", 1).await;
    // The wait itself is what is tested.
    tokio::time::sleep(Duration::from_secs(3)).await;
    fixture.run("coracle queue send q y").await;
    assert_eq!(worker.code().await, Some(0));
    assert_eq!((fixture.queue("length").await, fixture.queue("dead").await), (0, 0));
}

#[tokio::test]
async fn deleting_a_message_stops_its_command_before_the_next_renewal() {
    let fixture = fixture().await;
    let (mut worker, step) = fixture.start_job("coracle queue work q --once --visibility 1h -- ./job").await;
    let http = fixture.cluster.nodes[0].http();
    let messages = http.get("/v1/queues/q/messages").expect(200).await.json();
    let id = messages["items"][0]["id"].as_str().unwrap();
    http.delete(&format!("/v1/queues/q/messages/{id}")).expect(200).await;
    assert_eq!(worker.code().await, Some(125));
    assert!(is_gone(step));
    assert!(fixture.read("said").contains("the message was deleted"));
}

#[tokio::test]
async fn a_command_that_acknowledges_its_message_runs_until_the_next_renewal() {
    let fixture = fixture().await;
    fixture.script("acking", "coracle queue ack q $CORACLE_RECEIPT && sleep 3.5 && echo finished >result");
    fixture.run("coracle queue work q --once --visibility 1h -- ./acking").await;
    assert_eq!(fixture.read("result"), "finished\n");
}

/// Relays connections to the node, and never closes one towards it, like HAProxy by default. Returns its URL.
async fn proxy_that_keeps_requests_open(fixture: &Scene) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = fixture.cluster.nodes[0].address();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut node = TcpStream::connect(&node).await.unwrap();
            tokio::spawn(async move {
                let (mut from_client, mut to_client) = client.split();
                let (mut from_node, mut to_node) = node.split();
                let _ =
                    tokio::join!(copy(&mut from_client, &mut to_node), copy(&mut from_node, &mut to_client));
            });
        }
    });
    url
}

#[tokio::test]
async fn a_worker_that_stops_takes_no_message_through_a_proxy_that_keeps_its_receive_open() {
    let fixture = fixture().await;
    let url = proxy_that_keeps_requests_open(&fixture).await;
    let (mut worker, _) =
        fixture.start_job(&format!("coracle -u {url} queue work q --parallel 2 -- ./job")).await;
    fixture.queue_has("waiting", 1).await;
    worker.signal(Signal::INT);
    fixture.run("touch go").await;
    assert_eq!(worker.code().await, Some(0));
    fixture.run("coracle queue send q y").await;
    assert_eq!((fixture.queue("waiting").await, fixture.queue("ready").await), (0, 1));
}

#[tokio::test]
async fn a_worker_warns_if_it_cannot_withdraw_its_receive() {
    let fixture = fixture().await;
    let mut worker = fixture.start("sh -c 'exec coracle queue work q -- true 2>errors'");
    fixture.queue_has("length", 0).await;
    fixture.queue_has("waiting", 1).await;

    fixture.cluster.nodes[0].pause();
    worker.signal(Signal::TERM);
    assert_eq!(worker.code().await, Some(0));
    fixture.cluster.nodes[0].resume();

    let errors = fixture.read("errors");
    assert!(errors.contains("messages may stay in flight"), "{errors}");
}

#[tokio::test]
async fn a_worker_receives_and_acknowledges_in_batches() {
    let fixture = fixture().await;
    let node = &fixture.cluster.nodes[0];
    fixture.run("sh -c 'for n in $(seq 19); do coracle queue send q $n; done'").await;
    let (before, _) = node.state().await.unwrap();
    let worker = fixture.start("coracle queue work q --parallel 20 -- ./step");
    wait::until("all commands run", async || children(worker.pid()).len() >= 20).await;
    // The first acknowledgement stays in flight while the other commands finish.
    node.pause();
    fixture.run("touch go").await;
    wait::until("all commands have ended", async || children(worker.pid()).is_empty()).await;
    node.resume();
    fixture.queue_has("length", 0).await;
    let writes = node.state().await.unwrap().0 - before;
    assert!(writes < 20, "{writes} writes for 20 messages");
}

#[tokio::test]
async fn a_busy_worker_makes_one_request_per_job() {
    let fixture = fixture().await;
    let http = fixture.cluster.nodes[0].http();
    let requests = async || {
        let metrics = http.get("/metrics").expect(200).await.text();
        let of_queues =
            |line: &&str| line.starts_with("coracle_http_requests_total") && line.contains("queues");
        let count = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        metrics.lines().filter(of_queues).map(count).sum::<u64>()
    };
    fixture.run("sh -c 'seq 39 | coracle queue send q --lines'").await;
    fixture.script("record", "echo >>finished");

    let before = requests().await;
    let _worker = fixture.start("coracle queue work q -- ./record");
    wait::for_count("another job finishes", 40, || fixture.read("finished").lines().count()).await;
    let made = requests().await - before;
    assert!((40..60).contains(&made), "{made} requests for 40 jobs");
    fixture.queue_has("length", 0).await;
}

#[tokio::test]
async fn an_idle_worker_follows_the_visibility_timeout_of_its_queue() {
    let fixture = fixture().await;
    let http = fixture.cluster.nodes[0].http();
    let (_worker, _) = fixture.start_job("coracle queue work q --parallel 2 -- ./job").await;
    http.put("/v1/queues/q", r#"{"max_deliveries":1,"visibility":"1h"}"#).expect(200).await;
    // Longer than one receive.
    tokio::time::sleep(Duration::from_secs(35)).await;

    fixture.run("coracle queue send q y").await;
    fixture.queue_has("in_flight", 2).await;
    let messages = http.get("/v1/queues/q/messages").expect(200).await.json();
    let minutes = |index: usize| {
        let message: Message = serde_json::from_value(messages["items"][index].clone()).unwrap();
        (message.until.unwrap().unix_ms() - message.since.unwrap().unix_ms()) / 60_000
    };
    assert!(minutes(0) < 30, "{messages}");
    assert_eq!(minutes(1), 60, "{messages}");

    fixture.run("touch go").await;
    fixture.queue_has("length", 0).await;
    assert_eq!(fixture.queue("dead").await, 0);
}

#[tokio::test]
async fn an_idle_worker_writes_nothing() {
    let fixture = fixture().await;
    let node = &fixture.cluster.nodes[0];
    let _worker = fixture.start("coracle queue work q -- true");
    fixture.queue_has("length", 0).await;
    fixture.queue_has("waiting", 1).await;
    let before = node.state().await.unwrap().0;
    // Longer than one receive.
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!((node.state().await.unwrap().0, fixture.queue("waiting").await), (before, 1));
    fixture.run("coracle queue send q y").await;
    fixture.queue_has("length", 0).await;
}

#[tokio::test]
async fn a_worker_that_waits_for_a_command_keeps_a_receive_at_its_position() {
    let fixture = fixture().await;
    let node = &fixture.cluster.nodes[0];
    let (mut worker, _) = fixture.start_job("coracle queue work q --parallel 2 -- ./job").await;
    fixture.queue_has("waiting", 1).await;
    worker.signal(Signal::INT);
    // Longer than one receive.
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(node.metric("parked_requests").await, fixture.queue("waiting").await);
    fixture.run("touch go").await;
    assert_eq!(worker.code().await, Some(0));
}
