//! Tests that an item that names its generation counts in no other, and that a batch is delivered whole or not at all.

use coracle_recipes::queue::barrier::{Deadline, DeliveryMode, Finalizer};
use coracle_recipes::queue::{
    self, BarrierMessageRole, BarrierQueueConfig, Nack, Operation, Outcome, Receive,
};
use coracle_store::{ContentType, FeatureLevel, Millis, Revision};

use super::fan_in::{FanIn, break_operation, of_size, receipts, receive_one, text};
use crate::driver::{Driver, attach};

#[test]
fn a_named_item_is_dead_lettered_however_its_generation_ends_without_a_release() {
    let ends: [fn(&mut FanIn); 3] = [FanIn::break_filling, |it| it.0.wait(60_000), |it| it.0.restore()];
    for end in ends {
        let deadline = Some(Deadline { after: Millis(60_000), breaks: true });
        let mut fan_in = FanIn::new(BarrierQueueConfig { deadline, ..of_size(2, DeliveryMode::Batch) });
        fan_in.send(&["mon-a"], Some(1));
        end(&mut fan_in);

        let tuesday = fan_in.filling();
        fan_in.send(&["tue-a", "tue-b"], Some(tuesday));
        assert_eq!(fan_in.redrive(10), 0);
        assert_eq!(fan_in.take_batch(), (tuesday, vec!["tue-a".into(), "tue-b".into()]));
        assert_eq!(fan_in.dead_letters(), ["mon-a"]);
    }
}

#[test]
fn a_break_carries_over_only_the_items_that_did_not_name_the_generation() {
    let mut fan_in = FanIn::new(of_size(3, DeliveryMode::Batch));
    fan_in.send(&["mon-a"], Some(1));
    fan_in.send(&["any-b"], None);
    fan_in.break_filling();

    fan_in.send(&["tue-a", "tue-c"], Some(2));
    assert_eq!(fan_in.take_batch(), (2, vec!["any-b".into(), "tue-a".into(), "tue-c".into()]));
    assert_eq!(fan_in.dead_letters(), ["mon-a"]);
}

#[test]
fn a_redriven_batch_is_delivered_again_under_its_own_number_once_it_is_whole() {
    let finalizer = Some(Finalizer { value: None, content_type: ContentType::Json });
    let mut fan_in = FanIn::new(BarrierQueueConfig { finalizer, ..of_size(2, DeliveryMode::Batch) });
    let take_finalizer = |fan_in: &mut FanIn| {
        let finalizer = fan_in.receive().unwrap();
        assert_eq!(finalizer.generation_info.as_ref().unwrap().role, BarrierMessageRole::Finalizer);
        fan_in.run(Operation::Ack(receipts(&finalizer)));
        text(&finalizer.value)
    };
    fan_in.send(&["mon-a", "mon-b"], Some(1));
    fan_in.send(&["tue-a"], Some(2));

    for _ in 0..2 {
        fan_in.fail_next();
        assert_eq!(
            take_finalizer(&mut fan_in),
            r#"{"generation":1,"size":2,"acked":0,"dead":2,"dropped":0}"#
        );
        assert_eq!(fan_in.redrive(1), 1);
        assert_eq!(fan_in.receive(), None);
        assert_eq!(fan_in.redrive(1), 1);
    }
    fan_in.send(&["tue-b"], Some(2));

    for (generation, day) in [(1, "mon"), (2, "tue")] {
        assert_eq!(fan_in.take_batch(), (generation, vec![format!("{day}-a"), format!("{day}-b")]));
        assert!(take_finalizer(&mut fan_in).contains(r#""acked":2"#));
    }
    fan_in.assert_empty();
}

#[test]
fn redriven_batches_of_a_recreated_queue_stay_apart_although_their_numbers_are_equal() {
    let mut fan_in = FanIn(Driver::at(FeatureLevel::MERGED_FORWARDING));
    fan_in.configure(of_size(2, DeliveryMode::Batch));
    for values in [["mon-a", "mon-b"], ["tue-a", "tue-b"]] {
        fan_in.send(&values, Some(1));
        fan_in.fail_next();
        fan_in.run(Operation::Delete("q".into()));
        fan_in.configure(of_size(2, DeliveryMode::Batch));
    }

    assert_eq!(fan_in.redrive(10), 4);
    assert_eq!(fan_in.take_batch().1, ["mon-a", "mon-b"]);
    assert_eq!(fan_in.take_batch().1, ["tue-a", "tue-b"]);
    fan_in.assert_empty();
}

#[test]
fn a_redriven_work_item_is_delivered_at_once_with_its_generation_and_ordinal() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Work));
    fan_in.send(&["mon-a", "mon-b"], Some(1));
    let first = fan_in.receive().unwrap();
    fan_in.run(Operation::Ack(receipts(&first)));
    fan_in.fail_next();
    fan_in.send(&["tue-a"], Some(2));

    assert_eq!(fan_in.redrive(10), 1);
    let again = fan_in.receive().unwrap();
    let info = again.generation_info.as_ref().unwrap();
    assert_eq!((text(&again.value), info.generation, info.ordinal), ("mon-b".into(), 1, Some(1)));

    fan_in.run(Operation::Ack(receipts(&again)));
    assert_eq!(fan_in.receive(), None);
    assert_eq!(fan_in.filling(), 2);
}

#[test]
fn a_batch_that_has_lost_an_item_is_dead_lettered_and_the_next_one_is_delivered() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    let monday = fan_in.send(&["mon-a", "mon-b"], Some(1));
    fan_in.send(&["tue-a", "tue-b"], Some(2));
    fan_in.run(Operation::Remove("q".into(), monday[0].id));

    assert_eq!(fan_in.take_batch(), (2, vec!["tue-a".into(), "tue-b".into()]));
    assert_eq!(fan_in.dead_letters(), ["mon-b"]);
    assert_eq!(fan_in.redrive(10), 0);
}

#[test]
fn a_batch_that_loses_an_item_after_its_assignment_is_not_collected() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    let waiting =
        fan_in.run(Operation::Receive(Receive { attach: attach(1, true), wait: true, ..receive_one() }));
    let Outcome::Waiting { ticket, .. } = waiting else { panic!("{waiting:?}") };
    let sent = fan_in.send(&["mon-a", "mon-b"], Some(1));
    fan_in.run(Operation::Remove("q".into(), sent[0].id));

    assert_eq!(
        fan_in.run(Operation::Collect("q".into(), ticket)),
        Outcome::Delivered(queue::Delivered::default())
    );
    assert_eq!(fan_in.receive(), None);
    assert_eq!(fan_in.dead_letters(), ["mon-b"]);
}

#[test]
fn a_broadcast_stays_readable_until_the_next_release_although_a_generation_is_broken() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Broadcast));
    let newest = |fan_in: &FanIn| queue::broadcast(fan_in.0.store.view(), "q", 0).map(|(it, _)| it.number);
    fan_in.send(&["mon-a", "mon-b"], Some(1));
    fan_in.send(&["tue-a"], Some(2));
    fan_in.break_filling();
    assert_eq!(newest(&fan_in), Some(1));

    fan_in.send(&["wed-a", "wed-b"], Some(3));
    assert_eq!(newest(&fan_in), Some(3));
    assert_eq!(queue::read(fan_in.0.store.view(), "q").unwrap().held, 2);
}

#[test]
fn an_item_is_carried_over_in_the_entry_of_the_break_and_keeps_its_id() {
    let conditions = BarrierQueueConfig { absent: vec!["hold".into()], ..of_size(1, DeliveryMode::Batch) };
    let mut fan_in = FanIn::new(conditions);
    let hold = fan_in.send(&["any-hold"], None)[0].id;
    fan_in.send(&["mon-a"], Some(1));
    fan_in.run_without_timers(break_operation());

    let sent = fan_in.send(&["tue-a", "any-hold"], Some(2));
    assert_eq!((sent[1].id, sent[1].duplicate), (hold, true));
    assert_eq!(fan_in.receive(), None);

    fan_in.run(Operation::Remove("q".into(), hold));
    assert_eq!(fan_in.take_batch(), (2, vec!["tue-a".into()]));
    assert_eq!(fan_in.dead_letters(), ["mon-a"]);
}

#[test]
fn the_unnamed_items_past_the_limit_of_a_carry_over_become_dead_letters() {
    let conditions =
        BarrierQueueConfig { absent: vec!["hold".into()], ..of_size(2_000, DeliveryMode::Batch) };
    let mut fan_in = FanIn::new(conditions);
    let values: Vec<_> = (0..1_000).map(|number| format!("any-{number}")).collect();
    fan_in.send(&["mon-a"], Some(1));
    fan_in.send(&values.iter().map(String::as_str).collect::<Vec<_>>(), None);
    fan_in.send(&["any-last", "any-hold"], None);
    fan_in.break_filling();

    assert_eq!(fan_in.dead_letters(), ["mon-a", "any-last"]);
    assert_eq!(fan_in.redrive(10), 1);
    assert_eq!(queue::progress(fan_in.0.store.view(), "q").unwrap().filling.live, 1_002);
}

#[test]
fn a_resend_that_names_the_generation_binds_the_item() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    fan_in.send(&["mon-a"], None);
    fan_in.send(&["mon-a"], Some(1));
    fan_in.break_filling();

    fan_in.send(&["tue-a", "tue-b"], Some(2));
    assert_eq!(fan_in.take_batch().1, ["tue-a", "tue-b"]);
    assert_eq!(fan_in.dead_letters(), ["mon-a"]);
}

#[test]
fn a_partly_redriven_batch_returns_to_the_dead_letters_and_can_still_be_redriven_whole() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    fan_in.send(&["mon-a", "mon-b"], Some(1));
    fan_in.fail_next();
    assert_eq!(fan_in.redrive(1), 1);

    fan_in.0.wait(10_000);
    fan_in.0.wait(10);
    assert_eq!(fan_in.dead_letters(), ["mon-b", "mon-a"]);
    fan_in.assert_empty();

    assert_eq!(fan_in.redrive(10), 2);
    fan_in.0.wait(20_000);
    assert_eq!(fan_in.take_batch(), (1, vec!["mon-a".into(), "mon-b".into()]));
}

#[test]
fn a_redriven_finalizer_finalizes_its_own_generation() {
    for generation in [None, Some(1)] {
        let finalizer = Some(Finalizer { value: None, content_type: ContentType::Json });
        let mut fan_in = FanIn::new(BarrierQueueConfig { finalizer, ..of_size(2, DeliveryMode::Batch) });
        fan_in.send(&["mon-a", "mon-b"], generation);
        fan_in.take_batch();
        fan_in.send(&["tue-a"], Some(2));
        for _ in 0..2 {
            fan_in.fail_next();
            assert_eq!(fan_in.redrive(10), 1);
        }

        let again = fan_in.receive().unwrap();
        let info = again.generation_info.as_ref().unwrap();
        assert_eq!((info.role, info.generation), (BarrierMessageRole::Finalizer, 1));
        fan_in.run(Operation::Ack(receipts(&again)));
        assert_eq!(fan_in.receive(), None);

        fan_in.send(&["tue-b"], Some(2));
        assert_eq!(fan_in.take_batch(), (2, vec!["tue-a".into(), "tue-b".into()]));
    }
}

#[test]
fn a_finalizer_stays_a_dead_letter_until_its_redriven_items_are_settled() {
    let finalizer = Some(Finalizer { value: None, content_type: ContentType::Json });
    let mut fan_in = FanIn::new(BarrierQueueConfig { finalizer, ..of_size(1, DeliveryMode::Work) });
    fan_in.send(&["mon-a"], Some(1));
    fan_in.fail_next();
    fan_in.fail_next();
    assert_eq!([fan_in.redrive(10), fan_in.redrive(10)], [1, 0]);

    let item = fan_in.receive().unwrap();
    fan_in.run(Operation::Ack(receipts(&item)));
    assert_eq!(fan_in.redrive(10), 1);
    assert_eq!(fan_in.receive().unwrap().generation_info.unwrap().role, BarrierMessageRole::Finalizer);
}

#[test]
fn a_purge_counts_the_items_of_a_ready_batch_and_does_not_report_them_as_dropped() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    fan_in.send(&["mon-a", "mon-b"], None);
    let purge = Operation::Purge { queue: "q".into(), until: Revision(u64::MAX), in_flight: false };
    assert_eq!(fan_in.run(purge), Outcome::Moved { count: 3, has_more: false });
    fan_in.assert_empty();
}

#[test]
fn a_purge_or_deletion_neither_counts_nor_discards_the_items_of_a_settled_batch() {
    let purge = Operation::Purge { queue: "q".into(), until: Revision(u64::MAX), in_flight: false };
    let values: Vec<_> = (0..1_000).map(|number| format!("mon-{number}")).collect();
    for removal in [purge, Operation::Delete("q".into())] {
        for has_failed in [false, true] {
            let mut fan_in = FanIn::new(of_size(1_000, DeliveryMode::Batch));
            fan_in.send(&values.iter().map(String::as_str).collect::<Vec<_>>(), None);
            fan_in.send(&["tue-a"], None);

            let batch = receipts(&fan_in.receive().unwrap());
            let fatal = Nack { fatal: true, ..Nack::default() };
            fan_in.run_without_timers(if has_failed {
                Operation::Nack(batch, fatal)
            } else {
                Operation::Ack(batch)
            });

            let mut removed = 0;
            while let Outcome::Moved { count, has_more } = fan_in.run_without_timers(removal.clone()) {
                removed += count;
                if !has_more {
                    break;
                }
            }

            fan_in.0.wait(10);
            let dead = queue::read(fan_in.0.store.view(), "q.dead").map_or(0, |it| it.ready);
            assert_eq!([removed, dead], [1, if has_failed { 1_000 } else { 0 }]);
        }
    }
}

#[test]
fn a_queue_that_is_created_again_accepts_no_item_of_an_earlier_round() {
    let mut fan_in = FanIn::new(of_size(2, DeliveryMode::Batch));
    let monday = fan_in.filling();
    fan_in.send(&["mon-a"], Some(monday));

    fan_in.run(Operation::Delete("q".into()));
    fan_in.configure(of_size(2, DeliveryMode::Batch));
    assert!(fan_in.filling() > monday);
}

#[test]
fn generations_that_have_outrun_the_revision_are_not_reused_either() {
    let mut fan_in = FanIn::new(of_size(1, DeliveryMode::Batch));
    fan_in.send(&["mon-a"; 50], None);
    let last = fan_in.filling();
    assert!(last > fan_in.0.store.revision().0 + 10);

    fan_in.run(Operation::Delete("q".into()));
    fan_in.configure(of_size(1, DeliveryMode::Batch));
    assert!(fan_in.filling() > last);
}
