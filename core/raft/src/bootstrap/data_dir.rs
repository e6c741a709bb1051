//! Opens a node's data directory: reads or creates its identity, and checks that the log and the checkpoint belong
//! together.

use std::path::Path;
use std::sync::Arc;

use coracle_store::Program;

use crate::membership::MAX_INITIAL_MEMBERS;
use crate::node::{Options, StartError, StartMode};
use crate::restore;
use crate::restore::succession;
use crate::runtime;
use crate::runtime::files::{self, OpenMode};
use crate::state::shared::AppliedState;
use crate::storage::identity::{self, NodeIdentity};
use crate::storage::member_key;
use crate::storage::state_storage::StateStorage;
use crate::storage::wal::{self, Wal};
use crate::types::{LogId, Member, Membership, NodeId};

/// The files that a node keeps in its data directory, except for its key.
const NODE_FILES: [&str; 6] =
    ["IDENTITY", "IDENTITY.new", "HIGH-WATER", "PEERS", succession::REPLACED, succession::TRIALS];
const NODE_FOLDERS: [&str; 3] = ["log", "state", "snapshots"];

/// Returns the identity of the data directory. An empty directory gets a new identity from the options.
pub fn read_or_create_identity(options: &Options) -> Result<NodeIdentity, StartError> {
    let data = &options.data;
    create_private(data)
        .map_err(|error| StartError::Data(format!("cannot create {}: {error}", data.display())))?;
    if let Some(identity) = NodeIdentity::read(data).map_err(StartError::Data)? {
        succession::check_not_replaced(data)?;
        check_identity_matches(&identity, options)?;
        return Ok(identity);
    }
    let names = files::current()
        .list(data)
        .map_err(|error| StartError::Data(format!("cannot read {}: {error}", data.display())))?;
    if let Some(foreign) = names.iter().find(|name| !member_key::is_ignorable_file(name.as_ref())) {
        if let Some(unfinished) = restore::unfinished_restore_error(data) {
            return Err(unfinished);
        }
        return Err(StartError::Data(format!(
            "{} contains {foreign} but no IDENTITY file, so it is not a Coracle data directory. Set --data to an empty directory.",
            data.display()
        )));
    }
    let identity = match &options.start {
        StartMode::Bootstrap { members, token } => bootstrap_identity(members, token, &options.member)?,
        StartMode::Join { id, cluster, members, votes } => NodeIdentity {
            format: 1,
            cluster: *cluster,
            node: *id,
            members: members.clone(),
            is_initial_member: false,
            votes: *votes,
            origin: 0,
            epoch: None,
            incarnation: None,
        },
    };
    identity
        .write(data)
        .map_err(|error| StartError::Data(format!("cannot write to {}: {error}", data.display())))?;
    Ok(identity)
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

/// Removes the files that a failed start has created, except for the key.
pub fn remove_node_files(data: &Path) {
    for file in NODE_FILES {
        let _ = files::current().remove(&data.join(file));
    }
    for folder in NODE_FOLDERS {
        let _ = files::current().remove_dir(&data.join(folder));
    }
}

/// Empty the directory of an initial member that never got an entry from a leader, for example because the other
/// members rejected its bootstrap, so that it can join under a new id. Any other directory stays as it is. Blocks.
pub fn discard_unused_bootstrap(data: &Path, program: fn() -> Box<dyn Program>) {
    let Ok(Some(identity)) = NodeIdentity::read(data) else { return };
    if !identity.is_initial_member || identity.members.len() == 1 || identity.origin != 0 {
        return;
    }
    // The first entry is the one that each initial member writes for itself.
    let is_unused = |last: Option<LogId>| last.is_none_or(|last| last.index == 0);
    // The open log keeps the directory locked.
    let Ok(log) = restore::open_log(data, &identity) else { return };
    if !is_unused(log.stamp().last) {
        return;
    }
    let Ok((disk, _, position)) = StateStorage::open(data, program) else { return };
    disk.close();
    if is_unused(position.applied) {
        tracing::info!("discarding a bootstrap that never received data, to join instead");
        remove_node_files(data);
    }
}

/// Returns whether [`remove_node_files`] removes the file or folder with this name.
pub fn is_node_file(name: &str) -> bool {
    NODE_FILES.contains(&name) || NODE_FOLDERS.contains(&name)
}

/// Returns the members whose peer address in `--initial-cluster` differs from the membership, with the new address.
/// Once a cluster has data, the flag has no other effect.
pub fn moved_members(
    identity: &NodeIdentity,
    start: &StartMode,
    own: &Member,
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
            None if known.len() == 1 && !was_member(&listed.name) => {
                return Err(StartError::Refused(format!(
                    "this node is a single-node cluster that already has data, and --initial-cluster cannot add members to it: start it without --initial-cluster, and start each new member with --join {}",
                    own.client
                )));
            }
            // Operators keep the bootstrap list after some of its members have been removed.
            None => {
                tracing::debug!(name = listed.name, "--initial-cluster lists a node that is not a member")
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
        votes: false,
        origin: 0,
        epoch: None,
        incarnation: None,
    })
}

pub fn create_private(data: &Path) -> std::io::Result<()> {
    files::current().create_dir(data)
}

/// Writes a small file into a data directory, atomically and durably. Only the owner can read it.
pub fn write_atomically(data: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let (files, new) = (files::current(), data.join(format!("{name}.new")));
    let file = files.open_as(&new, OpenMode::Truncate)?;
    file.write_at(&[bytes], 0)?;
    file.sync_all()?;
    files.rename(&new, &data.join(name))?;
    files.sync_dir(data)
}

/// Returns the default size of a log segment. The log always has two or three segment files, which must not fill
/// half of a small disk.
pub fn default_segment_bytes(data: &Path) -> u64 {
    const PART: u64 = 32;
    const BLOCK: u64 = 4096;
    let part = files::current().space(data).map_or(u64::MAX, |disk| disk.size / PART);
    part.clamp(4 << 20, 64 << 20) / BLOCK * BLOCK
}

/// Opens the log and the checkpoint, and checks that they belong together.
pub fn open_storage(
    data: &Path,
    identity: &NodeIdentity,
    wanted_segment_bytes: Option<u64>,
    program: fn() -> Box<dyn Program>,
) -> Result<(Wal, Arc<StateStorage>, AppliedState), StartError> {
    let broken = |reason: String| StartError::Data(reason);
    let whose = wal::WalIdentity { cluster: identity.cluster, node: identity.node };
    let mut options = wal::Options::new(whose);
    options.segment_bytes =
        u32::try_from(wanted_segment_bytes.unwrap_or_else(|| default_segment_bytes(data)))
            .map_err(|_| broken("the log segment size must be less than 4 GiB".into()))?;
    options.high_water = Some(data.join("HIGH-WATER"));
    let log = data.join("log");
    let (wal, recovered) =
        Wal::open(files::current(), &log, options).map_err(|error| broken(error.to_string()))?;
    let (disk, store, position) = StateStorage::open(data, program).map_err(broken)?;
    if position.applied.is_some() && position.cluster != identity.cluster {
        return Err(broken(format!(
            "the checkpoint in {} belongs to cluster {:032x}, but the data directory belongs to cluster {:032x}: restore the matching checkpoint.",
            data.display(),
            position.cluster,
            identity.cluster
        )));
    }
    if recovered.stamp.purged > position.applied {
        return Err(broken(format!(
            "the log in {} begins after the checkpoint ends, so the checkpoint is missing or outdated. Remove the member, then start it with an empty data directory and --join.",
            data.display()
        )));
    }
    tracing::info!(
        revision = store.revision().0,
        applied = position.applied.map(|id| id.index),
        entries = recovered.entries,
        torn = recovered.torn,
        "data directory opened"
    );
    let applied =
        AppliedState { store, position: position.applied, membership: position.membership, unsaved: 0 };
    Ok((wal, disk, applied))
}
