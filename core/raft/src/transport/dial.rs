//! Dials a member at its known addresses, and runs the client side of the handshake.
//!
//! All addresses are tried concurrently, each with a short head start over the next. The first on which the expected
//! member completes the handshake wins. Each step has its own timeout, so that a slow step does not shorten the next.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use futures::{FutureExt, TryFutureExt};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::address::PeerAddress;
use super::handshake::duplicate_process;
use super::handshake::hello::{ConnectionClass, FirstFrame, Hello};
use super::handshake::inbound::request_fresh_hello;
use super::handshake::reject::{FALLBACK, RejectReason};
use super::peer_addresses::PeerAddresses;
use super::presence::Endpoints;
use super::service::LocalNode;
use super::tls::keyring::Keyring;
use super::tls::negotiation::{Connector, FallbackReason};
use super::wire::{FrameKind, FrameReader};
use crate::runtime::{Connection, Socket};
use crate::types::NodeId;

/// The timeout of each step: TCP, TLS, the hello exchange, and its follow-up. A path that has just recovered is retried
/// within this time.
const STEP_TIMEOUT: Duration = Duration::from_millis(1500);
/// The delay between starting to dial one address and the next.
pub const HEAD_START: Duration = Duration::from_millis(200);

/// One hello, and one more if the peer asks for it.
const MAX_HELLOS: usize = 2;

#[derive(Debug)]
pub enum DialError {
    Io(io::Error),
    /// The peer rejected this node for this reason.
    Refused(RejectReason),
    /// This node rejected the peer for this reason.
    Rejected(RejectReason),
}

impl From<io::Error> for DialError {
    fn from(e: io::Error) -> Self {
        Self::Io(e)
    }
}

/// A connection that has completed the handshake, with the peer's address and process ID.
pub struct PeerConnection {
    pub reader: FrameReader<Connection>,
    pub address: Arc<PeerAddress>,
    pub process: u64,
    pub ends: Endpoints,
}

/// Opens connections to peers, with this node's identity and credentials.
pub struct PeerDialer {
    pub local: Arc<dyn LocalNode>,
    pub keyring: Keyring,
}

impl PeerDialer {
    pub async fn dial(
        &self,
        member: &PeerAddresses,
        class: ConnectionClass,
    ) -> Result<PeerConnection, DialError> {
        let places = member.candidates();
        let attempts = places.iter().map(|peer_address| self.dial_address(peer_address, member, class));
        first_success(attempts).await.map_err(|failures| self.report_failures(member.id, failures))
    }

    /// Called when all addresses have failed, because only then does a rejection count. Reports the rejections to the
    /// node, and returns an IO error in preference to a rejection, because it may be transient.
    fn report_failures(&self, to: NodeId, failures: Vec<DialError>) -> DialError {
        for failure in &failures {
            if let DialError::Refused(reject) = failure {
                self.local.on_rejected(to, reject);
            }
        }
        let passing = |failure: &DialError| !matches!(failure, DialError::Io(_));
        let nowhere =
            || io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address").into();
        failures.into_iter().min_by_key(passing).unwrap_or_else(nowhere)
    }

    async fn dial_address(
        &self,
        peer_address: &Arc<PeerAddress>,
        member: &PeerAddresses,
        class: ConnectionClass,
    ) -> Result<PeerConnection, Vec<DialError>> {
        let greet = |address| async move {
            let (mut reader, ends) = self.connect(peer_address, address).await?;
            let theirs = self.handshake(&mut reader, peer_address, member, class).await?;
            peer_address.mark_working(address);
            member.mark_reached(peer_address, address.ip());
            Ok(PeerConnection { reader, ends, address: peer_address.clone(), process: theirs.process })
        };
        try_sockets(peer_address, member, greet).await
    }

    /// Connects with the first authentication method that the peer supports. Falls back to plain TCP only if that is
    /// allowed and the peer has no TLS.
    pub async fn connect(
        &self,
        peer_address: &PeerAddress,
        address: SocketAddr,
    ) -> Result<(FrameReader<Connection>, Endpoints), DialError> {
        let credentials = self.keyring.current();
        let mut failure = None;
        for connector in &credentials.connectors {
            let error = match self.connect_by(connector, peer_address, address).await {
                Err(DialError::Io(error)) => error,
                ended => return ended,
            };
            match connector.fallback_reason(&error) {
                Some(FallbackReason::MethodUnsupported(words)) => failure = Some(io::Error::other(words)),
                Some(FallbackReason::NoTls) if credentials.allows_plain => break,
                _ => return Err(error.into()),
            }
        }

        match failure {
            Some(error) => Err(error.into()),
            None if credentials.allows_plain => {
                self.connect_by(&Connector::Plain, peer_address, address).await
            }
            None => Err(io::Error::other("this node has no credentials for dialing peers").into()),
        }
    }

    async fn connect_by(
        &self,
        connector: &Connector,
        peer_address: &PeerAddress,
        address: SocketAddr,
    ) -> Result<(FrameReader<Connection>, Endpoints), DialError> {
        let socket = self.with_step_timeout(async { Ok(Socket::connect(address).await?) }).await?;
        let ends = Endpoints { local_port: socket.local_port()?, remote: address };
        let secured = socket.secure(|tcp| async {
            Ok(self.keyring.watch(connector.connect(&peer_address.address, tcp).await?))
        });
        let stream = self.with_step_timeout(async { Ok(secured.await?) }).await?;
        Ok((FrameReader::new(stream), ends))
    }

    /// Exchanges hellos and validates the peer.
    async fn handshake(
        &self,
        reader: &mut FrameReader<Connection>,
        peer_address: &Arc<PeerAddress>,
        member: &PeerAddresses,
        class: ConnectionClass,
    ) -> Result<Hello, DialError> {
        let hello = || Hello::new(self.local.local_info(), member.id, class);
        let theirs = self.with_step_timeout(self.exchange_hellos(reader, hello)).await?;
        if theirs.from != member.id {
            return Err(DialError::Rejected(RejectReason::WrongNode { theirs: theirs.from }));
        }

        let twin = self.find_duplicate_process(member, &theirs, Some(peer_address)).await;
        self.with_step_timeout(async {
            let verdict = match twin {
                Some(at) => {
                    duplicate_process::log_duplicate(member.id, &peer_address.address, &at);
                    Err(RejectReason::DuplicateProcess { at: at.to_string() })
                }
                None => {
                    theirs.check(&self.local.local_info()).and_then(|()| self.local.validate_peer(&theirs))
                }
            };

            let verdict = match verdict {
                Err(RejectReason::RolledBack { seen }) => {
                    request_fresh_hello(reader, seen).await?.map(|_| ())
                }
                verdict => verdict,
            };
            match verdict {
                Ok(()) => Ok(()),
                Err(reject) => reject_and_close(reader.get_mut(), reject).await,
            }
        })
        .await?;

        member.set_process(theirs.process);
        reader.allow_large_frames();
        Ok(theirs)
    }

    /// Sends this node's hello, again if the peer asks for it, and returns the peer's.
    pub async fn exchange_hellos(
        &self,
        reader: &mut FrameReader<Connection>,
        hello: impl Fn() -> Hello,
    ) -> Result<Hello, DialError> {
        for _ in 0..MAX_HELLOS {
            let mut out = Vec::new();
            hello().put(&mut out);
            let stream = reader.get_mut();
            stream.write_all(&out).await?;
            stream.flush().await?;

            let closed = || {
                io::Error::new(
                    io::ErrorKind::ConnectionAborted,
                    "the peer closed the connection during the handshake",
                )
            };
            let mut frame = reader.next().await?.ok_or_else(closed)?;
            if frame.kind == FrameKind::Reject && frame.id == FALLBACK {
                frame = reader.next().await?.ok_or_else(closed)?;
            }
            if frame.kind == FrameKind::RepeatHello {
                continue;
            }

            return match FirstFrame::read(&frame)? {
                FirstFrame::Hello(theirs) => Ok(theirs),
                FirstFrame::Rejected(reject) => Err(DialError::Refused(reject)),
                FirstFrame::Reject(reject) => reject_and_close(reader.get_mut(), reject).await,
            };
        }

        Err(io::Error::new(io::ErrorKind::InvalidData, "the peer asked too often to repeat the handshake")
            .into())
    }

    async fn with_step_timeout<T>(
        &self,
        step: impl Future<Output = Result<T, DialError>>,
    ) -> Result<T, DialError> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out");
        // The longest step is a hello exchange during which the peer runs the check in `duplicate_process`.
        timeout(self.local.timing().with_round_trips(STEP_TIMEOUT, 4), step).await.map_err(late)?
    }
}

/// Runs `attempt` on what `peer_address` resolves to, and on the member's hints, until one succeeds.
pub async fn try_sockets<T, F: Future<Output = Result<T, DialError>>>(
    peer_address: &Arc<PeerAddress>,
    member: &PeerAddresses,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Vec<DialError>> {
    let resolved = async {
        let addresses = peer_address.resolve().await.map_err(|e| vec![e.into()])?;
        first_success(addresses.into_iter().map(|address| attempt(address).map_err(|e| vec![e]))).await
    };
    let hinted = async {
        let addresses: Vec<_> = member.hints().into_iter().filter_map(|ip| peer_address.hinted(ip)).collect();
        // Any node may listen at a hint, so its rejection must not stop this node or be reported as the member's.
        first_success(addresses.into_iter().map(|address| attempt(address).map_err(|_| Vec::new()))).await
    };
    first_success([resolved.left_future(), hinted.right_future()].into_iter()).await
}

/// Returns the first attempt that succeeds, or all failures. The next attempt starts when one fails or when the head
/// start of the previous one is over.
async fn first_success<T>(
    mut attempts: impl ExactSizeIterator<Item = impl Future<Output = Result<T, Vec<DialError>>>>,
) -> Result<T, Vec<DialError>> {
    let mut trying = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        trying.extend(attempts.next());
        tokio::select! {
            biased;
            end = trying.next() => match end {
                Some(Ok(reached)) => return Ok(reached),
                Some(Err(failed)) => failures.extend(failed),
                None => return Err(failures),
            },
            () = sleep(HEAD_START), if attempts.len() > 0 => {}
        }
    }
}

async fn reject_and_close<T>(stream: &mut Connection, reject: RejectReason) -> Result<T, DialError> {
    let mut out = Vec::new();
    reject.put(&mut out);
    stream.write_all(&out).await?;
    stream.shutdown().await?;
    Err(DialError::Rejected(reject))
}
