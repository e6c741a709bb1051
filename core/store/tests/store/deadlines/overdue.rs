//! Tests that no write or condition treats a key as alive after its deadline, although no `Advance` entry has deleted it.

use coracle_store::command::{Comparison, Condition, Delete, DeleteRange, Precondition, Put, Transaction};
use coracle_store::etcd::{
    EtcdCommand, EtcdCompare, EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdPut, EtcdTxn,
};
use coracle_store::{Action, Attach, Command, Operation, Principal, Timestamp};

use super::{Node, key, put};

/// Returns a node on which the deadline of the key `a` is now.
fn at_the_deadline() -> Node {
    let mut node = Node::new();
    node.put(put("a", "old", Some(1_000))).unwrap();
    node.now += 1_000;
    node
}

fn commands() -> Vec<(Vec<Condition>, Action)> {
    let exists = Condition::Exists { key: key("a"), exists: true };
    let then = vec![Operation::Put(put("b", "new", None))];
    let otherwise = vec![Operation::Get(key("a"))];
    let range = EtcdKeyRange::Range(key("a"), Some(key("z")));
    let compare = EtcdCompare {
        keys: range.clone(),
        comparison: Comparison::Greater,
        target: EtcdCompareTarget::Version(0),
    };
    let etcd_put =
        EtcdPut { key: key("a"), value: None, lease: None, keeps_lease: false, return_previous: true };
    let etcd = |compares, then| {
        Action::Etcd(EtcdCommand::Transact(EtcdTxn { compares, then, otherwise: Vec::new() }))
    };

    let operations = [
        Operation::Put(Put { keeps_value: Some(true), ..put("a", "", Some(60_000)) }),
        Operation::Put(Put { precondition: Precondition::Absent, ..put("a", "new", None) }),
        Operation::Put(Put { precondition: Precondition::Present, ..put("a", "new", None) }),
        Operation::Put(Put { attach: Attach::Keep, return_previous: true, ..put("a", "new", Some(60_000)) }),
        Operation::Delete(Delete { key: key("a"), precondition: Precondition::None, return_previous: true }),
        Operation::DeleteRange(DeleteRange { start: key("a"), end: None }),
    ];
    let others = [
        Action::Transaction(Transaction { conditions: vec![exists.clone()], then: then.clone(), otherwise }),
        etcd(vec![compare], Vec::new()),
        etcd(Vec::new(), vec![EtcdOp::Put(etcd_put)]),
        etcd(Vec::new(), vec![EtcdOp::Delete { keys: range, returns_previous: true }]),
    ];

    let unguarded = operations.into_iter().map(Action::One).chain(others).map(|action| (Vec::new(), action));
    unguarded.chain([(vec![exists], Action::One(then[0].clone()))]).collect()
}

#[test]
fn every_command_has_the_same_result_as_after_the_expiry() {
    for (guards, action) in commands() {
        let command = Command { principal: Principal("ann".into()), idempotency: None, guards, action };
        let [early, late] = [false, true].map(|has_advanced| {
            let mut node = at_the_deadline();
            if has_advanced {
                node.wait(0);
            }
            let reply = node.store.apply(Timestamp(node.now), &command.encode());
            (reply, node.store.get(&key("a")).cloned())
        });
        assert_eq!(early, late, "{command:?}");
    }
}

#[test]
fn a_put_that_keeps_the_deadline_sets_its_own_only_on_a_key_without_one() {
    let mut node = at_the_deadline();
    let keeping = |millis| Put { attach: Attach::Keep, ..put("a", "new", Some(millis)) };
    node.put(keeping(5_000)).unwrap();
    node.put(keeping(9_000)).unwrap();
    assert_eq!(node.deadline("a"), Some(node.now + 5_000));
}
