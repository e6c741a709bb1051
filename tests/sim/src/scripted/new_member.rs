//! Requests that reach a new member before it has the cluster's state, as they do behind a load balancer.

use std::rc::Rc;
use std::time::Duration;

use coracle_app::{App, Caller};
use coracle_raft::Node;
use coracle_store::command::{IdempotencyKey, OpenSession};
use coracle_store::{FeatureLevel, Millis, Operation, Principal, SessionId};
use tokio::time::Instant;

use super::script;
use crate::cluster::{Cluster, Machine, until};

/// Makes one attempt of a request whose wait time differs between attempts. Returns whether the reply was replayed.
async fn attempt(machine: &Machine, wait: u64) -> bool {
    let write = machine.operate(async move |_: Node, app: App| {
        let caller = Caller {
            idempotency: Some(IdempotencyKey { key: "key".into(), fingerprint: 0 }),
            legacy_fingerprint: Some(wait),
            ..Caller::new(Principal("ann".into()), Instant::now(), app.deadline())
        };
        let open = Operation::OpenSession(OpenSession::new(SessionId(7), Millis(60_000)));
        app.write(caller, open).await.map(|reply| reply.replayed).map_err(|error| error.code)
    });
    write.await.expect("the node runs").expect("the attempt is accepted")
}

async fn attempt_at_new_member(cluster: &Rc<Cluster>, wait: u64) -> bool {
    let host = cluster.host(FeatureLevel::NEWEST);
    host.slow_down_disk(Duration::from_millis(100), Duration::from_secs(10));
    let machine = cluster.switch_on(Machine::new(host.name.clone(), host, None));

    until(|| machine.status().is_some()).await;
    let knows_level = machine.operate(async |_: Node, app: App| app.tracks_claims()).await;
    assert_eq!(knows_level, Ok(false), "the new member must not have caught up yet");

    attempt(&machine, wait).await
}

#[test]
fn a_new_member_recognizes_a_retry_with_a_shorter_wait() {
    script(3, async |cluster| {
        assert!(!attempt(&cluster.machine_at(0), 30).await);
        assert!(attempt_at_new_member(&cluster, 29).await);
        Ok(())
    });
}

#[test]
fn an_attempt_at_a_new_member_can_be_retried_with_a_shorter_wait() {
    script(3, async |cluster| {
        assert!(!attempt_at_new_member(&cluster, 30).await);
        assert!(attempt(&cluster.machine_at(0), 29).await);
        Ok(())
    });
}
