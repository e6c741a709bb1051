//! Stores the nodes of the etcd v2 tree. Each node is one key under the path of its directory.
//!
//! Deleting a directory's own key removes it, regardless of its size. Later entries sweep its contents, which are
//! invisible until then: a node is live only if its directory is live and the node is not older than the directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::{Cause, ContentType, Key, Record, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::{Node, RESOURCE_TYPE, Reason};
use crate::encoded;
use crate::shared::{incremental, names, timer};

/// Maximum length of a path, in bytes.
pub const MAX_PATH_BYTES: usize = 4096;
/// Maximum number of components in a path.
pub const MAX_DEPTH: usize = 128;

const NODE: &[u8] = b"n";

/// A normalized path, in which each component follows a slash: `/a/b`. The root's path is empty.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Path(#[n(0)] String);

/// The payload of an etcd v2 timer.
#[derive(Encode, Decode)]
pub(super) enum Timer {
    #[n(0)]
    Expiry(#[n(0)] Path),
    #[n(1)]
    Sweep(#[n(0)] DirectorySweep),
}

/// The progress of deleting the contents of a directory that was removed at `index`.
#[derive(Encode, Decode)]
pub(super) struct DirectorySweep {
    #[n(0)]
    directory: Path,
    #[n(1)]
    index: u64,
    #[n(2)]
    after: Option<Key>,
}

/// The first fields of a [`Node`].
#[derive(Decode)]
struct NodeHeader {
    #[n(0)]
    created: u64,
    #[n(1)]
    expires: Option<Timestamp>,
}

/// A node with its listed children, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    pub path: Path,
    pub node: Node,
    pub children: Vec<Tree>,
}

impl Path {
    /// Normalizes a path as a file system does: empty components and `.` are ignored, and `..` goes up one level.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let mut path = String::with_capacity(text.len() + 1);
        for name in text.split('/') {
            match name {
                "" | "." => {}
                ".." => path.truncate(path.rfind('/').unwrap_or(0)),
                name => path.extend(["/", name]),
            }
        }
        Self(path)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn depth(&self) -> usize {
        self.0.matches('/').count()
    }

    /// Returns the ancestor directories from the top down, without the root.
    pub fn ancestors(&self) -> impl Iterator<Item = Self> {
        self.0.match_indices('/').skip(1).map(|(end, _)| Self(self.0[..end].to_owned()))
    }

    pub(super) fn child(&self, name: &str) -> Self {
        Self(format!("{}/{name}", self.0))
    }

    pub(super) fn key(&self) -> Key {
        let (directory, name) = self.0.split_at(self.0.rfind('/').map_or(0, |slash| slash + 1));
        Key::new(RESOURCE_TYPE, NODE).extended(&[&names::encode(directory), name.as_bytes()])
    }

    /// Returns the key prefix of this directory's children or, if `recursive`, of all its descendants.
    pub(super) fn prefix(&self, recursive: bool) -> Key {
        let name = if recursive { names::encode_prefix } else { names::encode };
        Key::new(RESOURCE_TYPE, NODE).extended(&[&name(&format!("{}/", self.0))])
    }

    /// Parses a node's key into its directory and name.
    fn from_key(key: &Key) -> (Self, &str) {
        let parts = names::split(&key.name()[NODE.len()..]);
        let parts = parts.and_then(|(directory, name)| Some((directory, str::from_utf8(name).ok()?)));
        let (mut directory, name) = parts.expect("a node key has a directory and a name");
        directory.pop();
        (Self(directory), name)
    }
}

/// Returns the node at a path.
///
/// # Errors
/// Fails if a component of the path does not exist, or if an ancestor is not a directory.
pub fn find(view: View<'_>, path: &Path) -> Result<Node, Reason> {
    let mut found = Node::default();
    if path.is_root() {
        return Ok(found);
    }
    for above in path.ancestors() {
        found = match child(view, &found, &above) {
            Some(directory) if directory.value.is_none() => directory,
            Some(_) => return Err(Reason::NoDirectory(above)),
            None => return Err(Reason::NotFound(above)),
        };
    }
    child(view, &found, path).ok_or_else(|| Reason::NotFound(path.clone()))
}

fn child(view: View<'_>, directory: &Node, path: &Path) -> Option<Node> {
    view.get(&path.key()).filter(|record| is_live(record, directory)).map(|record| decoded(record))
}

fn is_live(record: &Record, directory: &Node) -> bool {
    decoded::<NodeHeader>(record).created >= directory.created
}

pub(super) fn is_empty(view: View<'_>, path: &Path, directory: &Node) -> bool {
    !view.forward_from_prefix(path.prefix(false)).any(|(_, record)| is_live(record, directory))
}

/// Returns the rows of a directory's children, or of all descendants, after the key `after`. [`Tree::new`] takes them.
pub fn descendants<'a>(
    view: View<'a>,
    path: &Path,
    recursive: bool,
    after: Option<&Key>,
) -> impl Iterator<Item = (Key, Arc<Record>)> + use<'a> {
    let prefix = path.prefix(recursive);
    let end = Key::after_prefix(prefix.as_bytes());
    let start = after.map_or(prefix, |after| after.extended(&[&[0]]));
    view.span(&start, end.as_ref()).map(|(key, record)| (key.clone(), record.clone()))
}

impl Tree {
    /// Builds a tree from a node and the rows of its [`descendants`]. Names that start with `_` are hidden.
    #[must_use]
    pub fn new(path: Path, node: Node, rows: &[(Key, Arc<Record>)]) -> Self {
        let mut directories: BTreeMap<String, Vec<(&str, &Record)>> = BTreeMap::new();
        for (key, record) in rows {
            let (Path(directory), name) = Path::from_key(key);
            if !name.starts_with('_') {
                directories.entry(directory).or_default().push((name, record));
            }
        }
        Self::build(path, node, &directories)
    }

    fn build(path: Path, node: Node, directories: &BTreeMap<String, Vec<(&str, &Record)>>) -> Self {
        let rows = directories.get(path.as_str()).filter(|_| node.value.is_none()).into_iter().flatten();
        let living = rows.filter(|(_, record)| is_live(record, &node));
        let children = living
            .map(|(name, record)| Self::build(path.child(name), decoded(record), directories))
            .collect();
        Self { path, node, children }
    }
}

/// Writes a node, replacing whatever is stored under its key.
pub(super) fn put(txn: &mut Txn<'_>, path: &Path, node: &Node) {
    let key = path.key();
    if let Some(life) = txn.get(&key).map(|record| decoded(record)) {
        clear_timer(txn, path, &life);
    }
    if let Some(at) = node.expires {
        timer::set(txn, at, RESOURCE_TYPE, &encoded(Timer::Expiry(path.clone())));
    }
    txn.put(key, crate::encode_value(node), ContentType::Binary, None);
}

/// Removes a node and all of its contents at `index`.
pub(super) fn remove(txn: &mut Txn<'_>, path: &Path, node: &Node, index: u64) {
    delete(txn, path);
    if node.value.is_none() {
        sweep(txn, DirectorySweep { directory: path.clone(), index, after: None });
    }
}

/// Deletes the next batch of a removed directory's contents. Nodes that were created since the removal are kept.
pub(super) fn sweep(txn: &mut Txn<'_>, mut task: DirectorySweep) {
    let step = incremental::batch_size(txn);
    let rows: Vec<_> =
        descendants(txn.view(), &task.directory, true, task.after.as_ref()).take(step + 1).collect();
    for (done, (key, record)) in rows.into_iter().enumerate() {
        if done == step || timer::is_over_budget(txn) {
            return incremental::schedule_continuation(txn, RESOURCE_TYPE, &encoded(Timer::Sweep(task)));
        }
        if decoded::<NodeHeader>(&record).created < task.index {
            let (directory, name) = Path::from_key(&key);
            delete(txn, &directory.child(name));
        }
        task.after = Some(key);
    }
}

fn delete(txn: &mut Txn<'_>, path: &Path) {
    if let Some(record) = txn.take(&path.key(), Cause::Command) {
        clear_timer(txn, path, &decoded(&record));
    }
}

fn clear_timer(txn: &mut Txn<'_>, path: &Path, life: &NodeHeader) {
    if let Some(at) = life.expires {
        timer::clear(txn, at, RESOURCE_TYPE, &encoded(Timer::Expiry(path.clone())));
    }
}

pub(super) fn decoded<'a, T: Decode<'a, ()>>(record: &'a Record) -> T {
    minicbor::decode(&record.value).expect("a stored etcd v2 value must decode")
}
