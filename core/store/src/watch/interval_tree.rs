//! An interval tree that finds the watched ranges containing a key, without visiting all the others.
//!
//! It is a treap ordered by range start, with priorities derived from the watcher IDs. Each node stores the greatest
//! end in its subtree, so a lookup skips the subtrees that end before the key or start after it.

use crate::ids::Key;
use crate::watch::WatcherId;

#[derive(Default)]
pub(crate) struct IntervalTree {
    root: Subtree,
}

type Subtree = Option<Box<IntervalNode>>;

struct IntervalNode {
    start: Key,
    end: Key,
    id: WatcherId,
    /// The greatest end in this node's subtree, including its own.
    max_end: Key,
    left: Subtree,
    right: Subtree,
}

impl IntervalTree {
    /// Inserts the range `start..end`.
    pub fn insert(&mut self, id: WatcherId, start: Key, end: Key) {
        let (left, right) = split(self.root.take(), &start, id);
        let node = IntervalNode { max_end: end.clone(), start, end, id, left: None, right: None };
        self.root = join(join(left, Some(Box::new(node))), right);
    }

    /// Removes the range that was inserted with this ID and start.
    pub fn remove(&mut self, id: WatcherId, start: &Key) {
        let (left, rest) = split(self.root.take(), start, id);
        let (_, right) = split(rest, start, WatcherId(id.0 + 1));
        self.root = join(left, right);
    }

    /// Calls `found` for each range that contains the key. Returns the number of nodes visited.
    pub fn containing(&self, key: &Key, found: &mut dyn FnMut(WatcherId)) -> usize {
        containing(&self.root, key, found)
    }
}

impl IntervalNode {
    /// Returns the node's treap priority.
    fn priority(&self) -> u64 {
        let mixed = self.id.0.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed ^ (mixed >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9)
    }

    /// Replaces the node's children and recomputes the greatest end.
    fn set_children(&mut self, left: Subtree, right: Subtree) {
        let below = left.iter().chain(&right).map(|node| &node.max_end);
        self.max_end = below.chain([&self.end]).max().expect("the node has an end").clone();
        self.left = left;
        self.right = right;
    }
}

fn containing(tree: &Subtree, key: &Key, found: &mut dyn FnMut(WatcherId)) -> usize {
    let Some(node) = tree.as_ref().filter(|node| *key < node.max_end) else { return 0 };
    let mut visited = 1 + containing(&node.left, key, found);
    if node.start <= *key {
        if *key < node.end {
            found(node.id);
        }
        visited += containing(&node.right, key, found);
    }
    visited
}

/// Splits a tree into the nodes that sort before `(start, id)` and the rest.
fn split(tree: Subtree, start: &Key, id: WatcherId) -> (Subtree, Subtree) {
    let Some(mut node) = tree else { return (None, None) };
    let left = node.left.take();
    let right = node.right.take();
    if (&node.start, node.id) < (start, id) {
        let (near, far) = split(right, start, id);
        node.set_children(left, near);
        (Some(node), far)
    } else {
        let (near, far) = split(left, start, id);
        node.set_children(far, right);
        (near, Some(node))
    }
}

/// Joins two trees. All nodes of `first` must sort before all nodes of `second`.
fn join(first: Subtree, second: Subtree) -> Subtree {
    match (first, second) {
        (None, tree) | (tree, None) => tree,
        (Some(mut one), Some(mut other)) => {
            if one.priority() > other.priority() {
                let left = one.left.take();
                let right = one.right.take();
                one.set_children(left, join(right, Some(other)));
                Some(one)
            } else {
                let left = other.left.take();
                let right = other.right.take();
                other.set_children(join(Some(one), left), right);
                Some(other)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ResourceType;

    fn key(number: u64) -> Key {
        Key::new(ResourceType::KV, &number.to_be_bytes())
    }

    fn found(ranges: &IntervalTree, number: u64) -> (Vec<u64>, usize) {
        let mut ids = Vec::new();
        let visited = ranges.containing(&key(number), &mut |id| ids.push(id.0));
        ids.sort_unstable();
        (ids, visited)
    }

    /// Uses ten thousand adjacent ranges, and one range that covers them all.
    #[test]
    fn lookup_skips_ranges_that_do_not_contain_the_key() {
        let mut ranges = IntervalTree::default();
        for number in 0..10_000 {
            ranges.insert(WatcherId(number), key(10 * number), key(10 * number + 10));
        }
        ranges.insert(WatcherId(10_000), key(0), key(100_000));
        for number in [0, 1, 4_711, 9_999] {
            let (ids, visited) = found(&ranges, 10 * number + 5);
            assert_eq!(ids, [number, 10_000]);
            assert!(visited < 200, "{visited} looked at");
        }
        assert_eq!(found(&ranges, 100_000).0, [0; 0]);
        for number in (0..10_000).filter(|number| number % 3 > 0) {
            ranges.remove(WatcherId(number), &key(10 * number));
        }
        ranges.remove(WatcherId(77), &key(1));
        assert_eq!(found(&ranges, 10 * 4_711 + 5).0, [10_000]);
        assert_eq!(found(&ranges, 10 * 4_710 + 5).0, [4_710, 10_000]);
    }
}
