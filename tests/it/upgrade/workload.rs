//! Provides clients that retry until they get a response. They use keys, locks, a queue, a renewed session and a watch.

use std::sync::Arc;
use std::time::Duration;

use coracle_tests::check;
use coracle_tests::check::queues::SettleKind;
use coracle_tests::cluster::Cluster;
use coracle_tests::event_log::{Change, EventLog};
use coracle_tests::history::{Op, Outcome};
use coracle_tests::http::HttpClient;
use coracle_tests::load::queues::{QUEUE, QueueLoad};
use coracle_tests::load::retry::RetryingClient;
use coracle_tests::load::{Workload, WorkloadConfig};
use reqwest::Method;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A client's maximum delay before each request. It leaves most of the CPU to other tests.
const PACE: Duration = Duration::from_millis(100);

pub struct Users {
    keys: Workload,
    queue: QueueLoad,
    holder: JoinHandle<usize>,
    watcher: JoinHandle<Vec<Change>>,
    /// The final revision, sent once the other clients have stopped.
    end: watch::Sender<u64>,
}

impl Users {
    pub async fn start(cluster: &Cluster) -> Self {
        let nodes: Vec<_> = cluster.clients().into_iter().map(|http| http.paced(PACE)).collect();
        let (end, ended) = watch::channel(0);
        let users = Self {
            queue: QueueLoad::start_with(nodes.clone(), true).await,
            keys: Workload::start(
                nodes.clone(),
                WorkloadConfig { persistent: true, ..WorkloadConfig::default() },
            ),
            holder: tokio::spawn(hold(nodes.clone(), ended.clone())),
            watcher: tokio::spawn(crate::api::watch::follow(nodes, "load/", ended)),
            end,
        };
        users.go_on().await;
        users
    }

    pub async fn go_on(&self) {
        tokio::join!(self.keys.wait_for_writes(80), self.queue.wait_for_acks(10));
    }

    /// Stops the clients, and checks that no request failed, that responses match the log, and that all members agree.
    pub async fn were_served(self, cluster: &mut Cluster) {
        let (keys, queue) = tokio::join!(self.keys.stop(), self.queue.drain());
        cluster.converged().await;
        // Read one node's log only, because another version may format the same events differently.
        let log = EventLog::read(cluster.nodes[0].http()).await;
        self.end.send(log.revision()).unwrap();

        let failed: Vec<&Op> = keys.ops.iter().filter(|op| has_failed(op)).collect();
        assert!(failed.is_empty(), "{failed:#?}");
        assert!(queue.sends.iter().all(|sent| sent.id.is_some()), "{}", queue.summary());
        assert!(queue.settled.iter().all(|settled| settled.accepted.is_some()), "{}", queue.summary());
        let wrong =
            [check::violations(&keys, &log), queue.violations(), queue.log_mismatches(&log, QUEUE)].concat();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        check::assert_enough_work(&keys, 3);

        let watched = self.watcher.await.unwrap();
        let of_keys = |mut change: Change| {
            change.events.retain(|event| event.family == "kv");
            (!change.events.is_empty()).then_some(change)
        };
        assert_eq!(watched, log.changes.into_iter().filter_map(of_keys).collect::<Vec<_>>());
        let renewals = self.holder.await.unwrap();
        for node in &cluster.nodes {
            let hash = node.http().get("/v1/maintenance/hash").expect(200).await.json();
            assert_eq!(hash["diverged"], false, "{hash}");
        }
        println!(
            "none failed and none lost of {} calls on keys and locks ({} were sent again), {} messages, {renewals} \
             renewals, {} watched changes; longest time without a put {:.2?}",
            keys.ops.len(),
            keys.ops.iter().filter(|op| op.attempts > 1).count(),
            queue.count(SettleKind::Ack, Some(true)),
            watched.len(),
            keys.longest_pause(),
        );
    }
}

/// Whether an outcome is neither a success nor a rejection caused by another client.
fn has_failed(op: &Op) -> bool {
    let code = match &op.outcome {
        Outcome::Ok { .. } => return false,
        Outcome::Rejected { code, .. } => code,
        // Use the code of the last response, which followed an attempt that got none.
        Outcome::Unknown { why } => why.rsplit(' ').next().unwrap_or(why),
    };
    !matches!((op.kind(), code), ("cas" | "delete", "revision_mismatch") | ("acquire", "lock_held"))
}

/// Holds one lock until the end by renewing its session. Returns the number of renewals.
async fn hold(nodes: Vec<HttpClient>, ended: watch::Receiver<u64>) -> usize {
    let mut caller = RetryingClient::new(nodes, 0, rand::random(), Arc::default());
    caller.persistent = true;
    let mut call = async |method: Method, path: &str| {
        let reply = caller.call(method, path, "", &[]).await.unwrap_or_else(|| panic!("no answer to {path}"));
        assert!(reply.status < 300, "{reply:?}");
        reply
    };
    let session = call(Method::POST, "/v1/sessions?ttl=20s").await.string("id");
    let token =
        call(Method::POST, &format!("/v1/locks/kept/acquire?session={session}")).await.number("token");
    let mut renewals = 0;
    while *ended.borrow() == 0 {
        call(Method::POST, &format!("/v1/sessions/{session}/renew")).await;
        renewals += 1;
        tokio::time::sleep(PACE).await;
    }
    assert_eq!(call(Method::GET, "/v1/locks/kept").await.json()["holders"][0]["token"], token);
    // Close the session, so that it cannot expire between two reads of the state.
    call(Method::DELETE, &format!("/v1/sessions/{session}")).await;
    renewals
}
