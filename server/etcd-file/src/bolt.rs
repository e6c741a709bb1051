//! The format of bbolt, version 2: named buckets, each a B+ tree of pages. Numbers are little-endian.
//!
//! | | bytes |
//! |---|---|
//! | a page | its number 8, kind 2, count of elements 2, further pages that belong to it 4; the elements; their keys and values |
//! | element of a branch | distance to its key 4, length of that 4, page of the child 8 |
//! | element of a leaf | flags 4, distance to its key 4, length of that 4, length of the value behind it 4 |
//! | value that is a bucket | page of its root 8, a counter 8; with root 0 its only leaf follows |
//! | pages 0 and 1 | magic 4, version 4, size of a page 4, flags 4, the bucket of buckets 16, page of the free list 8, count of pages 8, transaction 8, FNV-1a of all that 8 |

mod read;
mod write;

pub use read::{Bucket, Database};
pub use write::{Pages, Rows};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// Kinds of pages.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;
/// The flag of a leaf's element.
const IS_BUCKET: u32 = 0x01;

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;
/// Without the checksum.
const META_BYTES: usize = 56;

fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
