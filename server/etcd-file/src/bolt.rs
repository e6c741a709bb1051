//! Implements version 2 of the bbolt file format: named buckets, each a B+ tree of pages. Numbers are little-endian.
//!
//! | Structure | Fields, with their sizes in bytes |
//! |---|---|
//! | page | page number 8, kind 2, element count 2, overflow page count 4; then the elements; then their keys and values |
//! | branch element | offset to the key 4, key length 4, child page 8 |
//! | leaf element | flags 4, offset to the key 4, key length 4, length of the value after the key 4 |
//! | bucket value | root page 8, sequence 8; if the root is 0, the bucket's only leaf follows inline |
//! | meta page (0 and 1) | magic 4, version 4, page size 4, flags 4, root bucket 16, free list page 8, page count 8, |
//! | | transaction ID 8, FNV-1a checksum of the preceding fields 8 |

mod read;
mod write;

pub use read::{BoltBucket, BoltReader};
pub use write::{BoltWriter, BucketRows};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// Kinds of pages.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;
/// The flag that marks a leaf element as a bucket.
const IS_BUCKET: u32 = 0x01;

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;
/// The size of a meta page's fields, excluding the checksum.
const META_BYTES: usize = 56;

fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
