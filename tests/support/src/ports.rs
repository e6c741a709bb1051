//! Reserves ports for the exclusive use of a test process.
//!
//! The ports are below the system's ephemeral range, so no outgoing connection can occupy one while a node is down. A
//! port belongs to the process that has locked its file, until that process exits.

use std::fs::{File, OpenOptions};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Mutex;

use tokio::net::TcpSocket;

const FIRST: u16 = 20_000;
const COUNT: u16 = 10_000;
/// `CORACLE_TEST_PORTS=FIRST-LAST` selects another range, for machines on which the default one is in use.
const RANGE_VARIABLE: &str = "CORACLE_TEST_PORTS";

/// Files of the ports this process owns.
static OWNED: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Returns the first port and the length of the range to choose from.
fn range() -> (u16, u16) {
    let Ok(others) = std::env::var(RANGE_VARIABLE) else { return (FIRST, COUNT) };
    let numbers =
        others.split_once('-').and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
    let (first, last): (u16, u16) =
        numbers.unwrap_or_else(|| panic!("{RANGE_VARIABLE} must have the form FIRST-LAST, not {others}"));
    (first, last - first + 1)
}

/// Reserves a port on 127.0.0.1 until this process exits.
///
/// # Panics
/// If no port is free.
#[must_use]
pub fn reserve() -> u16 {
    reserve_consecutive(1)
}

/// Reserves `length` consecutive ports, and returns the first.
///
/// # Panics
/// If there is no such run of free ports.
#[must_use]
pub fn reserve_consecutive(length: u16) -> u16 {
    let folder = std::env::temp_dir().join("coracle-test-ports");
    std::fs::create_dir_all(&folder).expect("the directory for port locks can be created");
    let take = |port: u16| {
        let file = OpenOptions::new().create(true).append(true).open(folder.join(port.to_string())).ok()?;
        (file.try_lock().is_ok() && is_free(port)).then_some(file)
    };
    let (first, count) = range();
    let count = count - (length - 1);
    // Single ports start in the lower half. Scattered over the whole range, they would leave no long run free.
    let half = (count / 2).max(1);
    let start = rand::random::<u16>() % half + if length == 1 { 0 } else { half };
    for step in 0..count {
        let port = first + (start + step) % count;
        if let Some(files) = (port..=port + (length - 1)).map(take).collect::<Option<Vec<File>>>() {
            OWNED.lock().expect("no test panics here").extend(files);
            return port;
        }
    }
    panic!("no free port in the range starting at {first}");
}

/// Whether a server could listen on this port of 127.0.0.1 now. The port is not reserved.
#[must_use]
pub fn is_free(port: u16) -> bool {
    probe(port).is_ok()
}

/// Binds a socket to the port as a server does, but does not listen.
///
/// A process that another thread forks meanwhile has a copy of the socket until it calls `exec`. If that socket listened, the
/// server for which the port is meant could not open it.
fn probe(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;

    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_with_a_listener_is_not_free() {
        let port = reserve();
        assert!(is_free(port));

        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(!is_free(port));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_probe_that_is_still_open_does_not_block_a_server() {
        let port = reserve();
        let _inherited = probe(port).unwrap();

        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the server can listen");
    }
}
