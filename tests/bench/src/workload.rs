//! The operations that are measured, the same for every service.

mod values;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

pub use self::values::{fill_value, is_value_of};

use crate::delivery::WRITERS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Write one of the keys, chosen at random.
    Put,
    /// Linearizable read of one of the keys.
    Get,
    /// Possibly stale read of one of the keys from the node's local state.
    StaleGet,
    /// Nine linearizable reads and a write, of keys chosen at random.
    Mixed,
    /// Replace a key that each client has to itself, if it is still at the revision last seen.
    Cas,
    /// Compare-and-set with the transaction that Kubernetes uses, which reads the key on a conflict. One in twenty
    /// conflicts.
    Update,
    /// Acquire and release a lock that each client has to itself, under one session.
    Lock,
    /// All clients want the same lock: one operation is one hand-over.
    LockContended,
    /// Renew the client's session.
    Renew,
    /// Renew many sessions at a realistic interval. Each client renews its share in turn, one session per call.
    RenewMany,
    /// Open a session and close it.
    Session,
    /// Write a key under a prefix that every client watches, and wait for the event on the client's own stream.
    Watch,
    /// Watch a prefix that other clients write at a fixed rate. One operation is one event on one stream.
    WatchRate,
    /// Send a message to a queue that all clients share, receive one from it, acknowledge it: three calls.
    Queue,
    /// Half of the clients send to a queue, the others take from it: one operation is one message received and
    /// acknowledged.
    QueuePairs,
    /// Send, receive and acknowledge behind as many messages as there are keys.
    QueueDeep,
    /// Send, receive and acknowledge a hundred messages a call; what is counted are messages.
    QueueBatch,
    /// Like `queue`, but each message has one of as many groups as there are keys.
    QueueGroups,
    /// Like `queue-groups`, in a queue whose groups take turns.
    QueueFair,
    /// Take a token from one of as many rate limits as there are keys.
    Take,
    /// Ask for an instance of a service that has as many as there are keys.
    Pick,
    /// Publish a message to a topic that all clients share.
    Publish,
}

impl Workload {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::StaleGet => "stale-get",
            Self::Mixed => "mixed",
            Self::Cas => "cas",
            Self::Update => "update",
            Self::Lock => "lock",
            Self::LockContended => "lock-contended",
            Self::Renew => "renew",
            Self::RenewMany => "renew-many",
            Self::Session => "session",
            Self::Watch => "watch",
            Self::WatchRate => "watch-rate",
            Self::Queue => "queue",
            Self::QueuePairs => "queue-pairs",
            Self::QueueDeep => "queue-deep",
            Self::QueueBatch => "queue-batch",
            Self::QueueGroups => "queue-groups",
            Self::QueueFair => "queue-fair",
            Self::Take => "take",
            Self::Pick => "pick",
            Self::Publish => "publish",
        }
    }

    pub const fn title(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "linearizable get",
            Self::StaleGet => "stale get",
            Self::Mixed => "90% linearizable get, 10% put",
            Self::Cas => "compare-and-set",
            Self::Update => "Kubernetes-style transaction",
            Self::Lock => "lock + release, distinct locks",
            Self::LockContended => "handoffs of one contended lock",
            Self::Renew => "session renewals",
            Self::RenewMany => "renewals across many sessions",
            Self::Session => "session open + close",
            Self::Watch => "put + watch event, one watch per client",
            Self::WatchRate => "watch event delivery, one watch per client",
            Self::Queue => "queue send + receive + ack",
            Self::QueuePairs => "queue, half producers and half consumers",
            Self::QueueDeep => "queue send + receive + ack, with a backlog",
            Self::QueueBatch => "queue messages, in batches of 100",
            Self::QueueGroups => "queue send + receive + ack, with groups",
            Self::QueueFair => "queue send + receive + ack, with groups that take turns",
            Self::Take => "take from a rate limit",
            Self::Pick => "pick a service instance",
            Self::Publish => "publish to one topic",
        }
    }

    /// The data that must exist before the measurement, with one item per key.
    pub const fn initial_data(self) -> Option<InitialData> {
        match self {
            Self::Get | Self::StaleGet | Self::Mixed => Some(InitialData::Keys),
            Self::QueueDeep => Some(InitialData::Messages),
            Self::Pick => Some(InitialData::Instances),
            _ => None,
        }
    }

    /// Divides the clients into feeders and workers.
    pub const fn roles(self, clients: usize) -> ClientRoles {
        match self {
            Self::QueuePairs => ClientRoles { feeders: clients / 2, workers: clients.div_ceil(2) },
            Self::WatchRate => ClientRoles { feeders: WRITERS, workers: clients },
            _ => ClientRoles { feeders: 0, workers: clients },
        }
    }

    /// The maximum number of unconsumed items, so that feeders cannot outrun the workers. It is the same for every
    /// service.
    pub const fn backlog(self) -> Option<usize> {
        match self {
            Self::QueuePairs => Some(64),
            _ => None,
        }
    }

    /// The default rate of a workload that is not meaningful in a closed loop.
    pub fn own_rate(self, shape: Shape) -> Option<f64> {
        match self {
            Self::WatchRate => Some(500.0),
            Self::RenewMany => Some(f64::from(shape.sessions) / RENEWED_EVERY.as_secs_f64()),
            _ => None,
        }
    }

    /// Operations that a client does in one step.
    pub const fn operations(self) -> u64 {
        match self {
            Self::QueueBatch => BATCH as u64,
            _ => 1,
        }
    }

    pub const fn needs_session(self) -> bool {
        matches!(self, Self::Lock | Self::LockContended | Self::Renew)
    }
}

/// The clients of a workload. The feeders have the first numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientRoles {
    /// Clients that only produce items for the workers. Their calls are not counted as operations.
    pub feeders: usize,
    pub workers: usize,
}

impl ClientRoles {
    pub const fn total(self) -> usize {
        self.feeders + self.workers
    }

    pub const fn feeds(self, number: usize) -> bool {
        number < self.feeders
    }
}

/// The data that a workload needs before it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InitialData {
    Keys,
    Messages,
    Instances,
}

impl InitialData {
    /// The workload whose clients make it.
    pub const fn maker(self) -> Workload {
        match self {
            Self::Keys => Workload::Put,
            Self::Messages => Workload::QueueDeep,
            Self::Instances => Workload::Pick,
        }
    }
}

/// A workload with its client and node counts, written `put@64/1`, or `put` for the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Work {
    pub workload: Workload,
    pub clients: Option<usize>,
    pub nodes: Option<usize>,
}

impl FromStr for Work {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let number = |of: &str, digits: Option<&str>| {
            let number = digits.map(str::parse::<usize>).transpose();
            let number = number.with_context(|| format!("parse the number of {of} in {text}"))?;
            ensure!(number != Some(0), "the number of {of} must not be zero work={text}");
            Ok(number)
        };
        let (rest, nodes) = text.split_once('/').map_or((text, None), |(rest, nodes)| (rest, Some(nodes)));
        let (name, clients) =
            rest.split_once('@').map_or((rest, None), |(name, clients)| (name, Some(clients)));
        let workload =
            <Workload as clap::ValueEnum>::from_str(name, true).map_err(|reason| anyhow::anyhow!(reason))?;
        Ok(Self { workload, clients: number("clients", clients)?, nodes: number("nodes", nodes)? })
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.workload.name())?;
        self.clients.map_or(Ok(()), |clients| write!(f, "@{clients}"))?;
        self.nodes.map_or(Ok(()), |nodes| write!(f, "/{nodes}"))
    }
}

/// Sizes that both services are given alike.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub clients: usize,
    pub keys: u32,
    pub value_bytes: usize,
    /// The total number of sessions in [`Workload::RenewMany`].
    pub sessions: u32,
}

/// How clients share HTTP/2 connections. Sharing is much cheaper for a service because it can batch responses, but
/// clients in separate processes cannot share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connections {
    /// So many to each node, shared by all clients.
    Shared(usize),
    /// One for each client, as HTTP/1.1 has.
    Each,
}

impl Connections {
    pub const fn total(self, nodes: usize, clients: usize) -> usize {
        match self {
            Self::Shared(per_node) => per_node * nodes,
            Self::Each => clients,
        }
    }
}

impl FromStr for Connections {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.parse() {
            Ok(0) => bail!("at least one connection is needed"),
            Ok(per_node) => Ok(Self::Shared(per_node)),
            Err(_) if text == "each" => Ok(Self::Each),
            Err(_) => bail!("expected a number or `each` connections={text}"),
        }
    }
}

impl fmt::Display for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared(1) => f.write_str("1 connection a node"),
            Self::Shared(per_node) => write!(f, "{per_node} connections per node"),
            Self::Each => f.write_str("a connection each"),
        }
    }
}

/// Longer than any measurement, so that nothing expires in the middle of one.
pub const SESSION_TTL: Duration = Duration::from_hours(1);

/// The sessions of one of the clients that renew very many.
pub fn share(number: usize, shape: Shape) -> impl Iterator<Item = u32> {
    let first = u32::try_from(number).unwrap_or(u32::MAX);
    (first..shape.sessions).step_by(shape.clients)
}

/// Chooses keys: xorshift, different for each client and the same in each run.
pub struct KeyChoice {
    state: u64,
    keys: u32,
}

impl KeyChoice {
    pub fn new(client: usize, keys: u32) -> Self {
        let seed = (client as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        Self { state: seed | 1, keys }
    }

    pub fn choose(&mut self) -> u32 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        u32::try_from((self.state >> 33) % u64::from(self.keys)).expect("smaller than a u32")
    }
}

/// One in this many [`Workload::Update`] operations uses a stale revision.
pub const OUTDATED_EVERY: u64 = 20;

/// So many messages in a batch.
pub const BATCH: usize = 100;

/// The renewal interval and ttl of [`Workload::RenewMany`] sessions. They leave time to open all sessions before the
/// first renewal.
pub const RENEWED_EVERY: Duration = Duration::from_secs(5);
pub const RENEWED_TTL: Duration = Duration::from_mins(1);

/// The text that a watcher waits for: the writer's number and its sequence number.
pub fn watch_marker(number: usize, turn: u64) -> String {
    format!("watch/{number:04}:{turn:08}")
}

pub fn key_name(name: &mut String, key: u32) {
    use fmt::Write;
    name.clear();
    write!(name, "bench/{key:08}").expect("writing to a String cannot fail");
}
