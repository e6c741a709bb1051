//! Registers a service instance, picks an instance to call, and deregisters.
//!
//! `cargo run -p coracle-client --example service`

use coracle_client::{Coracle, Instance};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;
    let web = coracle.service("web");

    // The instance is renewed in the background, and registered again if it expires.
    let registration = web.register(Instance::new("10.0.0.7", 8080).id("web-1").zone("east")).await?;
    println!("registered as {}", registration.id());

    // A client picks an instance before each call or each new connection.
    let instance = web.pick().zone("east").await?;
    println!("call http://{}", instance.authority());
    web.report(&instance.id, true).await?;

    println!("Ctrl-C to stop");
    tokio::signal::ctrl_c().await?;
    registration.deregister().await?;
    Ok(())
}
