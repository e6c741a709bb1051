//! The `IDENTITY` file, which records the cluster and node that own a data directory, and the format version that a
//! build needs to open it. It is checked at every start.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use coracle_store::{Epoch, FeatureLevel, Incarnation};

use crate::runtime::files;
use crate::storage::data_dir;
use crate::types::{Fingerprint, Member, NodeId};

/// The newest data directory format that this build can open. Format 2 means that the log has reached feature level 2.
pub const FORMAT: u32 = 2;
pub(crate) const FILE: &str = "IDENTITY";

/// Raises the format, so that builds without this feature level cannot open the directory, and records the incarnation
/// and the epoch of a restored cluster.
///
/// # Errors
/// If the file cannot be read or written. It is unchanged in that case.
pub fn record_applied(
    data: &Path,
    level: FeatureLevel,
    epoch: Option<Epoch>,
    incarnation: Option<Incarnation>,
) -> io::Result<()> {
    let format = if level.data_format_2() { 2 } else { 1 };
    let Some(old) = NodeIdentity::read(data).map_err(io::Error::other)? else { return Ok(()) };
    let new = NodeIdentity {
        format: format.max(old.format),
        epoch: epoch.max(old.epoch),
        incarnation: incarnation.or(old.incarnation),
        ..old.clone()
    };
    if new == old { Ok(()) } else { new.write(data) }
}

/// Derives the cluster ID from the cluster token and the initial members, which must be sorted by name.
pub(crate) fn derive_cluster_id<'a>(initial_members: impl Iterator<Item = &'a Member>, token: &str) -> u128 {
    let text = initial_members.fold(format!("{token}\n"), |text, it| text + &it.name + "=" + &it.peer + "\n");
    xxhash_rust::xxh3::xxh3_128(text.as_bytes()).max(1)
}

/// The identity of a data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeIdentity {
    pub format: u32,
    /// The cluster ID. It is random for a cluster bootstrapped by one node, and derived for one bootstrapped by
    /// several.
    pub cluster: u128,
    pub node: NodeId,
    /// The members that were known when the directory was created. They are dialed until the log has a membership.
    pub members: Vec<(NodeId, Member)>,
    /// Whether this node is an initial member, which may initialize Raft with `members`.
    pub is_initial_member: bool,
    /// Whether this node was asked to become a voter when it joined.
    pub votes: bool,
    /// For an initial member of a restored cluster, a hash of the restored state, which is mixed into `cluster`.
    /// Otherwise 0.
    pub origin: u128,
    /// The epoch of a restored cluster, once it has begun. It tells two restores with the same cluster id apart, also
    /// before the log is replayed.
    pub epoch: Option<Epoch>,
    /// The cluster's incarnation, once this node has applied it. Like the epoch, it is needed before the log is
    /// replayed. Releases 0.1.0 and 0.1.1 skip both lines.
    pub incarnation: Option<Incarnation>,
    /// A random ID that ties the log to this directory, because a cluster that is bootstrapped again has the same
    /// cluster and node IDs. It is 0 if a release up to 0.1.3 has written the file.
    pub directory_id: u64,
    /// Whether the node required its peers to authenticate when it last ran. `None` before its first start, and if a
    /// release up to 0.1.3 has written the file.
    pub requires_peer_auth: Option<bool>,
    /// Whether the peer port has only listened on loopback since the directory was created. False if that is unknown.
    pub has_local_peer_port: bool,
    /// See [`crate::Options::initial_directories`].
    pub initial_directories: Vec<Fingerprint>,
}

impl NodeIdentity {
    /// Reads the identity of a data directory. Returns `None` if it has none yet.
    ///
    /// # Errors
    /// If the file cannot be read, is damaged, or is of a newer format.
    pub fn read(data: &Path) -> Result<Option<Self>, String> {
        let path = data.join(FILE);
        let text = match files::read_text(&*files::current(), &path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        Self::parse(&text).map(Some).map_err(|reason| format!("{}: {reason}", path.display()))
    }

    /// Writes the identity file, atomically and durably.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        data_dir::write_atomically(data, FILE, self.serialize().as_bytes())
    }

    /// Returns whether the cluster was bootstrapped by several members with this cluster token.
    #[must_use]
    pub fn was_bootstrapped_with(&self, token: &str) -> bool {
        derive_cluster_id(self.members.iter().map(|(_, member)| member), token) ^ self.origin == self.cluster
    }

    fn serialize(&self) -> String {
        // Before the mandatory lines, so that a truncated file cannot lose it unnoticed.
        let peer_auth = self.requires_peer_auth.map_or_default(|it| format!("peer-auth {it}\n"));
        let mut text = format!(
            "# Coracle data directory. Do not copy it to another node.\n{peer_auth}format {}\ncluster {:032x}\nnode {}\nfounder {}\nvotes {}\n",
            self.format, self.cluster, self.node, self.is_initial_member, self.votes
        );
        let _ = writeln!(text, "directory {}", self.directory_id);

        if self.has_local_peer_port {
            text.push_str("local-peer-port true\n");
        }
        if self.origin != 0 {
            let _ = writeln!(text, "origin {:032x}", self.origin);
        }
        if let Some(epoch) = self.epoch {
            let _ = writeln!(text, "epoch {epoch}");
        }
        if let Some(incarnation) = self.incarnation {
            let _ = writeln!(text, "incarnation {:016x}", incarnation.0);
        }

        for directory in &self.initial_directories {
            let _ = writeln!(text, "initial-directory {}", directory.0);
        }
        for (id, member) in &self.members {
            let _ = writeln!(text, "member {id}\t{}\t{}\t{}", member.name, member.peer, member.client);
        }
        text
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut format = None;
        let mut identity = NodeIdentity::default();

        for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let (word, rest) = line.split_once(' ').ok_or_else(|| format!("damaged line {line:?}"))?;
            let damaged = || format!("damaged line {line:?}");
            match word {
                "format" => format = Some(rest.parse::<u32>().map_err(|_| damaged())?),
                "cluster" => identity.cluster = u128::from_str_radix(rest, 16).map_err(|_| damaged())?,
                "origin" => identity.origin = u128::from_str_radix(rest, 16).map_err(|_| damaged())?,
                "epoch" => identity.epoch = Some(Epoch(rest.parse().map_err(|_| damaged())?)),
                "incarnation" => {
                    identity.incarnation =
                        Some(Incarnation(u64::from_str_radix(rest, 16).map_err(|_| damaged())?));
                }
                "directory" => identity.directory_id = rest.parse().map_err(|_| damaged())?,
                "initial-directory" => {
                    identity.initial_directories.push(Fingerprint(rest.parse().map_err(|_| damaged())?));
                }
                "peer-auth" => identity.requires_peer_auth = Some(rest.parse().map_err(|_| damaged())?),
                "local-peer-port" => identity.has_local_peer_port = rest.parse().map_err(|_| damaged())?,
                "node" => identity.node = rest.parse().map_err(|_| damaged())?,
                "founder" => identity.is_initial_member = rest.parse().map_err(|_| damaged())?,
                "votes" => identity.votes = rest.parse().map_err(|_| damaged())?,
                "member" => {
                    let fields: Vec<&str> = rest.split('\t').collect();
                    let &[id, name, peer, client] = fields.as_slice() else { return Err(damaged()) };
                    let member = Member::new(name, peer, client);
                    identity.members.push((id.parse().map_err(|_| damaged())?, member));
                }
                _ => {}
            }
        }

        match format {
            None => Err("no format line: not a Coracle data directory".into()),
            Some(newer) if newer > FORMAT => Err(format!(
                "written by a newer version (format {newer}; this version supports up to {FORMAT}): start the newer version"
            )),
            Some(_) if identity.node == 0 || identity.cluster == 0 => {
                Err("the node ID or the cluster ID is missing".into())
            }
            Some(format) => Ok(NodeIdentity { format, ..identity }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> NodeIdentity {
        let member = |n: &str| Member::new(n, format!("{n}:1"), format!("http://{n}"));
        NodeIdentity {
            format: 1,
            cluster: 7,
            node: 2,
            members: vec![(1, member("a")), (2, member("b"))],
            is_initial_member: true,
            votes: true,
            origin: 9,
            epoch: Some(Epoch(5)),
            incarnation: Some(Incarnation(0xab)),
            directory_id: 3,
            requires_peer_auth: Some(true),
            has_local_peer_port: true,
            initial_directories: vec![Fingerprint(4), Fingerprint(u64::MAX)],
        }
    }

    #[test]
    fn identity_round_trips() {
        assert_eq!(NodeIdentity::parse(&identity().serialize()), Ok(identity()));
    }

    /// Builds without feature levels reject the new format. As leaders, they would apply entries by different rules.
    #[test]
    fn format_rises_with_feature_level_and_never_falls() {
        let folder = tempfile::tempdir().unwrap();
        identity().write(folder.path()).unwrap();
        record_applied(folder.path(), FeatureLevel::FIRST, None, None).unwrap();
        assert_eq!(NodeIdentity::read(folder.path()).unwrap(), Some(identity()));
        record_applied(folder.path(), FeatureLevel::UNIQUE_TOKENS, None, None).unwrap();
        record_applied(folder.path(), FeatureLevel::FIRST, None, None).unwrap();
        assert_eq!(
            NodeIdentity::read(folder.path()).unwrap(),
            Some(NodeIdentity { format: 2, ..identity() })
        );
    }

    #[test]
    fn refuses_newer_formats_and_damage() {
        let newer = identity().serialize().replace("format 1", "format 3");
        assert!(NodeIdentity::parse(&newer).unwrap_err().contains("newer version"));
        assert!(NodeIdentity::parse("").unwrap_err().contains("not a Coracle"));
        assert!(NodeIdentity::parse("format 1\nnode x\n").unwrap_err().contains("damaged"));
    }
}
