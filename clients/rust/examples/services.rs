//! Registers a service instance, picks an instance to call, and deregisters.
//!
//! `cargo run -p coracle-client --example services`

use anyhow::{Context as _, ensure};
use coracle_client::{Coracle, Instance};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    // docs:begin
    // The instance is renewed in the background, and registered again if it expires.
    let web = coracle.service("web");
    let registration = web.register(Instance::new("10.0.0.7", 8080).id("web-1")).await?;

    // A caller picks from a local copy, which keeps working while the cluster is unavailable.
    let resolver = web.resolver().await?;
    let instance = resolver.pick().context("no instance is healthy")?;
    println!("call http://{}", instance.authority());
    registration.deregister().await?;
    // docs:end

    ensure!(instance.authority() == "10.0.0.7:8080", "another instance was picked: {instance:?}");
    Ok(())
}
