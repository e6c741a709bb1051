//! Starts a node of its own, as a test would, and shows that the node is gone afterwards.
//!
//! `CORACLE_BIN=target/release/coracle cargo run -p coracle-client --example fixture`

use anyhow::ensure;
use coracle_client::testing::TestNode;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = TestNode::start()?;
    let coracle = node.client()?;
    ensure!(coracle.counter("visits").add(1).await?.value == 1, "the node is not empty");

    let address = node.url().trim_start_matches("http://").to_owned();
    drop(node);
    ensure!(std::net::TcpStream::connect(&address).is_err(), "the node still listens at {address}");
    Ok(())
}
