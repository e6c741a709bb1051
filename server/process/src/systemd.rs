//! Reports readiness and status to the service manager with the datagrams of `sd_notify(3)`.
//!
//! A node is ready once a linearizable read has succeeded and it has rejoined the cluster. When a restart returns, it
//! is therefore safe to restart the next member. An initial member with an empty directory is ready immediately,
//! because the operator may start the other members only afterwards (`docs/internals/design/membership.md`).
//!
//! Sending never blocks. A message that the manager's socket cannot take is sent again later.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use coracle_raft::node::{Node, Unavailable};
use tokio::time::{Instant, sleep, sleep_until};

use crate::Config;
use crate::bootstrap::data_dir::DataDirState;

/// The environment variable that names the service manager's socket.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// The interval between checks of the node's status.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout extension that a starting node requests with each message, and the margin added to the time for a stop.
const TIMEOUT_EXTENSION: Duration = Duration::from_mins(1);
/// The manager drops a datagram of more than 4 096 bytes.
const STATUS_BYTES: usize = 2048;

/// Sends notifications to the service manager. Does nothing if there is none.
pub struct Systemd {
    socket: Option<(UnixDatagram, SocketAddr)>,
    is_bootstrapping: bool,
    /// Whether an initial member cannot start before the others do.
    waits_for_others: bool,
    stop_within: Duration,
}

impl Systemd {
    /// Call this before the node initializes its data directory.
    pub fn of(config: &Config) -> Self {
        let name = std::env::var_os(NOTIFY_SOCKET).filter(|name| !name.is_empty());
        let socket = name.and_then(|name| {
            open(&name)
                .inspect_err(
                    |error| tracing::warn!(%error, ?name, "cannot reach a service manager at {NOTIFY_SOCKET}"),
                )
                .ok()
        });
        let is_one_of_several =
            socket.is_some() && config.initial_cluster.0.len() > 1 && config.is_initial_member();
        Self {
            socket,
            waits_for_others: config.waits_on_peer_port(),
            is_bootstrapping: is_one_of_several && matches!(DataDirState::inspect(config), DataDirState::New),
            stop_within: config.shutdown_delay.as_duration() + config.shutdown_grace.as_duration(),
        }
    }

    /// Sends no notifications, whatever the environment says.
    pub fn absent() -> Self {
        Self { socket: None, is_bootstrapping: false, waits_for_others: false, stop_within: Duration::ZERO }
    }

    /// Keeps extending the start timeout while the node loads its data or waits to join.
    pub async fn starting(&self) -> Infallible {
        while self.socket.is_some() {
            self.notify(&extend_timeout(TIMEOUT_EXTENSION), "starting");
            sleep(POLL_INTERVAL).await;
            if self.is_bootstrapping
                && self.waits_for_others
                && self.notify("READY=1\n", "waiting to bootstrap or join")
            {
                break;
            }
        }
        std::future::pending().await
    }

    /// Reports readiness once the node is ready, and then every change of its status.
    pub async fn running(&self, node: &Node) -> Infallible {
        let mut is_ready = false;
        let mut reported = String::new();
        while self.socket.is_some() {
            let next = Instant::now() + POLL_INTERVAL;
            if is_ready {
                let now = status(node);
                if now != reported && self.notify("", &now) {
                    reported = now;
                }
            } else {
                let read = node.read_barrier(next).await;
                let missing = node.why_not_rejoined();
                let now = match (&read, &missing) {
                    (Err(Unavailable::Behind), _) => {
                        format!("catching up applied={}", node.status().applied)
                    }
                    (Ok(()), Some(missing)) => missing.clone(),
                    _ => status(node),
                };

                if (read.is_ok() && missing.is_none()) || self.is_bootstrapping {
                    is_ready = self.notify("READY=1\n", &now);
                } else {
                    self.notify(&extend_timeout(TIMEOUT_EXTENSION), &now);
                }
                reported = now;
            }
            sleep_until(next).await;
        }
        std::future::pending().await
    }

    /// Reports shutdown, and extends the unit's stop timeout to cover `--shutdown-delay` and `--shutdown-grace`.
    pub fn stopping(&self) {
        self.notify(
            &format!("STOPPING=1\n{}", extend_timeout(self.stop_within + TIMEOUT_EXTENSION)),
            "stopping",
        );
    }

    /// Reports why the node is exiting unexpectedly. The manager shows this status while the unit is down.
    pub fn ended(&self, reason: &impl std::fmt::Display) {
        self.notify("", &reason.to_string());
    }

    /// Sends one notification. Returns whether the socket accepted it.
    fn notify(&self, lines: &str, status: &str) -> bool {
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
    // Connect only to check that the socket exists. Each message is addressed separately, because a manager may
    // recreate it.
    UnixDatagram::unbound()?.connect_addr(&address)?;
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

fn extend_timeout(time: Duration) -> String {
    format!("EXTEND_TIMEOUT_USEC={}\n", time.as_micros())
}

/// Builds a datagram. The status must be one line, or its other lines would be parsed as further assignments.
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
