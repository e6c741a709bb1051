//! ② The doors of this node that let in whoever reaches them.
//!
//! Each is said at the start, in `/readyz?verbose`, in the metrics and at `/`. None makes a node unready.

use std::fmt;

use coracle_host::Config;

use crate::App;

/// A port, and whether it is open now.
pub struct Door {
    pub name: &'static str,
    pub is_open: bool,
    /// What anybody can do while it is open.
    pub danger: &'static str,
    /// What closes it.
    pub remedy: &'static str,
}

impl fmt::Display for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}.", self.danger, self.remedy)
    }
}

/// Every door, open or not.
#[must_use]
pub fn doors(app: &App) -> Vec<Door> {
    vec![peers(&app.config)]
}

/// Those that are open.
pub fn open(app: &App) -> impl Iterator<Item = Door> {
    doors(app).into_iter().filter(|door| door.is_open)
}

fn peers(config: &Config) -> Door {
    let has_proof = config.peer_secret_file.is_some() || config.peer_tls_cert.is_some();
    Door {
        name: "peers",
        is_open: !config.peer_listen.ip().to_canonical().is_loopback()
            && (!has_proof || config.peer_allow_plain),
        danger: "Whoever reaches the port for peers can speak as a member, and read and change everything",
        remedy: if has_proof {
            "Once all members have the secret or certificates, start each without --peer-allow-plain"
        } else {
            "Make a secret by `coracle cert secret FILE`, and start all members with --peer-secret-file FILE; /docs/PEERS says how without a standstill"
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_for_peers_is_open_beyond_loopback_unless_each_must_prove_itself() {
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
            assert_eq!(peers(&config.unwrap()).is_open, is_open, "{listen} {flags:?}");
        }
    }
}
