//! Raises the open file limit, and divides it between the node and client connections.
//!
//! A node stops if it cannot create a log segment, so clients must never be able to use up its file descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;

/// Descriptors reserved for the log, the checkpoint, snapshots and peer connections. The peer listener accepts at most
/// 256.
const RESERVED: u64 = 320;
/// Maximum concurrent connections on each metrics port.
pub const MAX_METRICS_CONNECTIONS: usize = 32;
/// Maximum concurrent queries to `--dns-recursors`. Each has a socket.
pub const MAX_RECURSOR_QUERIES: usize = 64;
/// The limit that macOS grants. It reports the hard limit as unlimited, but rejects that value.
const OPEN_MAX: u64 = 10240;

/// Raises the open file limit as far as the system allows, and lowers the connection limits to fit within it.
pub fn raise_and_cap_connections(mut config: Config) -> Config {
    let files = raise();
    let recursor_sockets = if config.dns_recursors.is_empty() { 0 } else { MAX_RECURSOR_QUERIES };
    let others = config.metrics_listen.len() * MAX_METRICS_CONNECTIONS + recursor_sockets;
    let mut capacity = for_clients(files.saturating_sub(others as u64));

    if config.dns_listen.is_some() {
        if capacity / 2 < config.dns_max_connections {
            tracing::warn!(
                files,
                connections = capacity / 2,
                wanted = config.dns_max_connections,
                "the open file limit allows fewer DNS connections than --dns-max-connections; raise it with `ulimit -n` or LimitNOFILE"
            );
            config.dns_max_connections = capacity / 2;
        }
        capacity -= config.dns_max_connections;
    }

    config.budget.reserved_connections = config.budget.reserved_connections.min(capacity.div_ceil(8));
    capacity -= config.budget.reserved_connections;

    if capacity < config.max_connections {
        tracing::warn!(
            files,
            connections = capacity,
            wanted = config.max_connections,
            "the open file limit allows fewer client connections than --max-connections; raise it with `ulimit -n` or LimitNOFILE"
        );
        config.max_connections = capacity;
    } else {
        tracing::info!(files, "open file limit");
    }
    config
}

/// The number of open file descriptors. Linux only.
#[must_use]
pub fn open_files() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // From Linux 6.2, the size of the directory is that number.
    match std::fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(std::fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}

/// Raises the soft limit, and returns the limit that is now in effect.
fn raise() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return current.unwrap_or(u64::MAX);
    }
    let raise_to = |files| setrlimit(Resource::Nofile, Rlimit { current: files, maximum }).map(|()| files);
    match raise_to(maximum).or_else(|_| raise_to(current.max(Some(OPEN_MAX)))) {
        Ok(files) => files.unwrap_or(u64::MAX),
        Err(error) => {
            tracing::warn!(%error, current, "cannot raise the open file limit");
            current.unwrap_or(u64::MAX)
        }
    }
}

/// The descriptors available to clients. Under a low limit, the node keeps half.
fn for_clients(files: u64) -> usize {
    usize::try_from(files - RESERVED.min(files / 2)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_reserved_for_the_node() {
        for (files, clients) in [(64, 32), (256, 128), (1024, 704), (4096, 3776), (20_000, 19_680)] {
            assert_eq!(for_clients(files), clients, "{files}");
        }
    }
}
