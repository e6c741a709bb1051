//! Simulates TCP between peers.
//!
//! The bytes of a connection arrive in order, or the connection ends. A lost packet is retransmitted with exponential
//! backoff and delays the packets behind it. Connections can therefore overtake each other, and data sent during a
//! partition can arrive long afterwards. Buffers are unbounded.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use coracle_raft::runtime::{Connection, SimulatedConnections};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::rng::SeededRng;
use crate::trace;

/// Linux's initial retransmission timeout.
const RESEND: Duration = Duration::from_millis(200);
/// The most data in a packet that passes a link with a wrong MTU.
const SMALL_PACKET_BYTES: usize = 1400;

/// A degradation of a network link.
#[derive(Debug, Clone, Copy)]
pub enum Impairment {
    /// This fraction of packets is lost. 1 cuts the link.
    Loss(f64),
    /// Each packet is delayed by up to this many milliseconds.
    Delay(u64),
    /// Each packet is delayed by exactly this many milliseconds.
    Latency(u64),
    /// Connections between the two machines are reset, and new ones in this direction are refused.
    Refusal,
    /// The connections that were or are opened in this direction lose all their packets, in both directions.
    BlockedConnections,
    /// Attempts to connect in this direction get no response.
    NoNewConnections,
    /// Packets that are not small are lost.
    LargePacketLoss,
    /// Each connection carries this many bytes per second. So heartbeats do not wait behind log entries.
    Rate(u64),
}

/// What a packet carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    /// A step of opening a connection.
    Opening,
    Bytes(usize),
}

/// A source and a destination address.
type Route = (IpAddr, IpAddr);

/// An arrival time and a payload: data, empty for end of stream, or a reset.
type Packet = (Instant, Result<Bytes, ErrorKind>);

/// The simulated network. Clones share state.
#[derive(Clone)]
pub struct Network(Arc<Mutex<NetworkState>>);

struct NetworkState {
    rng: SeededRng,
    /// The longest that an unharmed packet takes, in milliseconds.
    latency: u64,
    /// Time that every packet takes in addition.
    distance: Duration,
    /// The active impairments, each with its end time.
    harms: Vec<(Route, Impairment, Instant)>,
    ports: BTreeMap<SocketAddr, UnboundedSender<(Connection, SocketAddr)>>,
    open: Vec<(Route, UnboundedSender<Packet>)>,
    last_arrival: Instant,
}

impl Network {
    pub fn new(rng: SeededRng, latency: u64) -> Self {
        let (distance, harms, ports, open) = Default::default();
        Self(Arc::new(Mutex::new(NetworkState {
            rng,
            latency,
            distance,
            harms,
            ports,
            open,
            last_arrival: Instant::now(),
        })))
    }

    fn wires(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap()
    }

    pub fn impair(&self, way: Route, harm: Impairment, lasts: Duration) {
        let mut wires = self.wires();
        let now = Instant::now();
        wires.harms.retain(|(.., until)| *until > now);
        wires.harms.push((way, harm, now + lasts));
        if matches!(harm, Impairment::Refusal) {
            for (_, end) in wires.open.iter().filter(|(on, _)| [way, (way.1, way.0)].contains(on)) {
                let _ = end.send((now, Err(ErrorKind::ConnectionReset)));
            }
        }
    }

    /// Adds a constant time to every round trip between machines.
    #[cfg(test)]
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.wires().distance = round_trip / 2;
    }

    /// The constant part of every round trip.
    pub fn round_trip(&self) -> Duration {
        2 * self.wires().distance
    }

    /// Resets a machine's connections. Each end notices after its own random delay, and loses data sent from now on.
    pub fn reset(&self, machine: IpAddr) {
        let wires = self.wires();
        for (_, end) in wires.open.iter().filter(|((from, to), _)| [*from, *to].contains(&machine)) {
            let _ = end.send((Instant::now() + wires.rng.millis(0..=300), Err(ErrorKind::ConnectionReset)));
        }
    }

    /// The time by which everything sent so far will have arrived.
    pub fn last_arrival(&self) -> Instant {
        self.wires().last_arrival
    }

    /// Returns the rate limit of a route, and when it ends.
    fn rate(&self, way: Route) -> Option<(u64, Instant)> {
        self.wires().harms.iter().find_map(|(on, harm, until)| match harm {
            Impairment::Rate(rate) if *on == way && Instant::now() < *until => Some((*rate, *until)),
            _ => None,
        })
    }

    /// When a packet arrives that is first sent at `sent`, on a connection that was opened along `dialed`.
    fn arrival(&self, way: Route, dialed: Route, content: Content, mut sent: Instant) -> Instant {
        let NetworkState { rng, latency, distance, harms, last_arrival, .. } = &mut *self.wires();
        let applies = move |on: Route, harm: Impairment| match harm {
            Impairment::BlockedConnections | Impairment::NoNewConnections => on == dialed,
            _ => on == way,
        };
        let harms = |at| {
            harms.iter().filter(move |(on, harm, until)| applies(*on, *harm) && at < *until).map(|it| it.1)
        };

        let is_lost = |harm| match harm {
            Impairment::Loss(part) => rng.chance(part),
            Impairment::BlockedConnections => true,
            Impairment::NoNewConnections => content == Content::Opening,
            Impairment::LargePacketLoss => {
                matches!(content, Content::Bytes(bytes) if bytes > SMALL_PACKET_BYTES)
            }
            Impairment::Delay(_) | Impairment::Latency(_) | Impairment::Refusal | Impairment::Rate(_) => {
                false
            }
        };

        let mut resend = RESEND;
        while harms(sent).any(is_lost) {
            sent += resend;
            resend *= 2;
        }

        let delay: u64 =
            harms(sent).map(|harm| if let Impairment::Delay(most) = harm { most } else { 0 }).sum();
        let fixed =
            harms(sent).map(|harm| if let Impairment::Latency(millis) = harm { millis } else { 0 }).max();
        let arrival =
            sent + *distance + Duration::from_millis(fixed.unwrap_or(0)) + rng.millis(0..=*latency + delay);

        *last_arrival = arrival.max(*last_arrival);
        arrival
    }

    pub(super) fn listen(&self, address: SocketAddr) -> io::Result<SimulatedConnections> {
        let mut wires = self.wires();
        if wires.ports.get(&address).is_some_and(|port| !port.is_closed()) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let (port, arrivals) = unbounded_channel();
        wires.ports.insert(address, port);
        Ok(arrivals)
    }

    pub(super) async fn connect(self, from: IpAddr, to: SocketAddr) -> io::Result<Connection> {
        let there = (from, to.ip());
        let back = (to.ip(), from);
        for way in [there, back] {
            sleep_until(self.arrival(way, there, Content::Opening, Instant::now())).await;
        }
        let refuses = |(on, harm, until): &(Route, Impairment, Instant)| {
            *on == there && matches!(harm, Impairment::Refusal) && Instant::now() < *until
        };
        if self.wires().harms.iter().any(refuses) {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let port = self.wires().ports.get(&to).cloned().ok_or(ErrorKind::ConnectionRefused)?;
        let (to_them, theirs) = unbounded_channel();
        let (to_us, ours) = unbounded_channel();
        let accepted = (self.end(back, there, to_us, theirs), SocketAddr::new(from, 0));
        port.send(accepted).map_err(|_| ErrorKind::ConnectionRefused)?;
        Ok(self.end(there, there, to_them, ours))
    }

    fn end(
        &self,
        way: Route,
        dialed: Route,
        out: UnboundedSender<Packet>,
        inbox: UnboundedReceiver<Packet>,
    ) -> Connection {
        let mut wires = self.wires();
        wires.open.retain(|(_, end)| !end.is_closed());
        wires.open.push((way, out.clone()));
        let arrived = Box::pin(sleep_until(Instant::now()));
        Box::new(ConnectionEnd {
            network: self.clone(),
            way,
            dialed,
            busy_until: Instant::now(),
            out,
            inbox,
            next: None,
            arrived,
        })
    }
}

/// One end of a connection.
struct ConnectionEnd {
    network: Network,
    way: Route,
    dialed: Route,
    /// When a rate limit has let the data pass that was sent so far.
    busy_until: Instant,
    out: UnboundedSender<Packet>,
    inbox: UnboundedReceiver<Packet>,
    /// What is read next, once it has `arrived`. The end and a reset stay here.
    next: Option<Result<Bytes, ErrorKind>>,
    arrived: Pin<Box<Sleep>>,
}

impl ConnectionEnd {
    fn send(&mut self, bytes: &[u8]) {
        trace::digest(bytes);
        match self.network.rate(self.way).filter(|_| !bytes.is_empty()) {
            None => self.send_packet(bytes, Instant::now()),
            Some((rate, until)) => {
                for packet in bytes.chunks(SMALL_PACKET_BYTES) {
                    let takes = Duration::from_micros(packet.len() as u64 * 1_000_000 / rate);
                    self.busy_until = until.min(self.busy_until.max(Instant::now()) + takes);
                    self.send_packet(packet, self.busy_until);
                }
            }
        }
    }

    fn send_packet(&self, bytes: &[u8], at: Instant) {
        let arrival = self.network.arrival(self.way, self.dialed, Content::Bytes(bytes.len()), at);
        let _ = self.out.send((arrival, Ok(Bytes::copy_from_slice(bytes))));
    }
}

impl Drop for ConnectionEnd {
    fn drop(&mut self) {
        self.send(&[]);
    }
}

impl AsyncRead for ConnectionEnd {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.next.is_none() {
            let (at, next) = ready!(self.inbox.poll_recv(context)).expect("the network keeps a sender");
            self.arrived.as_mut().reset(at);
            self.next = Some(next);
        }
        ready!(self.arrived.as_mut().poll(context));
        let mut bytes = self.next.clone().expect("set above")?;
        if !bytes.is_empty() {
            into.put_slice(&bytes.split_to(bytes.len().min(into.remaining())));
            self.next = (!bytes.is_empty()).then_some(Ok(bytes));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ConnectionEnd {
    /// Now and then takes only a part, so that frames arrive in pieces.
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let taken = self.network.wires().rng.draw(1..=32 * bytes.len()).min(bytes.len());
        self.send(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(&[]);
        Poll::Ready(Ok(()))
    }
}
