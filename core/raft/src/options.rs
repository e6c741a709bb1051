//! The configuration with which a node starts, and changes to the cluster settings.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use coracle_store::command::Condition;
use coracle_store::{IdempotencyKey, Millis, Principal, Settings};
use minicbor::{Decode, Encode};

use crate::timing::Timing;
use crate::transport::tls::Keyring;
use crate::types::{Fingerprint, Member, NodeId};

/// The configuration with which a node starts.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct Options {
    /// The data directory, which holds the log, the checkpoints and the identity. Created if it does not exist.
    pub data: PathBuf,
    /// This node's name and addresses, as other members will see them. `member.peer` may have port 0 only in tests.
    pub member: Member,
    /// Whether the operator set `member.peer` explicitly. Otherwise it is only derived from the listen address.
    pub is_advertised: bool,
    /// The address on which this node listens for peers.
    pub peer_listen: SocketAddr,
    /// How peers authenticate to each other. The default is plain TCP without authentication.
    pub keyring: Keyring,
    /// Whether to bootstrap or join a cluster if the data directory is empty.
    pub start: StartMode,
    /// Whether the members that `start` lists also join a cluster that exists. The list then need not match the data.
    pub may_join: bool,
    /// The data directories of the initial members, if they were all seen empty at once. Only these may bootstrap late.
    pub initial_directories: Vec<Fingerprint>,
    /// The cluster settings given by this node's flags. A setting takes effect when all voters have the same value.
    pub settings_flags: PartialSettings,
    /// The settings that this node applies as the leader of a new cluster, unless the members' flags set them.
    pub bootstrap_settings: PartialSettings,
    /// Limits the bytes of writes that wait to be committed. Small writes, claims and commands that free resources may
    /// exceed it by up to four fifths. As much may wait for each follower's disk, and twice as much history for this node's,
    /// both up to 16 MiB.
    pub max_pending_bytes: u64,
    /// A state up to this size in bytes keeps serving stale reads while a snapshot is loaded beside it. A larger one is
    /// dropped first, and the node pauses until the snapshot is loaded.
    pub max_state_beside_snapshot: u64,
    /// A checkpoint is written after about this many bytes of log. Voters stagger their checkpoints.
    pub checkpoint_bytes: u64,
    /// A checkpoint is also written after this much time, if anything has changed.
    pub checkpoint_interval: Duration,
    /// The size of a log segment file in bytes. `None` derives it from the size of the disk.
    pub segment_bytes: Option<u64>,
    /// The size of the newest log entries that stay in memory, in bytes. `None` is the log's default.
    pub log_cache_bytes: Option<usize>,
    /// How much log is retained behind the checkpoint for lagging members, in entries and in bytes. The smaller limit
    /// applies. A member that is further behind receives a snapshot.
    pub keep_entries: u64,
    pub keep_bytes: u64,
    /// The indexes of log entries to reject instead of applying them. Must be the same on all nodes
    /// (`docs/internals/design/state-machine.md`).
    pub refuse_entries: Vec<u64>,
    /// Keeps the feature level from rising while this node is a member, so that a downgrade stays possible
    /// (`docs/internals/design/state-machine.md`).
    pub holds_feature_level: bool,
    /// Whether a data directory that holds only other programs' files counts as empty.
    pub allows_foreign_files: bool,
    /// Heartbeat interval and election timeout.
    pub timing: Timing,
}

impl Options {
    /// Creates options with default values for everything but the arguments.
    #[must_use]
    pub fn new(data: PathBuf, member: Member, peer_listen: SocketAddr, start: StartMode) -> Self {
        Self {
            data,
            member,
            is_advertised: false,
            peer_listen,
            keyring: Keyring::default(),
            start,
            may_join: false,
            initial_directories: Vec::new(),
            settings_flags: PartialSettings::default(),
            bootstrap_settings: PartialSettings::default(),
            max_pending_bytes: 64 << 20,
            max_state_beside_snapshot: u64::MAX,
            checkpoint_bytes: 64 << 20,
            checkpoint_interval: Duration::from_secs(30),
            segment_bytes: None,
            log_cache_bytes: None,
            keep_entries: 100_000,
            keep_bytes: 128 << 20,
            refuse_entries: Vec::new(),
            holds_feature_level: false,
            allows_foreign_files: false,
            timing: Timing::DEFAULT,
        }
    }
}

/// How a node with an empty data directory becomes a cluster member.
#[derive(Debug, Clone)]
pub enum StartMode {
    /// Bootstraps a new cluster as one of its initial members. All initial members are given the same list and token,
    /// from which the cluster ID is derived. A single-node cluster lists only itself and generates a random ID.
    Bootstrap { members: Vec<Member>, token: String },
    /// Joins a running cluster, with the values that `POST /v1/members` returned.
    Join {
        id: NodeId,
        cluster: u128,
        members: Vec<(NodeId, Member)>,
        /// Whether to request promotion to a voter as soon as this node has caught up.
        votes: bool,
    },
}

/// Settings that were given explicitly, by a node's flags or by a command. `None` means unset, not the default value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct PartialSettings {
    #[n(0)]
    pub quota_bytes: Option<u64>,
    #[n(1)]
    pub history_age: Option<Millis>,
    #[n(2)]
    pub history_count: Option<u64>,
    #[n(3)]
    pub history_bytes: Option<u64>,
    #[n(4)]
    pub history_memory: Option<u64>,
}

/// A request to change cluster settings.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SettingsChange {
    #[n(0)]
    pub principal: Principal,
    #[n(1)]
    pub idempotency: Option<IdempotencyKey>,
    #[n(2)]
    pub guards: Vec<Condition>,
    #[n(3)]
    pub values: PartialSettings,
}

impl PartialSettings {
    /// Returns `settings` with the values that are set here replaced.
    pub(crate) fn apply_to(&self, settings: &Settings) -> Settings {
        Settings {
            quota_bytes: self.quota_bytes.unwrap_or(settings.quota_bytes),
            history_age: self.history_age.unwrap_or(settings.history_age),
            history_count: self.history_count.unwrap_or(settings.history_count),
            history_bytes: self.history_bytes.unwrap_or(settings.history_bytes),
            history_memory: self.history_memory.or(settings.history_memory),
        }
    }

    /// Returns the values that both set identically.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        fn same<T: PartialEq + Copy>(one: Option<T>, other: Option<T>) -> Option<T> {
            one.filter(|one| Some(*one) == other)
        }
        Self {
            quota_bytes: same(self.quota_bytes, other.quota_bytes),
            history_age: same(self.history_age, other.history_age),
            history_count: same(self.history_count, other.history_count),
            history_bytes: same(self.history_bytes, other.history_bytes),
            history_memory: same(self.history_memory, other.history_memory),
        }
    }

    /// Returns the values that are set here and differ from `settings`.
    pub(crate) fn differing_from(&self, settings: &Settings) -> Self {
        Self {
            quota_bytes: self.quota_bytes.filter(|value| *value != settings.quota_bytes),
            history_age: self.history_age.filter(|value| *value != settings.history_age),
            history_count: self.history_count.filter(|value| *value != settings.history_count),
            history_bytes: self.history_bytes.filter(|value| *value != settings.history_bytes),
            history_memory: self.history_memory.filter(|value| *value != settings.history_memory()),
        }
    }
}
