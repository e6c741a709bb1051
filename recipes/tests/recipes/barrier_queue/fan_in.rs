//! Drives one barrier queue named `q`.

use coracle_recipes::queue::barrier::{Control, ControlAction, DeliveryMode};
use coracle_recipes::queue::{
    self, BarrierQueueConfig, Config, Delivery, Kind, Message, MessageQuery, Nack, Operation, Outcome,
    QueueReceiveOptions, Receipt, Receipts, Receive, Send,
};
use coracle_store::Attach;

use crate::driver::{Driver, message};

pub struct FanIn(pub Driver);

impl FanIn {
    pub fn new(barrier: BarrierQueueConfig) -> Self {
        let mut this = Self(Driver::new());
        this.configure(barrier);
        this
    }

    pub fn configure(&mut self, barrier: BarrierQueueConfig) {
        let config = Config { kind: Kind::Barrier, barrier: Some(barrier), ..Config::default() };
        self.run(Operation::Configure("q".into(), Some(config)));
    }

    pub fn run(&mut self, operation: Operation) -> Outcome {
        let outcome = self.run_without_timers(operation);
        self.0.wait(10);
        outcome
    }

    pub fn run_without_timers(&mut self, operation: Operation) -> Outcome {
        let outcome = self.0.run(&operation.into()).unwrap();
        let coracle_recipes::Outcome::Queue(outcome) = outcome else { panic!("{outcome:?}") };
        outcome
    }

    /// Sends items such as `mon-a`, whose ID is the part after the dash.
    pub fn send(&mut self, values: &[&str], generation: Option<u64>) -> Vec<queue::Sent> {
        let item = |value: &&str| {
            let (_, id) = value.split_once('-').unwrap();
            Message { value: value.as_bytes().into(), item: Some(id.into()), ..message() }
        };
        let messages = values.iter().map(item).collect();
        let request = Send { queue: "q".into(), messages, attach: Attach::None, generation, replaces: None };
        let Outcome::Sent(sent) = self.run(Operation::Send(request)) else { panic!("not sent") };
        sent
    }

    pub fn receive(&mut self) -> Option<Delivery> {
        let Outcome::Delivered(mut delivered) = self.run(Operation::Receive(receive_one())) else {
            panic!("waits")
        };
        delivered.messages.pop()
    }

    /// Receives and acknowledges a batch, and returns its generation and values.
    pub fn take_batch(&mut self) -> (u64, Vec<String>) {
        let batch = self.receive().expect("a batch is ready");
        let generation = batch.generation_info.as_ref().unwrap().generation;
        let view = self.0.store.view();
        let items = queue::items(view, "q", queue::slot_of(view, "q", generation).unwrap(), None, usize::MAX);
        let values = items.iter().map(|item| text(&item.read().value)).collect();

        self.run(Operation::Ack(receipts(&batch)));
        (generation, values)
    }

    pub fn fail_next(&mut self) {
        let delivery = self.receive().expect("a message is ready");
        self.run(Operation::Nack(receipts(&delivery), Nack { fatal: true, ..Nack::default() }));
    }

    pub fn break_filling(&mut self) {
        self.run(break_operation());
    }

    pub fn redrive(&mut self, limit: u32) -> u64 {
        let redrive = Operation::Redrive { queue: "q".into(), to: None, limit, after: None };
        let Outcome::Redriven(count, _) = self.run(redrive) else { panic!("not redriven") };
        count
    }

    pub fn filling(&self) -> u64 {
        queue::progress(self.0.store.view(), "q").unwrap().filling.number
    }

    pub fn dead_letters(&self) -> Vec<String> {
        let all = MessageQuery { state: None, after: None, limit: 100 };
        queue::messages(self.0.store.view(), "q.dead", &all).iter().map(|it| text(&it.value)).collect()
    }

    pub fn assert_empty(&self) {
        let statistics = queue::read(self.0.store.view(), "q").unwrap();
        assert_eq!([statistics.ready, statistics.held, statistics.in_flight, statistics.dropped], [0; 4]);
    }
}

pub fn break_operation() -> Operation {
    let act = ControlAction::Break("late".into(), None);
    Operation::Control(Control { queue: "q".into(), token: None, act })
}

pub fn receive_one() -> Receive {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
    Receive { queue: "q".into(), terms, attach: Attach::None, wait: false, acks: Vec::new(), owner: None }
}

pub fn text(value: &[u8]) -> String {
    String::from_utf8(value.to_vec()).unwrap()
}

pub fn receipts(delivery: &Delivery) -> Receipts {
    Receipts {
        queue: "q".into(),
        receipts: vec![Receipt { id: delivery.id, delivery: delivery.delivery }],
        all: true,
    }
}

pub fn of_size(size: u64, delivery: DeliveryMode) -> BarrierQueueConfig {
    BarrierQueueConfig { size: Some(size), delivery, ..BarrierQueueConfig::default() }
}
