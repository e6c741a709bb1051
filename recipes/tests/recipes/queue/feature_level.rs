//! Tests that a queue stores neither totals nor owners, and moves no dead letter by ID, below feature level 7.

use coracle_recipes::Operation as AnyOperation;
use coracle_recipes::queue::{self, Config, MessageId, Operation, QueueReceiveOptions, Receive, Send};
use coracle_store::{Action, Attach, FeatureLevel, Outcome, Rejection, Revision};

use crate::driver::{Driver, message};

fn apply(driver: &mut Driver, operation: Operation) -> Result<Outcome, Rejection> {
    driver.action(Action::One(AnyOperation::Queue(operation).encode()))
}

fn send() -> Operation {
    Operation::Send(Send {
        queue: "q".into(),
        messages: vec![message()],
        attach: Attach::None,
        generation: None,
        replaces: None,
    })
}

#[test]
fn owners_and_redrives_by_id_are_rejected_until_the_level_is_raised() {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
    let owner = Some("ann".into());
    let receive =
        Receive { queue: "q".into(), terms, attach: Attach::None, wait: false, acks: Vec::new(), owner };
    let id = MessageId { revision: Revision(1), number: 0 };
    for operation in
        [Operation::Receive(receive), Operation::RedriveIds { queue: "q".into(), to: None, ids: vec![id] }]
    {
        let mut driver = Driver::at(FeatureLevel::ACCESS_CONTROL);
        apply(&mut driver, send()).unwrap();
        assert_eq!(apply(&mut driver, operation.clone()), Err(Rejection::Malformed));
        driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
        apply(&mut driver, operation).unwrap();
    }
}

#[test]
fn totals_start_with_the_first_write_after_the_level_is_raised() {
    let mut driver = Driver::at(FeatureLevel::ACCESS_CONTROL);
    apply(&mut driver, Operation::Configure("q".into(), Some(Config::default()))).unwrap();
    apply(&mut driver, send()).unwrap();
    assert_eq!(queue::read(driver.store.view(), "q").unwrap().totals, None);
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    apply(&mut driver, send()).unwrap();
    let statistics = queue::read(driver.store.view(), "q").unwrap();
    assert_eq!((statistics.ready, statistics.totals.unwrap().sent), (2, 1));
}
