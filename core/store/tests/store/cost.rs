//! Tests the limits on what a transaction returns and scans. The state machine enforces them from feature level 7, and
//! below it they are checked before proposing.

use coracle_store::command::{Precondition, Put, Transaction};
use coracle_store::etcd::{self, EtcdCommand, EtcdKeyRange, EtcdOp, RangeQuery, SortField};
use coracle_store::limits::{TRANSACTION_RESPONSE_BYTES, TRANSACTION_SCAN_KEYS, VALUE_BYTES};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Operation, Principal, Rejection, Store, Timestamp,
};

use crate::words::kv;

fn apply(store: &mut Store, action: Action) -> Result<(), Rejection> {
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(1_000), &command.encode()).result.map(drop)
}

fn put(key: &str, bytes: usize) -> Operation {
    Operation::Put(Put {
        key: kv(key),
        value: vec![b'x'; bytes].as_slice().into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    })
}

#[test]
fn a_transaction_returns_up_to_its_limit_or_changes_nothing() {
    // Each get counts its key of two bytes, and 64 more.
    let largest = TRANSACTION_RESPONSE_BYTES / 64 - 66;
    for level in [FeatureLevel::ACCESS_CONTROL, FeatureLevel::WAITER_EVICTION] {
        for bytes in [largest, largest + 1] {
            let mut store = Store::new(Box::new(NoProgram), level);
            let then = [vec![put("v", bytes)], vec![Operation::Get(kv("v")); 64]].concat();
            let transaction = Transaction { conditions: Vec::new(), then, otherwise: Vec::new() };
            let applied = apply(&mut store, Action::Transaction(transaction));
            assert_eq!(applied.is_ok(), bytes == largest || level == FeatureLevel::ACCESS_CONTROL);
            assert_eq!(store.get(&kv("v")).is_some(), applied.is_ok());
        }
    }
}

#[test]
fn a_transaction_scans_up_to_its_limit_or_changes_nothing() {
    // Sorting by a value of 1 MiB counts as 4,097 keys.
    let most = TRANSACTION_SCAN_KEYS / 4_097;
    for level in [FeatureLevel::ACCESS_CONTROL, FeatureLevel::WAITER_EVICTION] {
        for count in [most, most + 1] {
            let mut store = Store::new(Box::new(NoProgram), level);
            apply(&mut store, Action::One(put("v", VALUE_BYTES))).unwrap();
            let all = RangeQuery::all(EtcdKeyRange::Range(kv("a"), None));
            let mut then =
                vec![
                    EtcdOp::Range(RangeQuery { sort: SortField::Value, without_values: true, ..all });
                    count
                ];
            then.push(EtcdOp::Delete { keys: EtcdKeyRange::One(kv("v")), returns_previous: false });
            let transaction = etcd::EtcdTxn { then, ..etcd::EtcdTxn::default() };
            let applied = apply(&mut store, Action::Etcd(EtcdCommand::Transact(transaction)));
            assert_eq!(applied.is_ok(), count == most || level == FeatureLevel::ACCESS_CONTROL);
            assert_eq!(store.get(&kv("v")).is_none(), applied.is_ok());
        }
    }
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn historical_reads_count_created_and_deleted_keys_toward_the_scan_limit() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    apply(&mut store, Action::One(put("a", 1))).unwrap();
    let before = store.revision();
    let all = EtcdKeyRange::Range(kv("j"), None);
    for number in 0..1_000 {
        apply(&mut store, Action::One(put(&format!("j{number}"), 1))).unwrap();
    }
    apply(
        &mut store,
        Action::Etcd(EtcdCommand::Transact(etcd::EtcdTxn::single(EtcdOp::Delete {
            keys: all.clone(),
            returns_previous: false,
        }))),
    )
    .unwrap();
    let read = EtcdOp::Range(RangeQuery { at: Some(before), ..RangeQuery::all(all) });
    let reads = |count| {
        let transaction = etcd::EtcdTxn { then: vec![read.clone(); count], ..etcd::EtcdTxn::default() };
        Action::Etcd(EtcdCommand::Transact(transaction))
    };
    let most = 1 + TRANSACTION_SCAN_KEYS / 2_000;
    assert!(apply(&mut store, reads(most)).is_ok());
    assert!(apply(&mut store, reads(most + 1)).is_err());
}
