//! Property test of the etcd v2 tree against a map of paths, with TTLs. Also tests large deletions and a full store.

use std::collections::BTreeMap;

use coracle_recipes::etcd_v2::{
    self, Action, Compare, DeleteScope, Event, Path, Reason, Tree, TreeOperation, V2WatchFilter, Write,
};
use coracle_recipes::{Operation, Outcome, Rejection};
use coracle_store::{FeatureLevel, Millis, Rejection as StoreRejection, Settings, Value};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::driver::{Driver, DriverError};

fn write(value: &[u8], ttl: Option<u64>) -> Write {
    Write { value: value.into(), is_directory: false, ttl: ttl.map(Millis), is_refresh: false }
}

fn run(driver: &mut Driver, path: &str, verb: TreeOperation) -> Result<Event, DriverError> {
    match driver.run(&Operation::V2(etcd_v2::Operation { path: Path::new(path), verb }))? {
        Outcome::V2(event) => Ok(event),
        other => panic!("{other:?}"),
    }
}

fn set(driver: &mut Driver, path: &str, ttl: Option<u64>) -> Event {
    run(driver, path, TreeOperation::Set(write(b"x", ttl))).unwrap()
}

/// Each path with its value and expiry time.
type Model = BTreeMap<String, (Option<Value>, Option<u64>)>;

fn listed(driver: &Driver) -> Model {
    fn add(tree: Tree, all: &mut Model) {
        for child in tree.children {
            let node = child.node.clone();
            all.insert(child.path.as_str().to_owned(), (node.value, node.expires.map(|at| at.0)));
            add(child, all);
        }
    }
    let view = driver.store.view();
    let root = Path::new("");
    let mut all = Model::new();
    let rows: Vec<_> = etcd_v2::descendants(view, &root, true, None).collect();
    add(Tree::new(root, etcd_v2::Node::default(), &rows), &mut all);
    all
}

fn rows(driver: &Driver) -> usize {
    etcd_v2::descendants(driver.store.view(), &Path::new(""), true, None).count()
}

fn recalled(driver: &Driver, from: u64) -> Result<Vec<Event>, Reason> {
    let all =
        V2WatchFilter { path: Path::new(""), recursive: true, from }.past_events(driver.store.view())?;
    Ok(all.iter().map(|record| Event::of(record)).collect())
}

fn is_beneath(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// Applies an operation to the model. Returns whether it succeeds.
fn modelled(model: &mut Model, now: u64, path: &str, verb: &TreeOperation) -> bool {
    let is_blocked = model.iter().any(|(other, (value, _))| value.is_some() && is_beneath(path, other));
    let found = model.get(path).map(|(value, _)| value.clone());
    let matches = |compare: &Compare| found.as_ref() == Some(&compare.value);
    let may = match verb {
        TreeOperation::Set(_) => !is_blocked && found != Some(None),
        TreeOperation::Create(_) | TreeOperation::Append(_) => !is_blocked && found.is_none(),
        TreeOperation::Update(_) | TreeOperation::Delete(DeleteScope::Value) => {
            matches!(found, Some(Some(_)))
        }
        TreeOperation::CompareAndSwap(_, compare) | TreeOperation::CompareAndDelete(compare) => {
            matches(compare)
        }
        TreeOperation::Delete(DeleteScope::EmptyDirectory) => {
            found.is_some() && !model.keys().any(|it| is_beneath(it, path))
        }
        TreeOperation::Delete(DeleteScope::Tree) => found.is_some(),
    };
    match verb {
        _ if !may => {}
        TreeOperation::Delete(_) | TreeOperation::CompareAndDelete(_) => {
            model.retain(|it, _| it != path && !is_beneath(it, path));
        }
        TreeOperation::Set(write)
        | TreeOperation::Create(write)
        | TreeOperation::Append(write)
        | TreeOperation::Update(write)
        | TreeOperation::CompareAndSwap(write, _) => {
            for (end, _) in path.match_indices('/').skip(1) {
                model.entry(path[..end].to_owned()).or_default();
            }
            let value = (!write.is_directory).then(|| write.value.clone());
            model.insert(path.to_owned(), (value, write.ttl.map(|ttl| now + ttl.0)));
        }
    }
    may
}

fn verb() -> impl Strategy<Value = TreeOperation> {
    let value = || prop::sample::select(vec![b"x", b"y"]);
    let written = || (value(), prop::option::of(1..40_u64)).prop_map(|(value, ttl)| write(value, ttl));
    let made =
        || (written(), any::<bool>()).prop_map(|(write, is_directory)| Write { is_directory, ..write });
    let compare = || value().prop_map(|value| Compare { value: Some(value[..].into()), modified: None });
    let removal =
        prop::sample::select(vec![DeleteScope::Value, DeleteScope::EmptyDirectory, DeleteScope::Tree]);
    prop_oneof![
        3 => made().prop_map(TreeOperation::Set),
        1 => made().prop_map(TreeOperation::Create),
        1 => written().prop_map(TreeOperation::Update),
        1 => (written(), compare()).prop_map(|(write, compare)| TreeOperation::CompareAndSwap(write, compare)),
        1 => compare().prop_map(TreeOperation::CompareAndDelete),
        2 => removal.prop_map(TreeOperation::Delete),
    ]
}

proptest! {
    #![proptest_config(property::runs(60))]

    #[test]
    fn v2_tree_agrees_with_the_model(
        steps in vec((vec(prop::sample::select(vec!["/a", "/a\0", "/ab"]), 1..4), verb(), 0..8_u64), 1..50),
    ) {
        let mut driver = Driver::new();
        let mut model = Model::new();
        for (names, verb, pause) in steps {
            let path = names.concat();
            let before = etcd_v2::index(driver.store.view());
            let is_done = modelled(&mut model, driver.now.0, &path, &verb);
            let index = run(&mut driver, &path, verb).ok().map(|event| event.index);
            prop_assert_eq!(index, is_done.then_some(before + 1));

            driver.wait(pause);
            for event in recalled(&driver, index.unwrap_or(before) + 1).unwrap() {
                let path = event.path.as_str();
                prop_assert_eq!(event.action, Action::Expire);
                prop_assert!(model[path].1.is_some_and(|at| at <= driver.now.0), "{path} ran out early");
                model.retain(|it, _| it != path && !is_beneath(it, path));
            }
            prop_assert_eq!(listed(&driver), model.clone());
            prop_assert_eq!(rows(&driver), model.len(), "nothing is left of what is gone");
            let next = model.values().filter_map(|(_, expires)| *expires).min();
            prop_assert_eq!(driver.store.due().map(|at| at.0), next);
            prop_assert!(next.is_none_or(|at| at > driver.now.0));
        }
    }
}

#[test]
fn large_directory_is_deleted_immediately_without_affecting_its_successor() {
    let mut driver = Driver::new();
    for number in 0..1_200 {
        set(&mut driver, &format!("/d/{}/{number}", number % 2), Some(50));
    }
    run(&mut driver, "/d", TreeOperation::Delete(DeleteScope::Tree)).unwrap();
    assert!(rows(&driver) > 500, "one entry does a step");
    assert_eq!(listed(&driver), Model::new());

    // Its old keys are still written, and nobody's.
    let made = set(&mut driver, "/d/1/999", None);
    assert_eq!(made.previous, None);
    let view = driver.store.view();
    assert_eq!(etcd_v2::find(view, &Path::new("/d/1/997")), Err(Reason::NotFound(Path::new("/d/1/997"))));
    run(&mut driver, "/d/1/999", TreeOperation::Delete(DeleteScope::Value)).unwrap();
    run(&mut driver, "/d/1", TreeOperation::Delete(DeleteScope::EmptyDirectory)).unwrap();
    let made = set(&mut driver, "/d/1/997", None);
    driver.restart();
    driver.wait(100);
    assert_eq!(listed(&driver).into_keys().collect::<Vec<_>>(), ["/d", "/d/1", "/d/1/997"]);
    assert_eq!((rows(&driver), driver.store.due()), (3, None));
    assert_eq!(etcd_v2::index(driver.store.view()), made.index, "nothing of it has run out");
}

#[test]
fn keys_that_expire_together_get_distinct_indexes() {
    let mut driver = Driver::new();
    let last = (0..300).map(|number| set(&mut driver, &format!("/k{number}"), Some(5)).index).max().unwrap();
    let before = driver.store.revision();
    driver.wait(5);
    assert!(driver.store.revision().0 - before.0 <= 2, "many an entry");
    let indexes: Vec<u64> = recalled(&driver, last + 1).unwrap().iter().map(|event| event.index).collect();
    assert_eq!(indexes, (last + 1..=last + 300).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn event_history_is_limited_by_count_and_bytes_but_not_by_age() {
    let mut driver = Driver::new();
    let first = set(&mut driver, "/k", None).index;
    for _ in 1..etcd_v2::MAX_EVENTS {
        set(&mut driver, "/k", None);
    }
    driver.action(coracle_store::Action::Compact(driver.store.revision())).unwrap();
    assert_eq!(recalled(&driver, first).unwrap().len(), 1_000);
    set(&mut driver, "/k", None);
    assert_eq!(recalled(&driver, first), Err(Reason::Cleared { oldest: first + 1, requested: first }));

    // Each has its value and the one before.
    let large = TreeOperation::Set(write(&vec![b'x'; 1_000_000], None));
    let last = (0..20).map(|_| run(&mut driver, "/k", large.clone()).unwrap().index).max().unwrap();
    assert_eq!(
        recalled(&driver, last - 16),
        Err(Reason::Cleared { oldest: last - 15, requested: last - 16 })
    );
}

#[test]
fn full_quota_evicts_events_and_a_delete_frees_space() {
    let mut driver = Driver::new();
    let settings = Settings { quota_bytes: 100_000, ..driver.store.settings().clone() };
    driver.action(coracle_store::Action::Configure(settings)).unwrap();
    let put = |driver: &mut Driver, number: usize| {
        run(driver, &format!("/k{number}"), TreeOperation::Set(write(&[b'x'; 10_000], None)))
    };
    let taken = (0..20).take_while(|number| put(&mut driver, *number).is_ok()).count();
    assert_eq!(taken, 8, "room for nine values, one of which is in the newest event");
    assert!(matches!(put(&mut driver, 8), Err(DriverError::Store(StoreRejection::QuotaExceeded { .. }))));
    let refresh = Write { is_refresh: true, ..write(b"", Some(1_000)) };
    run(&mut driver, "/k1", TreeOperation::Update(refresh)).unwrap();
    run(&mut driver, "/k0", TreeOperation::Delete(DeleteScope::Value)).unwrap();
    put(&mut driver, 8).unwrap();
}

#[test]
fn restore_keeps_the_tree_and_reuses_no_index() {
    let mut driver = Driver::new();
    let before = set(&mut driver, "/k", Some(1_000));
    let epoch = driver.store.next_epoch();
    driver.restore();
    assert_eq!(etcd_v2::find(driver.store.view(), &before.path).ok(), before.node);
    assert!(matches!(recalled(&driver, before.index + 1), Err(Reason::Cleared { .. })));
    driver.wait(1_000);
    let expired = recalled(&driver, epoch.long_start().0 + 1).unwrap();
    assert_eq!((expired[0].action, expired[0].index), (Action::Expire, epoch.long_start().0 + 1));
}

#[test]
fn v2_operations_are_rejected_below_their_level_or_beyond_their_limits() {
    let verb = || TreeOperation::Set(write(b"x", None));
    assert_eq!(
        run(&mut Driver::at(FeatureLevel::EPOCHS), "/k", verb()),
        Err(DriverError::Store(StoreRejection::Malformed))
    );
    let mut driver = Driver::new();
    for (most, more) in [
        ("/a".repeat(etcd_v2::MAX_DEPTH), "/a"),
        (format!("/{}", "b".repeat(etcd_v2::MAX_PATH_BYTES - 1)), "b"),
    ] {
        let refused = run(&mut driver, &format!("{most}{more}"), verb());
        assert!(
            matches!(refused, Err(DriverError::Store(StoreRejection::OutOfBounds { .. }))),
            "{refused:?}"
        );
        run(&mut driver, &most, verb()).unwrap();
    }
    let rejection = etcd_v2::Rejection { reason: Reason::Root, index: 3 };
    assert_eq!(run(&mut driver, "/a/..", verb()), Err(DriverError::Recipe(Rejection::V2(rejection))));
}
