//! A DNS resolver whose lookups run independently of the connection attempts that need them.
//!
//! If a name server does not respond, a lookup outlasts the connect timeout. It continues anyway, and the next attempt
//! uses its result. While a lookup is running, the previous addresses are used.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long to wait for a new lookup before using the cached addresses.
const CACHED_LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// Resolves and caches all host names that a client has used.
#[derive(Default)]
pub(crate) struct DnsResolver(Mutex<BTreeMap<String, Arc<watch::Sender<DnsEntry>>>>);

impl DnsResolver {
    /// Returns the position of an address among those of a host name.
    pub(super) fn position(&self, name: &str, address: IpAddr) -> Option<usize> {
        self.names().get(name)?.borrow().addresses.iter().position(|known| known.ip() == address)
    }

    /// Returns the greatest number of addresses that a host name has, or 1.
    pub(super) fn most_addresses(&self) -> usize {
        self.names().values().map(|host| host.borrow().addresses.len()).fold(1, usize::max)
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, Arc<watch::Sender<DnsEntry>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct DnsEntry {
    running: bool,
    /// The addresses from the last successful lookup.
    addresses: Vec<SocketAddr>,
    failure: Option<String>,
}

/// Resolves names for one pool, whose connections try the addresses in turn, beginning with the one at `first`.
pub(super) struct RotatedResolver {
    pub(super) names: Arc<DnsResolver>,
    pub(super) first: Arc<AtomicUsize>,
}

impl Resolve for RotatedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host = self.names.names().entry(name.as_str().to_owned()).or_default().clone();
        let first = self.first.load(Relaxed);
        Box::pin(async move {
            let mut addresses: Vec<_> = lookup(name.as_str(), &host).await?.collect();
            let skipped = first % addresses.len().max(1);
            addresses.rotate_left(skipped);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

async fn lookup(name: &str, host: &Arc<watch::Sender<DnsEntry>>) -> io::Result<Addrs> {
    let mut response = host.subscribe();
    start_lookup(name.to_owned(), host);
    let known = !response.borrow().addresses.is_empty();
    let answered = response.changed();
    if known {
        let _ = timeout(CACHED_LOOKUP_TIMEOUT, answered).await;
    } else {
        let _ = answered.await;
    }
    let host = response.borrow();
    match &host.failure {
        Some(failure) if host.addresses.is_empty() => Err(io::Error::other(failure.clone())),
        _ => Ok(Box::new(host.addresses.clone().into_iter())),
    }
}

/// Starts a lookup unless one is running. It uses its own thread, so that runtime shutdown does not wait for it.
fn start_lookup(name: String, host: &Arc<watch::Sender<DnsEntry>>) {
    let mut began = false;
    host.send_if_modified(|host| {
        began = !std::mem::replace(&mut host.running, true);
        false
    });
    if !began {
        return;
    }

    let answered = {
        let host = host.clone();
        move |response: io::Result<Vec<SocketAddr>>| {
            host.send_modify(|host| {
                host.running = false;
                host.failure = response.as_ref().err().map(ToString::to_string);
                if let Ok(mut found) = response {
                    // Name servers shuffle their records, but a position must keep its meaning.
                    found.sort_by_key(|new| {
                        host.addresses.iter().position(|old| old == new).unwrap_or(usize::MAX)
                    });
                    host.addresses = found;
                }
            });
        }
    };

    let failed = answered.clone();
    let look_up = move || answered((name.as_str(), 0).to_socket_addrs().map(Vec::from_iter));
    if let Err(error) = std::thread::Builder::new().name("look-up".into()).spawn(look_up) {
        failed(Err(error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lookup_is_shared_and_its_result_cached() {
        let host = Arc::<watch::Sender<DnsEntry>>::default();
        // An abandoned attempt started this lookup, and the name server has not responded.
        host.send_modify(|host| host.running = true);
        let address = "127.0.0.1:0".parse().unwrap();
        let response = async { host.send_modify(|host| host.addresses = vec![address]) };
        let (found, ()) = tokio::join!(lookup("name.invalid", &host), response);
        assert_eq!(found.unwrap().collect::<Vec<_>>(), [address]);
        // The next lookup never finishes.
        let found = lookup("name.invalid", &host).await.unwrap();
        assert_eq!(found.collect::<Vec<_>>(), [address]);
    }
}
