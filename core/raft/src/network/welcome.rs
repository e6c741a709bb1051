//! The server side of the handshake, which decides whether to accept an incoming peer connection.
//!
//! No request is read from a peer until its identity is checked and no other process is found to run as that member.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::FutureExt;
use tokio::io::AsyncWriteExt;

use super::client::Peers;
use super::hello::{Hello, Opening};
use super::reject::Reject;
use super::seldom::Seldom;
use super::service::Local;
use super::tls::Acceptor;
use super::twin;
use super::wire::{FrameReader, Kind, put_frame};
use crate::types::NodeId;
use crate::world::{Connection, Socket};

pub struct Welcome {
    pub acceptor: Acceptor,
    pub peers: Peers,
    /// Throttles the logging of rejections by source IP and node ID, because rejected peers retry every two seconds.
    pub refused: Seldom<(IpAddr, Option<NodeId>)>,
}

impl Welcome {
    fn local(&self) -> &Arc<dyn Local> {
        &self.peers.dial().local
    }

    /// Runs the handshake on an accepted socket. Returns `None` if either side rejected the other or closed it.
    pub async fn greet(
        &self,
        socket: Socket,
        address: SocketAddr,
    ) -> io::Result<Option<(FrameReader<Connection>, Hello)>> {
        let keyring = &self.peers.dial().keyring;
        let stream =
            socket.secure(|tcp| async { Ok(keyring.watch(self.acceptor.accept(tcp).await?)) }).await?;
        let mut reader = FrameReader::new(stream);
        let Some(frame) = reader.next().await? else { return Ok(None) };
        let (judged, from) = match Opening::read(&frame)? {
            Opening::Rejected(_) => return Ok(None),
            Opening::Reject(reject) => (Err(reject), None),
            Opening::Hello(hello) => (self.judge(&mut reader, hello, address).await?, Some(hello.from)),
        };
        let mut out = Vec::new();
        match &judged {
            Ok(hello) => Hello::new(self.local().greeting(), hello.from, hello.class).put(&mut out),
            Err(reject) => reject.put(&mut out),
        }
        let stream = reader.get_mut();
        stream.write_all(&out).await?;
        stream.flush().await?;
        match judged {
            Ok(hello) => {
                reader.trust();
                Ok(Some((reader, hello)))
            }
            Err(reject) => {
                if self.refused.is_news((address.ip(), from)) {
                    tracing::info!(%address, member = from, told = %reject, "rejected a peer in the handshake");
                }
                stream.shutdown().await?;
                Ok(None)
            }
        }
    }

    async fn judge(
        &self,
        reader: &mut FrameReader<Connection>,
        hello: Hello,
        address: SocketAddr,
    ) -> io::Result<Result<Hello, Reject>> {
        match hello.check(&self.local().greeting()) {
            Err(Reject::ForeignCluster { theirs, .. }) if hello.process != 0 => {
                self.local().sought(&hello, address.ip());
                if let Some(restored) = self.local().restored(&hello) {
                    return Ok(Err(Reject::Restored(Box::new(restored))));
                }
                let founders = Some(self.local().founders());
                return Ok(Err(Reject::ForeignCluster { theirs, founders }));
            }
            Err(reject) => return Ok(Err(reject)),
            Ok(()) => {}
        }
        let member = self.peers.whereabouts(hello.from);
        if let Some(member) = &member
            && let Some(at) = self.peers.dial().twin(member, &hello, None).await
        {
            if reader.next().now_or_never().is_some() {
                // The sender has exited during the probe, so the other process is its successor and not a copy.
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            twin::noticed(hello.from, &address.to_string(), &at);
            return Ok(Err(Reject::Twin { at: at.to_string() }));
        }
        let judged = match self.local().judge(&hello) {
            Ok(()) => Ok(hello),
            Err(Reject::RolledBack { seen }) => again(reader, seen).await?,
            Err(reject) => Err(reject),
        };
        if let (Ok(hello), Some(member)) = (&judged, &member) {
            member.greeted(hello.process);
        }
        Ok(judged)
    }
}

/// Asks for a new hello from a peer that seems to have lost acknowledged entries. The peer may have stored them
/// after it sent its first hello, so only a fresh one proves a loss.
pub async fn again(reader: &mut FrameReader<Connection>, seen: u64) -> io::Result<Result<Hello, Reject>> {
    let mut out = Vec::new();
    put_frame(&mut out, Kind::Again, 0, |_| {}).expect("an empty body fits in a frame");
    let stream = reader.get_mut();
    stream.write_all(&out).await?;
    stream.flush().await?;
    let frame = reader.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(match Opening::read(&frame)? {
        Opening::Hello(hello) if hello.last_log >= seen => Ok(hello),
        Opening::Hello(_) => Err(Reject::RolledBack { seen }),
        Opening::Rejected(reject) | Opening::Reject(reject) => Err(reject),
    })
}
