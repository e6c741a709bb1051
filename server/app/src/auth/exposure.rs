//! Detects the ports of this node that accept unauthenticated connections from other machines.
//!
//! Each is reported at startup, in `/readyz?verbose`, in the metrics and at `/`. None of them makes the node unready.

use std::fmt;
use std::net::SocketAddr;

use coracle_host::Config;
use coracle_host::config::ClientAuth;

use crate::App;

/// A port, and whether it is currently exposed without authentication.
pub struct PortExposure {
    pub name: &'static str,
    pub is_exposed: bool,
    /// The exposure depends on replicated state, so it is known only after catching up and can change at run time.
    pub depends_on_state: bool,
    /// What an attacker can do while the port is exposed.
    pub danger: &'static str,
    /// How to protect the port.
    pub remedy: &'static str,
}

impl fmt::Display for PortExposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}.", self.danger, self.remedy)
    }
}

/// Every port, exposed or not.
#[must_use]
pub fn ports(app: &App) -> Vec<PortExposure> {
    vec![peer_port(&app.config), client_port(&app.config, app.requires_authentication())]
}

/// The ports that are exposed.
pub fn exposed_ports(app: &App) -> impl Iterator<Item = PortExposure> {
    ports(app).into_iter().filter(|port| port.is_exposed)
}

fn peer_port(config: &Config) -> PortExposure {
    let has_proof = config.peer_secret_file.is_some() || config.peer_tls_cert.is_some();
    PortExposure {
        name: "peers",
        depends_on_state: false,
        is_exposed: is_reachable(config.peer_listen) && (!has_proof || config.peer_allow_plain),
        danger: "Anyone who can reach the peer port can impersonate a member, and read and change all data",
        remedy: if has_proof {
            "Once all members have the peer secret or certificates, restart each without --peer-allow-plain"
        } else {
            "Generate a secret with `coracle cert secret FILE`, and start all members with --peer-secret-file FILE; to do this without downtime, see /docs/operations/peer-authentication"
        },
    }
}

fn client_port(config: &Config, is_auth_enabled: bool) -> PortExposure {
    // A proxy makes even a loopback port reachable from other machines.
    let is_proxied = !config.trusted_proxy.is_empty();
    let is_open = |address, is_plain: bool| {
        (is_proxied || is_reachable(address)) && (is_plain || config.tls_client_auth != ClientAuth::Required)
    };
    let has_open_port = is_open(config.listen, false)
        || config.etcd_listen.iter().any(|port| is_open(port.address, port.is_tls == Some(false)));
    PortExposure {
        name: "clients",
        depends_on_state: true,
        is_exposed: has_open_port && !is_auth_enabled,
        danger: "Anyone who can reach the client port can read and change all data",
        remedy: "Run `coracle init` to enable authentication without a restart; if clients already use the cluster, see /docs/operations/authentication",
    }
}

/// Whether other machines can connect to a port that listens on this address.
#[must_use]
pub fn is_reachable(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_port_is_exposed_beyond_loopback_without_authentication() {
        let wide = ("listen", "0.0.0.0:1");
        let tls = |mode| {
            [wide, ("tls_cert", "c"), ("tls_key", "k"), ("tls_client_ca", "a"), ("tls_client_auth", mode)]
        };
        for (flags, is_open) in [
            (&[][..], false),
            (&[wide], true),
            (&[("trusted_proxy", "127.0.0.1")], true),
            (&[("etcd_listen", "10.0.0.1:2379")], true),
            (&[("metrics_listen", "10.0.0.1:2")], false),
            (&tls("optional"), true),
            (&tls("required"), false),
            (&[&tls("required")[..], &[("etcd_listen", "10.0.0.1:2,http://127.0.0.1:3")]].concat(), false),
            (&[&tls("required")[..], &[("etcd_listen", "http://10.0.0.1:2")]].concat(), true),
        ] {
            let all = flags.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
            let config = Config::load(all, [], None).unwrap();
            assert_eq!(client_port(&config, false).is_exposed, is_open, "{flags:?}");
            assert!(!client_port(&config, true).is_exposed);
        }
    }

    #[test]
    fn peer_port_is_exposed_beyond_loopback_without_authentication() {
        let secret = ("peer_secret_file", "s");
        let certificates = [("peer_tls_cert", "c"), ("peer_tls_key", "k"), ("peer_tls_ca", "a")];
        for (listen, flags, is_open) in [
            ("127.0.0.2:1", &[][..], false),
            ("[::1]:1", &[], false),
            ("[::ffff:127.0.0.1]:1", &[], false),
            ("0.0.0.0:1", &[], true),
            ("[::]:1", &[], true),
            ("10.0.0.1:1", &[], true),
            ("10.0.0.1:1", &[secret], false),
            ("10.0.0.1:1", &certificates, false),
            ("10.0.0.1:1", &[secret, ("peer_allow_plain", "true")], true),
        ] {
            let all = flags.iter().copied().chain([("peer_listen", listen)]);
            let config = Config::load(all.map(|(name, text)| (name.to_owned(), text.to_owned())), [], None);
            assert_eq!(peer_port(&config.unwrap()).is_exposed, is_open, "{listen} {flags:?}");
        }
    }
}
