//! Writes a complete bbolt database page by page.
//!
//! The trees are laid out from the sizes of their rows. So the file's size is known before its first byte is written,
//! and only one encoded node is in memory at a time.

use std::ops::Range;

use super::{BRANCH, ELEMENT_BYTES, FREE_LIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, VERSION, fnv1a};

const PAGE_BYTES: usize = 4096;
/// The two meta pages and the empty free list.
const FIRST_PAGES: usize = 3;

/// The rows of a bucket, in key order.
pub trait BucketRows: Send {
    fn count(&self) -> usize;
    fn key(&self, row: usize) -> Vec<u8>;
    fn value_len(&self, row: usize) -> usize;
    fn append_value(&self, row: usize, to: &mut Vec<u8>);
}

impl BucketRows for Vec<(Vec<u8>, Vec<u8>)> {
    fn count(&self) -> usize {
        self.len()
    }
    fn key(&self, row: usize) -> Vec<u8> {
        self[row].0.clone()
    }
    fn value_len(&self, row: usize) -> usize {
        self[row].1.len()
    }
    fn append_value(&self, row: usize, to: &mut Vec<u8>) {
        to.extend(&self[row].1);
    }
}

/// An iterator over the encoded nodes of a database file.
pub struct BoltWriter {
    /// One tree per bucket. The last is the root bucket, which lists the others.
    trees: Vec<Box<dyn BucketRows>>,
    /// All nodes, with children before their parent.
    nodes: Vec<BoltNode>,
    /// The number of pages laid out so far.
    used: usize,
    /// The next item to yield, counting the first pages and then the nodes.
    next: usize,
}

struct BoltNode {
    tree: usize,
    kind: u16,
    /// For a leaf, the indexes of its rows. For a branch, those of its child nodes.
    elements: Range<usize>,
    first_row: usize,
    page: usize,
}

impl BoltWriter {
    /// Lays out the file. The buckets must be sorted by name.
    pub fn new(buckets: Vec<(&[u8], Box<dyn BucketRows>)>) -> Self {
        let mut file = Self { trees: Vec::new(), nodes: Vec::new(), used: FIRST_PAGES, next: 0 };
        let roots: Vec<_> =
            buckets.into_iter().map(|(name, rows)| (name.to_vec(), file.lay_out_tree(rows))).collect();
        file.lay_out_tree(Box::new(roots));
        file
    }

    pub fn bytes(&self) -> u64 {
        (self.used * PAGE_BYTES) as u64
    }

    /// Lays out a tree from its leaves up, and returns the bucket value that points to it.
    fn lay_out_tree(&mut self, rows: Box<dyn BucketRows>) -> Vec<u8> {
        let tree = self.trees.len();
        let mut kind = LEAF;
        let mut level = 0..rows.count();

        while kind == LEAF || level.len() > 1 {
            let size = |element: usize| match kind {
                LEAF => rows.key(element).len() + rows.value_len(element),
                _ => rows.key(self.nodes[element].first_row).len(),
            };
            let begun = self.nodes.len();
            for (elements, bytes) in split_into_nodes(level, size) {
                let first_row =
                    if kind == LEAF { elements.start } else { self.nodes[elements.start].first_row };
                self.nodes.push(BoltNode { tree, kind, elements, first_row, page: self.used });
                self.used += bytes.div_ceil(PAGE_BYTES);
            }
            kind = BRANCH;
            level = begun..self.nodes.len();
        }

        self.trees.push(rows);
        self.newest_bucket()
    }

    fn newest_bucket(&self) -> Vec<u8> {
        [le64(self.nodes.last().map_or(0, |root| root.page)), le64(0)].concat()
    }

    fn meta(&self, page: usize) -> Vec<u8> {
        let mut meta = [MAGIC.to_le_bytes(), VERSION.to_le_bytes(), le32(PAGE_BYTES), le32(0)].concat();
        meta.extend(self.newest_bucket());
        // bbolt writes transaction N to meta page N % 2, so use the page number as the transaction ID.
        meta.extend([FIRST_PAGES - 1, self.used, page].into_iter().flat_map(le64));
        meta.extend(fnv1a(&meta).to_le_bytes());
        encode_page(page, META, 0, &meta)
    }

    fn node(&self, node: &BoltNode) -> Vec<u8> {
        let rows = &self.trees[node.tree];
        let count = node.elements.len();
        let flags = if node.tree + 1 == self.trees.len() { IS_BUCKET } else { 0 };

        let mut body = vec![0; count * ELEMENT_BYTES];
        for (element, at) in node.elements.clone().zip((0..).step_by(ELEMENT_BYTES)) {
            let distance = le32(body.len() - at);
            let described = if node.kind == LEAF {
                let key = rows.key(element);
                body.extend(&key);
                rows.append_value(element, &mut body);
                [flags.to_le_bytes(), distance, le32(key.len()), le32(rows.value_len(element))].concat()
            } else {
                let child = &self.nodes[element];
                let key = rows.key(child.first_row);
                body.extend(&key);
                [&distance[..], &le32(key.len()), &le64(child.page)].concat()
            };
            body[at..at + ELEMENT_BYTES].copy_from_slice(&described);
        }
        encode_page(node.page, node.kind, count, &body)
    }
}

impl Iterator for BoltWriter {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let bytes = match self.next {
            page @ (0 | 1) => self.meta(page),
            page @ 2 => encode_page(page, FREE_LIST, 0, &[]),
            node => self.node(self.nodes.get(node - FIRST_PAGES)?),
        };
        self.next += 1;
        Some(bytes)
    }
}

/// Splits elements into nodes, and returns each node's elements and size. A node fills the pages that its first two
/// elements need, because bbolt requires at least two in a branch.
fn split_into_nodes(elements: Range<usize>, size: impl Fn(usize) -> usize) -> Vec<(Range<usize>, usize)> {
    let mut nodes = Vec::new();
    let mut start = elements.start;
    let mut bytes = HEADER_BYTES;
    for element in elements.clone() {
        let more = ELEMENT_BYTES + size(element);
        let leaves_two = element - start >= 2 && elements.end - element >= 2;
        if leaves_two && bytes + more > bytes.next_multiple_of(PAGE_BYTES) {
            nodes.push((start..element, bytes));
            start = element;
            bytes = HEADER_BYTES;
        }
        bytes += more;
    }
    nodes.push((start..elements.end, bytes));
    nodes
}

/// Prepends the page header to `body`, and pads it to whole pages.
fn encode_page(page: usize, kind: u16, count: usize, body: &[u8]) -> Vec<u8> {
    let pages = (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES);
    let count = u16::try_from(count).expect("a page has at most a few hundred elements").to_le_bytes();
    let mut bytes = [&le64(page)[..], &kind.to_le_bytes(), &count, &le32(pages - 1), body].concat();
    bytes.resize(pages * PAGE_BYTES, 0);
    bytes
}

fn le32(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("a node is no larger than three values").to_le_bytes()
}

fn le64(number: usize) -> [u8; 8] {
    (number as u64).to_le_bytes()
}
