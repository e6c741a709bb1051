//! Who this data directory belongs to, and which builds may open it: checked at every start.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use coracle_store::{Epoch, Level};

use crate::files;
use crate::opening;
use crate::types::{Member, NodeId};

/// The newest format of a data directory that this build opens. Format 2 is one whose log has gone on to level 2.
pub const FORMAT: u32 = 2;
pub(crate) const FILE: &str = "IDENTITY";

/// Keep builds away that would not know what the entries of this level mean, and record the epoch of a restored cluster.
///
/// # Errors
/// As the file system says; the file is as it was then.
pub fn mark(data: &Path, level: Level, epoch: Option<Epoch>) -> io::Result<()> {
    let format = if level < Level::TWO { 1 } else { 2 };
    match Identity::read(data).map_err(io::Error::other)? {
        Some(old) if old.format < format || old.epoch < epoch => {
            Identity { format: format.max(old.format), epoch: epoch.max(old.epoch), ..old }.write(data)
        }
        _ => Ok(()),
    }
}

/// The id of the cluster that these found together, in the order of their names.
pub(crate) fn cluster_of<'a>(founders: impl Iterator<Item = &'a Member>, token: &str) -> u128 {
    let text = founders.fold(format!("{token}\n"), |text, it| text + &it.name + "=" + &it.peer + "\n");
    xxhash_rust::xxh3::xxh3_128(text.as_bytes()).max(1)
}

/// The identity of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub format: u32,
    /// 128 random (or, for founders of several, derived) bits, the same on every member.
    pub cluster: u128,
    pub node: NodeId,
    /// Members known when the directory was made, to be dialled until the log tells better. `(id, name, peer, client)`.
    pub members: Vec<(NodeId, Member)>,
    /// This node may call an election with these members as founders.
    pub founder: bool,
    /// Was told to ask for a vote when it joined.
    pub votes: bool,
    /// Of a founder that began with the state of another cluster: a hash of that, which is mixed into `cluster`. Else 0.
    pub origin: u128,
    /// The epoch of a restored cluster, once it has begun. It tells two restores with the same cluster id apart, also
    /// before the log is replayed.
    pub epoch: Option<Epoch>,
}

impl Identity {
    /// Read the identity of a data directory; `None` if it has none yet.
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

    /// Write the identity of a new data directory, durably and at once.
    ///
    /// # Errors
    /// As the file system says.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        opening::put(data, FILE, self.print().as_bytes())
    }

    /// Whether this is one of several founders that were given this token.
    #[must_use]
    pub fn was_founded_with(&self, token: &str) -> bool {
        cluster_of(self.members.iter().map(|(_, member)| member), token) ^ self.origin == self.cluster
    }

    fn print(&self) -> String {
        let mut text = format!(
            "# Coracle data directory. Do not copy it to another node.\nformat {}\ncluster {:032x}\nnode {}\nfounder {}\nvotes {}\n",
            self.format, self.cluster, self.node, self.founder, self.votes
        );
        if self.origin != 0 {
            let _ = writeln!(text, "origin {:032x}", self.origin);
        }
        if let Some(epoch) = self.epoch {
            let _ = writeln!(text, "epoch {epoch}");
        }
        for (id, member) in &self.members {
            let _ = writeln!(text, "member {id}\t{}\t{}\t{}", member.name, member.peer, member.client);
        }
        text
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut format = None;
        let mut identity = Identity {
            format: 0,
            cluster: 0,
            node: 0,
            members: Vec::new(),
            founder: false,
            votes: false,
            origin: 0,
            epoch: None,
        };
        for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let (word, rest) = line.split_once(' ').ok_or_else(|| format!("damaged line {line:?}"))?;
            let damaged = || format!("damaged line {line:?}");
            match word {
                "format" => format = Some(rest.parse::<u32>().map_err(|_| damaged())?),
                "cluster" => identity.cluster = u128::from_str_radix(rest, 16).map_err(|_| damaged())?,
                "origin" => identity.origin = u128::from_str_radix(rest, 16).map_err(|_| damaged())?,
                "epoch" => identity.epoch = Some(Epoch(rest.parse().map_err(|_| damaged())?)),
                "node" => identity.node = rest.parse().map_err(|_| damaged())?,
                "founder" => identity.founder = rest.parse().map_err(|_| damaged())?,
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
                "written by a newer version (format {newer}, this one knows {FORMAT}): start the newer version"
            )),
            Some(_) if identity.node == 0 || identity.cluster == 0 => Err("node or cluster missing".into()),
            Some(format) => Ok(Identity { format, ..identity }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        let member = |n: &str| Member::new(n, format!("{n}:1"), format!("http://{n}"));
        Identity {
            format: 1,
            cluster: 7,
            node: 2,
            members: vec![(1, member("a")), (2, member("b"))],
            founder: true,
            votes: true,
            origin: 9,
            epoch: Some(Epoch(5)),
        }
    }

    #[test]
    fn reads_back_what_it_wrote() {
        assert_eq!(Identity::parse(&identity().print()), Ok(identity()));
    }

    /// Builds that know no levels refuse the mark: they would lead by rules of their own.
    #[test]
    fn a_higher_level_is_marked_once() {
        let folder = tempfile::tempdir().unwrap();
        identity().write(folder.path()).unwrap();
        mark(folder.path(), Level::FIRST, None).unwrap();
        assert_eq!(Identity::read(folder.path()).unwrap(), Some(identity()));
        mark(folder.path(), Level::TWO, None).unwrap();
        mark(folder.path(), Level::FIRST, None).unwrap();
        assert_eq!(Identity::read(folder.path()).unwrap(), Some(Identity { format: 2, ..identity() }));
    }

    #[test]
    fn refuses_newer_formats_and_damage() {
        let newer = identity().print().replace("format 1", "format 3");
        assert!(Identity::parse(&newer).unwrap_err().contains("newer version"));
        assert!(Identity::parse("").unwrap_err().contains("not a Coracle"));
        assert!(Identity::parse("format 1\nnode x\n").unwrap_err().contains("damaged"));
    }
}
