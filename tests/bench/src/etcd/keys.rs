//! Single-key etcd calls and the checks on their responses.

use anyhow::{Result, ensure};

use super::Client;
use crate::protobuf::{self, Message};
use crate::workload::{OUTDATED_EVERY, fill_value, is_value_of, key_name};

impl Client {
    /// Writes one of the numbered keys.
    pub(super) async fn write(&mut self, key: u32) -> Result<()> {
        key_name(&mut self.key, key);
        fill_value(&mut self.value, &self.key, self.shape.value_bytes);
        let revision = self.put().await?;
        self.ledger.borrow_mut().expect(self.key.as_bytes(), revision);
        Ok(())
    }

    /// Writes `value` to `key` and returns the new revision.
    pub(super) async fn put(&mut self) -> Result<u64> {
        let floor = self.ledger.borrow().newest;
        let put = Message::default().bytes(1, self.key.as_bytes()).bytes(2, &self.value);
        let answer = self.channel.unary(&self.methods.put, put.as_bytes()).await?;
        self.wrote(floor, &answer)
    }

    pub(super) async fn read(&mut self, serializable: bool) -> Result<()> {
        let floor = self.ledger.borrow().newest;
        key_name(&mut self.key, self.choice.choose());
        let range = Message::default().bytes(1, self.key.as_bytes()).number(7, u64::from(serializable));
        let answer = self.channel.unary(&self.methods.range, range.as_bytes()).await?;
        let value = protobuf::bytes(self.own_entry(&answer)?, 5)?;
        ensure!(is_value_of(value, &self.key, self.shape.value_bytes), "range returned the wrong value");
        if serializable { Ok(()) } else { self.ledger.borrow_mut().read(floor, header_revision(&answer)?) }
    }

    pub(super) async fn compare_and_set(&mut self) -> Result<()> {
        let floor = self.ledger.borrow().newest;
        let txn = self.put_if(self.revision, &self.value);
        let answer = self.channel.unary(&self.methods.txn, txn.as_bytes()).await?;
        ensure!(protobuf::number(&answer, 2)? == 1, "compare-and-set was rejected");
        self.revision = self.wrote(floor, &answer)?;
        Ok(())
    }

    /// Updates a key as Kubernetes does. Some updates use a stale revision, as from its cache. Those must fail and
    /// return the last accepted value.
    pub(super) async fn update(&mut self) -> Result<()> {
        let floor = self.ledger.borrow().newest;
        self.turn += 1;
        let outdated = self.turn.is_multiple_of(OUTDATED_EVERY);
        let mut value = Vec::with_capacity(self.shape.value_bytes);
        fill_value(&mut value, &self.turn.to_string(), self.shape.value_bytes);

        let otherwise = Message::default().message(1, &Message::default().bytes(1, self.key.as_bytes()));
        let txn = self.put_if(self.revision - u64::from(outdated), &value).message(3, &otherwise);
        let answer = self.channel.unary(&self.methods.txn, txn.as_bytes()).await?;

        let succeeded = protobuf::number(&answer, 2)? == 1;
        let response = protobuf::bytes(&answer, 3)?;
        if outdated {
            ensure!(!succeeded, "an update from an outdated revision was accepted");
            let entry = self.own_entry(protobuf::bytes(response, 1)?)?;
            let found = (protobuf::number(entry, 3)?, protobuf::bytes(entry, 5)?);
            ensure!(
                found == (self.revision, &self.value[..]),
                "a rejected update did not return the latest value"
            );
            return self.ledger.borrow_mut().read(floor, header_revision(&answer)?);
        }

        ensure!(succeeded, "an update from the newest revision was rejected");
        ensure!(protobuf::field(response, 2)?.is_some(), "update response has no put result");
        self.revision = self.wrote(floor, &answer)?;
        self.value = value;
        Ok(())
    }

    /// Compares the modification revision (target 2, in field 6), then puts.
    fn put_if(&self, revision: u64, value: &[u8]) -> Message {
        let key = self.key.as_bytes();
        let compare = Message::default().number(2, 2).bytes(3, key).number(6, revision);
        let then = Message::default().message(2, &Message::default().bytes(1, key).bytes(2, value));
        Message::default().message(1, &compare).message(2, &then)
    }

    /// Extracts the entry from the response to a range request for `key` alone.
    fn own_entry<'a>(&self, range: &'a [u8]) -> Result<&'a [u8]> {
        let entry = protobuf::bytes(range, 2)?;
        let own = protobuf::number(range, 4)? == 1 && protobuf::bytes(entry, 1)? == self.key.as_bytes();
        ensure!(own, "range did not find its key");
        Ok(entry)
    }

    fn wrote(&self, floor: u64, answer: &[u8]) -> Result<u64> {
        let revision = header_revision(answer)?;
        self.ledger.borrow_mut().wrote(floor, revision)?;
        Ok(revision)
    }
}

fn header_revision(answer: &[u8]) -> Result<u64> {
    let revision = protobuf::number(protobuf::bytes(answer, 1)?, 3)?;
    ensure!(revision > 0, "response has no revision");
    Ok(revision)
}
