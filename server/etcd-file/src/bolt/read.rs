//! Reads the rows of an untrusted bbolt database.
//!
//! No page is read twice and no two rows overlap, so the file's size bounds time and memory, whatever its contents.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};

use super::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META_BYTES, VERSION, fnv1a,
};
use crate::Error;

pub struct BoltReader<'a, F> {
    file: &'a mut F,
    meta: MetaPage,
    /// For each page, whether it has been read.
    seen: Vec<bool>,
}

/// The location of a bucket's rows.
pub struct BoltBucket {
    /// The root page. For an inline bucket, the page that contains it.
    page: u64,
    leaf: Option<Vec<u8>>,
}

pub struct BoltRow<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    is_bucket: bool,
    page: u64,
}

#[derive(Clone, Copy)]
struct MetaPage {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl<'a, F: Read + Seek> BoltReader<'a, F> {
    pub fn open(file: &'a mut F, length: u64) -> Result<Self, Error> {
        // bbolt falls back to the other meta page if one is damaged. Require both, so as not to import an older state
        // silently.
        let first = MetaPage::read(file, length, 0)?;
        let second = MetaPage::read(file, length, first.page_bytes)?;
        let meta = if second.transaction > first.transaction { second } else { first };
        let needs = meta.pages.saturating_mul(meta.page_bytes);
        if needs > length {
            return Err(Error::Truncated { has: length, needs });
        }
        Ok(Self { file, meta, seen: vec![false; to_usize(meta.pages)] })
    }

    /// Returns the total size of the database's pages, in bytes.
    pub fn bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    pub fn buckets(&mut self) -> Result<BTreeMap<Vec<u8>, BoltBucket>, Error> {
        let mut buckets = BTreeMap::new();
        self.rows(BoltBucket { page: self.meta.root, leaf: None }, |row| {
            if !row.is_bucket || row.value.len() < BUCKET_BYTES {
                return Err("an entry of the root bucket is not a bucket");
            }
            let bucket = match read_le(&row.value[..8]) {
                0 => BoltBucket { page: row.page, leaf: Some(row.value[BUCKET_BYTES..].to_vec()) },
                page => BoltBucket { page, leaf: None },
            };
            buckets.insert(row.key.to_vec(), bucket);
            Ok(())
        })?;
        Ok(buckets)
    }

    /// Calls `visit` for each row in key order. An error from `visit` is reported as damage to the row's page.
    pub fn rows(
        &mut self,
        mut bucket: BoltBucket,
        mut visit: impl FnMut(BoltRow<'_>) -> Result<(), &'static str>,
    ) -> Result<(), Error> {
        let mut ahead = vec![bucket.page];
        let mut last = Vec::new();

        while let Some(page) = ahead.pop() {
            let damaged = |what| Error::Damaged { what, page };
            let node = bucket.leaf.take().map_or_else(|| self.node(page), Ok)?;
            let (children, rows) = elements(&node, page).map_err(damaged)?;
            if children.is_empty() && rows.is_empty() && page != bucket.page {
                return Err(damaged("a page within a tree is empty"));
            }

            ahead.extend(children.into_iter().rev());
            for row in rows {
                if *row.key <= *last {
                    return Err(damaged("keys are out of order"));
                }
                row.key.clone_into(&mut last);
                visit(row).map_err(damaged)?;
            }
        }
        Ok(())
    }

    /// Reads a page together with its overflow pages.
    fn node(&mut self, page: u64) -> Result<Vec<u8>, Error> {
        let damaged = |what| Err(Error::Damaged { what, page });
        if !(2..self.meta.pages).contains(&page) {
            return damaged("a tree refers to a page that does not exist");
        }

        let mut node = vec![0; to_usize(self.meta.page_bytes)];
        self.file.seek(SeekFrom::Start(page * self.meta.page_bytes))?;
        self.file.read_exact(&mut node)?;
        if read_le(&node[..8]) != page {
            return damaged("a page has the wrong page number");
        }

        let pages = 1 + read_le(&node[12..16]);
        let Some(seen) = self.seen.get_mut(to_usize(page)..to_usize(page + pages)) else {
            return damaged("a page extends beyond the last page");
        };
        if seen.contains(&true) {
            return damaged("a page is used twice");
        }
        seen.fill(true);

        node.resize(to_usize(pages * self.meta.page_bytes), 0);
        self.file.read_exact(&mut node[to_usize(self.meta.page_bytes)..])?;
        Ok(node)
    }
}

impl MetaPage {
    fn read(file: &mut (impl Read + Seek), length: u64, at: u64) -> Result<Self, Error> {
        const WHOLE: usize = HEADER_BYTES + META_BYTES + 8;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(at))?;
        file.take(WHOLE as u64).read_to_end(&mut bytes)?;

        let meta = bytes.get(HEADER_BYTES..).unwrap_or_default();
        if at == 0 && !meta.starts_with(&MAGIC.to_le_bytes()) {
            return Err(Error::NotEtcd(match bytes[..] {
                [] => "it is empty",
                [0x1f, 0x8b, ..] => "it is compressed with gzip; decompress it first",
                [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed with zstd; decompress it first",
                [0xfd, b'7', b'z', b'X', b'Z', ..] => "it is compressed with xz; decompress it first",
                [b'B', b'Z', b'h', ..] => "it is compressed with bzip2; decompress it first",
                [b'P', b'K', 3, 4, ..] => "it is a zip archive, as k3s and RKE2 can save; unzip it first",
                _ if bytes.starts_with(b"CORASNAP") => {
                    "it is a Coracle backup; `coracle snapshot restore FILE` creates a cluster from it"
                }
                _ if bytes.starts_with(b"redb") => {
                    "it is the checkpoint of a Coracle data directory; use `coracle recover --from DIR`"
                }
                _ if meta.starts_with(&MAGIC.to_be_bytes()) => "it was written by a big-endian machine",
                _ => "it does not start with a bbolt header",
            }));
        }

        if bytes.len() < WHOLE {
            return Err(Error::Truncated { has: length, needs: at + WHOLE as u64 });
        }
        let damaged = |what| Err(Error::Damaged { what, page: u64::from(at > 0) });
        if fnv1a(&meta[..META_BYTES]) != read_le(&meta[META_BYTES..]) {
            return damaged("a meta page does not match its checksum");
        }
        if read_le(&meta[4..8]) != u64::from(VERSION) {
            return Err(Error::NotEtcd("its bbolt format version is not 2"));
        }

        let page_bytes = read_le(&meta[8..12]);
        if page_bytes < 512 || (at > 0 && page_bytes != at) {
            return damaged("the page size is invalid");
        }
        let [root, pages, transaction] = [16, 40, 48].map(|at| read_le(&meta[at..at + 8]));
        Ok(Self { page_bytes, root, pages, transaction })
    }
}

/// Parses a node into the children of a branch or the rows of a leaf.
fn elements(node: &[u8], page: u64) -> Result<(Vec<u64>, Vec<BoltRow<'_>>), &'static str> {
    const OUTSIDE: &str = "a row has an invalid offset or length";
    let header = node.get(..HEADER_BYTES).ok_or(OUTSIDE)?;
    let kind = read_le(&header[8..10]);
    let count = to_usize(read_le(&header[10..12]));
    let mut next = HEADER_BYTES + count * ELEMENT_BYTES;
    let elements = node.get(HEADER_BYTES..next).ok_or(OUTSIDE)?.chunks(ELEMENT_BYTES);
    if kind != u64::from(BRANCH) && kind != u64::from(LEAF) {
        return Err("a page of a tree is neither branch nor leaf");
    }

    let mut children = Vec::new();
    let mut rows = Vec::new();
    for (element, at) in elements.zip((HEADER_BYTES..).step_by(ELEMENT_BYTES)) {
        let [a, b, c, d] = [0, 4, 8, 12].map(|at| to_usize(read_le(&element[at..at + 4])));
        let (distance, key, value) = if kind == u64::from(LEAF) { (b, c, d) } else { (a, b, 0) };
        // bbolt leaves no gaps.
        let rest = node.get(next..).filter(|_| distance == next - at).ok_or(OUTSIDE)?;
        let (key, rest) = rest.split_at_checked(key).ok_or(OUTSIDE)?;
        let value = rest.get(..value).ok_or(OUTSIDE)?;
        next += key.len() + value.len();

        if kind == u64::from(LEAF) {
            rows.push(BoltRow { key, value, is_bucket: a & to_usize(IS_BUCKET.into()) != 0, page });
        } else {
            children.push(read_le(&element[8..]));
        }
    }
    Ok((children, rows))
}

fn read_le(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
