//! Tests the limits on IDs, revisions, keys, changes and the quota in etcd's operations.

use coracle_store::command::{self, Precondition};
use coracle_store::limits::ROW_BYTES;
use coracle_store::{Attach, ContentType, Epoch};

use super::*;

#[test]
fn session_list_after_the_maximum_id_is_empty_at_any_revision() {
    let mut node = Node::new();
    node.ask(EtcdCommand::Grant(SessionId(u64::MAX), Millis(2_000)));
    node.step(put("a", b"1", None));
    for view in [node.store.view(), node.store.view_at(Revision(1)).unwrap()] {
        assert_eq!([u64::MAX - 1, u64::MAX].map(|id| view.sessions(Some(SessionId(id))).count()), [1, 0]);
    }
}

#[test]
fn revision_bump_can_reach_a_past_epoch_but_not_a_future_one() {
    let mut node = Node::new();
    let epoch = Epoch(1_800_000_000);
    node.now = epoch.0 * 1000;
    assert!(node.ask(EtcdCommand::BumpRevision(Revision(epoch.long_start().0 + 5))).result.is_ok());
    assert!(node.ask(EtcdCommand::BumpRevision(Epoch(epoch.0 + 10).long_start())).result.is_err());
}

#[test]
fn long_key_is_accepted_only_from_level_5() {
    let get = || Action::One(Operation::Get(kv(&"k".repeat(513))));
    let mut legacy = Node { store: Store::new(Box::new(NoProgram), FeatureLevel::EPOCHS), ..Node::new() };
    assert_eq!(
        legacy.act(get()).result,
        Err(Rejection::OutOfBounds { what: "key".into(), limit: 512, actual: 513 })
    );
    assert!(Node::new().act(get()).result.is_ok());
}

/// Rewrites each key with its current value, so that the row has each value twice. Returns whether the history keeps
/// the change.
fn is_kept_in_a_row(count: usize, value: &[u8], content_type: &ContentType) -> bool {
    let mut node = Node::new();
    let mut then = Vec::new();
    for key in (0..count).map(|number| kv(&format!("{number:06}"))) {
        node.act(Action::One(Operation::Put(command::Put {
            key: key.clone(),
            value: value.into(),
            content_type: content_type.clone(),
            attach: Attach::None,
            precondition: Precondition::None,
            return_previous: false,
            deadline: None,
            keeps_value: None,
        })));
        then.push(EtcdOp::Put(EtcdPut {
            key,
            value: None,
            lease: None,
            keeps_lease: false,
            return_previous: false,
        }));
    }
    node.store.take_delta();
    let reply = node.ask(EtcdCommand::Transact(EtcdTxn { then, ..EtcdTxn::default() }));
    assert!(reply.result.is_ok());
    for row in rows_of(&node.store.take_delta()) {
        let bytes = row.key.len() + row.value.map_or(0, |value| value.len());
        assert!(bytes < ROW_BYTES, "{bytes} bytes of {count} keys");
    }
    node.store.compact_revision() < reply.revision
}

/// A longer row would make it impossible to create a snapshot, whether for a member or for a backup.
#[test]
#[ignore = "slow tier: applies a change of the largest size"]
fn the_largest_change_that_is_kept_fits_a_row_of_a_snapshot() {
    // With its key and the history's overhead per event, the value takes 1 MiB.
    let value = vec![0xff; (1 << 20) - 7 - 128];
    let most = CHANGE_BYTES >> 20;
    assert!(is_kept_in_a_row(most, &value, &ContentType::Binary));
    assert!(!is_kept_in_a_row(most + 1, &value, &ContentType::Binary));
    // The history does not count these names.
    assert!(!is_kept_in_a_row(120_000, b"", &ContentType::Other(Box::new("t".repeat(255).into()))));
}
