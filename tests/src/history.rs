//! Records the clients' requests and responses with their times.

use std::time::Duration;

use crate::replay::Item;

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A value begins with `op-` and is written by one action only. `if_match` 0 means "must not exist".
    Put {
        key: String,
        value: String,
        if_match: Option<u64>,
        session: Option<String>,
    },
    Delete {
        key: String,
        if_match: Option<u64>,
    },
    /// Applies `puts` and `delete` if the guard key has the given `mod_revision`, and the put in `otherwise` if not.
    Txn {
        guard: (String, u64),
        puts: Vec<(String, String)>,
        delete: Option<String>,
        otherwise: (String, String),
    },
    Get {
        key: String,
        stale: bool,
        min_revision: u64,
    },
    List {
        prefix: String,
    },
    Acquire {
        lock: String,
        session: String,
    },
    Release {
        lock: String,
        session: String,
        token: u64,
    },
}

/// The content of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionResult {
    Written { version: u64 },
    Deleted(u64),
    Succeeded(bool),
    Item(Option<Item>),
    Items(Vec<(String, Item)>),
    Granted { token: u64 },
    Released,
}

/// The outcome of an action, as far as the client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ok {
        revision: u64,
        answer: ActionResult,
    },
    /// The request was rejected and had no effect. `current` is the key's revision at `revision`, as the error reported
    /// it.
    Rejected {
        code: String,
        revision: Option<u64>,
        current: Option<u64>,
    },
    /// There was no response, or an error whose effect is unknown.
    Unknown {
        why: String,
    },
}

/// One action of one client. All times come from one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    pub client: usize,
    pub call: Duration,
    pub ret: Duration,
    /// The number of attempts, all with the same `Idempotency-Key`.
    pub attempts: u32,
    pub action: Action,
    pub outcome: Outcome,
}

impl Op {
    /// Returns the revision of a successful response.
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Ok { revision, .. } => Some(*revision),
            _ => None,
        }
    }

    /// Returns whether the action succeeded and changed something.
    #[must_use]
    pub fn changed(&self) -> bool {
        let Outcome::Ok { answer, .. } = &self.outcome else { return false };
        match answer {
            ActionResult::Written { .. }
            | ActionResult::Succeeded(_)
            | ActionResult::Granted { .. }
            | ActionResult::Released => true,
            ActionResult::Deleted(count) => *count > 0,
            ActionResult::Item(_) | ActionResult::Items(_) => false,
        }
    }

    #[must_use]
    pub fn kind(&self) -> &'static str {
        match &self.action {
            Action::Put { if_match: Some(_), .. } => "cas",
            Action::Put { .. } => "put",
            Action::Delete { .. } => "delete",
            Action::Txn { .. } => "txn",
            Action::Get { stale: true, .. } => "stale",
            Action::Get { .. } => "get",
            Action::List { .. } => "list",
            Action::Acquire { .. } => "acquire",
            Action::Release { .. } => "release",
        }
    }
}

/// A node's report of its term and leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderSample {
    /// The node's member ID.
    pub node: usize,
    pub term: u64,
    pub leader: Option<String>,
}

/// The unordered history of a workload.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub ops: Vec<Op>,
    /// Each node's samples are in chronological order.
    pub samples: Vec<LeaderSample>,
}

impl History {
    /// Counts the successful actions of a kind.
    #[must_use]
    pub fn ok(&self, kind: &str) -> usize {
        self.ops.iter().filter(|op| op.kind() == kind && op.revision().is_some()).count()
    }

    #[must_use]
    pub fn unknown(&self) -> usize {
        self.ops.iter().filter(|op| matches!(op.outcome, Outcome::Unknown { .. })).count()
    }

    /// Returns a human-readable count of the outcomes for each kind of action.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut counts = std::collections::BTreeMap::<_, usize>::new();
        for op in &self.ops {
            let ended = match &op.outcome {
                Outcome::Ok { .. } => "ok".to_owned(),
                Outcome::Rejected { code, .. } => code.clone(),
                Outcome::Unknown { why } => format!("? {why}"),
            };
            *counts.entry(format!("{} {ended}", op.kind())).or_default() += 1;
        }
        counts.into_iter().map(|(what, count)| format!("{what}: {count}")).collect::<Vec<_>>().join(", ")
    }

    /// Returns the longest gap between two successful puts.
    #[must_use]
    pub fn longest_pause(&self) -> Duration {
        let writes = self.ops.iter().filter(|op| op.changed() && matches!(op.action, Action::Put { .. }));
        let mut ends: Vec<Duration> = writes.map(|op| op.ret).collect();
        ends.sort_unstable();
        ends.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default()
    }
}
