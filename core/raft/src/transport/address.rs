//! Resolves one peer address through DNS, and caches the result.
//!
//! An unresponsive DNS server delays only one dial, not every dial: a lookup continues after its caller has given up,
//! and the next caller gets its result. During a lookup, the cached result is used. That result may be outdated, which
//! is safe because the peer has to identify itself in the handshake.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::dial::HEAD_START;

/// How long a dial waits for a name that has never resolved. A lookup that takes longer is joined by another one,
/// because the DNS server may have recovered and the resolver retries only after seconds.
const DNS_TIMEOUT: Duration = Duration::from_millis(1500);
const MAX_DNS_LOOKUPS: u8 = 4;
/// How long DNS caches may lag behind a member that has moved.
const DNS_CACHE_TIME: Duration = Duration::from_mins(5);

/// A member's `host:port`, with the cached result of resolving it.
pub struct PeerAddress {
    pub address: Arc<str>,
    name: watch::Sender<DnsState>,
}

#[derive(Default)]
struct DnsState {
    /// The result of the last successful lookup. Empty if the name has never resolved.
    resolved: Vec<SocketAddr>,
    /// The address that worked last, and when it first did.
    last_working: Option<(SocketAddr, Instant)>,
    /// The number of lookups in progress. `began` is the start of the latest one.
    running: u8,
    began: Option<Instant>,
    /// Why the name currently fails to resolve.
    error: Option<String>,
}

impl PeerAddress {
    pub fn new(address: &str) -> Arc<Self> {
        Arc::new(Self { address: address.into(), name: watch::Sender::default() })
    }

    /// Returns where the member would be if its host name resolved to `ip`. `None` if it already does, or if this
    /// address has no host name.
    pub fn hinted(&self, ip: IpAddr) -> Option<SocketAddr> {
        let address = SocketAddr::new(ip, self.address.rsplit_once(':')?.1.parse().ok()?);
        (self.is_name() && !self.name.borrow().resolved.contains(&address)).then_some(address)
    }

    pub fn is_name(&self) -> bool {
        self.address.parse::<SocketAddr>().is_err()
    }

    /// Returns whether the host name has led elsewhere than to the member for longer than a DNS cache explains. It looks
    /// the name up again while the two differ.
    pub fn is_outdated(self: &Arc<Self>) -> bool {
        let working = self.name.borrow().last_working;
        let Some((_, since)) = working.filter(|(address, _)| self.hinted(address.ip()).is_some()) else {
            return false;
        };
        self.start_lookup();
        since.elapsed() > DNS_CACHE_TIME
    }

    /// Returns the socket addresses to try, starting with the one that worked last.
    pub async fn resolve(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = self.address.parse() {
            return Ok(vec![address]);
        }
        let mut response = self.name.subscribe();
        self.start_lookup();
        let max_wait = if response.borrow().resolved.is_empty() { DNS_TIMEOUT } else { HEAD_START };
        let _ = timeout(max_wait, response.changed()).await;
        let name = response.borrow();
        if name.resolved.is_empty() {
            let silent = || "the DNS server has not responded yet".to_owned();
            return Err(io::Error::other(name.error.clone().unwrap_or_else(silent)));
        }
        let mut found = name.resolved.clone();
        found.sort_by_key(|address| name.last_working.is_none_or(|(working, _)| working != *address));
        Ok(found)
    }

    pub fn mark_working(&self, address: SocketAddr) {
        self.name.send_if_modified(|name| {
            name.last_working.take_if(|(known, _)| *known != address);
            name.last_working.get_or_insert_with(|| (address, Instant::now()));
            false
        });
    }

    /// Starts a lookup if one is needed. It runs on its own thread, so that the runtime's shutdown does not wait for
    /// it.
    fn start_lookup(self: &Arc<Self>) {
        let mut wanted = false;
        self.name.send_if_modified(|name| {
            let late = name.began.is_none_or(|began| began.elapsed() >= DNS_TIMEOUT);
            wanted = name.running == 0 || (late && name.running < MAX_DNS_LOOKUPS);
            if wanted {
                name.running += 1;
                name.began = Some(Instant::now());
            }
            false
        });
        if !wanted {
            return;
        }

        let peer_address = self.clone();
        let look_up = move || {
            let began = Instant::now();
            let found = peer_address.address.to_socket_addrs().map(Vec::from_iter);
            peer_address.finish_lookup(found, began.elapsed());
        };
        if let Err(error) = std::thread::Builder::new().name("look-up".into()).spawn(look_up) {
            self.finish_lookup(Err(error), Duration::ZERO);
        }
    }

    fn finish_lookup(&self, found: io::Result<Vec<SocketAddr>>, took: Duration) {
        let trouble = match &found {
            Err(error) => Some(error.to_string()),
            Ok(_) if took >= DNS_TIMEOUT => Some("a DNS server is slow or does not respond".to_owned()),
            Ok(_) => None,
        };
        let mut news = false;
        self.name.send_modify(|name| {
            name.running -= 1;
            if let Ok(found) = found {
                name.resolved = found;
            }
            news = trouble.is_some() && name.error != trouble;
            name.error.clone_from(&trouble);
        });
        if let Some(reason) = trouble.filter(|_| news) {
            tracing::warn!(address = %self.address, reason, "the DNS lookup of a member's address failed or was slow");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_name_is_outdated_if_dns_never_follows_the_member() {
        let name = PeerAddress::new("name.invalid:1");
        let moved = "127.0.0.2:1".parse().unwrap();
        name.name.send_modify(|name| name.running = MAX_DNS_LOOKUPS);
        name.mark_working(moved);
        assert!(!name.is_outdated());
        tokio::time::advance(2 * DNS_CACHE_TIME).await;
        name.mark_working(moved);
        assert!(name.is_outdated());
        name.finish_lookup(Ok(vec![moved]), Duration::ZERO);
        assert!(!name.is_outdated());
    }

    #[tokio::test]
    async fn cached_addresses_are_used_while_dns_is_unresponsive() {
        let peer_address = PeerAddress::new("name.invalid:1");
        peer_address.name.send_modify(|name| {
            name.running = MAX_DNS_LOOKUPS;
            name.began = None;
        });
        assert!(peer_address.resolve().await.unwrap_err().to_string().contains("not responded yet"));
        // The result arrives after its caller has given up.
        let one = "127.0.0.1:1".parse().unwrap();
        let two = "127.0.0.2:1".parse().unwrap();
        peer_address.finish_lookup(Ok(vec![one, two]), Duration::from_secs(5));
        peer_address.name.send_modify(|name| name.running = MAX_DNS_LOOKUPS);
        assert_eq!(peer_address.resolve().await.unwrap(), [one, two]);
        peer_address.mark_working(two);
        assert_eq!(peer_address.resolve().await.unwrap(), [two, one]);
    }
}
