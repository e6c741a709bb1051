//! One address of a member, and what its name stands for.
//!
//! A name server that is silent costs its time once, not with each dial: a look-up goes on after who asked has given
//! up, and the next one to ask gets its answer. While it lasts, what was found before is used. That may be out of
//! date, but whoever answers there has to say who it is.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::dial::HEAD_START;

/// How long a dial waits for a name that was never found. A look-up that takes longer gets another one beside it: the
/// name server may have come back, and the resolver asks again only after seconds.
const LOOK_UP: Duration = Duration::from_millis(1500);
const LOOK_UPS_MAX: u8 = 4;

/// `host:port`, where a member was said to be.
pub struct Address {
    pub address: Arc<str>,
    name: watch::Sender<Name>,
}

#[derive(Default)]
struct Name {
    /// What it stood for last; empty if it was never found.
    found: Vec<SocketAddr>,
    /// Which of them worked last.
    worked: Option<SocketAddr>,
    /// Look-ups under way, and when the last one began.
    running: u8,
    began: Option<Instant>,
    /// Why the name is not found at the moment.
    trouble: Option<String>,
}

impl Address {
    pub fn new(address: &str) -> Arc<Self> {
        Arc::new(Self { address: address.into(), name: watch::Sender::default() })
    }

    /// The socket addresses to be tried, the one that worked last first.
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
            let silent = || "the name server has not answered yet".to_owned();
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

    /// In a thread of its own: no end of the runtime waits for it.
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
            Ok(_) if took >= LOOK_UP => Some("a name server answers late or never".to_owned()),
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
            tracing::warn!(address = %self.address, reason, "the name of a member is hard to look up");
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
        assert!(place.look_up().await.unwrap_err().to_string().contains("not answered yet"));
        // Later than anybody has waited for it.
        let (one, two) = ("127.0.0.1:1".parse().unwrap(), "127.0.0.2:1".parse().unwrap());
        place.answered(Ok(vec![one, two]), Duration::from_secs(5));
        place.name.send_modify(|name| name.running = LOOK_UPS_MAX);
        assert_eq!(place.look_up().await.unwrap(), [one, two]);
        place.worked(two);
        assert_eq!(place.look_up().await.unwrap(), [two, one]);
    }
}
