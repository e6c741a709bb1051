//! What a node tells the service manager that has started it: the datagrams of `sd_notify(3)`.
//!
//! A node is ready when a linearizable read has worked and it has rejoined, so that a restart is over when the next member may go. A founder
//! with an empty directory cannot wait for that: whoever starts it may start the others afterwards (ADR 0027).
//!
//! Nothing waits for the manager: what it has no room for is said again.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use coracle_raft::node::{Circumstance, Node};
use tokio::time::{Instant, sleep, sleep_until};

use crate::Config;
use crate::home::Home;

/// Names the socket of the manager.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Between two looks at the node.
const LOOK: Duration = Duration::from_secs(1);
/// How long the manager shall wait for the next word of a node that starts, and beyond the end of a stop.
const PATIENCE: Duration = Duration::from_mins(1);
/// The manager drops a datagram of more than 4 096 bytes.
const STATUS_BYTES: usize = 2048;

/// Says nothing if no manager listens.
pub struct Systemd {
    socket: Option<(UnixDatagram, SocketAddr)>,
    is_founding: bool,
    stop_within: Duration,
}

impl Systemd {
    /// Before the node has touched its directory.
    pub fn of(config: &Config) -> Self {
        let name = std::env::var_os(NOTIFY_SOCKET).filter(|name| !name.is_empty());
        let socket = name.and_then(|name| {
            open(&name)
                .inspect_err(
                    |error| tracing::warn!(%error, ?name, "{NOTIFY_SOCKET} leads to no service manager"),
                )
                .ok()
        });
        let is_one_of_several = socket.is_some() && config.initial_cluster.0.len() > 1;
        Self {
            socket,
            is_founding: is_one_of_several && matches!(Home::of(config), Home::New),
            stop_within: config.shutdown_delay.as_duration() + config.shutdown_grace.as_duration(),
        }
    }

    /// While the node loads its data or asks to be admitted, however long that takes.
    pub async fn starting(&self) -> Infallible {
        while self.socket.is_some() {
            self.say(&more_time(PATIENCE), "starting");
            sleep(LOOK).await;
        }
        std::future::pending().await
    }

    /// That the node is ready, once it is, and from then on what becomes of it.
    pub async fn running(&self, node: &Node) -> Infallible {
        let (mut is_ready, mut said) = (false, String::new());
        while self.socket.is_some() {
            let next = Instant::now() + LOOK;
            if is_ready {
                let now = status(node);
                if now != said && self.say("", &now) {
                    said = now;
                }
            } else {
                let read = node.read_barrier(next).await;
                let missing = node.why_not_rejoined();
                let now = match (&read, &missing) {
                    (Err(Circumstance::Behind), _) => {
                        format!("catching up applied={}", node.status().applied)
                    }
                    (Ok(()), Some(missing)) => missing.clone(),
                    _ => status(node),
                };
                if (read.is_ok() && missing.is_none()) || self.is_founding {
                    is_ready = self.say("READY=1\n", &now);
                } else {
                    self.say(&more_time(PATIENCE), &now);
                }
                said = now;
            }
            sleep_until(next).await;
        }
        std::future::pending().await
    }

    /// With the time that the settings allow for it, whatever the unit says.
    pub fn stopping(&self) {
        self.say(&format!("STOPPING=1\n{}", more_time(self.stop_within + PATIENCE)), "stopping");
    }

    /// Why the node ends by itself. The manager shows it as long as the unit is down.
    pub fn ended(&self, reason: &impl std::fmt::Display) {
        self.say("", &reason.to_string());
    }

    /// Whether it was taken.
    fn say(&self, lines: &str, status: &str) -> bool {
        self.socket.as_ref().is_some_and(|(socket, address)| {
            socket.send_to_addr(message(lines, status).as_bytes(), address).is_ok()
        })
    }
}

fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_encoded_bytes() {
        [b'/', ..] => SocketAddr::from_pathname(name)?,
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => return Err(io::Error::other("neither an absolute path nor an abstract name")),
    };
    // Only to see that somebody is there. Each message is addressed anew, because a manager may make its socket again.
    UnixDatagram::unbound()?.connect_addr(&address)?;
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

fn more_time(time: Duration) -> String {
    format!("EXTEND_TIMEOUT_USEC={}\n", time.as_micros())
}

/// A status is one line, or the rest of it would be taken for further assignments.
fn message(lines: &str, status: &str) -> String {
    let status = status[..status.floor_char_boundary(STATUS_BYTES)].replace(char::is_control, " ");
    format!("{lines}STATUS={status}\n")
}

fn status(node: &Node) -> String {
    node.why_no_leader().unwrap_or_else(|| match node.members().into_iter().find(|member| member.leader) {
        Some(leader) if leader.id == node.id() => "leading".to_owned(),
        Some(leader) => format!("following {}", leader.member.name),
        None => "catching up".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_one_line_that_fits_a_datagram() {
        assert_eq!(message("", "following a\nREADY=1\0"), "STATUS=following a READY=1 \n");
        assert!(message("READY=1\n", &"€".repeat(5000)).len() < 4096);
    }
}
