//! Implements `dev --fixture`, which runs one temporary node for a test suite.
//!
//! The node runs in this process, so killing the process leaves no node behind. Standard output gets only the URL.

use std::io::Write;
use std::net::SocketAddr;

use coracle_server::Config;

use crate::commands::dev::temp_dir::EphemeralDir;
use crate::support::exit::Failure;

const SETTINGS: [(&str, &str); 5] = [
    ("name", "n1"),
    ("listen", "127.0.0.1:0"),
    ("peer_listen", "127.0.0.1:0"),
    // The warning that a new cluster was bootstrapped is expected here.
    ("log_level", "warn,coracle_server::bootstrap::data_dir=error"),
    // The data is about to be deleted, so there is no reason to wait long for a request.
    ("shutdown_grace", "2s"),
];

pub fn run() -> Result<(), Failure> {
    let directory = EphemeralDir::new(|_| {})?;
    let data = directory.path().join("n1");
    let Some(data) = data.to_str() else {
        return Err(Failure::Other(format!(
            "the temporary directory's path is not UTF-8; set TMPDIR to another one path={}",
            data.display()
        )));
    };
    let flags = SETTINGS.into_iter().chain([("data", data)]).map(|(name, value)| (name.into(), value.into()));
    // The environment is ignored, because its variables may be meant for a real cluster.
    let config = Config::load(flags, [], None).map_err(|error| Failure::Other(error.to_string()))?;
    coracle_server::serve_fixture(config, print_url).map_err(|error| Failure::Other(error.to_string()))
}

fn print_url(address: SocketAddr) {
    // This fails only if the parent is gone, and then the end of the input stops the node.
    let _ = writeln!(std::io::stdout(), r#"{{"url":"http://{address}"}}"#);
}
