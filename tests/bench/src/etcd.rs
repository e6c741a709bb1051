//! The gRPC load client for etcd, or for Coracle's etcd API. It makes the same calls as etcd's own clients.

mod keys;
mod ledger;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use http::Uri;
use tokio::time::Instant;

use self::ledger::Ledger;
use crate::delivery::{Deliveries, Mark};
use crate::grpc::{Channel, Stream};
use crate::protobuf::{self, Message};
use crate::service;
use crate::workload::{
    Connections, KeyChoice, RENEWED_TTL, SESSION_TTL, Shape, Workload, fill_value, is_value_of, share,
    watch_marker,
};

/// How long a client tries to take a message.
const TAKING: Duration = Duration::from_secs(10);

pub struct Etcd {
    nodes: Vec<String>,
    connections: Connections,
    /// Empty if each client makes its own.
    shared: Vec<Channel>,
    shape: Shape,
    /// The key prefix of this measurement's messages. It is unique because deleted keys stay in etcd's index until
    /// compaction, and the search for the first message would scan them.
    queue: String,
    ledger: Rc<RefCell<Ledger>>,
}

pub struct Client {
    channel: Channel,
    methods: Methods,
    ledger: Rc<RefCell<Ledger>>,
    workload: Workload,
    shape: Shape,
    choice: KeyChoice,
    key: String,
    value: Vec<u8>,
    lock: String,
    lease: u64,
    /// The requested ttl of the client's leases, in seconds.
    ttl: u64,
    /// The leases of a `renew-many` client, in renewal order.
    leases: VecDeque<u64>,
    /// Whether this client produces what the other clients consume.
    feeds: bool,
    /// The key prefix of the queue's messages.
    queue: String,
    /// The keep-alive or watch stream.
    stream: Option<Stream>,
    number: usize,
    /// The number of updates, or of writes to the watched prefix.
    turn: u64,
    deliveries: Deliveries,
    /// The revision of the client's own key, or of the last watch event.
    revision: u64,
    /// The key that stands for the lock while it is held.
    ownership: Vec<u8>,
}

struct Methods {
    put: Uri,
    range: Uri,
    txn: Uri,
    lease_grant: Uri,
    lease_revoke: Uri,
    lease_keep_alive: Uri,
    lock: Uri,
    unlock: Uri,
    watch: Uri,
}

impl Etcd {
    /// Connects to the nodes, given as `host:port`.
    pub async fn open(nodes: &[String], shape: Shape, connections: Connections) -> Result<Self> {
        let mut shared = Vec::new();
        if let Connections::Shared(per_node) = connections {
            for node in nodes.iter().cycle().take(per_node * nodes.len()) {
                shared.push(Channel::dial(node).await?);
            }
        }
        let queue = format!("queue/{:020}", SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos());
        Ok(Self { nodes: nodes.to_vec(), connections, shared, shape, queue, ledger: Rc::default() })
    }

    pub const fn does(workload: Workload) -> bool {
        !matches!(
            workload,
            Workload::QueueBatch
                | Workload::QueueGroups
                | Workload::QueueFair
                | Workload::Take
                | Workload::Pick
                | Workload::Publish
        )
    }

    /// The channels go round the nodes, so that a client's node is the same either way.
    async fn channel(&self, number: usize) -> Result<Channel> {
        match self.connections {
            Connections::Shared(_) => Ok(self.shared[number % self.shared.len()].clone()),
            Connections::Each => Channel::dial(&self.nodes[number % self.nodes.len()]).await,
        }
    }
}

impl service::Service for Etcd {
    type Client = Client;

    fn connections(&self, clients: usize) -> usize {
        self.connections.total(self.nodes.len(), clients)
    }

    async fn client(&self, workload: Workload, number: usize) -> Result<Client> {
        let channel = self.channel(number).await?;
        let mut client = Client {
            methods: Methods::on(&channel)?,
            channel,
            ledger: self.ledger.clone(),
            workload,
            shape: self.shape,
            choice: KeyChoice::new(number, self.shape.keys),
            key: String::new(),
            value: Vec::new(),
            lock: match workload {
                Workload::LockContended => "bench-contended".to_owned(),
                _ => format!("bench-{number}"),
            },
            lease: 0,
            ttl: 0,
            leases: VecDeque::new(),
            feeds: workload.roles(self.shape.clients).feeds(number),
            queue: match workload {
                Workload::QueueDeep => "queue/deep".to_owned(),
                _ => self.queue.clone(),
            },
            stream: None,
            number,
            turn: 0,
            deliveries: Deliveries::default(),
            revision: 0,
            ownership: Vec::new(),
        };

        if workload.needs_session() {
            client.open_session(SESSION_TTL).await?;
        }
        if workload == Workload::StaleGet {
            // A linearizable read first: after it this node has all the keys, so that a missing one is an error.
            client.read(false).await?;
        }
        if workload == Workload::Watch || workload == Workload::WatchRate && !client.feeds {
            client.follow().await?;
        }
        if matches!(workload, Workload::Cas | Workload::Update) {
            client.key = format!("bench/cas/{number:04}");
            fill_value(&mut client.value, &client.key, client.shape.value_bytes);
            client.revision = client.put().await?;
        }
        Ok(client)
    }

    async fn audit(&self) -> Result<()> {
        self.ledger.take().audit(&self.channel(0).await?, self.shape.value_bytes).await
    }
}

impl service::Client for Client {
    async fn prepare(&mut self, number: u32) -> Result<()> {
        match self.workload {
            Workload::QueueDeep => self.send().await,
            _ => self.write(number).await,
        }
    }

    async fn settle(&mut self) -> Result<()> {
        if self.workload == Workload::RenewMany {
            for _ in share(self.number, self.shape) {
                self.open_session(RENEWED_TTL).await?;
                self.leases.push_back(std::mem::take(&mut self.lease));
            }
        }
        Ok(())
    }

    async fn step(&mut self, due: Instant) -> Result<()> {
        match self.workload {
            Workload::Put => {
                let key = self.choice.choose();
                self.write(key).await
            }
            Workload::Mixed => match self.choice.choose() {
                key if key % 10 == 0 => self.write(key).await,
                _ => self.read(false).await,
            },
            Workload::Get => self.read(false).await,
            Workload::StaleGet => self.read(true).await,
            Workload::Cas => self.compare_and_set().await,
            Workload::Update => self.update().await,
            Workload::Lock | Workload::LockContended => {
                self.acquire().await?;
                self.release().await
            }
            Workload::Renew => self.renew().await,
            Workload::RenewMany => {
                self.lease = self.leases.pop_front().context("no lease")?;
                let renewed = self.renew().await;
                self.leases.push_back(std::mem::take(&mut self.lease));
                renewed
            }
            Workload::Session => {
                self.open_session(SESSION_TTL).await?;
                self.close_session().await
            }
            Workload::Watch => self.write_and_await_event().await,
            Workload::WatchRate if self.feeds => self.write_mark(due).await,
            Workload::WatchRate => self.receive_event().await,
            Workload::QueuePairs if self.feeds => self.send().await,
            Workload::QueuePairs => self.take().await,
            Workload::Queue | Workload::QueueDeep => {
                self.send().await?;
                self.take().await
            }
            Workload::QueueBatch
            | Workload::QueueGroups
            | Workload::QueueFair
            | Workload::Take
            | Workload::Pick
            | Workload::Publish => {
                bail!("etcd does not support this workload")
            }
        }
    }

    fn made(&self) -> Option<Instant> {
        self.deliveries.due
    }

    async fn recover(&mut self) -> Result<()> {
        self.stream = None;
        match self.workload {
            Workload::Cas | Workload::Update => self.revision = self.put().await?,
            Workload::Watch => self.follow().await?,
            Workload::WatchRate if !self.feeds => self.follow().await?,
            Workload::Lock | Workload::LockContended if !self.ownership.is_empty() => self.release().await?,
            _ => {}
        }
        Ok(())
    }

    async fn leave(mut self) -> Result<()> {
        loop {
            if self.lease != 0 {
                self.close_session().await?;
            }
            let Some(next) = self.leases.pop_front() else { return Ok(()) };
            self.lease = next;
        }
    }
}

impl Client {
    async fn open_session(&mut self, ttl: Duration) -> Result<()> {
        self.ttl = ttl.as_secs();
        let grant = Message::default().number(1, self.ttl);
        let answer = self.channel.unary(&self.methods.lease_grant, grant.as_bytes()).await?;
        self.lease = protobuf::number(&answer, 2)?;
        ensure!(self.lease != 0, "lease grant response has no id");
        Ok(())
    }

    async fn close_session(&mut self) -> Result<()> {
        let revoke = Message::default().number(1, self.lease);
        self.lease = 0;
        self.channel.unary(&self.methods.lease_revoke, revoke.as_bytes()).await.map(drop)
    }

    /// Watches the prefix and waits for the creation response.
    async fn follow(&mut self) -> Result<()> {
        self.deliveries = Deliveries::default();
        // A watch starts at its node's revision, so a lagging node would deliver writes of the previous measurement.
        self.channel.unary(&self.methods.range, Message::default().bytes(1, b"watch/").as_bytes()).await?;
        let create = Message::default().bytes(1, b"watch/").bytes(2, b"watch0");
        let request = Message::default().message(1, &create);
        let pending = self.channel.stream(&self.methods.watch).await?;
        let (stream, answer) = pending.begin(request.as_bytes()).await?;
        ensure!(protobuf::number(&answer, 3)? == 1, "watch was not created");
        self.stream = Some(stream);
        Ok(())
    }

    async fn write_and_await_event(&mut self) -> Result<()> {
        self.turn += 1;
        let mark = watch_marker(self.number, self.turn);
        self.key = watched_key(self.number);
        fill_value(&mut self.value, &mark, self.shape.value_bytes);
        self.put().await?;
        let stream = self.stream.as_mut().context("no stream")?;
        while !stream.receive().await?.windows(mark.len()).any(|text| text == mark.as_bytes()) {}
        Ok(())
    }

    async fn write_mark(&mut self, due: Instant) -> Result<()> {
        let mark = Mark { writer: self.number, turn: self.turn + 1, due };
        self.key = watched_key(self.number);
        fill_value(&mut self.value, &mark.text(), self.shape.value_bytes);
        self.put().await?;
        self.turn += 1;
        Ok(())
    }

    /// Receives a watch event. A response can hold several: the events are in field 11, and each key-value pair is in
    /// field 2.
    async fn receive_event(&mut self) -> Result<()> {
        let stream = self.stream.as_mut().context("no stream")?;
        while !self.deliveries.take()? {
            let answer = stream.receive().await?;
            for event in protobuf::each(&answer, 11) {
                let entry = protobuf::bytes(event?, 2)?;
                let revision = protobuf::number(entry, 3)?;
                let value = protobuf::bytes(entry, 5)?;
                ensure!(revision > self.revision, "a watch delivered revisions out of order");
                self.revision = revision;
                let mark = self.deliveries.add(std::str::from_utf8(value)?)?;
                let whole = is_value_of(value, &mark.text(), self.shape.value_bytes);
                let own = protobuf::bytes(entry, 1)? == watched_key(mark.writer).as_bytes();
                ensure!(whole && own, "a watch delivered an event that was never written");
            }
        }
        Ok(())
    }

    async fn acquire(&mut self) -> Result<()> {
        let lock = Message::default().bytes(1, self.lock.as_bytes()).number(2, self.lease);
        let answer = self.channel.unary(&self.methods.lock, lock.as_bytes()).await?;
        self.ownership = protobuf::bytes(&answer, 2)?.to_vec();
        ensure!(!self.ownership.is_empty(), "lock response has no key");
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let unlock = Message::default().bytes(1, &self.ownership);
        self.ownership.clear();
        self.channel.unary(&self.methods.unlock, unlock.as_bytes()).await.map(drop)
    }

    /// A message is a key of its own, in the order of time.
    async fn send(&mut self) -> Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
        self.key = format!("{}/{now:020}-{}", self.queue, self.lock);
        fill_value(&mut self.value, &self.queue, self.shape.value_bytes);
        self.put().await.map(drop)
    }

    /// Dequeues as etcd's own recipe does: read the first key, delete it unless another client has, and otherwise
    /// retry. Two differences favor etcd. The first key is found in key order, which needs no sort. An empty queue is
    /// polled instead of watched, because a watch that starts in the past is up to 100 ms late.
    async fn take(&mut self) -> Result<()> {
        let first = format!("{}/", self.queue);
        let end = format!("{}0", self.queue);
        let until = Instant::now() + TAKING;
        while Instant::now() < until {
            let range = Message::default().bytes(1, first.as_bytes()).bytes(2, end.as_bytes()).number(3, 1);
            let answer = self.channel.unary(&self.methods.range, range.as_bytes()).await?;
            let entry = protobuf::bytes(&answer, 2)?;
            let key = protobuf::bytes(entry, 1)?;
            let revision = protobuf::number(entry, 3)?;
            if key.is_empty() {
                continue;
            }
            let compare = Message::default().number(2, 2).bytes(3, key).number(6, revision);
            let delete = Message::default().bytes(1, key);
            let then = Message::default().message(3, &delete);
            let txn = Message::default().message(1, &compare).message(2, &then);
            let answer = self.channel.unary(&self.methods.txn, txn.as_bytes()).await?;
            if protobuf::number(&answer, 2)? == 1 {
                return Ok(());
            }
        }
        bail!("no queue item could be claimed")
    }

    async fn renew(&mut self) -> Result<()> {
        let renewal = Message::default().number(1, self.lease);
        let answer = if let Some(stream) = &mut self.stream {
            stream.exchange(renewal.as_bytes()).await?
        } else {
            let pending = self.channel.stream(&self.methods.lease_keep_alive).await?;
            let (stream, answer) = pending.begin(renewal.as_bytes()).await?;
            self.stream = Some(stream);
            answer
        };
        let lease = protobuf::number(&answer, 2)?;
        let ttl = protobuf::number(&answer, 3)?;
        ensure!(ttl > 0, "the lease has expired");
        ensure!((lease, ttl) == (self.lease, self.ttl), "keep-alive returned the wrong lease or TTL");
        Ok(())
    }
}

impl Methods {
    fn on(channel: &Channel) -> Result<Self> {
        Ok(Self {
            put: channel.method("/etcdserverpb.KV/Put")?,
            range: channel.method("/etcdserverpb.KV/Range")?,
            txn: channel.method("/etcdserverpb.KV/Txn")?,
            lease_grant: channel.method("/etcdserverpb.Lease/LeaseGrant")?,
            lease_revoke: channel.method("/etcdserverpb.Lease/LeaseRevoke")?,
            lease_keep_alive: channel.method("/etcdserverpb.Lease/LeaseKeepAlive")?,
            lock: channel.method("/v3lockpb.Lock/Lock")?,
            unlock: channel.method("/v3lockpb.Lock/Unlock")?,
            watch: channel.method("/etcdserverpb.Watch/Watch")?,
        })
    }
}

fn watched_key(writer: usize) -> String {
    format!("watch/{writer:04}")
}
