//! Connects to a cluster over TLS, trusting the private CA in `ca.pem`.
//!
//! `CORACLE_URL=https://localhost:7070 cargo run -p coracle-client --example tls`

use coracle_client::{Coracle, TlsOptions};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "https://localhost:7070".to_owned());

    let tls = TlsOptions { ca_file: Some("ca.pem".into()), ..TlsOptions::default() };
    let coracle = Coracle::builder().endpoints([url]).tls(tls).build()?;

    println!("{}", coracle.ready().await?);
    Ok(())
}
