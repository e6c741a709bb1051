//! The server side of the handshake, which decides whether to accept an incoming peer connection.
//!
//! No request is read from a peer until its identity is checked and no other process is found to run as that member.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::FutureExt;
use tokio::io::AsyncWriteExt;

use super::duplicate_process;
use super::hello::{FirstFrame, Hello};
use super::reject::RejectReason;
use crate::runtime::{Connection, Socket};
use crate::transport::client::PeerClient;
use crate::transport::log_throttle::KeyedLogThrottle;
use crate::transport::service::LocalNode;
use crate::transport::tls::Acceptor;
use crate::transport::tls::negotiation::is_unknown_secret;
use crate::transport::wire::{FrameKind, FrameReader, PeerFrame, put_frame};
use crate::types::NodeId;

pub struct InboundHandshake {
    pub acceptor: Acceptor,
    pub peers: PeerClient,
    /// Throttles the logging of rejections by source IP and node ID, because rejected peers retry every two seconds.
    pub refused: KeyedLogThrottle<(IpAddr, Option<NodeId>)>,
}

impl InboundHandshake {
    fn local(&self) -> &Arc<dyn LocalNode> {
        &self.peers.dial().local
    }

    /// Authenticates an accepted socket, and reads its first frame. Returns `None` if the peer closed it.
    pub async fn open(
        &self,
        socket: Socket,
        from: IpAddr,
    ) -> io::Result<Option<(FrameReader<Connection>, PeerFrame)>> {
        let keyring = &self.peers.dial().keyring;
        let stream = socket.secure(|tcp| async { Ok(keyring.watch(self.acceptor.accept(tcp).await?)) }).await;
        if stream.as_ref().is_err_and(is_unknown_secret) {
            self.local().on_foreign_dial(None, from);
        }

        let mut reader = FrameReader::new(stream?);
        Ok(reader.next().await?.map(|frame| (reader, frame)))
    }

    /// Runs the handshake that begins with `frame`. Returns `None` if either side rejected the other.
    pub async fn accept(
        &self,
        mut reader: FrameReader<Connection>,
        frame: PeerFrame,
        address: SocketAddr,
    ) -> io::Result<Option<(FrameReader<Connection>, Hello)>> {
        let (verdict, from) = match FirstFrame::read(&frame)? {
            FirstFrame::Rejected(_) => return Ok(None),
            FirstFrame::Reject(reject) => (Err(reject), None),
            FirstFrame::Hello(hello) => (self.validate(&mut reader, hello, address).await?, Some(hello.from)),
        };

        let mut out = Vec::new();
        match &verdict {
            Ok(hello) => Hello::new(self.local().local_info(), hello.from, hello.class).put(&mut out),
            Err(reject) => reject.put(&mut out),
        }
        let stream = reader.get_mut();
        stream.write_all(&out).await?;
        stream.flush().await?;

        match verdict {
            Ok(hello) => {
                reader.allow_large_frames();
                Ok(Some((reader, hello)))
            }
            Err(reject) => {
                if self.refused.should_log((address.ip(), from)) {
                    tracing::info!(%address, member = from, told = %reject, "rejected a peer in the handshake");
                }
                stream.shutdown().await?;
                Ok(None)
            }
        }
    }

    async fn validate(
        &self,
        reader: &mut FrameReader<Connection>,
        hello: Hello,
        address: SocketAddr,
    ) -> io::Result<Result<Hello, RejectReason>> {
        match hello.check(&self.local().local_info()) {
            Err(RejectReason::ForeignCluster { theirs, .. }) if hello.process != 0 => {
                self.local().on_foreign_dial(Some(hello.to), address.ip());
                if let Some(restored) = self.local().restored(&hello) {
                    return Ok(Err(RejectReason::Restored(Box::new(restored))));
                }
                let initial_members = Some(self.local().initial_cluster());
                return Ok(Err(RejectReason::ForeignCluster { theirs, initial_members }));
            }
            Err(reject) => return Ok(Err(reject)),
            Ok(()) => {}
        }

        let member = self.peers.addresses(hello.from);
        if let Some(member) = &member
            && let Some(at) = self.peers.dial().find_duplicate_process(member, &hello, None).await
        {
            if reader.next().now_or_never().is_some() {
                // The sender has exited during the probe, so the other process is its successor and not a copy.
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            duplicate_process::log_duplicate(hello.from, &address.to_string(), &at);
            return Ok(Err(RejectReason::DuplicateProcess { at: at.to_string() }));
        }

        let verdict = match self.local().validate_peer(&hello) {
            Ok(()) => Ok(hello),
            Err(RejectReason::RolledBack { seen }) => request_fresh_hello(reader, seen).await?,
            Err(reject) => Err(reject),
        };

        if let Ok(hello) = &verdict
            && let Some(member) = &member
        {
            let is_lost =
                member.process() != hello.process || self.peers.connected_address(hello.from).is_none();
            // A probe may come from a copy of the member.
            if is_lost && hello.process != 0 {
                self.peers.add_hint(hello.from, address.ip().to_canonical());
            }
            member.set_process(hello.process);
        }

        Ok(verdict)
    }
}

/// Asks for a new hello from a peer that seems to have lost acknowledged entries. The peer may have stored them
/// after it sent its first hello, so only a fresh one proves a loss.
pub async fn request_fresh_hello(
    reader: &mut FrameReader<Connection>,
    seen: u64,
) -> io::Result<Result<Hello, RejectReason>> {
    let mut out = Vec::new();
    put_frame(&mut out, FrameKind::RepeatHello, 0, |_| {}).expect("an empty body fits in a frame");
    let stream = reader.get_mut();
    stream.write_all(&out).await?;
    stream.flush().await?;
    let frame = reader.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(match FirstFrame::read(&frame)? {
        FirstFrame::Hello(hello) if hello.last_log >= seen => Ok(hello),
        FirstFrame::Hello(_) => Err(RejectReason::RolledBack { seen }),
        FirstFrame::Rejected(reject) | FirstFrame::Reject(reject) => Err(reject),
    })
}
