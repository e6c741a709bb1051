//! Tests that `coracle dev --demo` fills the cluster, and keeps going after what a user does to it.

use std::fs::{self, File};
use std::process::{Child, Command};

use coracle_test_support::ports;
use coracle_test_support::wait;
use coracle_tests::http::HttpClient;
use coracle_tests::program;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// A `coracle dev` process. It is stopped gracefully on drop, so that it stops its nodes.
struct Demo(Child);

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

/// Waits until the response to a GET satisfies `condition`, and returns it.
async fn shows(http: &HttpClient, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    wait::until(path, || async {
        let body = http.get(path).send().await.map_err(|error| error.to_string())?.json();
        if condition(&body) { Ok(body) } else { Err(body.to_string()) }
    })
    .await
}

/// Repeats a request until it succeeds, which it may not during a leader election.
async fn change(http: &HttpClient, method: reqwest::Method, path: &str) {
    wait::until(path, || async {
        let response = http.call(method.clone(), path).send().await.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

fn any(items: &Value, condition: impl Fn(&Value) -> bool) -> bool {
    items.as_array().is_some_and(|items| items.iter().any(condition))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_fills_the_cluster_and_survives_a_killed_node_and_user_actions() {
    let folder = tempfile::tempdir().unwrap();
    let port = ports::reserve_consecutive(202);
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(program::path());
    command.args(["dev", "--demo", "--base-port", &port.to_string()]).env("TMPDIR", folder.path());
    let demo = Demo(command.current_dir(&folder).stdout(File::create(&output).unwrap()).spawn().unwrap());
    let printed = wait::until("the console's URL", || async {
        let printed = fs::read_to_string(&output).unwrap();
        if printed.contains(&format!("Open http://127.0.0.1:{port}/")) { Ok(printed) } else { Err(printed) }
    })
    .await;

    let http = HttpClient::new(&format!("http://127.0.0.1:{}", port + 100));
    let deploy = shows(&http, "/v1/locks/deploy", |lock| lock["waiters"][2].is_object()).await;
    assert_eq!([&deploy["holders"][0]["owner"], &deploy["waiters"][0]["owner"]], ["ci-7", "ci-9"]);
    shows(&http, "/v1/locks/db%2Fschema", |lock| lock["waiters"][0]["owner"] == "ci-7").await;
    shows(&http, "/v1/semaphores/gpu-pool", |semaphore| semaphore["waiters"][0].is_object()).await;
    shows(&http, "/v1/elections/scheduler", |election| election["leader"].is_object()).await;
    shows(&http, "/v1/queues/emails", |queue| queue["dead"].as_u64() > Some(0)).await;
    shows(&http, "/v1/schedules/stock-sync", |schedule| schedule["next"][0].is_string()).await;
    shows(&http, "/v1/rates", |page| any(&page["items"], |rate| rate["name"] == "carrier-api")).await;
    shows(&http, "/v1/queues/reminders", |queue| queue["delayed"].as_u64() > Some(0)).await;
    shows(&http, "/v1/queues/daily-sales", |queue| queue["filling"]["missing"] == json!(["south"])).await;
    shows(&http, "/v1/services/checkout/instances", |page| {
        let has = |status: &str| any(&page["items"], |instance| instance["status"] == status);
        has("critical")
            && has("draining")
            && any(&page["items"], |instance| instance["ejected_until"].is_string())
    })
    .await;
    shows(&http, "/v1/kv?prefix=features/", |page| {
        any(&page["items"], |key| key["version"].as_u64() > Some(1))
    })
    .await;
    shows(&http, "/v1/topics/orders/subscriptions/analytics", |view| view["lag"].as_u64() > Some(100)).await;

    // The demo's client is connected to the first node.
    let pid = printed.split_whitespace().skip_while(|word| *word != "pid").nth(1).unwrap();
    kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    change(&http, reqwest::Method::POST, "/v1/queues/thumbnails/close").await;
    change(&http, reqwest::Method::DELETE, "/v1/locks/deploy?reason=test").await;
    shows(&http, "/v1/locks/deploy", |lock| any(&lock["waiters"], |waiter| waiter["owner"] == "ci-7")).await;
    let before = shows(&http, "/v1/topics/orders", |topic| topic["last_seq"].is_u64()).await;
    shows(&http, "/v1/topics/orders", |topic| topic["last_seq"].as_u64() > before["last_seq"].as_u64()).await;
    shows(&http, "/v1/queues/thumbnails", |queue| queue["config"]["paused"] == true).await;

    drop(demo);
    assert_eq!(folder.path().read_dir().unwrap().count(), 0, "the demo leaves no data behind");
}

#[test]
fn the_demo_does_not_run_in_a_data_directory() {
    let folder = tempfile::tempdir().unwrap();
    let output =
        Command::new(program::path()).args(["dev", "--demo", "--data"]).arg(folder.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}
