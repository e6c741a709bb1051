//! Tests that an item that no consumer gets is canceled, dead-lettered or listed as lost.

use coracle_recipes::losses::{self, Object};
use coracle_recipes::queue::barrier::DeliveryMode;
use coracle_recipes::queue::{BarrierQueueConfig, Canceled, Config, Kind, Message, Operation, Outcome, Send};
use coracle_store::{Attach, Millis};

use super::fan_in::{FanIn, break_operation, of_size};
use crate::driver::{Driver, attach, message};

const PRODUCER: u64 = 1;
const FOR_CONSUMERS: [DeliveryMode; 3] = [DeliveryMode::Work, DeliveryMode::Batch, DeliveryMode::Broadcast];

/// Sends the item `a`, with the dedup ID `order`.
fn send(fan_in: &mut FanIn, attach: Attach, generation: Option<u64>) {
    let messages = vec![Message { item: Some("a".into()), dedup_id: Some("order".into()), ..message() }];
    fan_in.run(Operation::Send(Send { queue: "q".into(), messages, attach, generation, replaces: None }));
}

fn lost(fan_in: &FanIn) -> u64 {
    losses::read(fan_in.0.store.view(), &Object::Queue("q".into())).map_or(0, |loss| loss.messages)
}

fn lost_after(barrier: BarrierQueueConfig, end_session: impl FnOnce(&mut Driver)) -> u64 {
    let mut fan_in = FanIn::new(barrier);
    send(&mut fan_in, attach(PRODUCER, true), None);
    end_session(&mut fan_in.0);
    lost(&fan_in)
}

fn expire(driver: &mut Driver) {
    driver.expire(&[PRODUCER]);
}

fn close(driver: &mut Driver) {
    driver.close(&[PRODUCER]);
}

fn cancel(fan_in: &mut FanIn) -> Canceled {
    let outcome = fan_in.run(Operation::Cancel("q".into(), "order".into()));
    let Outcome::Canceled(canceled) = outcome else { panic!("{outcome:?}") };
    canceled
}

#[test]
fn a_withdrawn_item_is_lost_unless_its_producer_closed_the_session() {
    for delivery in FOR_CONSUMERS {
        assert_eq!(lost_after(of_size(2, delivery), expire), 1);
        assert_eq!(lost_after(of_size(2, delivery), Driver::restore), 1);
        assert_eq!(lost_after(of_size(2, delivery), close), 0);
    }
}

#[test]
fn a_withdrawn_item_that_no_consumer_would_get_is_no_loss() {
    let held_back = BarrierQueueConfig { absent: vec!["a".into()], ..of_size(2, DeliveryMode::Work) };
    assert_eq!(lost_after(held_back, expire), 0);
    assert_eq!(lost_after(of_size(2, DeliveryMode::Own), expire), 0);
}

#[test]
fn an_item_becomes_a_dead_letter_even_if_its_session_ends_just_after_the_break() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    send(&mut fan_in, attach(PRODUCER, true), Some(1));

    fan_in.run_without_timers(break_operation());
    expire(&mut fan_in.0);
    fan_in.0.wait(10);

    assert_eq!(fan_in.dead_letters().len(), 1);
    fan_in.assert_empty();
}

#[test]
fn a_broadcast_that_is_superseded_or_expires_is_no_loss() {
    let barrier = Some(of_size(2, DeliveryMode::Broadcast));
    let config = Config { kind: Kind::Barrier, barrier, retention: Millis(60_000), ..Config::default() };
    let mut fan_in = FanIn(Driver::new());
    fan_in.run(Operation::Configure("q".into(), Some(config)));
    fan_in.send(&["mon-a", "mon-b"], None);
    fan_in.send(&["tue-a", "tue-b"], None);
    assert_eq!(lost(&fan_in), 0);

    fan_in.send(&["wed-a"], None);
    fan_in.0.wait(60_000);
    assert_eq!(lost(&fan_in), 1);
}

#[test]
fn a_withdrawn_item_can_be_sent_again_with_its_dedup_id() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    send(&mut fan_in, attach(PRODUCER, true), Some(1));
    expire(&mut fan_in.0);

    send(&mut fan_in, Attach::None, Some(1));
    fan_in.send(&["mon-b"], Some(1));
    assert_eq!(fan_in.take_batch().1.len(), 2);
}

#[test]
fn a_canceled_item_does_not_count_in_its_generation() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    send(&mut fan_in, Attach::None, None);
    fan_in.break_filling();
    assert_eq!(cancel(&mut fan_in), Canceled { removed: 1, remaining: 0 });

    fan_in.send(&["tue-a", "tue-b"], None);
    assert_eq!(fan_in.take_batch(), (2, vec!["tue-a".into(), "tue-b".into()]));
    fan_in.assert_empty();
}

#[test]
fn a_released_item_is_canceled_only_if_it_is_delivered_alone() {
    for delivery in FOR_CONSUMERS {
        let mut fan_in = FanIn::new(of_size(1, delivery));
        send(&mut fan_in, Attach::None, None);

        let removed = u64::from(delivery == DeliveryMode::Work);
        assert_eq!(cancel(&mut fan_in), Canceled { removed, remaining: 1 - removed });
    }
}

#[test]
fn a_redriven_item_can_be_canceled() {
    for generation in [None, Some(1)] {
        let mut fan_in = FanIn::new(of_size(1, DeliveryMode::Work));
        send(&mut fan_in, Attach::None, generation);
        fan_in.fail_next();
        assert_eq!(cancel(&mut fan_in), Canceled { removed: 0, remaining: 0 });

        assert_eq!(fan_in.redrive(1), 1);
        assert_eq!(cancel(&mut fan_in), Canceled { removed: 1, remaining: 0 });
        fan_in.assert_empty();
    }
}
