//! The `ready` command, which checks that a node is serving. It is meant for container health checks and restart
//! scripts.

use std::time::Duration;

use coracle_client::api::Span;
use serde_json::json;

use crate::support::connection::Connection;
use crate::support::exit::Failure;

pub const HELP: &str = "Examples:
  coracle ready
  coracle ready --timeout 5m

This polls /readyz for three seconds, or for --timeout. With several URLs, all of them must be ready. You can \
also use the --metrics-listen address, which needs no certificate.";

/// The default timeout. It is shorter than a health check's timeout, and longer than the two seconds after which a
/// node reports why it cannot serve reads.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn run(connection: &Connection) -> Result<(), Failure> {
    let timeout = connection.timeout.map_or(DEFAULT_TIMEOUT, Span::as_duration);
    // Use one client per URL: a client with all URLs would succeed if any of them is ready.
    for url in connection.url.trim_end_matches([',', ' ']).split(',') {
        connection.anonymous().client_for_node(url, timeout)?.ready().await?;
    }
    connection.output().item(&json!({"ready": true}), &[("ready", "true".to_owned())])
}
