//! Reads and writes the recordings in `tests/levels`.
//!
//! A level's recording is that of an earlier level, followed by the runs in `level-N.runs.lzma`. Each entry there has its
//! run, time and length (little endian), and then the command. `level-N.hashes` has two bytes of the state hash after
//! each entry of the whole recording.

use std::io::{Read, Write};
use std::path::PathBuf;

use coracle_store::{FeatureLevel, Timestamp};
use lzma_rust2::{LzmaOptions, LzmaReader, LzmaWriter};

/// One recorded log entry. Each run begins with an empty store.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub run: u64,
    pub time: Timestamp,
    pub command: Vec<u8>,
}

pub fn file(level: FeatureLevel, extension: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/levels/level-{}.{extension}", level.0))
}

pub fn runs(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    entries.chunk_by(|a, b| a.run == b.run)
}

/// Returns the whole recording of a level.
pub fn entries(level: FeatureLevel) -> Vec<Entry> {
    let parts = match level.0 {
        ..=5 => vec![1],
        7 => vec![1, 6, 7],
        own => vec![1, own],
    };
    parts.into_iter().map(FeatureLevel).flat_map(added_entries).collect()
}

/// Returns the entries that were generated for a level.
pub fn added_entries(level: FeatureLevel) -> Vec<Entry> {
    decode(&std::fs::read(file(level, "runs.lzma")).expect("a file for each released level"))
}

fn decode(packed: &[u8]) -> Vec<Entry> {
    let mut bytes = Vec::new();
    LzmaReader::new_mem_limit(packed, u32::MAX, None).unwrap().read_to_end(&mut bytes).unwrap();
    let mut rest = &bytes[..];
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let mut take = |count: usize| rest.split_off(..count).expect("a whole entry");
        let run = u64::from_le_bytes(take(8).try_into().unwrap());
        let time = Timestamp(u64::from_le_bytes(take(8).try_into().unwrap()));
        let length = u32::from_le_bytes(take(4).try_into().unwrap());
        entries.push(Entry { run, time, command: take(length as usize).to_vec() });
    }
    entries
}

pub fn encode(entries: &[Entry]) -> Vec<u8> {
    let mut writer = LzmaWriter::new_use_header(Vec::new(), &LzmaOptions::default(), None).unwrap();
    for entry in entries {
        writer.write_all(&entry.run.to_le_bytes()).unwrap();
        writer.write_all(&entry.time.0.to_le_bytes()).unwrap();
        writer.write_all(&u32::try_from(entry.command.len()).unwrap().to_le_bytes()).unwrap();
        writer.write_all(&entry.command).unwrap();
    }
    writer.finish().unwrap()
}

#[test]
fn a_new_recording_can_be_read() {
    let entries = [0, 3, 300].map(|length| Entry { run: 7, time: Timestamp(9), command: vec![1; length] });
    assert_eq!(decode(&encode(&entries)), entries);
}
