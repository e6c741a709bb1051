//! Fills a node with many objects of each type, using a few large log entries.

use std::time::Duration;

use coracle_raft::node::Node;
use coracle_recipes::{
    self as recipes, barrier, counter, election, fence, group, latch, lock, queue, rate, schedule, semaphore,
    service, topic,
};
use coracle_store::command::{OpenSession, Precondition, Principal, Put, Transaction};
use coracle_store::versions::VersionCommand;
use coracle_store::{
    Action, Attach, Command, ContentType, Key, Millis, Operation, ResourceType, Revision, SessionId, Value,
    limits,
};
use futures::{StreamExt as _, stream};
use tokio::time::Instant;

/// A lifetime so long that the test needs no renewals.
const TTL: Millis = Millis(*limits::TTL_MS.end());
/// The number of entries in flight at once.
const TOGETHER: usize = 8;
/// One message or value of a backlog.
const HEAVY: usize = 1 << 20;

/// A node that is being filled with test data.
pub struct Dataset {
    pub node: Node,
    /// The number of objects of each type.
    pub many: u64,
    /// The size of the backlog, in megabytes.
    pub backlog: u64,
}

fn session(number: u64) -> SessionId {
    SessionId(1 + number)
}

pub fn attached(number: u64) -> Attach {
    Attach::Session(session(number))
}

fn name(of: &str, number: u64) -> Box<str> {
    format!("{of}{number:06}").into()
}

pub fn put(key: &str, value: Vec<u8>, attach: Attach) -> Operation {
    Operation::Put(Put {
        key: Key::new(ResourceType::KV, key.as_bytes()),
        value: value.into(),
        content_type: ContentType::Binary,
        attach,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    })
}

impl Dataset {
    async fn propose(&self, action: Action) {
        let principal = Principal("crowd".into());
        let command = Command { principal, idempotency: None, guards: Vec::new(), action };
        let reply = self.node.propose(&command, Instant::now() + Duration::from_mins(1)).await;
        let reply = reply.expect("an answer of the log");
        assert!(reply.result.is_ok(), "{:?}", reply.result);
    }

    /// Applies one operation for each item, in any order.
    pub async fn each(&self, operations: impl Iterator<Item = Operation>, together: usize) {
        let mut operations = operations.peekable();
        let mut entries = Vec::new();
        while operations.peek().is_some() {
            let then = operations.by_ref().take(together).collect();
            let transaction = Transaction { conditions: Vec::new(), then, otherwise: Vec::new() };
            entries.push(Action::Transaction(transaction));
        }
        stream::iter(entries).for_each_concurrent(TOGETHER, |action| self.propose(action)).await;
    }

    pub async fn recipes(&self, operations: impl Iterator<Item = recipes::Operation>) {
        self.each(operations.map(|operation| operation.encode()), limits::OPERATIONS).await;
    }

    /// Opens the sessions that own the other objects.
    pub async fn sessions(&self, count: u64) {
        let open = |number| Operation::OpenSession(OpenSession::new(session(number), TTL));
        self.each((0..count).map(open), limits::OPERATIONS).await;
    }

    pub async fn keys(&self) {
        let small = |number| put(&name("small/", number), vec![b'x'; 64], Attach::None);
        self.each((0..self.many).map(small), limits::OPERATIONS).await;
        let heavy = |number| put(&name("heavy/", number), vec![b'x'; HEAVY], Attach::None);
        self.each((0..self.backlog).map(heavy), 1).await;
    }

    pub async fn versions(&self) {
        let policy =
            VersionCommand::SetPolicy { prefix: Key::new(ResourceType::KV, b""), keep: 5, keep_deleted: TTL };
        self.propose(Action::Versions(Box::new(policy))).await;
        self.keys().await;
        let changed = |number| put(&name("small/", number), vec![b'y'; 64], Attach::None);
        self.each((0..self.many).map(changed), limits::OPERATIONS).await;
    }

    /// Session 0 gets the maximum number of keys.
    pub async fn attached_keys(&self) {
        let key = |number| put(&name("mine/", number), Vec::new(), attached(0));
        self.each((0..limits::HOLDS as u64).map(key), limits::OPERATIONS).await;
    }

    pub async fn locks(&self) {
        let acquire = |lock: Box<str>, mode, number| {
            let owner = "somebody".into();
            let meta = "".into();
            let attach = attached(number);
            let acquire = lock::Acquire {
                lock,
                mode,
                attach,
                owner,
                meta,
                wait: true,
                reentrant: false,
                convert: false,
                within: None,
            };
            recipes::Operation::Lock(lock::Operation::Acquire(acquire))
        };
        let waiting = self.many.min(lock::MAX_WAITERS);
        self.sessions(self.many + waiting).await;
        self.recipes((0..self.many).map(|n| acquire(name("l", n), lock::Mode::Exclusive, n))).await;
        self.recipes((0..self.many).map(|n| acquire("crowded".into(), lock::Mode::Shared, n))).await;
        let wait = |n| acquire("crowded".into(), lock::Mode::Exclusive, self.many + n);
        self.recipes((0..waiting).map(wait)).await;
    }

    pub async fn semaphores(&self) {
        let acquire = |semaphore: Box<str>, permits, limit, number| {
            let owner = "somebody".into();
            let meta = "".into();
            let attach = attached(number);
            let limit = Some(limit);
            let acquire = semaphore::Acquire { semaphore, permits, limit, attach, owner, meta, wait: true };
            recipes::Operation::Semaphore(semaphore::Operation::Acquire(acquire))
        };
        let waiting = self.many.min(semaphore::MAX_WAITERS);
        let most = semaphore::MAX_PERMITS;
        self.sessions(self.many + waiting).await;
        self.recipes((0..self.many).map(|n| acquire(name("s", n), 1, 1, n))).await;
        self.recipes((0..self.many).map(|n| acquire("crowded".into(), 1, most, n))).await;
        self.recipes((0..waiting).map(|n| acquire("crowded".into(), most, most, self.many + n))).await;
    }

    pub async fn elections(&self) {
        let campaign = |election: Box<str>, number| {
            let value = Value::from(&b"somebody"[..]);
            let content_type = ContentType::Text;
            let candidacy = election::Candidacy { priority: 0, value, content_type };
            let attach = attached(number);
            let owner = "somebody".into();
            let campaign = election::Campaign { election, candidacy, attach, owner, wait: true };
            recipes::Operation::Election(election::Operation::Campaign(campaign))
        };
        self.sessions(self.many).await;
        self.recipes((0..self.many).map(|n| campaign(name("e", n), n))).await;
        let waiting = self.many.min(lock::MAX_WAITERS);
        self.recipes((0..waiting).map(|n| campaign("crowded".into(), n))).await;
    }

    pub async fn queues(&self) {
        let message = |bytes| queue::Message {
            value: vec![b'x'; bytes].into(),
            content_type: ContentType::Text,
            priority: 0,
            group: None,
            delay: Millis(0),
            ttl: None,
            dedup_id: None,
            headers: Vec::new(),
            item: None,
            trace: None,
        };
        let send = |queue: Box<str>, bytes| {
            let messages = vec![message(bytes)];
            recipes::Operation::Queue(queue::Operation::Send(queue::Send {
                queue,
                messages,
                attach: Attach::None,
                generation: None,
                replaces: None,
            }))
        };
        self.recipes((0..self.many).map(|n| send(name("q", n), 64))).await;
        self.recipes((0..self.many).map(|_| send("crowded".into(), 64))).await;
        self.each((0..self.backlog).map(|_| send("heavy".into(), HEAVY - 1024).encode()), 1).await;
    }

    pub async fn topics(&self) {
        let publish = |topic: Box<str>, bytes| {
            let headers = Vec::new();
            let content_type = ContentType::Text;
            let body = vec![b'x'; bytes].into();
            let draft = topic::NewTopicMessage {
                key: None,
                ttl: None,
                headers,
                content_type,
                body,
                dead: None,
                trace: None,
            };
            let publish = topic::Publish { topic, messages: vec![draft], expect_last_seq: None };
            recipes::Operation::Topic(topic::Operation::Publish(publish))
        };
        self.recipes((0..self.many).map(|n| publish(name("t", n), 64))).await;
        self.recipes((0..self.many).map(|_| publish("crowded".into(), 64))).await;
        self.each((0..self.backlog).map(|_| publish("heavy".into(), HEAVY - 1024).encode()), 1).await;
        let subscribe = |subject: &str, n| {
            let subscription = topic::SubscriptionName { subject: subject.into(), name: name("s", n) };
            let settings = topic::Settings::default();
            recipes::Operation::Topic(topic::Operation::Subscribe {
                name: subscription,
                settings,
                start: topic::Start::First,
            })
        };
        let count = (self.many / 100).min(topic::MAX_SUBSCRIPTIONS as u64);
        self.recipes((0..count).map(|n| subscribe("crowded", n))).await;
        self.recipes((0..count).map(|n| subscribe("heavy", n))).await;
    }

    pub async fn barriers(&self) {
        let parties = barrier::MAX_PARTIES;
        let config = barrier::Config { kind: barrier::Kind::Cyclic, parties, exact: false, timeout: None };
        let create = |barrier: Box<str>| {
            let create = barrier::Create { barrier, config, members: Vec::new(), ttl: None };
            recipes::Operation::Barrier(barrier::Operation::Create(create))
        };
        let enter = |n| {
            let barrier = "crowded".into();
            let id = name("p", n);
            let enter = barrier::Enter { barrier, id, attach: Attach::None, wait: true, generation: None };
            recipes::Operation::Barrier(barrier::Operation::Enter(enter))
        };
        self.recipes((0..self.many).map(|n| create(name("b", n)))).await;
        self.recipes([create("crowded".into())].into_iter()).await;
        self.recipes((0..self.many.min(parties - 1)).map(enter)).await;
    }

    pub async fn latches(&self) {
        let create = |latch: Box<str>, count, members| {
            recipes::Operation::Latch(latch::Operation::Create(latch::Create {
                latch,
                count,
                members,
                ttl: None,
            }))
        };
        self.recipes((0..self.many).map(|n| create(name("l", n), 3, Vec::new()))).await;
        let members: Vec<_> = (0..recipes::MAX_DECLARED_MEMBERS as u64).map(|n| name("m", n)).collect();
        self.recipes([create("declared".into(), members.len() as u64, members)].into_iter()).await;
        self.recipes([create("crowded".into(), latch::MAX_COUNT, Vec::new())].into_iter()).await;
        let count_down = |n| {
            let count_down = latch::CountDown { latch: "crowded".into(), id: name("c", n) };
            recipes::Operation::Latch(latch::Operation::CountDown(count_down))
        };
        self.recipes((0..self.many.min(latch::MAX_COUNT - 1)).map(count_down)).await;
    }

    pub async fn counters(&self) {
        let add = |n| {
            let add = counter::Add { counter: name("c", n), delta: 1, min: None, max: None };
            recipes::Operation::Counter(counter::Operation::Add(add))
        };
        self.recipes((0..self.many).map(add)).await;
    }

    pub async fn fences(&self) {
        let check = |n| recipes::Operation::Fence(fence::Operation::Check(name("f", n), Revision(1 + n)));
        self.recipes((0..self.many).map(check)).await;
    }

    pub async fn rates(&self) {
        let rate = rate::Rate { count: 1, period: rate::MAX_PERIOD, burst: 1 };
        let take = |n| {
            rate::Operation::Take(rate::Take { name: name("r", n), rate, tokens: 1, wait: Millis(0) }).into()
        };
        self.recipes((0..self.many).map(take)).await;
    }

    pub async fn schedules(&self) {
        let due = coracle_store::Timestamp(1 << 44);
        let definition = schedule::Definition {
            timing: schedule::Timing::At(due),
            target: schedule::Target::Queue("q".into()),
            value: Value::from(&b"{}"[..]),
            content_type: ContentType::Json,
            overlap: schedule::Overlap::Skip,
            catch_up: schedule::CatchUp::Last,
            grace: Millis(1_000),
            jitter: Millis(0),
            starting_deadline: None,
            max_attempts: None,
            priority: None,
        };
        let put = |n| {
            schedule::Operation::Put { name: name("s", n), definition: definition.clone(), times: vec![due] }
                .into()
        };
        self.recipes((0..self.many).map(put)).await;
    }

    pub async fn groups(&self) {
        let join = |group: Box<str>, n| {
            let attach = attached(n);
            let payload = Value::from(&b"{}"[..]);
            let content_type = ContentType::Json;
            let join = group::Join { group, id: name("m", n), attach, payload, content_type, progress: None };
            recipes::Operation::Group(group::Operation::Join(join))
        };
        self.sessions(self.many).await;
        self.recipes((0..self.many).map(|n| join(name("g", n), n))).await;
        self.recipes((0..self.many.min(group::MAX_MEMBERS)).map(|n| join("crowded".into(), n))).await;
    }

    pub async fn services(&self) {
        let register = |service: Box<str>, n| {
            let named = service::InstanceRef { service, id: name("i", n), generation: None };
            let description = service::InstanceDescription {
                address: "10.0.0.7".into(),
                port: 80,
                weight: service::SCALE,
                zone: if n % 2 == 0 { "a" } else { "b" }.into(),
                ..service::InstanceDescription::default()
            };
            let status = service::Status::Passing;
            let register = service::Register {
                named,
                description,
                status,
                attach: Attach::None,
                note: None,
                unverified: None,
            };
            recipes::Operation::Service(service::Operation::Register(register.into()))
        };
        self.recipes((0..self.many).map(|n| register(name("s", n), n))).await;
        self.recipes((0..self.many.min(service::MAX_INSTANCES)).map(|n| register("crowded".into(), n))).await;
        self.recipes((0..99).map(|n| register("few".into(), n))).await;
    }
}
