//! `ready`: whether one node takes requests, for the health check of a container and for scripts that restart.

use std::time::Duration;

use coracle_client::api::Span;
use serde_json::json;

use crate::connection::Connection;
use crate::exit::Failure;

pub const HELP: &str = "Examples:
  coracle ready
  coracle ready --timeout 5m

It asks /readyz for three seconds, or as long as --timeout says. Of several URLs each must be ready. The address of
--metrics-listen will do, and needs no certificate.";

/// Less than a health check waits, and more than the two seconds after which a node says why it cannot read.
const BRIEFLY: Duration = Duration::from_secs(3);

pub async fn run(connection: &Connection) -> Result<(), Failure> {
    let patience = connection.timeout.map_or(BRIEFLY, Span::as_duration);
    // A client of all would be content with any.
    for url in connection.url.trim_end_matches([',', ' ']).split(',') {
        connection.nameless().client_of(url, patience)?.ready().await?;
    }
    connection.output().item(&json!({"ready": true}), &[("ready", "true".to_owned())])
}
