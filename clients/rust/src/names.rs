//! A DNS resolver whose lookups run independently of the connection attempts that need them.
//!
//! If a name server does not respond, a lookup outlasts the connect timeout. It continues anyway, and the next attempt
//! uses its result. While a lookup is running, the previous addresses are used.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long to wait for a new lookup before using the cached addresses.
const HEAD_START: Duration = Duration::from_millis(200);

/// Resolves and caches all host names that a client has used.
#[derive(Default)]
pub(crate) struct Names(Mutex<BTreeMap<String, Arc<watch::Sender<Host>>>>);

#[derive(Default)]
struct Host {
    running: bool,
    /// The addresses from the last successful lookup.
    found: Vec<SocketAddr>,
    failure: Option<String>,
}

impl Resolve for Names {
    fn resolve(&self, name: Name) -> Resolving {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let host = names.entry(name.as_str().to_owned()).or_default().clone();
        Box::pin(async move { look_up(name.as_str(), &host).await.map_err(Into::into) })
    }
}

async fn look_up(name: &str, host: &Arc<watch::Sender<Host>>) -> io::Result<Addrs> {
    let mut answer = host.subscribe();
    begin(name.to_owned(), host);
    let known = !answer.borrow().found.is_empty();
    let answered = answer.changed();
    if known {
        let _ = timeout(HEAD_START, answered).await;
    } else {
        let _ = answered.await;
    }
    let host = answer.borrow();
    match &host.failure {
        Some(failure) if host.found.is_empty() => Err(io::Error::other(failure.clone())),
        _ => Ok(Box::new(host.found.clone().into_iter())),
    }
}

/// Starts a lookup unless one is running. It uses its own thread, so that runtime shutdown does not wait for it.
fn begin(name: String, host: &Arc<watch::Sender<Host>>) {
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
        move |answer: io::Result<Vec<SocketAddr>>| {
            host.send_modify(|host| {
                host.running = false;
                host.failure = answer.as_ref().err().map(ToString::to_string);
                host.found = answer.unwrap_or_else(|_| std::mem::take(&mut host.found));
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
    async fn a_look_up_serves_whoever_asks_while_it_lasts_and_after() {
        let host = Arc::<watch::Sender<Host>>::default();
        // An abandoned attempt started this lookup, and the name server has not responded.
        host.send_modify(|host| host.running = true);
        let address = "127.0.0.1:0".parse().unwrap();
        let answer = async { host.send_modify(|host| host.found = vec![address]) };
        let (found, ()) = tokio::join!(look_up("name.invalid", &host), answer);
        assert_eq!(found.unwrap().collect::<Vec<_>>(), [address]);
        // The next lookup never finishes.
        let found = look_up("name.invalid", &host).await.unwrap();
        assert_eq!(found.collect::<Vec<_>>(), [address]);
    }
}
