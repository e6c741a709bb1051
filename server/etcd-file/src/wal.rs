//! Reads enough of etcd's write-ahead log, `member/wal`, to tell whether a member's database lacks writes.
//!
//! etcd commits its database in the background, so after a crash the latest acknowledged writes are only in the log. A
//! log file is a sequence of records, each after a little-endian length of 8 bytes and padded to a multiple of 8.

use prost::Message;

/// The highest byte of a length describes the padding.
const LENGTH_MASK: u64 = u64::MAX >> 8;
const ENTRY_RECORD: i64 = 2;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(bytes, tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Entry {
    /// 0 for a request. Other entries change the membership.
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes, tag = "4")]
    data: Vec<u8>,
}

/// A logged request. Only one from a client of the v3 API has a header.
#[derive(Message)]
struct Request {
    #[prost(bytes, optional, tag = "4")]
    put: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "100")]
    header: Option<Vec<u8>>,
}

/// Returns the index of the last client request in a log file, or of the last put, or 0. It stops at a torn or damaged
/// record.
#[must_use]
pub fn last_write_index(file: &[u8], only_puts: bool) -> u64 {
    let mut rest = file;
    let mut last = 0;
    while let Some(record) = next_record(&mut rest) {
        if record.kind == ENTRY_RECORD
            && let Ok(Entry { kind: 0, index, data }) = Entry::decode(&*record.data)
            && let Ok(Request { put, header: Some(_) }) = Request::decode(&*data)
            && (put.is_some() || !only_puts)
        {
            last = index;
        }
    }
    last
}

fn next_record(rest: &mut &[u8]) -> Option<Record> {
    let (length, body) = rest.split_first_chunk()?;
    // The unused part of the file is filled with zeros.
    let length = usize::try_from(u64::from_le_bytes(*length) & LENGTH_MASK).ok().filter(|it| *it > 0)?;
    let record = Record::decode(body.get(..length)?).ok()?;
    *rest = body.get(length.next_multiple_of(8)..)?;
    Some(record)
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// A log with a put at index 7, and another request after it. `tests/etcd/moving` uses real logs.
    fn log() -> Vec<u8> {
        let mut file = Vec::new();
        for (index, put) in [(7, Some(vec![1])), (8, None)] {
            let data = Request { put, header: Some(Vec::new()) }.encode_to_vec();
            let record = Record { kind: ENTRY_RECORD, data: Entry { kind: 0, index, data }.encode_to_vec() };
            file.extend((record.encoded_len() as u64 | 1 << 63).to_le_bytes());
            file.extend(record.encode_to_vec());
            file.resize(file.len().next_multiple_of(8), 0);
        }
        file
    }

    #[test]
    fn last_write_is_found_before_any_torn_or_damaged_record() {
        let mut random = SmallRng::seed_from_u64(1);
        assert_eq!([true, false].map(|only_puts| last_write_index(&log(), only_puts)), [7, 8]);
        for _ in 0..10_000 {
            let mut torn = log();
            let at = random.random_range(0..torn.len());
            torn[at] = random.random();
            torn.truncate(random.random_range(0..=torn.len()));
            let found = last_write_index(&[log(), torn.clone()].concat(), true);
            assert!(found == 7 || found == last_write_index(&torn, true), "{torn:?}");
        }
    }
}
