//! Opens a node's data directory: reads or creates its identity, and opens its log, checkpoint and archive.

use std::io;
use std::path::Path;
use std::sync::Arc;

use coracle_store::{InjectedBug, Program, Store};

use super::integrity;
use crate::errors::StartError;
use crate::options::{Options, StartMode};
use crate::runtime::{self, files};
use crate::state::shared::AppliedState;
use crate::storage::archive::{self, Archive, ArchiveOptions};
use crate::storage::data_dir::{
    HIGH_WATER, LOG, REJECTED, REPLACED, RESTORING, create_private, default_segment_bytes, remove_node_files,
};
use crate::storage::identity::{self, NodeIdentity};
use crate::storage::member_key::{self, MemberKey};
use crate::storage::rejection::DirectoryRejection;
use crate::storage::state_storage::StateStorage;
use crate::storage::wal::{self, Wal};
use crate::transport::inquiry::DirectoryReport;
use crate::types::{LogId, MAX_INITIAL_MEMBERS, Member, Membership, NodeId};

/// Returns the identity of the data directory. An empty directory gets a new identity from the options.
pub fn read_or_create_identity(options: &Options) -> Result<NodeIdentity, StartError> {
    let data = &options.data;
    create_private(data)
        .map_err(|error| StartError::Data(format!("cannot create {}: {error}", data.display())))?;

    if let Some(identity) = NodeIdentity::read(data).map_err(StartError::Data)? {
        check_not_replaced(data)?;
        check_identity_matches(&identity, options)?;
        return Ok(identity);
    }

    let names = files::current()
        .list(data)
        .map_err(|error| StartError::Data(format!("cannot read {}: {error}", data.display())))?;
    if let Some(foreign) = names
        .iter()
        .find(|name| member_key::prevents_first_start(name.as_ref(), options.allows_foreign_files))
    {
        if let Some(unfinished) = unfinished_restore_error(data) {
            return Err(unfinished);
        }
        return Err(StartError::Data(format!(
            "{} contains {foreign} but no IDENTITY file, so it is not a Coracle data directory. Use an empty directory.",
            data.display()
        )));
    }

    let mut identity = match &options.start {
        StartMode::Bootstrap { members, token } => bootstrap_identity(members, token, &options.member)?,
        StartMode::Join { id, cluster, members, votes } => NodeIdentity {
            format: 1,
            cluster: *cluster,
            node: *id,
            members: members.clone(),
            votes: *votes,
            directory_id: runtime::random(),
            ..NodeIdentity::default()
        },
    };
    identity.initial_directories.clone_from(&options.initial_directories);
    identity.requires_peer_auth = Some(!options.keyring.current().allows_plain);
    identity.has_local_peer_port = options.peer_listen.ip().is_loopback();

    identity
        .write(data)
        .map_err(|error| StartError::Data(format!("cannot write to {}: {error}", data.display())))?;
    Ok(identity)
}

pub fn read_or_create_key(data: &Path) -> Result<MemberKey, StartError> {
    MemberKey::read_or_generate(data).map_err(|error| {
        StartError::Data(format!("cannot read or create the member key in {}: {error}", data.display()))
    })
}

/// The part of a member's response to inquiries that never changes.
pub fn report(identity: &NodeIdentity, options: &Options, key: &MemberKey) -> DirectoryReport {
    DirectoryReport {
        name: options.member.name.clone(),
        directory: (&key.public()).into(),
        cluster: identity.cluster.to_be_bytes(),
        knows_of_data: !identity.is_initial_member,
        initial_directories: identity.initial_directories.clone(),
        ..DirectoryReport::default()
    }
}

/// Records whether this start requires peers to authenticate, or lets other machines connect. The directory must be locked.
pub fn record_peer_auth(identity: &NodeIdentity, options: &Options) {
    let current = NodeIdentity {
        requires_peer_auth: Some(!options.keyring.current().allows_plain),
        has_local_peer_port: identity.has_local_peer_port && options.peer_listen.ip().is_loopback(),
        ..identity.clone()
    };
    if current != *identity
        && let Err(error) = current.write(&options.data)
    {
        // A node must be able to start on a full disk.
        tracing::warn!(%error, "cannot record whether peer authentication is in use; retrying at the next start");
    }
}

/// Fails if the directory belongs to another node name or another cluster. Other differences from the options are
/// ignored.
fn check_identity_matches(identity: &NodeIdentity, options: &Options) -> Result<(), StartError> {
    let own = identity.members.iter().find(|(id, _)| *id == identity.node);
    if let Some((_, member)) = own
        && member.name != options.member.name
    {
        return Err(StartError::Data(format!(
            "{} belongs to node {:?}, but this node is named {:?}: correct --data or --name.",
            options.data.display(),
            member.name,
            options.member.name
        )));
    }

    if let StartMode::Bootstrap { members, token } = &options.start
        && members.len() > 1
        && identity.is_initial_member
        && identity.members.len() > 1
        && (!options.may_join || members.iter().any(|member| member.name == options.member.name))
    {
        let wanted = bootstrap_identity(members, token, &options.member)?;
        // The same token with different addresses means that members have moved. `moved_members` finds out which.
        if wanted.cluster != identity.cluster && !identity.was_bootstrapped_with(token) {
            return Err(StartError::Data(format!(
                "{} belongs to another cluster ({:032x}) than the one described by --initial-cluster and --cluster-token ({:032x}).",
                options.data.display(),
                identity.cluster,
                wanted.cluster
            )));
        }
    }

    Ok(())
}

/// Empty the directory of an initial member that never got an entry from a leader, for example because the other
/// members rejected its bootstrap, so that it can join under a new id. Any other directory stays as it is. Blocks.
pub fn discard_unused_bootstrap(data: &Path, program: fn() -> Box<dyn Program>) {
    let Ok(Some(identity)) = NodeIdentity::read(data) else { return };
    // A bootstrap that all initial members have agreed to will complete.
    let is_agreed = !identity.initial_directories.is_empty();
    if !identity.is_initial_member || identity.members.len() == 1 || identity.origin != 0 || is_agreed {
        return;
    }

    // The first entry is the one that each initial member writes for itself.
    let is_unused = |last: Option<LogId>| last.is_none_or(|last| last.index == 0);
    // The open log keeps the directory locked.
    let Ok((log, _)) = open_log(data, &identity, None) else { return };
    if !is_unused(log.stamp().last) {
        return;
    }
    let Ok((disk, _, position)) = StateStorage::open(data, program) else { return };
    disk.close();

    if is_unused(position.applied) {
        tracing::info!("discarding a bootstrap that never received data, to join instead");
        // The node forgets its vote, so it must not be recognized as the same directory.
        let _ = files::current().remove(&data.join(member_key::FILE));
        remove_node_files(data);
    }
}

/// Returns the members whose peer address in `--initial-cluster` differs from the membership, with the new address.
/// Once a cluster has data, the flag has no other effect.
pub fn moved_members(
    identity: &NodeIdentity,
    Options { start, member: own, may_join, .. }: &Options,
    membership: &Membership,
) -> Result<Vec<(NodeId, String)>, StartError> {
    let known: Vec<(NodeId, &Member)> = membership.nodes().map(|(id, member)| (*id, member)).collect();
    let StartMode::Bootstrap { members, .. } = start else { return Ok(Vec::new()) };
    if members.len() <= 1 || known.is_empty() {
        return Ok(Vec::new());
    }

    let was_member = |name: &str| identity.members.iter().any(|(_, member)| member.name == name);
    let mut moved = Vec::new();
    for listed in members {
        match known.iter().find(|(_, member)| member.name == listed.name) {
            Some((id, member)) if member.peer != listed.peer => moved.push((*id, listed.peer.clone())),
            Some(_) => {}
            None if known.len() == 1 && !was_member(&listed.name) && !may_join => {
                return Err(StartError::Refused(format!(
                    "this node is a single-node cluster that already has data, and --initial-cluster cannot add members to it: start it without --initial-cluster, and start each new member with --join {}",
                    own.client
                )));
            }
            // Operators keep the bootstrap list after some of its members have been removed.
            None => {
                tracing::debug!(name = listed.name, "--initial-cluster lists a node that is not a member");
            }
        }
    }

    Ok(moved)
}

/// Builds the identity of an initial member. Node IDs follow the order of the names. The cluster ID is derived from
/// the member list and the token, or is random for a single node.
pub fn bootstrap_identity(members: &[Member], token: &str, own: &Member) -> Result<NodeIdentity, StartError> {
    let mut members = members.to_vec();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let alone = members.len() <= 1;
    if alone {
        members = vec![own.clone()];
    }

    let twice = members.windows(2).any(|pair| pair[0].name == pair[1].name);
    if twice || members.len() as u64 > MAX_INITIAL_MEMBERS {
        return Err(StartError::Refused(
            "--initial-cluster lists a member twice, or more than 100 members.".into(),
        ));
    }
    let Some(place) = members.iter().position(|member| member.name == own.name) else {
        return Err(StartError::Refused(format!(
            "--initial-cluster does not list this node ({:?}): set --name to one of the listed names.",
            own.name
        )));
    };

    let cluster = if alone {
        runtime::random::<u128>().max(1)
    } else {
        identity::derive_cluster_id(members.iter(), token)
    };
    if !alone {
        // Each initial member builds the first log entry from this list, so the list must be identical everywhere.
        // Client URLs are announced later (see `membership::addresses`).
        for member in &mut members {
            member.client.clear();
        }
    }

    let members = (1..).zip(members).collect();
    Ok(NodeIdentity {
        format: 1,
        cluster,
        node: place as NodeId + 1,
        members,
        is_initial_member: true,
        directory_id: runtime::random(),
        ..NodeIdentity::default()
    })
}

/// Opens the log, the checkpoint and the history archive, on a thread that may block.
pub async fn open(
    options: &Options,
    identity: &NodeIdentity,
    key: &MemberKey,
    program: fn() -> Box<dyn Program>,
) -> Result<(Wal, Arc<StateStorage>, AppliedState, Archive), StartError> {
    let data = options.data.clone();
    let segment_bytes = options.segment_bytes;
    let OpenStorage { wal, disk, applied, .. } =
        open_storage(&data, identity, segment_bytes, program).await?;
    if let Some(bytes) = options.log_cache_bytes {
        wal.limit_cache(bytes);
    }

    let owner = archive_owner(identity, key);
    let options = options.clone();
    let open = move || open_archive(&options, owner, &applied.store).map(|archive| (applied, archive));
    let (applied, archive) =
        runtime::spawn_blocking(open).await.map_err(|error| StartError::Data(error.to_string()))??;
    Ok((wal, disk, applied, archive))
}

/// The log and the checkpoint of a data directory.
pub struct OpenStorage {
    pub wal: Wal,
    pub disk: Arc<StateStorage>,
    pub applied: AppliedState,
    /// The last entry that the log had on disk.
    pub log_end: Option<LogId>,
}

/// Opens the log and the checkpoint, checks that they are complete and belong together, and makes the log continue from
/// the checkpoint. Everything that uses a directory's state must open it here.
pub async fn open_storage(
    data: &Path,
    identity: &NodeIdentity,
    segment_bytes: Option<u64>,
    program: fn() -> Box<dyn Program>,
) -> Result<OpenStorage, StartError> {
    let path = data.to_owned();
    let identity = identity.clone();
    let open = move || open_storage_blocking(&path, &identity, segment_bytes, program);
    let opened =
        runtime::spawn_blocking(open).await.map_err(|error| StartError::Data(error.to_string()))??;
    if let Some(position) = opened.applied.position {
        opened.wal.continue_from(position).await.map_err(|error| data_error(&data.join(LOG), &error))?;
    }
    Ok(opened)
}

fn open_storage_blocking(
    data: &Path,
    identity: &NodeIdentity,
    segment_bytes: Option<u64>,
    program: fn() -> Box<dyn Program>,
) -> Result<OpenStorage, StartError> {
    integrity::check_log_exists(data, identity)?;
    let (wal, recovered) = open_log(data, identity, segment_bytes)?;
    let (disk, store, position) = StateStorage::open(data, program).map_err(StartError::Data)?;
    integrity::check(data, identity, &recovered.stamp, &position, &store).inspect_err(|_| disk.close())?;

    tracing::info!(
        revision = store.revision().0,
        applied = position.applied.map(|id| id.index),
        entries = recovered.entries,
        torn = recovered.torn,
        "data directory opened"
    );

    let applied =
        AppliedState { store, position: position.applied, membership: position.membership, unsaved: 0 };
    Ok(OpenStorage { wal, disk, applied, log_end: recovered.stamp.last })
}

/// Opens the history archive that belongs to the checkpoint's `store`, and starts its thread. Blocks.
fn open_archive(node: &Options, owner: u64, store: &Store) -> Result<Archive, StartError> {
    let data = &node.data;
    let directory = data.join(archive::FOLDER);
    let options = ArchiveOptions {
        max_backlog_bytes: node.max_pending_bytes.saturating_mul(2).min(archive::MAX_BACKLOG_BYTES),
        directory: directory.clone(),
        owner,
        segment_bytes: archive::default_segment_bytes(data).min(node.segment_bytes.unwrap_or(u64::MAX)),
        compacted: store.archive_start(),
        tail_start: store.tail_start(),
        key_group: store.key_group(),
    };
    let failed = |error| data_error(&directory, &error);
    let (mut archive, writer) = Archive::open(files::current(), options).map_err(failed)?;
    archive.start(writer).map_err(failed)?;
    Ok(archive)
}

/// Returns the number that ties archive files to this data directory. It includes the member's key, because a cluster
/// that is bootstrapped again with the same flags has the same IDs, but another history.
fn archive_owner(identity: &NodeIdentity, key: &MemberKey) -> u64 {
    let cluster = identity.cluster.to_le_bytes();
    let node = identity.node.to_le_bytes();
    xxhash_rust::xxh3::xxh3_64(&[&cluster[..], &node, &key.public()[..]].concat())
}

pub fn open_log(
    data: &Path,
    identity: &NodeIdentity,
    segment_bytes: Option<u64>,
) -> Result<(Wal, wal::RecoveryReport), StartError> {
    let mut options = wal::Options::new(wal::WalIdentity { cluster: identity.cluster, node: identity.node });
    options.directory_id = identity.directory_id;
    options.segment_bytes = u32::try_from(segment_bytes.unwrap_or_else(|| default_segment_bytes(data)))
        .map_err(|_| StartError::Data("the log segment size must be less than 4 GiB".into()))?;
    options.high_water = Some(data.join(HIGH_WATER));
    Wal::open(files::current(), &data.join(LOG), options).map_err(|error| StartError::Data(error.to_string()))
}

pub fn data_error(path: &Path, reason: &dyn std::fmt::Display) -> StartError {
    StartError::Data(format!("{}: {reason}", path.display()))
}

/// Returns the error for a directory without an identity, if a restore into it has not finished.
pub fn unfinished_restore_error(data: &Path) -> Option<StartError> {
    let reason = "a `coracle snapshot restore` or `coracle recover` into this directory has not finished. Unless it is still running, run it again to start over";
    let names = files::current().list(data).ok()?;
    names.iter().any(|name| name == RESTORING).then(|| data_error(data, &reason))
}

/// Returns why this directory must not take part in consensus, if it has been rejected.
pub fn read_rejection(data: &Path) -> Result<Option<DirectoryRejection>, StartError> {
    let rejection = match DirectoryRejection::read(data) {
        // Reading the identity explains this better.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotADirectory) => None,
        read => read.map_err(|error| data_error(&data.join(REJECTED), &error))?,
    };
    Ok(rejection.filter(|_| !InjectedBug::RejectionForgotten.is_on()))
}

/// Fails for a directory whose cluster is known to be replaced.
pub fn check_not_replaced(data: &Path) -> Result<(), StartError> {
    let path = data.join(REPLACED);
    match files::read_text(&*files::current(), &path) {
        Ok(cause) if cause.trim().is_empty() => {
            Err(StartError::Refused(with_advice("this cluster was replaced", data)))
        }
        Ok(cause) => Err(StartError::Refused(with_advice(cause.trim(), data))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StartError::Data(format!("cannot read {}: {error}", path.display()))),
    }
}

/// Adds what the operator should do to the reason why a replaced node stops.
pub fn with_advice(cause: &str, data: &Path) -> String {
    format!(
        "{cause}. This node stays stopped, so that there are not two clusters. Its data directory may hold writes that the new cluster lacks. To join the new cluster, move the directory aside, and start with an empty one and --join. If the replacement was a mistake, stop all members of the new cluster, delete {} on each old member, and start the old members again",
        data.join(REPLACED).display()
    )
}
