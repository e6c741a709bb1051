//! Resolves one peer address through DNS, and caches the result.
//!
//! An unresponsive DNS server delays only one dial, not every dial: a lookup continues after its caller has given up,
//! and the next caller gets its result. During a lookup, the cached result is used. That result may be outdated, which
//! is safe because the peer has to identify itself in the handshake.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::dial::HEAD_START;

/// How long a dial waits for a name that has never resolved. A lookup that takes longer is joined by another one,
/// because the DNS server may have recovered and the resolver retries only after seconds.
const LOOK_UP: Duration = Duration::from_millis(1500);
const LOOK_UPS_MAX: u8 = 4;

/// A member's `host:port`, with the cached result of resolving it.
pub struct Address {
    pub address: Arc<str>,
    name: watch::Sender<Name>,
}

#[derive(Default)]
struct Name {
    /// The result of the last successful lookup. Empty if the name has never resolved.
    found: Vec<SocketAddr>,
    /// The resolved address that worked last.
    worked: Option<SocketAddr>,
    /// The number of lookups in progress. `began` is the start of the latest one.
    running: u8,
    began: Option<Instant>,
    /// Why the name currently fails to resolve.
    trouble: Option<String>,
}

impl Address {
    pub fn new(address: &str) -> Arc<Self> {
        Arc::new(Self { address: address.into(), name: watch::Sender::default() })
    }

    /// Returns the socket addresses to try, starting with the one that worked last.
    pub async fn look_up(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = self.address.parse() {
            return Ok(vec![address]);
        }
        let mut answer = self.name.subscribe();
        self.begin();
        let patience = if answer.borrow().found.is_empty() { LOOK_UP } else { HEAD_START };
        let _ = timeout(patience, answer.changed()).await;
        let name = answer.borrow();
        if name.found.is_empty() {
            let silent = || "the DNS server has not responded yet".to_owned();
            return Err(io::Error::other(name.trouble.clone().unwrap_or_else(silent)));
        }
        let mut found = name.found.clone();
        found.sort_by_key(|address| Some(*address) != name.worked);
        Ok(found)
    }

    pub fn worked(&self, address: SocketAddr) {
        self.name.send_if_modified(|name| {
            name.worked = Some(address);
            false
        });
    }

    /// Starts a lookup if one is needed. It runs on its own thread, so that the runtime's shutdown does not wait for
    /// it.
    fn begin(self: &Arc<Self>) {
        let mut wanted = false;
        self.name.send_if_modified(|name| {
            let late = name.began.is_none_or(|began| began.elapsed() >= LOOK_UP);
            wanted = name.running == 0 || (late && name.running < LOOK_UPS_MAX);
            if wanted {
                name.running += 1;
                name.began = Some(Instant::now());
            }
            false
        });
        if !wanted {
            return;
        }
        let place = self.clone();
        let look_up = move || {
            let began = Instant::now();
            let found = place.address.to_socket_addrs().map(Vec::from_iter);
            place.answered(found, began.elapsed());
        };
        if let Err(error) = std::thread::Builder::new().name("look-up".into()).spawn(look_up) {
            self.answered(Err(error), Duration::ZERO);
        }
    }

    fn answered(&self, found: io::Result<Vec<SocketAddr>>, took: Duration) {
        let trouble = match &found {
            Err(error) => Some(error.to_string()),
            Ok(_) if took >= LOOK_UP => Some("a DNS server is slow or does not respond".to_owned()),
            Ok(_) => None,
        };
        let mut news = false;
        self.name.send_modify(|name| {
            name.running -= 1;
            if let Ok(found) = found {
                name.found = found;
            }
            news = trouble.is_some() && name.trouble != trouble;
            name.trouble.clone_from(&trouble);
        });
        if let Some(reason) = trouble.filter(|_| news) {
            tracing::warn!(address = %self.address, reason, "the DNS lookup of a member's address failed or was slow");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_was_found_before_is_used_while_a_name_server_is_silent() {
        let place = Address::new("name.invalid:1");
        place.name.send_modify(|name| (name.running, name.began) = (LOOK_UPS_MAX, None));
        assert!(place.look_up().await.unwrap_err().to_string().contains("not responded yet"));
        // The result arrives after its caller has given up.
        let (one, two) = ("127.0.0.1:1".parse().unwrap(), "127.0.0.2:1".parse().unwrap());
        place.answered(Ok(vec![one, two]), Duration::from_secs(5));
        place.name.send_modify(|name| name.running = LOOK_UPS_MAX);
        assert_eq!(place.look_up().await.unwrap(), [one, two]);
        place.worked(two);
        assert_eq!(place.look_up().await.unwrap(), [two, one]);
    }
}
