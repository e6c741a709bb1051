//! A UDP socket that replies from the address at which it was queried.
//!
//! On a wildcard address, the kernel would choose the source of a reply by its route. Clients discard such a reply if
//! they queried another address of the machine, such as a virtual IP.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

pub struct ReplySocket {
    socket: UdpSocket,
    bound: IpAddr,
}

/// Where a datagram came from, and the local address at which it arrived.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub client: SocketAddr,
    pub local: IpAddr,
}

impl ReplySocket {
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        match address.ip() {
            ip if !ip.is_unspecified() => {}
            IpAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            IpAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self { socket, bound: address.ip() })
    }

    /// Receives a datagram, and returns its length.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Origin)> {
        if !self.bound.is_unspecified() {
            let (length, client) = self.socket.recv_from(buffer).await?;
            return Ok((length, Origin { client, local: self.bound }));
        }

        let receive = || {
            let mut buffers = [IoSliceMut::new(buffer)];
            let mut control = nix::cmsg_space!(in6_pktinfo);
            let socket = self.socket.as_raw_fd();
            let message =
                recvmsg::<SockaddrStorage>(socket, &mut buffers, Some(&mut control), MsgFlags::empty())?;

            let local = message.cmsgs()?.find_map(|control| match control {
                ControlMessageOwned::Ipv4PacketInfo(it) => {
                    Some(Ipv4Addr::from(it.ipi_addr.s_addr.to_ne_bytes()).into())
                }
                ControlMessageOwned::Ipv6PacketInfo(it) => Some(it.ipi6_addr.s6_addr.into()),
                _ => None,
            });
            let client = message.address.and_then(|it| {
                it.as_sockaddr_in().map(|&v4| v4.into()).or_else(|| it.as_sockaddr_in6().map(|&v6| v6.into()))
            });
            let client = client.ok_or(io::ErrorKind::InvalidData)?;
            Ok((message.bytes, Origin { client, local: local.unwrap_or(self.bound) }))
        };

        self.socket.async_io(Interest::READABLE, receive).await
    }

    pub async fn reply(&self, message: &[u8], origin: Origin) -> io::Result<usize> {
        if !self.bound.is_unspecified() {
            return self.socket.send_to(message, origin.client).await;
        }

        let send = |source| {
            let socket = self.socket.as_raw_fd();
            let client = SockaddrStorage::from(origin.client);
            Ok(sendmsg(socket, &[IoSlice::new(message)], &[source], MsgFlags::empty(), Some(&client))?)
        };
        match origin.local {
            IpAddr::V4(ip) => {
                let address = in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                let source = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: address, ipi_addr: address };
                self.socket
                    .async_io(Interest::WRITABLE, || send(ControlMessage::Ipv4PacketInfo(&source)))
                    .await
            }
            IpAddr::V6(ip) => {
                let source = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: ip.octets() }, ipi6_ifindex: 0 };
                self.socket
                    .async_io(Interest::WRITABLE, || send(ControlMessage::Ipv6PacketInfo(&source)))
                    .await
            }
        }
    }
}
