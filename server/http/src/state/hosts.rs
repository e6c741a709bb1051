//! Checks the `Host` header to prevent DNS rebinding, in which a web page points its own domain name at this node.
//!
//! Such a page cannot pass TLS, because the certificate lacks its name, and it has no credentials. So the check applies
//! only to plain HTTP while authentication is disabled (`docs/internals/design/etcd-and-dns.md`).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use coracle_api::{ErrorCode, Problem};
use coracle_host::config::hosts::{HostPattern, host_of};
use http::{Method, header};

/// Rejected names that are logged, each once. Clients choose them, so their number is bounded.
const LOGGED_NAMES: usize = 100;

/// The names that a `Host` header may contain. IP addresses are always allowed, because DNS rebinding cannot make a
/// browser put an address in the header.
#[derive(Debug)]
pub struct AllowedHosts {
    allowed: Vec<HostPattern>,
    /// Whether `allowed` is etcd's `--host-whitelist`, which has no exceptions.
    pub(crate) is_exact: bool,
    logged: Mutex<BTreeSet<String>>,
}

impl AllowedHosts {
    /// Allows `localhost`, this machine's name, the patterns of `--allowed-host`, and the `advertised` addresses
    /// (`host:port`).
    #[must_use]
    pub fn new(allowed: &[HostPattern], advertised: impl IntoIterator<Item = String>) -> Self {
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let short = machine.split('.').next().unwrap_or_default().to_owned();
        let own = ["localhost".to_owned(), machine, short].into_iter().chain(advertised);
        let own = own.filter(|name| !name.contains('*')).filter_map(|name| name.parse().ok());
        Self {
            allowed: own.chain(allowed.iter().cloned()).collect(),
            is_exact: false,
            logged: Mutex::default(),
        }
    }

    /// Allows only the listed hosts on plain ports, whatever the client and the API, unless `*` is listed.
    #[must_use]
    pub fn exactly(allowed: &[HostPattern]) -> Self {
        let is_exact = !allowed.iter().any(|name| name.is("*"));
        Self { allowed: allowed.to_vec(), is_exact, logged: Mutex::default() }
    }

    /// Whether this authority (`host` or `host:port`) is allowed.
    #[must_use]
    pub fn allows(&self, authority: &str) -> bool {
        if self.is_exact {
            return self.allowed.iter().any(|name| name.is(authority));
        }
        host_of(authority).parse::<IpAddr>().is_ok()
            || self.allowed.iter().any(|name| name.matches(authority))
    }

    /// The error for a request to another host. Logs the name, because many clients do not show the response.
    pub(crate) fn reject(&self, authority: &str) -> Problem {
        // No DNS name is longer than this.
        let host = authority.get(..260).unwrap_or(authority);
        let name = if host.parse::<HostPattern>().is_ok() { host_of(host) } else { "NAME" };
        let flag = if self.is_exact { "--host-whitelist" } else { "--allowed-host" };
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() < LOGGED_NAMES && logged.insert(name.to_ascii_lowercase()) {
            tracing::warn!(
                ?host,
                "rejected a request for an unknown host name; to accept it, add {flag} {name}"
            );
        }
        let detail =
            format!("unknown host name; to accept it, start the server with {flag} {name} host={host:?}");
        Problem::from_code(ErrorCode::HostNotAllowed, detail).with("host", host)
    }
}

/// Whether a request must name an allowed host, on a plain port without authentication.
///
/// `/v1` always requires it. etcd accepts any name by default, so its APIs and the monitoring endpoints require it only
/// from browsers. A browser adds `Origin` to every request except a same-origin GET or HEAD. Those have no
/// `Sec-Fetch-*` over plain HTTP either, but they have `Accept-Language`, which a page can change but not remove.
pub(crate) fn is_checked<B>(request: &http::Request<B>) -> bool {
    let has = |name| request.headers().contains_key(name);
    let agent = request.headers().get(header::USER_AGENT);
    let reads_as_browser = || {
        has(header::ACCEPT_LANGUAGE)
            || has(header::REFERER)
            || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
    };
    request.uri().path().starts_with("/v1/")
        || has(header::ORIGIN)
        || (matches!(*request.method(), Method::GET | Method::HEAD) && reads_as_browser())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_names_and_addresses_pass() {
        let allowed = ["Other", "*.svc.local"].map(|name| name.parse().unwrap());
        let hosts = AllowedHosts::new(&allowed, ["coracle.example:7070".to_owned()]);
        for ours in [
            "localhost",
            "LOCALHOST:7070",
            "127.0.0.1:7070",
            "10.1.2.3",
            "[::1]:7070",
            "[fe80::1]",
            "coracle.example",
            "coracle.example.:80",
            "other:1",
            "a.svc.local",
            "n1.coracle.SVC.local.:7070",
            rustix::system::uname().nodename().to_str().unwrap(),
        ] {
            assert!(hosts.allows(ours), "{ours}");
        }
        for foreign in [
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example:7070",
            "",
            ":7070",
            "[::1",
            "svc.local",
            "asvc.local",
            "a.svc.local.evil.example",
        ] {
            assert!(!hosts.allows(foreign), "{foreign}");
        }
        assert!(AllowedHosts::new(&["*".parse().unwrap()], []).allows("evil.example"));
    }
}
