//! Opens a node's optional ports: those for metrics, further client ports, and the DNS port.

use coracle_dns::DnsListener;
use coracle_host::config::{ClientPort, Config};
use coracle_http::ProbeListener;
use coracle_raft::transport::tls::Acceptor;
use tokio::net::TcpListener;

use crate::error::RunError;

/// Opens the ports of `--metrics-listen`. `main` is the acceptor of the first client port.
pub async fn probes(config: &Config, main: &Acceptor) -> Result<Vec<ProbeListener>, RunError> {
    let mut ports = Vec::new();
    for &ClientPort { address, is_tls } in &config.metrics_listen {
        let failed = |reason| RunError::MetricsListen { address, reason };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        tracing::info!(%listen, "serving health and metrics");
        let acceptor = if is_tls == Some(true) {
            main.clone().for_metrics(config.metrics_check_address)
        } else {
            Acceptor::plain()
        };
        ports.push(ProbeListener::listen(listener, acceptor));
    }
    Ok(ports)
}

/// Opens the ports of `--etcd-listen`. `main` is the acceptor of the first client port.
pub async fn further_clients(
    config: &Config,
    main: &Acceptor,
) -> Result<Vec<(TcpListener, Acceptor)>, RunError> {
    let mut ports = Vec::new();
    for &ClientPort { address, is_tls } in &config.etcd_listen {
        let failed = |reason| RunError::EtcdListen { address, reason };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        let acceptor = if is_tls == Some(false) { Acceptor::plain() } else { main.clone() };
        tracing::info!(%listen, tls = acceptor.is_tls(), "serving an additional client port for etcd clients");
        ports.push((listener, acceptor));
    }
    Ok(ports)
}

/// Opens the port of `--dns-listen`.
pub async fn dns(config: &Config) -> Result<Option<DnsListener>, RunError> {
    let Some(address) = config.dns_listen else { return Ok(None) };
    let listener =
        DnsListener::bind(address, config).await.map_err(|reason| RunError::DnsListen { address, reason })?;
    tracing::info!(listen = %listener.address(), domain = config.dns_domain, "serving DNS");
    Ok(Some(listener))
}
