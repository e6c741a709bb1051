//! Queries Linux for the state of a TCP connection through netlink, as `ss` does. See `sock_diag(7)`.
//!
//! `getsockopt(TCP_INFO)` returns the same data, but neither socket2 nor rustix exposes it.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::TcpStream;

use super::RemoteTcpState;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const INET_DIAG_INFO: u16 = 2;
/// Sizes of `nlmsghdr`, of `nlmsghdr` plus `inet_diag_req_v2`, and of `inet_diag_msg`.
const HEADER: usize = 16;
const REQUEST: u32 = 72;
const MESSAGE: usize = 72;
/// A value of `idiag_timer`.
const ZERO_WINDOW: u8 = 4;
/// Offsets in `tcp_info`.
const LAST_DATA_RECV: usize = 52;
const LAST_ACK_RECV: usize = 56;

/// Whether the client has closed the connection, even if unread bytes remain.
pub fn is_closed(tcp: &TcpStream) -> bool {
    let mut poll_fds = [PollFd::new(tcp, PollFlags::RDHUP)];
    poll(&mut poll_fds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// Sets the longest outage that a probed connection survives (`TCP_USER_TIMEOUT`). It overrides the probe count; see
/// tcp(7).
pub fn set_user_timeout(socket: &Socket, outage: Option<Duration>) -> io::Result<()> {
    socket.set_tcp_user_timeout(outage)
}

/// Returns the state of the connection's remote end.
///
/// # Errors
/// Fails if the connection has ended, or if this process may not use netlink.
pub fn other_end(tcp: &TcpStream) -> io::Result<RemoteTcpState> {
    static NETLINK: Mutex<Option<Socket>> = Mutex::new(None);
    let request = request(tcp.local_addr()?, tcp.peer_addr()?, SockRef::from(tcp).cookie()?);
    let mut kept = NETLINK.lock().unwrap_or_else(PoisonError::into_inner);
    let open = || {
        Socket::new(
            Domain::from(AF_NETLINK),
            Type::DGRAM.nonblocking(),
            Some(Protocol::from(NETLINK_SOCK_DIAG)),
        )
    };
    let mut netlink = kept.take().map_or_else(open, Ok)?;
    // The reply is already queued when `send` returns.
    netlink.send(&request)?;
    let mut answer = [0; 1024];
    let length = netlink.read(&mut answer)?;
    *kept = Some(netlink);
    parse(&answer[..length]).ok_or_else(|| io::Error::other("sock_diag did not find the connection"))
}

fn request(local: SocketAddr, peer: SocketAddr, cookie: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(REQUEST as usize);
    out.extend(REQUEST.to_ne_bytes());
    out.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    out.extend(NLM_F_REQUEST.to_ne_bytes());
    // No sequence number, no port id.
    out.extend([0; 8]);

    let (family, interface) = match peer {
        SocketAddr::V4(_) => (AF_INET, 0),
        SocketAddr::V6(peer) => (AF_INET6, peer.scope_id()),
    };
    out.extend([family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0]);
    // In any state.
    out.extend([0xff; 4]);

    out.extend(local.port().to_be_bytes());
    out.extend(peer.port().to_be_bytes());
    for address in [local.ip(), peer.ip()] {
        match address {
            IpAddr::V4(address) => out.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => out.extend(address.octets()),
        }
    }
    out.extend(interface.to_ne_bytes());
    // Without the cookie, the listening socket would match in place of a connection that has ended.
    #[allow(clippy::cast_possible_truncation, reason = "the two halves")]
    out.extend([cookie as u32, (cookie >> 32) as u32].into_iter().flat_map(u32::to_ne_bytes));
    out
}

fn parse(answer: &[u8]) -> Option<RemoteTcpState> {
    let short = |bytes: &[u8], at: usize| Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?));
    if short(answer, 4)? != SOCK_DIAG_BY_FAMILY {
        return None;
    }
    let [_family, _state, timer, unanswered] = *answer.get(HEADER..)?.first_chunk()?;
    // Each attribute has its length, its type and its value, padded to four bytes.
    let mut attributes = answer.get(HEADER + MESSAGE..)?;
    while short(attributes, 2)? != INET_DIAG_INFO {
        attributes = attributes.get(usize::from(short(attributes, 0)?).max(4).next_multiple_of(4)..)?;
    }
    let millis = |at: usize| Some(u32::from_ne_bytes(*attributes.get(4 + at..)?.first_chunk()?));
    let silence = Duration::from_millis(millis(LAST_DATA_RECV)?.min(millis(LAST_ACK_RECV)?).into());
    Some(RemoteTcpState { silence, is_overdue: unanswered > 0, is_zero_window: timer == ZERO_WINDOW })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connections_of_each_address_family_are_found() {
        for (listen, connect) in
            [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::ffff:127.0.0.1", "127.0.0.1")]
        {
            let Ok(listener) = TcpListener::bind((listen, 0)).await else {
                println!("skipped: this machine has no address {listen}");
                continue;
            };
            let _client = TcpStream::connect((connect, listener.local_addr().unwrap().port())).await.unwrap();
            let (tcp, _) = listener.accept().await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
            let end = other_end(&tcp).unwrap();
            let likely = Duration::from_millis(20)..Duration::from_mins(1);
            assert!(likely.contains(&end.silence), "{listen}: {end:?}");
            assert!(!end.is_overdue, "{listen}: {end:?}");
            assert!(!end.is_zero_window, "{listen}: {end:?}");
        }
    }
}
