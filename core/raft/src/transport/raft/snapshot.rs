//! Sends and receives snapshots, in chunks on a dedicated connection.
//!
//! The receiver writes each chunk before it reads the next, so TCP applies backpressure to the sender. The transfer
//! has no overall deadline, only a timeout for making progress.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::messages::{SnapshotHead, put_snapshot_response, snapshot_response};
use crate::runtime;
use crate::transport::client::PeerClient;
use crate::transport::counters::ConnectionCounters;
use crate::transport::dial::DialError;
use crate::transport::handshake::reject::RejectReason;
use crate::transport::service::{PeerService, RaftService};
use crate::transport::wire::{FrameKind, PeerFrame, Reader, Writer, put_frame};
use crate::transport::write_buffer::ResponseBuffer;
use crate::types::{NodeId, RaftTypes, SnapshotMeta, Vote};

/// The timeout for sending one chunk, and for the next keep-alive while the peer installs the snapshot.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a snapshot file is kept for a peer that responds to nothing.
const MAX_PAUSE: Duration = Duration::from_mins(5);
/// How often the receiver sends a keep-alive while it receives and installs a snapshot.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The largest chunk that is accepted, in bytes.
const CHUNK_MAX: usize = 1 << 20;

/// A complete snapshot to send. Several transfers may read it at once.
pub trait SnapshotSource: Send + Sync + 'static {
    type Chunks: Iterator<Item = io::Result<Bytes>> + Send + 'static;

    /// Returns the total size of all chunks. Called on a thread that may block.
    fn bytes(&self) -> u64;

    /// Returns the content from the start, in chunks of at most 256 KiB. This and the iterator are called on threads
    /// that may block. The peer is not yet waiting when this is called.
    ///
    /// # Errors
    /// The transfer stops and is retried.
    fn chunks(&self) -> io::Result<Self::Chunks>;
}

/// Stores a snapshot that is being received. If it is dropped unfinished, it leaves nothing behind.
pub trait SnapshotSink: Send + 'static {
    type Snapshot: Send + 'static;

    /// Appends a chunk. Called on a thread that may block.
    ///
    /// # Errors
    /// The transfer stops and is retried.
    fn write(&mut self, chunk: &[u8]) -> io::Result<()>;

    /// Verifies the received data and makes it durable. Called on a thread that may block.
    ///
    /// # Errors
    /// The transfer stops and is retried.
    fn finish(self) -> io::Result<Self::Snapshot>;
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    runtime::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Why a transfer failed. Converted to one of openraft's errors.
enum SendError {
    Io(io::Error),
    Rejected(RejectReason),
    Stalled,
    /// The peer could not be reached, or could not accept the snapshot.
    Failed(String),
}

impl From<io::Error> for SendError {
    fn from(e: io::Error) -> Self {
        Self::Io(e)
    }
}

impl From<DialError> for SendError {
    fn from(e: DialError) -> Self {
        match e {
            DialError::Io(e) => Self::Failed(e.to_string()),
            DialError::Refused(reject) | DialError::Rejected(reject) => Self::Rejected(reject),
        }
    }
}

/// A transfer to one peer, at most `rate` bytes a second if that is set.
pub struct SnapshotTransfer {
    pub peers: PeerClient,
    pub to: NodeId,
    pub rate: Option<u64>,
}

impl SnapshotTransfer {
    pub async fn send<S: SnapshotSource>(
        &self,
        (vote, meta): (Vote, SnapshotMeta),
        snapshot: S,
        cancel: impl Future<Output = ReplicationClosed> + Send,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        // Dropping the other branch closes the connection, and the receiver discards what it has.
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = self.connect_and_send((vote, meta), snapshot) => sent,
        };
        sent.map_err(|e| match e {
            SendError::Io(e) => RPCError::Network(NetworkError::new(&e)),
            SendError::Rejected(reject) => RPCError::Unreachable(Unreachable::from_string(reject)),
            SendError::Failed(why) => RPCError::Unreachable(Unreachable::from_string(why)),
            SendError::Stalled => RPCError::Timeout(Timeout {
                action: RPCTypes::InstallSnapshot,
                id: self.peers.id(),
                target: self.to,
                timeout: PROGRESS_TIMEOUT,
            }),
        })
        .map_err(StreamingError::from)
    }

    async fn connect_and_send<S: SnapshotSource>(
        &self,
        (vote, meta): (Vote, SnapshotMeta),
        snapshot: S,
    ) -> Result<SnapshotResponse<RaftTypes>, SendError> {
        // Do not write a snapshot file for a peer that is down. It would be outdated by the time the peer returns.
        drop(self.peers.dial_snapshot(self.to).await?);

        let (bytes, chunks) = blocking(move || {
            let chunks = snapshot.chunks()?;
            Ok((snapshot.bytes(), chunks))
        })
        .await?;
        let head = SnapshotHead { vote, meta, bytes };

        let (reader, counters) = self.peers.dial_snapshot(self.to).await?;
        let _transfer = counters.begin_transfer();
        let (mut reader, mut writer) = reader.split(&counters);
        let send = async {
            self.send_chunks::<S>(&mut writer, &head, chunks, &counters).await?;
            // From here on, only the response matters.
            std::future::pending().await
        };

        tokio::select! {
            biased;
            response = receive_response(&mut reader, &counters, || self.peers.connection_error(self.to).is_some()) => response,
            never = send => never,
        }
    }

    async fn send_chunks<S: SnapshotSource>(
        &self,
        writer: &mut Writer,
        head: &SnapshotHead,
        mut chunks: S::Chunks,
        counters: &ConnectionCounters,
    ) -> Result<(), SendError> {
        let started = Instant::now();
        let mut sent = 0;
        let mut out = Vec::new();
        let fits = |r: Result<(), _>| r.map_err(|_| io::Error::other("a chunk does not fit a frame"));
        fits(put_frame(&mut out, FrameKind::SnapshotBegin, 1, |out| head.put(out)))?;

        loop {
            let chunk;
            (chunks, chunk) = blocking(move || {
                let chunk = chunks.next().transpose()?;
                Ok((chunks, chunk))
            })
            .await?;

            match &chunk {
                Some(chunk) => {
                    fits(put_frame(&mut out, FrameKind::SnapshotChunk, 1, |out| {
                        out.extend_from_slice(chunk);
                    }))?;
                }
                None => fits(put_frame(&mut out, FrameKind::SnapshotEnd, 1, |_| {}))?,
            }

            let write = async {
                writer.write_all(&out).await?;
                writer.flush().await
            };
            timeout(PROGRESS_TIMEOUT, write).await.map_err(|_| SendError::Stalled)??;
            counters.queued();
            out.clear();

            let Some(chunk) = chunk else { return Ok(()) };
            sent += chunk.len() as u64;
            if let Some(rate) = self.rate {
                let due = Duration::from_nanos(sent.saturating_mul(1_000_000_000) / rate.max(1));
                sleep_until(started + due).await;
            }
        }
    }
}

/// Waits for the final response. Any other frame only shows that the peer is alive.
///
/// A peer may pause while it loads the snapshot, and another one would only make it pause again. So silence ends the transfer
/// only once the peer's other connections work, or after [`MAX_PAUSE`].
async fn receive_response(
    reader: &mut Reader,
    counters: &ConnectionCounters,
    is_unreachable: impl Fn() -> bool,
) -> Result<SnapshotResponse<RaftTypes>, SendError> {
    let mut heard = Instant::now();
    loop {
        let frame = match timeout(PROGRESS_TIMEOUT, reader.next()).await {
            Ok(frame) => frame?,
            Err(_) if is_unreachable() && heard.elapsed() < MAX_PAUSE => continue,
            Err(_) => return Err(SendError::Stalled),
        };
        heard = Instant::now();

        counters.received();
        let Some(PeerFrame { kind, body, .. }) = frame else {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        };

        match kind {
            FrameKind::Reply => return Ok(snapshot_response(&body).map_err(io::Error::from)?),
            FrameKind::Failed => return Err(SendError::Failed(String::from_utf8_lossy(&body).into_owned())),
            FrameKind::Reject => {
                return Err(SendError::Rejected(RejectReason::read(&body).map_err(io::Error::from)?));
            }
            _ => {}
        }
    }
}

/// Receives one snapshot from a peer and installs it. An error closes the connection. If the node declines the
/// snapshot, the reason is sent through `out`.
pub async fn receive<S: PeerService>(
    reader: &mut Reader,
    out: &ResponseBuffer,
    service: &Arc<S>,
) -> io::Result<()> {
    let mut alive = tokio::time::interval(KEEP_ALIVE_INTERVAL);
    let work = receive_and_install(reader, out, service);
    tokio::pin!(work);
    let result = loop {
        tokio::select! {
            biased;
            result = &mut work => break result,
            _ = alive.tick() => out.put(FrameKind::Pong, 0, |_| {}),
        }
    };

    if let Err(e) = &result {
        out.fail(1, &e.to_string());
    }
    result
}

async fn receive_and_install<S: PeerService>(
    reader: &mut Reader,
    out: &ResponseBuffer,
    service: &Arc<S>,
) -> io::Result<()> {
    let begin = next(reader, out).await?;
    if begin.kind != FrameKind::SnapshotBegin {
        return Err(protocol_error("the first frame does not begin a snapshot"));
    }
    let head = SnapshotHead::read(&begin.body)?;

    let meta = head.meta.clone();
    let bytes = head.bytes;
    let node = service.clone();
    let mut incoming = blocking(move || node.incoming(&meta, bytes)).await?;

    let mut received = 0;
    loop {
        let frame = next(reader, out).await?;
        match frame.kind {
            FrameKind::SnapshotChunk => {
                received += frame.body.len() as u64;
                if received > head.bytes || frame.body.len() > CHUNK_MAX {
                    return Err(protocol_error("the snapshot is larger than announced"));
                }
                incoming = blocking(move || incoming.write(&frame.body).map(|()| incoming)).await?;
            }
            FrameKind::SnapshotEnd if received == head.bytes => break,
            FrameKind::SnapshotEnd => return Err(protocol_error("the snapshot is smaller than announced")),
            _ => return Err(protocol_error("unexpected frame during a snapshot transfer")),
        }
    }

    let snapshot = blocking(move || incoming.finish()).await?;
    let installed = service.raft().install_snapshot(head.vote, head.meta, snapshot).await;
    match installed {
        Ok(response) => out.put(FrameKind::Reply, 1, |out| put_snapshot_response(out, &response)),
        Err(e) => out.fail(1, &e.to_string()),
    }
    Ok(())
}

async fn next(reader: &mut Reader, out: &ResponseBuffer) -> io::Result<PeerFrame> {
    let frame = timeout(PROGRESS_TIMEOUT, reader.next()).await.map_err(|_| io::ErrorKind::TimedOut)??;
    out.counters.received();
    frame.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn protocol_error(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
