//! Derives a node's listen and advertised addresses where the settings do not give them.
//!
//! A machine has many addresses. The node uses the one from which the operating system routes to the other members.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use coracle_raft::storage::identity::NodeIdentity;
use tokio::net::UdpSocket;

use crate::config::Config;

/// Timeout of one DNS lookup, so that an unresponsive name server does not delay the next name for long.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Sets the listen addresses that were not configured to `own`. If `own` is a loopback address, the defaults stay.
pub fn default_listen_addresses(config: &mut Config, own: IpAddr) {
    if own.is_loopback() {
        return;
    }
    if !config.is_given("listen") {
        config.listen.set_ip(own);
    }
    if !config.is_given("peer_listen") {
        config.peer_listen.set_ip(own);
    }
}

/// Advice to append to the error of a failed `bind`. Empty if there is none.
#[must_use]
pub fn bind_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            ": another process is using this address. A second node on the same machine needs its own --listen, --peer-listen and --data"
        }
        io::ErrorKind::AddrNotAvailable => ": this machine does not have that address, see --listen",
        _ => "",
    }
}

/// The peer addresses (`host:port`) recorded in a data directory. This node's is last, because it may have moved.
#[must_use]
pub fn recorded_peers(identity: &NodeIdentity) -> Vec<String> {
    let (own, others): (Vec<_>, Vec<_>) = identity.members.iter().partition(|(id, _)| *id == identity.node);
    others.into_iter().chain(own).map(|(_, member)| member.peer.clone()).collect()
}

/// The local address from which this machine reaches the first of `others` (`host:port`) that resolves and has a route.
///
/// # Errors
/// None of them resolves to an address with a route.
pub async fn local_address_towards(others: &[String]) -> io::Result<IpAddr> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "no address is known");
    for other in others {
        match resolve(other).await {
            Ok(found) => {
                for address in found {
                    match local_address_for(address).await {
                        Ok(own) => return Ok(own),
                        Err(error) => failure = error,
                    }
                }
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Resolves `host:port` to all of its addresses.
///
/// # Errors
/// The name cannot be resolved within five seconds.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out");
    Ok(tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host(address)).await.map_err(late)??.collect())
}

/// The local address of the route to `other`. No packet is sent.
async fn local_address_for(other: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(other).await?;
    Ok(socket.local_addr()?.ip())
}

/// Whether an address belongs to another machine.
pub async fn is_remote(address: SocketAddr) -> bool {
    !address.ip().is_loopback() && local_address_for(address).await.is_ok_and(|own| own != address.ip())
}

/// Whether a connection to `address` would reach the local socket `listening`.
pub async fn is_own(address: SocketAddr, listening: SocketAddr) -> bool {
    if address.port() != listening.port() {
        return false;
    }
    let is_local = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
    let ip = address.ip();
    let own = listening.ip();
    ip == own
        || is_local(ip) && (is_local(own) || own.is_unspecified())
        || own.is_unspecified() && local_address_for(address).await.is_ok_and(|way| way == ip)
}

/// The addresses that a node advertises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvertisedAddresses {
    /// `host:port` for the other nodes.
    pub peer: Option<String>,
    /// Base URL for clients.
    pub client: Option<String>,
}

impl AdvertisedAddresses {
    /// Derives the addresses from the settings. `own` replaces a wildcard listen address; without it, that field is
    /// `None`.
    #[must_use]
    pub fn new(config: &Config, own: Option<IpAddr>) -> Self {
        let at = |address: SocketAddr| {
            let ip = if address.ip().is_unspecified() { own } else { Some(address.ip()) };
            ip.map(|ip| SocketAddr::new(ip, address.port()).to_string())
        };
        let listed = || config.initial_cluster.0.iter().find(|f| f.name == config.name).map(|f| &f.peer);
        let named = config.advertise_peer.as_ref().or_else(listed);

        // A host name that is configured for peers is also advertised to clients.
        let host =
            named.and_then(|peer| peer.rsplit_once(':')).filter(|_| config.listen.ip().is_unspecified());
        let client = match host {
            Some((host, _)) => Some(format!("{host}:{}", config.listen.port())),
            None => at(config.listen),
        };

        let scheme = if config.tls_cert.is_some() { "https" } else { "http" };
        Self {
            peer: named.cloned().or_else(|| at(config.peer_listen)),
            client: config
                .advertise_url
                .clone()
                .or_else(|| client.map(|address| format!("{scheme}://{address}"))),
        }
    }

    /// Whether either address is still unknown.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        self.peer.is_none() || self.client.is_none()
    }
}

#[cfg(test)]
mod tests;
