//! Measures queues and barrier queues.

use coracle_recipes::queue::barrier::{BarrierQueueConfig, DeliveryMode};
use coracle_recipes::queue::{
    self, Config, FlowChange, Kind, Message, MessageId, Nack, Operation, Outcome, QueueReceiveOptions,
    Receipt, Receipts, Receive, Send,
};
use coracle_recipes::{Operation as Any, Outcome as Of};
use coracle_store::{Action, Attach, ContentType, Millis, Revision, SessionId};

use crate::claims::WAITERS_PER_QUEUE;
use crate::fixture::{Fixture, VALUE};
use crate::meter::Meter;

const FEW: usize = 5_000;
const HOUR: Millis = Millis(3_600_000);

struct Queue {
    stage: Fixture,
}

impl Queue {
    fn run(&mut self, operation: Operation) -> Outcome {
        match self.stage.run(&Any::Queue(operation)) {
            Of::Queue(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn send(&mut self, count: usize, group: Option<&str>, delay: Millis) {
        let message = Message {
            value: VALUE.into(),
            content_type: ContentType::Text,
            priority: 0,
            group: group.map(Into::into),
            delay,
            ttl: None,
            dedup_id: None,
            headers: Vec::new(),
            item: None,
            trace: None,
        };

        let send = Send {
            queue: "q".into(),
            messages: vec![message; count],
            attach: Attach::None,
            generation: None,
            replaces: None,
        };
        self.run(Operation::Send(send));
    }

    /// Sends `count` messages in batches, and discards their history.
    fn fill(&mut self, count: usize, group: Option<&str>, delay: Millis) {
        for begin in (0..count).step_by(1_000) {
            self.send(1_000.min(count - begin), group, delay);
        }
        self.stage.discard_history();
    }

    fn receive(&mut self, max: u32) -> Vec<Receipt> {
        let terms = QueueReceiveOptions {
            max,
            visibility: Some(HOUR),
            bound: false,
            at_most_once: false,
            node: None,
        };
        let attach = Attach::None;
        let acks = Vec::new();
        let receive = Receive { queue: "q".into(), terms, attach, wait: false, acks, owner: None };
        let Outcome::Delivered(delivered) = self.run(Operation::Receive(receive)) else { panic!("refused") };
        let receipt = |message: &queue::Delivery| Receipt { id: message.id, delivery: message.delivery };
        delivered.messages.iter().map(receipt).collect()
    }

    fn settle(&mut self, receipt: Receipt, nack: Option<Nack>) {
        let receipts = Receipts { queue: "q".into(), receipts: vec![receipt], all: true };
        self.run(match nack {
            None => Operation::Ack(receipts),
            Some(nack) => Operation::Nack(receipts, nack),
        });
    }
}

/// Measures a queue in which a tenth of the messages each are in flight, delayed and blocked. The rest are ready.
pub fn queues(count: usize, meter: &mut Meter) {
    let mut queue = Queue { stage: Fixture::new() };
    let tenth = count / 10;
    queue.fill(tenth, None, Millis(0));
    for _ in 0..tenth.div_ceil(100) {
        queue.receive(100);
    }
    queue.fill(tenth, None, HOUR);
    queue.fill(tenth, Some("one"), Millis(0));
    queue.fill(count - 3 * tenth, None, Millis(0));

    meter.measure("send", FEW, |_| queue.send(1, None, Millis(0)));
    meter.measure("send to the group", FEW, |_| queue.send(1, Some("one"), Millis(0)));

    let mut receipts = Vec::new();
    meter.measure("receive", FEW, |_| receipts.extend(queue.receive(1)));
    let half = meter.times(FEW) / 2;
    let mut given_back = receipts.split_off(half).into_iter();
    meter.measure("acknowledge", half, |_| queue.settle(receipts.pop().expect("received"), None));
    meter.measure("give back for later", half, |_| {
        let later = Nack { delay: Some(Millis(1_000)), ..Nack::default() };
        queue.settle(given_back.next().expect("received"), Some(later));
    });

    queue.stage.now += 2_000;
    let due = half.min(256);
    meter.measure("come due", half / due, |_| drop(queue.stage.act(Action::Advance))).per(due);

    meter.measure("send and receive a hundred", FEW / 100, |_| {
        queue.send(100, None, Millis(0));
        assert_eq!(queue.receive(100).len(), 100);
    });
    meter.figures.last_mut().expect("just measured").per(100);

    meter.measure("statistics", FEW, |_| assert!(queue::read(queue.stage.view(), "q").is_some()));
}

/// Measures a fair queue with many groups.
pub fn fair(count: usize, meter: &mut Meter) {
    let mut queue = Queue { stage: Fixture::new() };
    let flow = FlowChange { fair: Some(true), group_concurrency: Some(2), ..FlowChange::default() };
    queue.run(Operation::ConfigureFlow { queue: "q".into(), config: Box::default(), flow });
    let group = |number: usize| format!("group-{number:07}");
    (0..count).for_each(|number| queue.send(2, Some(&group(number)), Millis(0)));
    queue.stage.discard_history();
    let times = 1_000;
    let mut receipts = Vec::new();
    meter.measure("send", times, |number| queue.send(1, Some(&group(number)), Millis(0)));
    meter.measure("receive", times, |_| receipts.extend(queue.receive(1)));
    meter.measure("acknowledge", times, |_| queue.settle(receipts.pop().expect("received"), None));
}

/// Measures with receivers that wait on an empty queue.
pub fn waiters(count: usize, meter: &mut Meter) {
    let mut queue = Queue { stage: Fixture::new() };
    let wait = |session: u64, line: usize| {
        let terms = QueueReceiveOptions {
            max: 1,
            visibility: Some(HOUR),
            bound: false,
            at_most_once: false,
            node: None,
        };
        let attach = Attach::Session(SessionId(session));
        let acks = Vec::new();
        let queue = if line == 0 { "q".into() } else { format!("q{line}").into() };
        Any::Queue(Operation::Receive(Receive { queue, terms, attach, wait: true, acks, owner: None }))
    };

    queue.stage.repeat(count, |fixture, number| {
        fixture.open(number as u64 + 1);
        fixture.run(&wait(number as u64 + 1, number / WAITERS_PER_QUEUE));
    });

    let few = meter.times(100);
    let extra = |number: usize| 1_000_000_000 + number as u64;
    (0..few).for_each(|number| queue.stage.open(extra(number)));
    meter.measure("join the line", few, |number| drop(queue.stage.run(&wait(extra(number), 0))));

    let middle = count.min(WAITERS_PER_QUEUE) / 2;
    meter.measure("expire in the middle", few, |number| {
        queue.stage.expire([(middle + number) as u64].into_iter());
    });
    meter.measure("send, the first is given it", few, |_| queue.send(1, None, Millis(0)));
}

/// Measures a barrier queue. No operation reads the items, not even the send that releases them.
pub fn generations(count: usize, meter: &mut Meter) {
    let mut queue = Queue { stage: Fixture::new() };
    let barrier = BarrierQueueConfig {
        size: Some(count as u64),
        delivery: DeliveryMode::Work,
        ..BarrierQueueConfig::default()
    };
    let config = Config { kind: Kind::Barrier, barrier: Some(barrier), ..Config::default() };
    queue.run(Operation::Configure("q".into(), Some(config)));
    let few = meter.times(100).min(count / 2);
    queue.fill(count - few - 1, None, Millis(0));
    meter.measure("put", few, |_| queue.send(1, None, Millis(0)));
    meter.measure("withdraw", 1, |_| {
        queue.run(Operation::Remove("q".into(), MessageId { revision: Revision(2), number: 0 }));
    });
    queue.send(1, None, Millis(0));
    meter.measure("put that releases all", 1, |_| queue.send(1, None, Millis(0)));
    meter.measure("receive", few, |_| assert_eq!(queue.receive(1).len(), 1, "released"));
}
