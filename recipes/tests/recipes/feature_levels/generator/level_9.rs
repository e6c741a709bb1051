//! Generates the commands and fields that feature level 9 added. As for level 8, each run concentrates on one feature.

use coracle_recipes::{Operation as RecipeOperation, queue, schedule};
use coracle_store::command::{Delete, OpenSession, Precondition, Put, Transaction};
use coracle_store::etcd::EtcdCommand;
use coracle_store::{
    Action, Attach, Command, IdempotencyKey, Key, Millis, Operation, Principal, Rejection, ResourceType,
    Revision, SessionId, Settings, Timestamp,
};

use super::level_8::{one, times_after};
use super::{Generator, NAME, command};
use crate::driver::message;

/// The dead-letter queue of [`NAME`].
const DEAD_LETTERS: &str = "eight.dead";

impl Generator {
    /// Continues the run with the commands of one feature.
    pub(super) fn issue_level_9(&mut self) {
        let features =
            [Self::compaction, Self::full_quota, Self::paused_queue, Self::clocks, Self::run_attempts];
        let feature = self.pick(&features);
        self.issue_feature(feature);
    }

    /// Applies a request that returns a value, or a retry of it, before each command.
    fn compaction(&mut self) -> Action {
        let Operation::Put(put) = self.put() else { unreachable!() };
        let number = self.below(12);
        let operation = if number < 4 {
            Operation::Get(put.key)
        } else {
            Operation::Put(Put { attach: Attach::None, return_previous: true, ..put })
        };
        let idempotency = Some(IdempotencyKey { key: format!("retry-{number}").into(), fingerprint: 1 });
        let request = Command { idempotency, ..command(Principal::user("root"), Action::One(operation)) };
        self.apply(self.store.now(), &request);
        match self.below(8) {
            0 => Action::Etcd(EtcdCommand::Compact(self.revision())),
            // The leader proposes this after an etcd client's compaction.
            1 | 2 => Action::Compact(Revision(self.store.etcd_compact_revision().0.saturating_sub(1))),
            3 => Action::Compact(self.revision()),
            _ => Action::One(self.put()),
        }
    }

    fn full_quota(&mut self) -> Action {
        match self.below(15) {
            0 | 1 => {
                let quota_bytes = (self.store.live_bytes() + 1_000).saturating_sub(self.below(4_000));
                Action::Configure(Settings { quota_bytes, ..self.store.settings().clone() })
            }
            2..=4 => send(self.pick(&[NAME, NAME, DEAD_LETTERS]), 4_000),
            5 | 6 => {
                let delete =
                    Delete { key: self.key(), precondition: Precondition::None, return_previous: false };
                let then = vec![self.put(), Operation::Delete(delete)];
                Action::Transaction(Transaction { conditions: Vec::new(), then, otherwise: Vec::new() })
            }
            7 => self.paused_queue(),
            8 => self.nested_lock(),
            9 => self.run_attempts(),
            10 => redrive(),
            11 => Action::One(self.v2()),
            12 => Action::Etcd(self.etcd()),
            _ => Action::One(self.put()),
        }
    }

    /// Returns a run that fills the quota with messages, and then each share of the reserve up to its limit.
    pub fn exhaust_reserve() -> Vec<(Timestamp, Vec<u8>)> {
        let mut this = Self::new(0);
        let ttl = Millis(60_000);
        let Operation::Put(put) = this.put() else { unreachable!() };
        let put = Put { attach: Attach::None, precondition: Precondition::None, ..put };
        let settings = Settings { quota_bytes: 2 << 20, ..this.store.settings().clone() };
        let mut apply = |action| this.apply(Timestamp(0), &command(Principal::cluster(), action)).result;
        apply(Action::Configure(settings)).unwrap();
        let writes: [&dyn Fn(u64, usize) -> Action; 5] = [
            &|_, size| send(DEAD_LETTERS, size),
            &|id, _| {
                one(queue::Operation::Configure(
                    id.to_string().into(),
                    Some(queue::Config { max_deliveries: 3, ..queue::Config::default() }),
                ))
            },
            &|id, size| {
                let key = Key::new(ResourceType::KV, id.to_string().as_bytes());
                Action::One(Operation::Put(Put { key, value: vec![b'x'; size].into(), ..put.clone() }))
            },
            &|id, _| Action::Etcd(EtcdCommand::Grant(SessionId(id), ttl)),
            &|id, _| Action::One(Operation::OpenSession(OpenSession::new(SessionId(id), ttl))),
        ];
        let mut ids = 1..20_000;
        for write in writes {
            let first = ids.start;
            // The first two sizes are just above and below the limit for one write of keys.
            for size in [66_000, 65_000, 1] {
                let rejection = ids.find_map(|id| apply(write(id, size)).err());
                assert!(matches!(rejection, Some(Rejection::QuotaExceeded { .. })), "{rejection:?}");
            }
            assert!(ids.start > first + 10, "each kind of write has a share of its own");
            apply(redrive()).unwrap();
        }
        this.entries
    }

    fn paused_queue(&mut self) -> Action {
        let kind = self.pick(&[queue::Kind::Fifo, queue::Kind::Priority]);
        let config = queue::Config { kind, paused: self.chance(30), ..queue::Config::default() };
        one(match self.below(4) {
            0 => queue::Operation::Pause { queue: NAME.into(), is_paused: self.chance(70) },
            1 => queue::Operation::Reconfigure(NAME.into(), Box::new(config), queue::FlowChange::default()),
            _ => return self.flow_control(),
        })
    }

    fn clocks(&mut self) -> Action {
        match (self.below(8), schedule::read(self.store.view(), NAME)) {
            (0, _) => Action::CorrectClocks(self.pick(&[-5_000, 0, 3_000, 60_000])),
            (1, Some(schedule::Schedule { defined, .. })) => {
                let times = times_after(self.store.view().calendar_time());
                one(schedule::Operation::Rewind { name: NAME.into(), defined, times })
            }
            _ => self.schedule(),
        }
    }

    /// Gives the commands of a schedule and its workers the new fields.
    fn run_attempts(&mut self) -> Action {
        if self.chance(5) {
            let config = queue::Config { kind: queue::Kind::Priority, ..queue::Config::default() };
            return one(queue::Operation::Configure(NAME.into(), Some(config)));
        }
        let Action::One(Operation::Program(bytes)) = self.schedule() else { unreachable!() };
        let mut operation = RecipeOperation::decode(&bytes).unwrap();
        match &mut operation {
            RecipeOperation::Schedule(schedule::Operation::Put { definition, .. }) => {
                definition.target = schedule::Target::Queue(NAME.into());
                definition.starting_deadline = self.pick(&[None, Some(Millis(1_000)), Some(Millis(4_000))]);
                definition.max_attempts = self.pick(&[None, Some(1), Some(2)]);
                definition.priority = self.chance(50).then_some(7);
            }
            RecipeOperation::Queue(queue::Operation::Receive(it)) => it.owner = Some("worker".into()),
            _ => {}
        }
        one(operation)
    }

    /// Returns an ack, a nack, or an ack with a job's result, which may use the quota's reserve.
    pub(super) fn settle(&mut self, receipts: queue::Receipts) -> Action {
        if self.chance(35) {
            let uncounted = self.chance(30);
            let fatal = self.chance(20);
            let reason = self.pick(&["", "busy"]).into();
            return one(queue::Operation::Nack(
                receipts,
                queue::Nack { delay: None, uncounted, fatal, reason },
            ));
        }
        let ack = queue::Operation::Ack(receipts);
        if self.chance(60) {
            return one(ack);
        }
        let result = queue::Send {
            queue: "results".into(),
            messages: vec![message()],
            attach: Attach::None,
            generation: None,
            replaces: None,
        };
        let then = [ack, queue::Operation::Send(result)].map(|it| RecipeOperation::from(it).encode()).into();
        Action::Transaction(Transaction { conditions: Vec::new(), then, otherwise: Vec::new() })
    }
}

fn send(queue: &str, size: usize) -> Action {
    let messages = vec![queue::Message { value: vec![b'x'; size].into(), ..message() }];
    one(queue::Operation::Send(queue::Send {
        queue: queue.into(),
        messages,
        attach: Attach::None,
        generation: None,
        replaces: None,
    }))
}

fn redrive() -> Action {
    one(queue::Operation::Redrive { queue: NAME.into(), to: Some("other".into()), limit: 1, after: None })
}
