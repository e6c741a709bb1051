//! Connects the snapshot files of the storage layer to the transport's snapshot transfers.

use std::io;

use bytes::Bytes;

use crate::storage::state_storage::{RaftSnapshotData, SnapshotReceiver};
use crate::transport;

impl transport::SnapshotSource for RaftSnapshotData {
    type Chunks = Box<dyn Iterator<Item = io::Result<Bytes>> + Send>;

    /// Returns zero if the file cannot be written. `chunks` then returns the error.
    fn bytes(&self) -> u64 {
        self.file().map_or(0, |file| file.length())
    }

    fn chunks(&self) -> io::Result<Self::Chunks> {
        let pieces = self.file()?.pieces()?;
        Ok(Box::new(pieces.map(|piece| piece.map(|(_, bytes)| bytes))))
    }
}

impl transport::SnapshotSink for SnapshotReceiver {
    type Snapshot = RaftSnapshotData;

    fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.file.write(self.offset, chunk).map_err(io::Error::other)?;
        self.offset += chunk.len() as u64;
        Ok(())
    }

    fn finish(self) -> io::Result<RaftSnapshotData> {
        self.file.finish().map(RaftSnapshotData::Received).map_err(io::Error::other)
    }
}
