//! Dials a member at its known addresses, and runs the client side of the handshake.
//!
//! All addresses are tried concurrently, each with a short head start over the next. The first on which the expected
//! member completes the handshake wins. Each step has its own timeout, so that a slow step does not shorten the next.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::address::Address;
use super::handshake::{Connector, Declined};
use super::hello::{Class, Hello, Opening};
use super::keyring::Keyring;
use super::reject::{FALLBACK, Reject};
use super::service::Local;
use super::twin;
use super::welcome::again;
use super::whereabouts::Whereabouts;
use super::wire::{FrameReader, Kind};
use crate::types::NodeId;
use crate::world::{Connection, Socket};

/// The timeout of each step: TCP, TLS, the hello exchange, and its follow-up. A path that has just recovered is retried
/// within this time.
const STEP: Duration = Duration::from_millis(1500);
/// The delay between starting to dial one address and the next.
pub const HEAD_START: Duration = Duration::from_millis(200);

/// One hello, and one more if the peer asks for it.
const GREETINGS_MAX: usize = 2;

#[derive(Debug)]
pub enum DialError {
    Io(io::Error),
    /// The peer rejected this node for this reason.
    Refused(Reject),
    /// This node rejected the peer for this reason.
    Rejected(Reject),
}

impl From<io::Error> for DialError {
    fn from(e: io::Error) -> Self {
        Self::Io(e)
    }
}

/// A connection that has completed the handshake, with the peer's address and process ID.
pub struct Reached {
    pub reader: FrameReader<Connection>,
    pub place: Arc<Address>,
    pub process: u64,
}

/// Opens connections to peers, with this node's identity and credentials.
pub struct Dial {
    pub local: Arc<dyn Local>,
    pub keyring: Keyring,
}

impl Dial {
    pub async fn dial(&self, member: &Whereabouts, class: Class) -> Result<Reached, DialError> {
        let places = member.places();
        match first(places.iter().map(|place| self.reach(place, member, class))).await {
            Ok(reached) => {
                member.reached(&reached.place);
                Ok(reached)
            }
            Err(failures) => Err(self.conclude(member.id, failures)),
        }
    }

    /// Called when all addresses have failed, because only then does a rejection count. Reports the rejections to the
    /// node, and returns an IO error in preference to a rejection, because it may be transient.
    fn conclude(&self, to: NodeId, failures: Vec<DialError>) -> DialError {
        for failure in &failures {
            if let DialError::Refused(reject) = failure {
                self.local.refused(to, reject);
            }
        }
        let passing = |failure: &DialError| !matches!(failure, DialError::Io(_));
        let nowhere =
            || io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address").into();
        failures.into_iter().min_by_key(passing).unwrap_or_else(nowhere)
    }

    async fn reach(
        &self,
        place: &Arc<Address>,
        member: &Whereabouts,
        class: Class,
    ) -> Result<Reached, Vec<DialError>> {
        let addresses = place.look_up().await.map_err(|e| vec![e.into()])?;
        let ways = addresses.into_iter().map(|address| async move {
            let greeted = async {
                let mut reader = self.connect(place, address).await?;
                let theirs = self.greet(&mut reader, place, member, class).await?;
                place.worked(address);
                Ok(Reached { reader, place: place.clone(), process: theirs.process })
            };
            greeted.await.map_err(|e| vec![e])
        });
        first(ways).await
    }

    /// Connects with the first authentication method that the peer supports. Falls back to plain TCP only if that is
    /// allowed and the peer has no TLS.
    pub async fn connect(
        &self,
        place: &Address,
        address: SocketAddr,
    ) -> Result<FrameReader<Connection>, DialError> {
        let credentials = self.keyring.now();
        let mut failure = None;
        for connector in &credentials.connectors {
            let error = match self.connect_by(connector, place, address).await {
                Err(DialError::Io(error)) => error,
                ended => return ended,
            };
            match connector.declined(&error) {
                Some(Declined::ThisWay(words)) => failure = Some(io::Error::other(words)),
                Some(Declined::Tls) if credentials.allows_plain => break,
                _ => return Err(error.into()),
            }
        }
        match failure {
            Some(error) => Err(error.into()),
            None if credentials.allows_plain => self.connect_by(&Connector::Plain, place, address).await,
            None => Err(io::Error::other("this node has no credentials for dialing peers").into()),
        }
    }

    async fn connect_by(
        &self,
        connector: &Connector,
        place: &Address,
        address: SocketAddr,
    ) -> Result<FrameReader<Connection>, DialError> {
        let socket = self.within_step(async { Ok(Socket::connect(address).await?) }).await?;
        let secured = socket
            .secure(|tcp| async { Ok(self.keyring.watch(connector.connect(&place.address, tcp).await?)) });
        let stream = self.within_step(async { Ok(secured.await?) }).await?;
        Ok(FrameReader::new(stream))
    }

    /// Exchanges hellos and validates the peer.
    async fn greet(
        &self,
        reader: &mut FrameReader<Connection>,
        place: &Arc<Address>,
        member: &Whereabouts,
        class: Class,
    ) -> Result<Hello, DialError> {
        let hello = || Hello::new(self.local.greeting(), member.id, class);
        let theirs = self.within_step(self.exchange(reader, hello)).await?;
        if theirs.from != member.id {
            return Err(DialError::Rejected(Reject::WrongNode { theirs: theirs.from }));
        }
        let twin = self.twin(member, &theirs, Some(place)).await;
        self.within_step(async {
            let judged = match twin {
                Some(at) => {
                    twin::noticed(member.id, &place.address, &at);
                    Err(Reject::Twin { at: at.to_string() })
                }
                None => theirs.check(&self.local.greeting()).and_then(|()| self.local.judge(&theirs)),
            };
            let judged = match judged {
                Err(Reject::RolledBack { seen }) => again(reader, seen).await?.map(|_| ()),
                judged => judged,
            };
            match judged {
                Ok(()) => Ok(()),
                Err(reject) => hang_up(reader.get_mut(), reject).await,
            }
        })
        .await?;
        member.answered(theirs.process);
        reader.trust();
        Ok(theirs)
    }

    /// Sends this node's hello, again if the peer asks for it, and returns the peer's.
    pub async fn exchange(
        &self,
        reader: &mut FrameReader<Connection>,
        hello: impl Fn() -> Hello,
    ) -> Result<Hello, DialError> {
        for _ in 0..GREETINGS_MAX {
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
            if frame.kind == Kind::Reject && frame.id == FALLBACK {
                frame = reader.next().await?.ok_or_else(closed)?;
            }
            if frame.kind == Kind::Again {
                continue;
            }
            return match Opening::read(&frame)? {
                Opening::Hello(theirs) => Ok(theirs),
                Opening::Rejected(reject) => Err(DialError::Refused(reject)),
                Opening::Reject(reject) => hang_up(reader.get_mut(), reject).await,
            };
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, "the peer asked too often to repeat the handshake")
            .into())
    }

    async fn within_step<T>(&self, step: impl Future<Output = Result<T, DialError>>) -> Result<T, DialError> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out");
        // The longest step is a hello exchange during which the peer runs the check in `duplicate_process`.
        timeout(self.local.timing().with_round_trips(STEP, 4), step).await.map_err(late)?
    }
}

/// Returns the first attempt that succeeds, or all failures. The next attempt starts when one fails or when the head
/// start of the previous one is over.
pub async fn first<T>(
    mut ways: impl ExactSizeIterator<Item = impl Future<Output = Result<T, Vec<DialError>>>>,
) -> Result<T, Vec<DialError>> {
    let (mut trying, mut failures) = (FuturesUnordered::new(), Vec::new());
    loop {
        trying.extend(ways.next());
        tokio::select! {
            biased;
            end = trying.next() => match end {
                Some(Ok(reached)) => return Ok(reached),
                Some(Err(failed)) => failures.extend(failed),
                None => return Err(failures),
            },
            () = sleep(HEAD_START), if ways.len() > 0 => {}
        }
    }
}

async fn hang_up<T>(stream: &mut Connection, reject: Reject) -> Result<T, DialError> {
    let mut out = Vec::new();
    reject.put(&mut out);
    stream.write_all(&out).await?;
    stream.shutdown().await?;
    Err(DialError::Rejected(reject))
}
