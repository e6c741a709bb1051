//! Builds the command that starts a restored or recovered data directory.

use std::path::Path;

use coracle_client::curl::quote;

use crate::commands::cluster::members::address_flags;

/// The file in which the packages and the image keep a node's peer secret.
const PEER_SECRET: &str = "peer.secret";

/// A `coracle serve` command line.
pub struct StartCommand(pub String);

impl StartCommand {
    pub fn new(name: &str, data: &Path) -> Self {
        Self(format!("coracle serve --name {}", quote(name))).with_path("data", data)
    }

    pub fn with_path(self, flag: &str, path: &Path) -> Self {
        Self(format!("{} --{flag} {}", self.0, quote(&path.display().to_string())))
    }

    /// Adds the addresses of the member whose data is in `from`, and its peer secret if that is there too. Old members
    /// stop only if they can connect to the new cluster at an address that they know.
    pub fn in_place_of(self, peer: &str, client_url: &str, from: &Path) -> Self {
        let command = Self(self.0 + &address_flags(peer, client_url));
        let secret = from.join(PEER_SECRET);
        if secret.is_file() { command.with_path("peer-secret-file", &secret) } else { command }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovered_node_starts_with_the_old_addresses_and_secret() {
        let from = tempfile::tempdir().unwrap();
        let command = || {
            let new = StartCommand::new("n1", Path::new("new data"));
            new.in_place_of("10.0.0.1:7071", "http://db1:7070", from.path()).0
        };
        let expected = "coracle serve --name n1 --data 'new data' --listen 0.0.0.0:7070 --advertise-url http://db1:7070 \
            --peer-listen 10.0.0.1:7071";
        assert_eq!(command(), expected);
        let secret = from.path().join(PEER_SECRET);
        std::fs::write(&secret, "").unwrap();
        assert_eq!(command(), format!("{expected} --peer-secret-file {}", secret.display()));
    }
}
