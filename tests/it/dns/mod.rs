//! Tests DNS with real resolvers and proxies, and while nodes are cut off or restart.

mod clients;
mod outages;
mod rotation;

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use coracle_test_support::ports;
use coracle_tests::cluster::Cluster;
use coracle_tests::program::installed;
use tokio::process::Command;

fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], ports::reserve()))
}

/// Starts the nodes of a prepared cluster, each with its DNS address.
async fn start(cluster: &mut Cluster, addresses: &[SocketAddr]) {
    for (node, address) in cluster.nodes.iter_mut().zip(addresses) {
        node.add_args(&[format!("--dns-listen={address}")]);
        node.start();
    }
    cluster.ready().await;
}

/// Runs `dig` with these arguments, and returns its output.
async fn dig(server: SocketAddr, arguments: &str) -> Result<String> {
    let mut command = Command::new("dig");
    command.args([
        "-r",
        &format!("@{}", server.ip()),
        "-p",
        &server.port().to_string(),
        "+time=1",
        "+tries=60",
    ]);
    let output = command.args(arguments.split(' ')).kill_on_drop(true).output().await?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "dig {arguments}: {text}");
    Ok(text)
}
