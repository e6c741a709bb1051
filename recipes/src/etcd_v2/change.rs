//! Applies changes to the etcd v2 tree. Errors are the same as etcd's, and are checked in the same order.

use coracle_store::limits::VALUE_BYTES;
use coracle_store::{Rejection as StoreRejection, Txn, Value};

use super::{
    Action, Compare, DeleteScope, Event, MAX_DEPTH, MAX_PATH_BYTES, Node, Operation, Path, Reason, Rejection,
    TreeOperation, Write, history, tree,
};
use crate::check_bounds;

/// A refresh stores its value again. Up to this size it counts as a renewal, which a write rate never rejects.
const RENEWAL_BYTES: usize = 4096;

/// A change in progress.
struct TreeChange<'a, 'b> {
    txn: &'a mut Txn<'b>,
    action: Action,
    path: Path,
    index: u64,
}

pub(super) fn apply(txn: &mut Txn<'_>, operation: Operation) -> Result<Event, StoreRejection> {
    let Operation { mut path, verb } = operation;
    if path != Path::new(path.as_str()) {
        return Err(StoreRejection::Malformed);
    }

    let newest = history::index(txn.view());
    let index = newest + 1;
    if let TreeOperation::Append(_) = verb {
        path = path.child(&format!("{index:020}"));
    }

    check_bounds("key_bytes", path.as_str().len(), 0, MAX_PATH_BYTES)?;
    check_bounds("key_depth", path.depth(), 0, MAX_DEPTH)?;
    if let TreeOperation::Set(write)
    | TreeOperation::Create(write)
    | TreeOperation::Append(write)
    | TreeOperation::Update(write)
    | TreeOperation::CompareAndSwap(write, _) = &verb
    {
        check_bounds("value_bytes", write.value.len(), 0, VALUE_BYTES)?;
    }

    let change = TreeChange { txn, action: verb.action(), path, index };
    change.apply(verb).map_err(|reason| Rejection { reason, index: newest }.into())
}

/// Expires the node at `path` if it is due. The timer may be stale, for example if the node's directory was deleted.
pub(super) fn expire(txn: &mut Txn<'_>, path: Path) {
    let is_due = |node: &Node| node.expires.is_some_and(|at| at <= txn.now());
    if let Some(node) = tree::find(txn.view(), &path).ok().filter(is_due) {
        let index = history::index(txn.view()) + 1;
        TreeChange { txn, action: Action::Expire, path, index }.remove(node);
    }
}

impl TreeChange<'_, '_> {
    fn apply(self, verb: TreeOperation) -> Result<Event, Reason> {
        if self.path.is_root() && !matches!(verb, TreeOperation::CompareAndDelete(_)) {
            return Err(Reason::Root);
        }

        let found = tree::find(self.txn.view(), &self.path);
        match (verb, found) {
            (TreeOperation::Set(write), Err(Reason::NotFound(first))) if !write.is_refresh => {
                Ok(self.create(write, &first))
            }
            (TreeOperation::Create(write) | TreeOperation::Append(write), Err(Reason::NotFound(first))) => {
                Ok(self.create(write, &first))
            }
            (_, Err(reason)) => Err(reason),
            (TreeOperation::Create(_) | TreeOperation::Append(_), Ok(_)) => Err(Reason::Exists(self.path)),
            (TreeOperation::Set(write), Ok(node)) => {
                self.value(&node)?;
                let created = self.index;
                let is_directory = write.is_directory;
                Ok(self.replace(write, node, created, is_directory))
            }
            (TreeOperation::Update(write), Ok(node)) => {
                if !write.value.is_empty() {
                    self.value(&node)?;
                }
                let created = node.created;
                let is_directory = node.value.is_none();
                Ok(self.replace(write, node, created, is_directory))
            }
            (TreeOperation::CompareAndSwap(write, compare), Ok(node)) => {
                self.compare(&node, compare)?;
                let created = node.created;
                Ok(self.replace(write, node, created, false))
            }
            (TreeOperation::CompareAndDelete(compare), Ok(node)) => {
                self.compare(&node, compare)?;
                Ok(self.remove(node))
            }
            (TreeOperation::Delete(removal), Ok(node)) => match removal {
                DeleteScope::Value if node.value.is_none() => Err(Reason::IsDirectory(self.path)),
                DeleteScope::EmptyDirectory
                    if node.value.is_none() && !tree::is_empty(self.txn.view(), &self.path, &node) =>
                {
                    Err(Reason::NotEmpty(self.path))
                }
                _ => Ok(self.remove(node)),
            },
        }
    }

    fn value<'n>(&self, node: &'n Node) -> Result<&'n Value, Reason> {
        node.value.as_ref().ok_or_else(|| Reason::IsDirectory(self.path.clone()))
    }

    fn compare(&self, node: &Node, compare: Compare) -> Result<(), Reason> {
        let value = self.value(node)?;
        let values = compare.value.filter(|expected| expected != value).map(|it| (it, value.clone()));
        let indexes = compare.modified.filter(|it| *it != node.modified).map(|it| (it, node.modified));
        if values.is_none() && indexes.is_none() { Ok(()) } else { Err(Reason::Differs(values, indexes)) }
    }

    /// Creates the node and its missing parents. `first` is the topmost path that does not exist.
    fn create(self, write: Write, first: &Path) -> Event {
        let directory = Node { created: self.index, modified: self.index, expires: None, value: None };
        for above in self.path.ancestors().skip(first.depth() - 1) {
            tree::put(self.txn, &above, &directory);
        }
        let expires = write.ttl.map(|ttl| self.txn.now().after(ttl));
        let node = Node { expires, value: (!write.is_directory).then_some(write.value), ..directory };
        tree::put(self.txn, &self.path, &node);
        self.record_event(Some(node), None, true)
    }

    fn replace(self, write: Write, previous: Node, created: u64, is_directory: bool) -> Event {
        let value = if write.is_refresh { previous.value.clone() } else { Some(write.value) };
        if value.as_ref().is_some_and(|value| value.len() > RENEWAL_BYTES) {
            self.txn.enforce_write_rates();
        }
        let node = Node {
            created,
            modified: if is_directory { created } else { self.index },
            expires: write.ttl.map(|ttl| self.txn.now().after(ttl)),
            value: value.filter(|_| !is_directory),
        };
        tree::put(self.txn, &self.path, &node);
        self.record_event(Some(node), Some(previous), !write.is_refresh)
    }

    fn remove(self, previous: Node) -> Event {
        tree::remove(self.txn, &self.path, &previous, self.index);
        self.record_event(None, Some(previous), true)
    }

    fn record_event(self, node: Option<Node>, previous: Option<Node>, is_reported: bool) -> Event {
        let Self { txn, action, path, index } = self;
        let ends_directory = node.is_none() && previous.as_ref().is_some_and(|it| it.value.is_none());
        let event = Event { action, path, ends_directory, index, time: txn.now(), node, previous };
        history::add(txn, &event, is_reported);
        event
    }
}
