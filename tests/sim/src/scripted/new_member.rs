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

/// Makes one attempt of a request. Returns whether the reply was replayed.
async fn attempt(machine: &Machine) -> bool {
    let write = machine.operate(async move |_: Node, app: App| {
        let caller = Caller {
            idempotency: Some(IdempotencyKey { key: "key".into(), fingerprint: 0 }),
            ..Caller::new(Principal("ann".into()), Instant::now(), app.deadline())
        };
        let open = Operation::OpenSession(OpenSession::new(SessionId(7), Millis(60_000)));
        app.write(caller, open).await.map(|reply| reply.replayed).map_err(|error| error.code)
    });
    write.await.expect("the node runs").expect("the attempt is accepted")
}

async fn attempt_at_new_member(cluster: &Rc<Cluster>) -> bool {
    let host = cluster.host(FeatureLevel::NEWEST);
    host.slow_down_disk(Duration::from_millis(100), Duration::from_secs(10));
    let machine = cluster.switch_on(Machine::new(host.name.clone(), host, None));

    until(|| machine.status().is_some()).await;
    let knows_level = machine.inspect(Node::is_level_served);
    assert_eq!(knows_level, Some(false), "the new member must not have caught up yet");

    attempt(&machine).await
}

#[test]
fn a_new_member_recognizes_a_retry() {
    script(3, async |cluster| {
        assert!(!attempt(&cluster.machine_at(0)).await);
        assert!(attempt_at_new_member(&cluster).await);
        Ok(())
    });
}

#[test]
fn an_attempt_at_a_new_member_can_be_retried() {
    script(3, async |cluster| {
        assert!(!attempt_at_new_member(&cluster).await);
        assert!(attempt(&cluster.machine_at(0)).await);
        Ok(())
    });
}
