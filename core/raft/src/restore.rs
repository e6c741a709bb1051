//! Restore and disaster recovery: creates a new cluster from the state of an old one. The source is a snapshot, or the
//! data directory of a member whose cluster has lost its majority (`docs/internals/design/membership.md`).
//!
//! The source is not modified. The new directory has a new cluster ID and a new key, so that old members do not
//! accept it as a peer, and a new epoch, so that clients can tell the clusters apart. The directory holds the old
//! state unchanged; the first leader begins the epoch (`docs/internals/design/membership.md`).

mod epoch;
mod source;
pub(crate) mod succession;
mod target_dir;

use std::collections::BTreeMap;
use std::path::Path;

use coracle_store::{
    EndedSessions, Epoch, Operation, Predecessor, Program, Reply, Revision, Store, Timestamp,
};
use openraft::storage::RaftLogStorage;
use openraft::vote::RaftLeaderId;

pub use self::source::RestoreSource;
use self::source::SourceState;
use self::target_dir::TargetDir;
use crate::bootstrap::data_dir::{self, data_error, open_log};
use crate::errors::StartError;
use crate::runtime;
use crate::storage::checkpoint::{CheckpointPosition, CheckpointSize};
use crate::storage::identity::{self, NodeIdentity};
use crate::storage::state_storage::StateStorage;
use crate::types::{LeaderId, LogId, Member, Membership, StoredMembership, Vote};

/// Describes the cluster that a restore creates.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The member that owns the new directory. `None` takes it from the source.
    pub own: Option<Member>,
    /// The initial members. If there are several, each restores the same snapshot with the same list, token and epoch.
    pub initial_members: Vec<Member>,
    pub token: String,
    /// The time of the restore, by default now. It is part of the cluster ID, and does not determine the revisions.
    pub epoch: Option<Epoch>,
    pub replacement: Replacement,
}

/// Which members of the old cluster stop when they dial the new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Replacement {
    /// No old member stops.
    Trial,
    /// An old member stops only if its cluster is not serving.
    #[default]
    UnlessServing,
    /// All old members stop.
    Declared,
}

/// Operations for the beginning of the new epoch. All initial members must plan the same ones.
pub trait RestoreAmendment {
    fn plan(&mut self, store: &Store) -> Vec<Operation>;

    /// Checks the replies from a dry run of the planned operations, which are in the same order.
    ///
    /// # Errors
    /// The reason why the restore must fail.
    fn check(&mut self, replies: Vec<Reply>) -> Result<(), String>;
}

/// No operations.
impl RestoreAmendment for () {
    fn plan(&mut self, _: &Store) -> Vec<Operation> {
        Vec::new()
    }

    fn check(&mut self, _: Vec<Reply>) -> Result<(), String> {
        Ok(())
    }
}

/// Describes the state with which a restored directory starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreReport {
    pub name: String,
    /// The last revision of the old state.
    pub revision: Revision,
    /// The term and index of the last log entry in the state. Of two members, the one with the greater pair has more
    /// data.
    pub term: u64,
    pub index: u64,
    /// Log time of that state.
    pub time: Timestamp,
    /// The old cluster's members.
    pub old_members: Vec<Member>,
    /// The new cluster begins this epoch, or a later one if it starts later.
    pub epoch: Epoch,
    pub ended: EndedSessions,
}

/// Creates a member of the new cluster in `data`, which must be empty, absent, or left by an interrupted attempt.
///
/// # Errors
/// If the source, the options or the directory are unusable. Everything that was written to `data` is removed.
pub async fn restore_cluster(
    source: RestoreSource<'_>,
    data: &Path,
    options: RestoreOptions,
    program: fn() -> Box<dyn Program>,
    amend: &mut impl RestoreAmendment,
) -> Result<RestoreReport, StartError> {
    epoch::check_requested_epoch(&options, runtime::wall_clock()).map_err(StartError::Refused)?;
    if let Some(own) = &options.own {
        data_dir::bootstrap_identity(&options.initial_members, &options.token, own)?;
    }

    let target = TargetDir::acquire(data)?;
    let made = async {
        let (disk, state) = source.read(data, program).await?;
        let made = write_restored_member(data, &disk, state, options, amend).await;
        disk.close();
        made
    };
    let made = made.await;

    match made {
        Ok(_) => target.finish(),
        Err(_) => target.abandon(),
    }
    made
}

async fn write_restored_member(
    data: &Path,
    disk: &StateStorage,
    SourceState { mut store, position, incarnation, term, own, requires_peer_auth }: SourceState,
    options: RestoreOptions,
    amend: &mut impl RestoreAmendment,
) -> Result<RestoreReport, StartError> {
    let revision = store.revision();
    let time = store.view().calendar_time();
    let now = runtime::wall_clock();
    let nominal = epoch::choose(options.epoch, now, time, store.next_epoch()).map_err(StartError::Refused)?;
    let epoch = nominal.min(epoch::next_second(now)).max(store.next_epoch());

    let declared_at = (options.replacement == Replacement::Declared).then_some(nominal);
    let source = Predecessor::new(position.cluster, incarnation, declared_at);
    let predecessors = replaced_clusters(&store, source, options.replacement);
    let operations = amend.plan(&store);
    let arguments =
        minicbor::to_vec((nominal, &predecessors, &operations)).expect("writing to memory cannot fail");
    let earliest = epoch::earliest(nominal, options.epoch.is_some());
    store.prepare_restore_at(runtime::newest_level(), earliest, predecessors, operations);

    let hash = store.hash();
    let whole = store.live_bytes();
    let delta = store.take_delta();
    // A dry run of what the first leader will do.
    let (ended, replies) = store.begin_epoch(epoch);
    amend.check(replies).map_err(StartError::Refused)?;

    let own = options.own.unwrap_or(own);
    let mut identity = data_dir::bootstrap_identity(&options.initial_members, &options.token, &own)?;
    // Initial members that start from different rows or log positions must get different cluster IDs.
    let seen = [&position.encode()[..], &hash.to_le_bytes(), &arguments].concat();
    identity.origin = xxhash_rust::xxh3::xxh3_128(&seen);
    identity.cluster ^= identity.origin;
    identity.format = identity::FORMAT;
    identity.requires_peer_auth = requires_peer_auth.filter(|_| options.replacement != Replacement::Trial);

    let begins = initial_position(data, &identity, position.applied)?;
    let extent = CheckpointSize { log: 0, state: whole };
    disk.leave_cluster();
    disk.write(delta, begins, extent).await.map_err(|error| data_error(data, &error))?;
    create_log(data, &identity, term + 1).await?;
    // Written last, because the identity is what makes the directory valid.
    identity.write(data).map_err(|error| data_error(data, &error))?;

    let old_members = position.membership.membership().nodes().map(|(_, member)| member.clone()).collect();
    let (term, index) = position.applied.map_or((0, 0), |id| (id.leader_id.term, id.index));
    Ok(RestoreReport { name: own.name, revision, term, index, time, old_members, epoch, ended })
}

/// Returns the clusters that the new one replaces: those that `source` had replaced, and `source` itself.
fn replaced_clusters(store: &Store, source: Predecessor, replacement: Replacement) -> Vec<Predecessor> {
    let mut predecessors = Vec::new();
    if replacement != Replacement::Trial {
        predecessors.extend(store.predecessors());
        predecessors.push(source);
    }
    predecessors
}

/// Returns the position of the new cluster's first checkpoint, in which all initial members are voters.
fn initial_position(
    data: &Path,
    identity: &NodeIdentity,
    applied: Option<LogId>,
) -> Result<CheckpointPosition, StartError> {
    let members: BTreeMap<_, _> = identity.members.iter().cloned().collect();
    let membership = Membership::new(vec![members.keys().copied().collect()], members);
    let membership = StoredMembership::new(applied, membership.map_err(|error| data_error(data, &error))?);
    Ok(CheckpointPosition { cluster: identity.cluster, applied, membership })
}

/// Creates an empty log with a vote in `term`, which is above all terms of the old cluster.
async fn create_log(data: &Path, identity: &NodeIdentity, term: u64) -> Result<(), StartError> {
    let (mut log, _) = open_log(data, identity, None)?;
    let vote = Vote { leader_id: LeaderId::new(term, identity.node), committed: false };
    log.save_vote(&vote).await.map_err(|error| data_error(data, &error))
}
