//! Records the responses to all clients of a measurement, and checks each later response against them.

use std::collections::HashMap;

use anyhow::{Result, ensure};

use crate::grpc::Channel;
use crate::protobuf::{self, Message};
use crate::workload::is_value_of;

/// The size of one response when keys are read back.
const PAGE_BYTES: usize = 1 << 18;

#[derive(Default)]
pub struct Ledger {
    /// The highest revision that any client has seen. A call that starts now must not return an older one.
    pub newest: u64,
    /// The revisions of all writes.
    revisions: Vec<u64>,
    /// The numbered keys that were written, each with the revision of its last write.
    keys: HashMap<Vec<u8>, u64>,
}

impl Ledger {
    /// A write that began when `floor` was the newest revision.
    pub fn wrote(&mut self, floor: u64, revision: u64) -> Result<()> {
        ensure!(revision > floor, "a write returned a revision that existed before it began");
        self.newest = self.newest.max(revision);
        self.revisions.push(revision);
        Ok(())
    }

    /// A linearizable read that began when `floor` was the newest revision.
    pub fn read(&mut self, floor: u64, revision: u64) -> Result<()> {
        ensure!(revision >= floor, "a linearizable read returned a stale revision");
        self.newest = self.newest.max(revision);
        Ok(())
    }

    /// The key is to be found at this revision in the end, unless it is written again.
    pub fn expect(&mut self, key: &[u8], revision: u64) {
        match self.keys.get_mut(key) {
            Some(last) => *last = revision.max(*last),
            None => drop(self.keys.insert(key.to_vec(), revision)),
        }
    }

    /// Checks, after all writes have ended, that no two writes share a revision and that each key matches its last
    /// write.
    pub async fn audit(mut self, channel: &Channel, value_bytes: usize) -> Result<()> {
        self.revisions.sort_unstable();
        ensure!(
            self.revisions.windows(2).all(|two| two[0] != two[1]),
            "two writes returned the same revision"
        );

        let Some(first) = self.keys.keys().min() else {
            return Ok(());
        };
        let Some(last) = self.keys.keys().max() else {
            return Ok(());
        };
        let mut from = first.clone();
        let end = after(last);
        let limit = (PAGE_BYTES / (value_bytes + 64)).max(1) as u64;
        let method = channel.method("/etcdserverpb.KV/Range")?;

        loop {
            let range = Message::default().bytes(1, &from).bytes(2, &end).number(3, limit);
            let answer = channel.unary(&method, range.as_bytes()).await?;
            let mut empty = true;
            for entry in protobuf::each(&answer, 2) {
                let entry = entry?;
                let key = protobuf::bytes(entry, 1)?;
                ensure!(*key >= *from, "a range returned keys out of order");
                from = after(key);
                empty = false;

                let Some(revision) = self.keys.remove(key) else { continue };
                ensure!(
                    protobuf::number(entry, 3)? == revision,
                    "a key's revision differs from its last write"
                );
                let whole = is_value_of(protobuf::bytes(entry, 5)?, std::str::from_utf8(key)?, value_bytes);
                ensure!(whole, "a key's value differs from what was written");
            }

            if empty || protobuf::number(&answer, 3)? == 0 {
                ensure!(self.keys.is_empty(), "written keys are missing count={}", self.keys.len());
                return Ok(());
            }
        }
    }
}

/// The smallest key greater than `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}
